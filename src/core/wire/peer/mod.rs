//! The peer protocol's framing: length, checksum, a fixed header and a payload.
//!
//! All numbers are little-endian:
//!
//! | bytes | meaning |
//! | --- | --- |
//! | 4 | length of everything after the checksum |
//! | 4 | CRC32C of everything after it |
//! | 1 | kind of frame |
//! | 1 | the protocol, [`PROTOCOL`]; 0 during the handshake |
//! | 2 | flags: 1 on a request for a quorum read |
//! | 8 | call id, shared by a request and its response; 0 if there is no response |
//! | 4 | the sender's ring epoch in a message between shards; otherwise 0 |
//! | 4 | remaining timeout in milliseconds; 0 if it does not apply |
//! | n | payload |
//!
//! The value path (the messages with keys and values) has a hand-written encoding, and its payloads
//! decode as zero-copy slices of the received bytes. Everything else uses postcard.
//!
//! All nodes of a cluster speak one protocol, which each names in its first frame. Handshakes and
//! refusals have the same layout in every protocol, so nodes with different ones can still report
//! that to each other.
//!
//! A malformed frame is an error, never a panic: the shell closes the link and counts it.
//!
//! | kind | frame | payload |
//! | --- | --- | --- |
//! | 1, 2, 62 | hello, its answer, a refusal | `greeting.rs` |
//! | 3 | a message of the control plane | postcard |
//! | 4, 5 | challenge, proof | `entry.rs` |
//! | 9 | conditions | a bit for each (`status/conditions.rs`) |
//! | 10 | compressed frames, at most 16 MiB | `compression.rs` |
//! | 11 | locations | postcard: node ids, each with `IP:PORT` as text |
//! | 13 | usage | postcard: a request, or keys, memory, disk and request counters |
//! | 14 | advertisement | postcard: optional ports, and the state of Sentinel |
//! | 17 | published | postcard: a shard's count of broadcasts with messages |
//! | 19 | a shard's message without a kind of its own | postcard |
//! | 20, 21 | a forwarded write, its reply | `value.rs` |
//! | 22, 23, 43 | a replicated write, its acknowledgement, a replicated batch | `value.rs` |
//! | 24, 25 | a read, its reply | `value.rs` |
//! | 26 | consensus messages | `bundle/` |
//! | 27 | a broadcast | `value.rs` |
//!
//! `tests/golden.txt` holds the bytes of sample frames. If they change, [`PROTOCOL`] must too.

mod advertisement;
mod bundle;
mod compression;
mod conditions;
mod entry;
mod greeting;
mod locations;
mod published;
mod reader;
mod usage;
mod value;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;

pub use crate::cluster::Refusal;
use crate::limits::LINK_FRAME_BYTES_MAX;
use crate::marks::sometimes;
use crate::{cluster, shard};
pub use advertisement::{encode_advertisement, take_advertisement};
pub use bundle::{Bundler, bundle_len, take_bundle};
pub use compression::{compress, is_compressed, take_compressed};
pub use conditions::{encode_conditions, take_conditions};
pub use entry::{Entry, decode_entry, encode_entry};
pub use greeting::{Greeting, Link, PROTOCOL, protocol_of_refusal};
pub use locations::{Location, encode_locations, take_locations};
pub use published::{Published, encode_published, take_published};
use reader::Reader;
pub use usage::{Usage, UsageFrame, encode_usage, take_usage};

/// Bytes before the payload.
const HEADER_BYTES: usize = 28;
/// The size of the length and checksum fields, which they do not cover themselves.
const PREFIX_BYTES: usize = 8;
/// Where in a frame its flags are.
const FLAGS_OFFSET: usize = 10;
/// Where in a frame the ring epoch of its sender is.
const EPOCH_OFFSET: usize = 20;
/// The receive buffer is not reused after a frame longer than this.
const LONG_BYTES: usize = 1024 * 1024;

