//! The handshake frames: the greeting that each side sends first, or a refusal instead.
//!
//! Their first bytes mean the same in every version. A greeting starts with the oldest and newest
//! protocol version of its sender (one byte each). A refusal has the length of its code (one byte),
//! the code, and then its text.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::{FrameError, put_postcard, take_postcard};
use crate::cluster::{Hello, Refusal};

/// The oldest version of the peer protocol that this node speaks.
pub const PROTOCOL_MIN: u8 = 1;
/// The newest version of the peer protocol that this node speaks.
pub const PROTOCOL_MAX: u8 = 6;

/// Longest text of a refusal, in bytes.
pub(super) const REFUSAL_BYTES_MAX: usize = 4 * 1024;

/// The handshake message: the sender's identity, its protocol versions and the link's purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The oldest version that the sender speaks.
    pub protocol_min: u8,
    /// The newest version that the sender speaks.
    pub protocol_max: u8,
    /// The kind of link.
    pub link: Link,
    /// The sender.
    pub hello: Hello,
}

/// The kind of a peer link. Each pair of nodes keeps one control link and a few data links.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Link {
    /// Control plane messages, which are small and never queue behind data.
    Control,
    /// Messages of the shards; data links are numbered from 0.
    Data(u8),
}

impl Greeting {
    /// A handshake message with this build's protocol versions.
    pub fn new(link: Link, hello: Hello) -> Self {
        Self { protocol_min: PROTOCOL_MIN, protocol_max: PROTOCOL_MAX, link, hello }
    }
}

/// The version that two nodes use: the highest that both speak.
///
/// # Errors
/// [`FrameError::NoCommonVersion`], whose text names both ranges.
pub fn agree(min: u8, max: u8) -> Result<u8, FrameError> {
    let newest = max.min(PROTOCOL_MAX);
    if min > max || newest < min || newest < PROTOCOL_MIN {
        return Err(FrameError::NoCommonVersion { min, max });
    }
    Ok(newest)
}

pub(super) fn put(greeting: &Greeting, out: &mut BytesMut) {
    out.put_u8(greeting.protocol_min);
    out.put_u8(greeting.protocol_max);
    put_postcard(&(greeting.link, &greeting.hello), out);
}

/// Checks the versions first, because the rest of another version's greeting may not parse.
pub(super) fn parse(payload: &[u8], malformed: FrameError) -> Result<Greeting, FrameError> {
    let Some((&[protocol_min, protocol_max], rest)) = payload.split_first_chunk::<2>() else {
        return Err(malformed);
    };
    agree(protocol_min, protocol_max)?;
    let (link, hello) = take_postcard(rest).ok_or(malformed)?;
    Ok(Greeting { protocol_min, protocol_max, link, hello })
}

pub(super) fn put_refusal(refusal: &Refusal, out: &mut BytesMut) {
    let code = head(&refusal.code, usize::from(u8::MAX));
    out.put_u8(u8::try_from(code.len()).expect("the code was cut to fit"));
    out.put_slice(code.as_bytes());
    out.put_slice(head(&refusal.text, REFUSAL_BYTES_MAX).as_bytes());
}

pub(super) fn parse_refusal(payload: &[u8]) -> Option<Refusal> {
    let (&length, rest) = payload.split_first()?;
    let (code, text) = rest.split_at_checked(usize::from(length))?;
    if text.len() > REFUSAL_BYTES_MAX {
        return None;
    }
    let code = String::from_utf8(code.to_vec()).ok()?;
    let text = String::from_utf8(text.to_vec()).ok()?;
    Some(Refusal { code, text })
}

/// At most `max` bytes of a text, whole characters.
fn head(text: &str, max: usize) -> &str {
    let end = (0..=max.min(text.len())).rev().find(|&end| text.is_char_boundary(end));
    text.get(..end.unwrap_or_default()).unwrap_or_default()
}
