//! The framing of a backup file: a signature, then frames whose checksums form a chain.
//!
//! | bytes | a frame |
//! | --- | --- |
//! | 1 | its [`Kind`]; the highest bit is set if the payload is a Zstandard frame |
//! | 4 | the length of the payload, little-endian |
//! | n | the payload |
//! | 32 | SHA-256 of the previous checksum and the three fields above |
//!
//! The chain starts with the SHA-256 of the signature and ends with an `End` frame, so a frame that
//! is altered, missing, repeated or out of place is noticed, and so is a truncated file.
//!
//! The length and the checksum are those of the stored payload, so nothing is decompressed before
//! it has been checked. Releases up to 0.1.5 take a compressed frame for one of a newer format.
//!
//! The signature is the 17 bytes `PEERAGE-BACKUP 1\n`. The chain detects accidents, and is no proof
//! of who wrote the file.
//!
//! A `Header` frame has the fields `version`, `cluster` and `started_ms`. A `Bucket` frame has
//! `name` and `settings`, as BUCKETS lists them, or null for a Redis database that has none. The
//! parts of a collection are numbered from 1 and follow each other in order.

use std::io::{self, Read, Write};

use peerage_core::limits::FRAME_BYTES_MAX;
use ring::digest::{Context, Digest, SHA256, digest};
use thiserror::Error;
use zstd::bulk::Compressor;

/// The first bytes of every backup. The digit is the version of the format.
const SIGNATURE: &[u8; 17] = b"PEERAGE-BACKUP 1\n";
/// Longest payload: a page of keys that ends with the largest key that nodes can exchange.
const PAYLOAD_BYTES_MAX: u64 = 2 * FRAME_BYTES_MAX as u64;
const CHECKSUM_BYTES: usize = 32;
/// The first bytes of an encrypted backup (`storage.rs`).
pub(super) const AGE_SIGNATURE: &[u8] = b"age-encryption.org/";
/// Set in the kind of a compressed frame.
const COMPRESSED: u8 = 0x80;
/// A shorter payload is not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 256;
const ZSTD_LEVEL: i32 = 1;

/// Whether frames are compressed. Those of temporary files are not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    #[default]
    Zstd,
}

/// What a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Where and when the backup was made, as JSON. The first frame.
    Header = 1,
    /// A bucket and its settings, as JSON.
    Bucket = 2,
    /// Keys of the bucket before it.
    Keys = 3,
    /// Nothing. The last frame.
    End = 4,
    /// Like `Keys`, if they hold a list, a sorted set, a stream or a JSON document. A reader that
    /// lacks those types refuses the file, and does not restore them as strings.
    OrderedKeys = 5,
    /// One part of a large collection.
    Part = 6,
    /// Any frame but the last in a file of a continuous backup (`directory/`).
    Continuous = 7,
    /// A key that the backup lacks in whole or in part (`omission.rs`).
    Omission = 8,
    /// Nothing. It comes before the first hash whose fields have TTLs, so that a reader which lacks
    /// those refuses the file.
    FieldTtls = 9,
}

/// Why a file is not a complete, intact backup.
#[derive(Debug, Error)]
pub(crate) enum Damage {
    #[error("it is not a Peerage backup")]
    Foreign,
    #[error("it is compressed; unpack it first")]
    Compressed,
    #[error("it is encrypted; give its key with --age-key-file")]
    Encrypted,
    #[error("the key of --age-key-file does not open it: it has another key, or was altered")]
    WrongKey,
    #[error("it was written in a newer format; use a newer version of Peerage")]
    Newer,
    #[error("it is truncated or altered: it ends inside the frame at byte {0}")]
    Truncated(u64),
    #[error("it is altered: the frame at byte {0} fails its checksum")]
    Checksum(u64),
    #[error("it is altered: the frame at byte {0} is malformed or out of place")]
    Malformed(u64),
    #[error("it is incomplete: a part of a collection is missing before the frame at byte {0}")]
    MissingPart(u64),
    #[error("it is one file of a continuous backup; name its directory instead")]
    Continuous,
    #[error("it was renamed, or belongs to another backup")]
    Misplaced,
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// Writes frames.
pub(crate) struct FrameWriter<W> {
    out: W,
    checksum: Digest,
    compressor: Option<Compressor<'static>>,
}

/// Reads frames, and returns each only after its checksum has passed.
pub(crate) struct FrameReader<R> {
    input: R,
    checksum: Digest,
    /// Where the last frame began, and where the next begins.
    start: u64,
    position: u64,
}

impl<W: Write> FrameWriter<W> {
    pub(crate) fn new(out: W) -> io::Result<Self> {
        Self::with(out, Compression::None)
    }