/// The longest frame during the handshake, which is a refusal; a greeting is shorter.
const GREETING_BYTES_MAX: usize = HEADER_BYTES + 1 + 255 + greeting::REFUSAL_BYTES_MAX;

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The first frame of the node that dialled.
    Hello(Greeting),
    /// The first frame of the node that was dialled.
    HelloAck(Greeting),
    /// The reason for closing the link, sent instead of a greeting or as the last frame.
    Refusal(Refusal),
    /// A message between control planes.
    Cluster(cluster::Message),
    /// A message between shards.
    Shard(shard::Message),
}

/// A frame decoding error. The link must be closed; no part of the frame was used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The frame is longer than 256 MiB, or than the limit during the handshake.
    #[error("a frame of {bytes} bytes exceeds the limit for this stage of the connection")]
    TooLong {
        /// The frame's length.
        bytes: u64,
    },
    /// The length cannot hold a header.
    #[error("a frame length of {bytes} is shorter than the frame header")]
    TooShort {
        /// The length announced.
        bytes: u64,
    },
    /// The checksum does not match: the frame was corrupted in transit.
    #[error("frame checksum mismatch")]
    Checksum,
    /// A kind that the protocol does not have.
    #[error("unknown frame kind {kind}")]
    UnknownKind {
        /// The kind.
        kind: u8,
    },
    /// A frame after the handshake has another protocol than the greeting.
    #[error("a frame uses unsupported peer protocol version {version}")]
    UnknownVersion {
        /// The version.
        version: u8,
    },
    /// The greeting of a node that speaks another protocol.
    #[error("the other node speaks peer protocol {protocol}, and this node {PROTOCOL}")]
    OtherProtocol {
        /// The other node's protocol.
        protocol: u8,
        /// The sender, if its greeting has the layout of this protocol.
        hello: Option<Box<cluster::Hello>>,
    },
    /// An unexpected authentication challenge or proof.
    #[error("unexpected request for cluster secret authentication")]
    SecretAsked,
    /// The payload does not parse as its frame kind.
    #[error("malformed payload in a frame of kind {kind}")]
    Malformed {
        /// The kind.
        kind: u8,
    },
}

/// The fixed header after a frame's checksum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Header {
    kind: u8,
    version: u8,
    flags: u16,
    call: u64,
    epoch: u32,
    left_ms: u32,
}

/// Frame kinds. A number is never reused for another kind.
mod kind {
    pub(super) const HELLO: u8 = 1;
    pub(super) const HELLO_ACK: u8 = 2;
    pub(super) const CLUSTER: u8 = 3;
    pub(super) const CHALLENGE: u8 = 4;
    pub(super) const PROOF: u8 = 5;
    pub(super) const CONDITIONS: u8 = 9;
    pub(super) const COMPRESSED: u8 = 10;
    pub(super) const LOCATIONS: u8 = 11;
    pub(super) const USAGE: u8 = 13;
    pub(super) const ADVERTISEMENT: u8 = 14;
    pub(super) const PUBLISHED: u8 = 17;
    pub(super) const SHARD: u8 = 19;
    pub(super) const FORWARD: u8 = 20;
    pub(super) const FORWARD_REPLY: u8 = 21;
    pub(super) const REPLICATE: u8 = 22;
    pub(super) const REPLICATE_ACK: u8 = 23;
    pub(super) const READ: u8 = 24;
    pub(super) const READ_REPLY: u8 = 25;
    pub(super) const BUNDLE: u8 = 26;
    pub(super) const BROADCAST: u8 = 27;
    pub(super) const REPLICATE_BATCH: u8 = 43;
    pub(super) const REFUSAL: u8 = 62;
}

