//! Turns an input file into UTF-8 text: gzip is unpacked, and a byte order mark gives the encoding
//! and is dropped. The file's name plays no part. An RDB file is only unpacked.
//!
//! Reading stops with an error after [`GAP_BYTES_MAX`] bytes without a valid record, so an endless
//! line or an endless compressed stream ends.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;
use std::rc::Rc;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_rw::DecodingReader;
use flate2::read::MultiGzDecoder;

use super::rdb::is_rdb;
use crate::tools::failure::Failure;
use crate::tools::host::{Access, Host};
use crate::tools::output_file::refuse_url;

/// Most bytes between two valid records, before or after unpacking. It exceeds the longest line.
const GAP_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// An invalid record counts as at least this many bytes of such a gap.
const INVALID_BYTES: u64 = 128;
const READ_BYTES: usize = 256 * 1024;
/// Bytes at the start of the text from which its format is told.
const SAMPLE_BYTES: u64 = 64 * 1024;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// The first bytes of files that cannot be read, and what to do about each.
const UNREADABLE: [(&[u8], &str); 7] = [
    (b"PK\x03\x04", "a ZIP archive or a workbook; unpack it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook; save the sheet as CSV"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; unpack it first"),
    (b"\xfd7zXZ", "compressed with xz; unpack it first"),
    (b"\xff\xfe\0\0", "UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32; save it as UTF-8"),
    (b"PEERAGE-BACKUP", "a backup; use `peerage backup restore`"),
];

/// The text of an input file.
pub(crate) struct Input {
    pub(crate) text: Box<dyn BufRead>,
    /// A copy of the first bytes of the text.
    pub(crate) sample: Vec<u8>,
    pub(crate) meter: Rc<Meter>,
    /// Whether the text began with a byte order mark.
    pub(super) has_mark: bool,
}

/// Counts the bytes that were read.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    file_bytes: Cell<u64>,
    /// Bytes since the last valid record: of the file, and unpacked.
    gaps: [Cell<u64>; 2],
    /// Set for an RDB file, in which one key may be longer than any gap.
    has_no_gaps: Cell<bool>,
    is_packed: Cell<bool>,
}

/// A reader that feeds one of the meter's gaps.
struct Metered {
    inner: Box<dyn Read>,
    meter: Rc<Meter>,
    is_file: bool,
}

/// A decoder, and the name of its format for its errors.
struct Named<R>(R, &'static str);

impl Input {
    /// Opens a file; `-` is stdin. `encoding` applies unless the file shows its own.
    pub(crate) fn open(
        host: &Host,
        file: &str,
        encoding: Option<&'static Encoding>,
    ) -> Result<Self, Failure> {
        Self::named(file, open(host, file)?, encoding)
    }

    /// Reads the bytes of the file with this name.
    pub(super) fn named(
        file: &str,
        bytes: Box<dyn Read>,
        encoding: Option<&'static Encoding>,
    ) -> Result<Self, Failure> {
        Self::of(bytes, encoding).map_err(|error| {
            Failure::Failed(format!("cannot read {file}: {error}. Nothing was stored."))
        })
    }

    pub(crate) fn of(
        bytes: Box<dyn Read>,
        encoding: Option<&'static Encoding>,
    ) -> io::Result<Self> {
        let meter = Rc::new(Meter::default());
        let metered =
            |inner, is_file| Box::new(Metered { inner, meter: Rc::clone(&meter), is_file });
        let (start, mut bytes) = peek(metered(bytes, true), 2)?;
        if start == GZIP_MAGIC {
            meter.is_packed.set(true);
            bytes = metered(Box::new(Named(MultiGzDecoder::new(bytes), "gzip")), false);
        }
        let (start, mut bytes) = peek(bytes, 16)?;
        if let Some((_, what)) = UNREADABLE.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(io::Error::other(format!("it is {what}")));
        }
        meter.has_no_gaps.set(is_rdb(&start));
        let given = encoding.filter(|_| !is_rdb(&start)).unwrap_or(UTF_8);
        let (encoding, mark_bytes) = Encoding::for_bom(&start).unwrap_or((given, 0));
        bytes.read_exact(&mut [0; 3][..mark_bytes])?;
        if encoding != UTF_8 {
            let decoder = encoding.new_decoder_without_bom_handling();
            let text = DecodingReader::new(BufReader::new(bytes), decoder);
            bytes = Box::new(Named(text, encoding.name()));
        } else if start.iter().take(2).any(|&byte| byte == 0) {
            let name = if start[0] == 0 { "utf-16be" } else { "utf-16le" };
            return Err(io::Error::other(format!(
                "it is not UTF-8; for UTF-16 without a byte order mark, add --encoding {name}"
            )));
        }
        let (sample, bytes) = peek(bytes, SAMPLE_BYTES)?;
        Ok(Self {
            text: Box::new(BufReader::with_capacity(READ_BYTES, bytes)),
            sample,
            meter,
            has_mark: mark_bytes > 0,
        })
    }

    /// Lengthens the sample, before any text is read. Returns whether there was more text.
    pub(super) fn grow_sample(&mut self, bytes_max: usize) -> io::Result<bool> {
        let before = self.sample.len();
        let text = std::mem::replace(&mut self.text, Box::new(io::empty()));
        let (sample, bytes) = peek(Box::new(text), (8 * before).min(bytes_max) as u64)?;
        (self.sample, self.text) = (sample, Box::new(BufReader::with_capacity(READ_BYTES, bytes)));
        Ok(self.sample.len() > before)
    }
}