    pub(crate) fn with(mut out: W, compression: Compression) -> io::Result<Self> {
        let compressor = (compression == Compression::Zstd).then(|| Compressor::new(ZSTD_LEVEL));
        out.write_all(SIGNATURE)?;
        Ok(Self { out, checksum: digest(&SHA256, SIGNATURE), compressor: compressor.transpose()? })
    }

    pub(crate) fn write(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        if payload.len() as u64 > PAYLOAD_BYTES_MAX {
            return Err(io::Error::other("a page of keys is too large"));
        }
        let compressor = self.compressor.as_mut().filter(|_| payload.len() >= COMPRESSED_BYTES_MIN);
        let compressed = compressor.map(|it| it.compress(payload)).transpose()?;
        let (kind, payload) = match &compressed {
            Some(shorter) if shorter.len() < payload.len() => {
                (kind as u8 | COMPRESSED, &shorter[..])
            }
            Some(_) | None => (kind as u8, payload),
        };
        let length = u32::try_from(payload.len()).expect("the limit fits into four bytes");
        let head = [&[kind][..], &length.to_le_bytes()].concat();
        self.checksum = chained(&self.checksum, &head, payload);
        [&head, payload, self.checksum.as_ref()].iter().try_for_each(|it| self.out.write_all(it))
    }

    /// Ends the backup.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.write(Kind::End, &[])?;
        self.out.flush()
    }
}

impl<R: Read> FrameReader<R> {
    pub(crate) fn new(mut input: R) -> Result<Self, Damage> {
        let mut start = Vec::new();
        input.by_ref().take(SIGNATURE.len() as u64).read_to_end(&mut start)?;
        let name = &SIGNATURE[..SIGNATURE.len() - 2];
        match start.strip_prefix(name) {
            _ if start == SIGNATURE => {}
            _ if SIGNATURE.starts_with(&start) => return Err(Damage::Truncated(0)),
            Some([b'2'..=b'9', b'\n']) => return Err(Damage::Newer),
            _ if start.starts_with(b"\x1f\x8b") => return Err(Damage::Compressed),
            Some(_) | None => return Err(Damage::Foreign),
        }
        let position = SIGNATURE.len() as u64;
        Ok(Self { input, checksum: digest(&SHA256, SIGNATURE), start: position, position })
    }

    /// The next frame. It is `End` only if nothing follows.
    pub(crate) fn read(&mut self) -> Result<(Kind, Vec<u8>), Damage> {
        self.start = self.position;
        let head = self.bytes(5)?;
        let length = u32::from_le_bytes(*head.last_chunk().expect("the head has five bytes"));
        if u64::from(length) > PAYLOAD_BYTES_MAX {
            return Err(self.malformed());
        }
        let payload = self.bytes(length.into())?;
        self.checksum = chained(&self.checksum, &head, &payload);
        if self.bytes(CHECKSUM_BYTES as u64)? != self.checksum.as_ref() {
            return Err(Damage::Checksum(self.start));
        }
        let kinds = [
            Kind::Header,
            Kind::Bucket,
            Kind::Keys,
            Kind::End,
            Kind::OrderedKeys,
            Kind::Part,
            Kind::Continuous,
            Kind::Omission,
            Kind::FieldTtls,
        ];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == head[0] & !COMPRESSED);
        let kind = kind.ok_or(Damage::Newer)?;
        if kind == Kind::End && self.input.read(&mut [0])? > 0 {
            return Err(Damage::Malformed(self.position));
        }
        if head[0] & COMPRESSED == 0 {
            return Ok((kind, payload));
        }
        Ok((kind, decompress(&payload).ok_or_else(|| self.malformed())?))
    }

    /// The bytes read so far.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// The error for a last frame whose content is wrong.
    pub(crate) fn malformed(&self) -> Damage {
        Damage::Malformed(self.start)
    }

    /// The error for a last frame that is not the next part of a collection.
    pub(crate) fn missing_part(&self) -> Damage {
        Damage::MissingPart(self.start)
    }

    /// Memory grows with the bytes that exist, not with a length that the file claims.
    fn bytes(&mut self, count: u64) -> Result<Vec<u8>, Damage> {
        let mut bytes = Vec::new();
        if self.input.by_ref().take(count).read_to_end(&mut bytes)? as u64 != count {
            return Err(Damage::Truncated(self.start));
        }
        self.position += count;
        Ok(bytes)
    }
}