/// Appends a frame.
///
/// # Errors
/// [`FrameError::TooLong`]: nothing was appended.
pub fn encode(frame: &Frame, out: &mut BytesMut) -> Result<(), FrameError> {
    let start = out.len();
    out.put_bytes(0, PREFIX_BYTES);
    match frame {
        Frame::Hello(greeting) => put_greeting(kind::HELLO, greeting, out),
        Frame::HelloAck(greeting) => put_greeting(kind::HELLO_ACK, greeting, out),
        Frame::Refusal(refusal) => {
            put_header(Header { kind: kind::REFUSAL, ..Header::default() }, out);
            greeting::put_refusal(refusal, out);
        }
        Frame::Cluster(message) => {
            put_header(plain_header(kind::CLUSTER), out);
            put_postcard(message, out);
        }
        Frame::Shard(message) => {
            let is_settled = message.is_settled();
            let (epoch, message) = message.unfenced();
            if !value::put(message, out) {
                put_header(plain_header(kind::SHARD), out);
                put_postcard(message, out);
            }
            let at = start + EPOCH_OFFSET;
            let field = out.get_mut(at..at + 4).expect("the header has just been written");
            field.copy_from_slice(&epoch.to_le_bytes());
            *out.get_mut(start + FLAGS_OFFSET).expect("it precedes the epoch") = is_settled.into();
        }
    }
    seal(start, out)
}

/// Takes one frame out of `buffer`; `None` when more bytes are needed.
///
/// # Errors
///
/// [`FrameError`]: framing is lost, and the link must be closed.
pub fn decode(buffer: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
    let Some((header, payload)) = take_body(buffer, LINK_FRAME_BYTES_MAX)? else { return Ok(None) };
    parse(header, payload).map(Some)
}

/// Like [`decode`], but for the handshake: buffers nothing longer than a greeting or a refusal.
///
/// # Errors
///
/// As [`decode`], and for frames that are too long for the handshake.
pub fn decode_greeting(buffer: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
    let Some((header, payload)) = take_body(buffer, GREETING_BYTES_MAX)? else { return Ok(None) };
    parse(header, payload).map(Some)
}

/// Takes the header and the payload of one frame of at most `bytes_max` bytes out of `buffer`.
fn take_body(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(Header, Bytes)>, FrameError> {
    let Some(prefix) = buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let (mut prefix, bytes) = (prefix.as_slice(), buffer.len());
    let (announced, checksum) = (prefix.get_u32_le(), prefix.get_u32_le());
    let length = usize::try_from(announced).unwrap_or(usize::MAX);
    if length > bytes_max - PREFIX_BYTES {
        return Err(FrameError::TooLong { bytes: u64::from(announced) });
    }
    if length < HEADER_BYTES - PREFIX_BYTES {
        return Err(FrameError::TooShort { bytes: u64::from(announced) });
    }
    if bytes - PREFIX_BYTES < length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    let mut body = buffer.split_to(length).freeze();
    if length > LONG_BYTES.max(buffer.len()) {
        // Copy the remainder, even if it is empty, or it pins this frame's memory for the life of
        // the link.
        *buffer = BytesMut::from(&buffer[..]);
    }
    if crc32c::crc32c(&body) != checksum {
        sometimes!("a frame was refused by its checksum");
        return Err(FrameError::Checksum);
    }
    let header = Header {
        kind: body.get_u8(),
        version: body.get_u8(),
        flags: body.get_u16_le(),
        call: body.get_u64_le(),
        epoch: body.get_u32_le(),
        left_ms: body.get_u32_le(),
    };
    Ok(Some((header, body)))
}

fn parse(header: Header, payload: Bytes) -> Result<Frame, FrameError> {
    let malformed = || FrameError::Malformed { kind: header.kind };
    if matches!(header.kind, kind::HELLO | kind::HELLO_ACK | kind::REFUSAL) {
        return parse_handshake(header, &payload);
    }
    if matches!(header.kind, kind::CHALLENGE | kind::PROOF) {
        return Err(FrameError::SecretAsked);
    }
    if header.version != PROTOCOL {
        return Err(FrameError::UnknownVersion { version: header.version });
    }
    let may_have_epoch = header.kind != kind::CLUSTER;
    let may_be_settled = matches!(header.kind, kind::READ | kind::SHARD);
    if header.flags > may_be_settled.into() || header.epoch != 0 && !may_have_epoch {
        return Err(malformed());
    }
    let fenced = |message: shard::Message| {
        Frame::Shard(message.settled_if(header.flags != 0).fenced(header.epoch))
    };
    let frame = match header.kind {
        kind::CLUSTER => take_postcard(&payload).map(Frame::Cluster),
        kind::SHARD => take_postcard(&payload).map(fenced),
        kind::FORWARD
        | kind::BROADCAST
        | kind::FORWARD_REPLY
        | kind::REPLICATE
        | kind::REPLICATE_ACK
        | kind::REPLICATE_BATCH
        | kind::READ
        | kind::READ_REPLY => value::take(header, &mut Reader::new(payload)).map(fenced),
        unknown => return Err(FrameError::UnknownKind { kind: unknown }),
    };
    frame.ok_or_else(malformed)
}

/// Parses the frames whose layout is the same in every protocol.
fn parse_handshake(header: Header, payload: &[u8]) -> Result<Frame, FrameError> {
    let malformed = FrameError::Malformed { kind: header.kind };
    match header.kind {
        kind::HELLO => greeting::parse(payload, malformed).map(Frame::Hello),
        kind::HELLO_ACK => greeting::parse(payload, malformed).map(Frame::HelloAck),
        _ => greeting::parse_refusal(payload).map(Frame::Refusal).ok_or(malformed),
    }
}

fn put_greeting(kind: u8, greeting: &Greeting, out: &mut BytesMut) {
    put_header(Header { kind, ..Header::default() }, out);
    greeting::put(greeting, out);
}

/// The header of a message that carries all of itself in its payload.
fn plain_header(kind: u8) -> Header {
    Header { kind, version: PROTOCOL, ..Header::default() }
}

fn put_postcard(message: &impl serde::Serialize, out: &mut BytesMut) {
    postcard::serialize_with_flavor(message, Growing(out))
        .expect("a growing buffer takes any message");
}

/// A postcard output buffer. Postcard mostly appends single bytes, and going through
/// [`std::io::Write`] would add a multi-step call for each.
struct Growing<'a>(&'a mut BytesMut);