/// The bytes of a file; `-` is stdin.
pub(super) fn open(host: &Host, file: &str) -> Result<Box<dyn Read>, Failure> {
    refuse_url(Path::new(file))?;
    let cannot = |error| Failure::Usage(format!("cannot open {file}: {error}"));
    Ok(match file {
        "-" => host.files.piped_input(),
        _ => Box::new(host.files.open(Path::new(file), Access::Read).map_err(cannot)?),
    })
}

/// Whether a file with these first bytes ends with a checksum.
pub(super) fn has_checksum(start: &[u8]) -> bool {
    start.starts_with(GZIP_MAGIC) || is_rdb(start)
}

/// The first `count` bytes, and a reader that still begins with them.
fn peek(mut bytes: Box<dyn Read>, count: u64) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut start = Vec::new();
    bytes.by_ref().take(count).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(bytes))))
}

impl Meter {
    /// Bytes read from the file.
    pub(crate) fn position(&self) -> u64 {
        self.file_bytes.get()
    }

    /// Whether the file is compressed.
    pub(super) fn is_packed(&self) -> bool {
        self.is_packed.get()
    }

    /// Notes that a record was read.
    pub(crate) fn on_record(&self, is_valid: bool) {
        for gap in &self.gaps {
            gap.set(if is_valid { 0 } else { gap.get() + INVALID_BYTES });
        }
    }
}

impl Read for Metered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let gap = &self.meter.gaps[usize::from(!self.is_file)];
        if gap.get() > GAP_BYTES_MAX && !self.meter.has_no_gaps.get() {
            return Err(io::Error::other(
                "the input goes on and on without a valid record; a line may be too long",
            ));
        }
        let count = self.inner.read(buffer)?;
        gap.set(gap.get() + count as u64);
        if self.is_file {
            self.meter.file_bytes.set(self.meter.position() + count as u64);
        }
        Ok(count)
    }
}

impl<R: Read> Read for Named<R> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds come from the file")]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(decoder, name) = self;
        decoder.read(buffer).map_err(|error| {
            io::Error::other(match error.kind() {
                io::ErrorKind::UnexpectedEof => format!("the {name} stream is truncated"),
                // Not for a wrong checksum: `gzip` would pass the damaged text on.
                io::ErrorKind::InvalidInput if error.to_string().contains("header") => format!(
                    "the {name} file is damaged or padded ({error}); if `gzip -t FILE` accepts it, \
                     use `gzip -dc FILE | peerage import -`"
                ),
                io::ErrorKind::InvalidInput => format!("the {name} file is damaged ({error})"),
                io::ErrorKind::InvalidData => format!("the text is not valid {name}"),
                _ => return error,
            })
        })
    }
}