/// Whether a file that starts with these bytes is a backup of any format, or the start of one.
pub(super) fn has_signature(start: &[u8]) -> bool {
    let signatures = [&SIGNATURE[..SIGNATURE.len() - 2], AGE_SIGNATURE];
    signatures.iter().any(|it| start.iter().zip(*it).all(|(found, wanted)| found == wanted))
}

/// `None` if the payload is malformed, or would be longer than any that is written.
fn decompress(payload: &[u8]) -> Option<Vec<u8>> {
    let length = zstd::zstd_safe::get_frame_content_size(payload).ok()??;
    let length = usize::try_from(length).ok().filter(|_| length <= PAYLOAD_BYTES_MAX)?;
    zstd::bulk::decompress(payload, length).ok()
}

fn chained(previous: &Digest, head: &[u8], payload: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in [previous.as_ref(), head, payload] {
        context.update(part);
    }
    context.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with two frames of 40 bytes after the signature, and the end.
    fn file() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut frames = FrameWriter::new(&mut bytes).unwrap();
        frames.write(Kind::Keys, b"one").unwrap();
        frames.write(Kind::Keys, b"two").unwrap();
        frames.finish().unwrap();
        bytes
    }

    fn read(bytes: &[u8]) -> Result<Vec<Vec<u8>>, Damage> {
        let (mut frames, mut payloads) = (FrameReader::new(bytes)?, Vec::new());
        while let (Kind::Keys, payload) = frames.read()? {
            payloads.push(payload);
        }
        Ok(payloads)
    }

    #[test]
    fn every_truncation_and_every_changed_bit_is_noticed() {
        let whole = file();
        assert_eq!(read(&whole).unwrap(), [b"one", b"two"]);
        for length in 0..whole.len() {
            assert!(matches!(read(&whole[..length]), Err(Damage::Truncated(_))), "{length}");
        }
        for bit in 0..8 * whole.len() {
            let mut changed = whole.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&changed).is_err(), "{bit}");
        }
    }

    #[test]
    fn a_frame_is_compressed_only_if_that_shortens_it() {
        let text = b"a value that repeats ".repeat(100);
        let noise = (0..64_u8).flat_map(|it| digest(&SHA256, &[it]).as_ref().to_vec()).collect();
        let [text, noise] = [text, noise].map(|payload| {
            let mut bytes = Vec::new();
            let mut frames = FrameWriter::with(&mut bytes, Compression::Zstd).unwrap();
            frames.write(Kind::Keys, &payload).unwrap();
            frames.finish().unwrap();
            assert_eq!(read(&bytes).unwrap(), [payload]);
            bytes
        });
        assert!(text.len() < 200, "{}", text.len());
        assert_eq!(noise[SIGNATURE.len()], Kind::Keys as u8);
    }

    #[test]
    fn whole_frames_cannot_be_dropped_repeated_swapped_or_added() {
        let whole = file();
        let (start, rest) = whole.split_at(SIGNATURE.len());
        let (one, two, end) = (&rest[..40], &rest[40..80], &rest[80..]);
        for frames in
            [&[two, end][..], &[one, one, two, end], &[two, one, end], &[one, two, end, end]]
        {
            assert!(read(&[start, &frames.concat()].concat()).is_err());
        }
    }
}