impl postcard::ser_flavors::Flavor for Growing<'_> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.put_slice(bytes);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.put_u8(byte);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Decodes a value, rejecting trailing bytes.
fn take_postcard<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Some(value),
        Ok(_) | Err(_) => None,
    }
}

impl Header {
    fn to_bytes(self) -> [u8; HEADER_BYTES - PREFIX_BYTES] {
        let mut bytes = [0; HEADER_BYTES - PREFIX_BYTES];
        bytes[..2].copy_from_slice(&[self.kind, self.version]);
        bytes[2..4].copy_from_slice(&self.flags.to_le_bytes());
        bytes[4..12].copy_from_slice(&self.call.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.epoch.to_le_bytes());
        bytes[16..].copy_from_slice(&self.left_ms.to_le_bytes());
        bytes
    }
}

fn put_header(header: Header, out: &mut BytesMut) {
    out.extend_from_slice(&header.to_bytes());
}

/// Fills in length and checksum of the frame that began at `start`.
fn seal(start: usize, out: &mut BytesMut) -> Result<(), FrameError> {
    let frame = out.get_mut(start..).expect("the frame begins within the buffer");
    fill_prefix(frame).inspect_err(|_| out.truncate(start))
}

fn fill_prefix(frame: &mut [u8]) -> Result<(), FrameError> {
    if frame.len() > LINK_FRAME_BYTES_MAX {
        let bytes = u64::try_from(frame.len()).expect("a length fits 64 bits");
        return Err(FrameError::TooLong { bytes });
    }
    let (prefix, body) = frame.split_at_mut(PREFIX_BYTES);
    let length = u32::try_from(body.len()).expect("a frame length fits 32 bits");
    let (length_place, checksum_place) = prefix.split_at_mut(4);
    length_place.copy_from_slice(&length.to_le_bytes());
    checksum_place.copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    Ok(())
}

#[cfg(test)]
mod tests;
