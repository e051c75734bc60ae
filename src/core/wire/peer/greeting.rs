//! The handshake frames: the greeting that each side sends first, or a refusal instead.
//!
//! Only nodes with the same protocol number form a link. So that any two releases can tell each
//! other about a mismatch, these parts never change:
//!
//! * A greeting starts with two bytes, of which the second is the sender's protocol. The first is
//!   written as a copy of it, and is not read.
//! * A refusal has the length of its code (one byte), the code, and then its text.
//! * In a refusal with the code `no_common_version`, the last word before the first comma is the
//!   sender's protocol.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use super::{FrameError, put_postcard, take_postcard};
use crate::cluster::message::CODE_OTHER_PROTOCOL;
use crate::cluster::{Hello, Refusal};

/// The peer protocol of this release. Raise it with every change to a frame or a message.
pub const PROTOCOL: u8 = 7;

/// Longest text of a refusal, in bytes.
pub(super) const REFUSAL_BYTES_MAX: usize = 4 * 1024;

/// The handshake message: the sender's identity, its protocol and the link's purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// Always [`PROTOCOL`] in a greeting that was decoded.
    pub protocol: u8,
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
    /// A handshake message in this release's protocol.
    pub fn new(link: Link, hello: Hello) -> Self {
        Self { protocol: PROTOCOL, link, hello }
    }
}

/// The protocol of a refusal's sender, if it has refused this node for speaking another one.
pub fn protocol_of_refusal(refusal: &Refusal) -> Option<u8> {
    let (clause, _) = refusal.text.split_once(',')?;
    let protocol = clause.rsplit(' ').next()?.parse().ok()?;
    (refusal.code == CODE_OTHER_PROTOCOL && protocol != PROTOCOL).then_some(protocol)
}

pub(super) fn put(greeting: &Greeting, out: &mut BytesMut) {
    out.put_slice(&[greeting.protocol; 2]);
    put_postcard(&(greeting.link, &greeting.hello), out);
}

pub(super) fn parse(payload: &[u8], malformed: FrameError) -> Result<Greeting, FrameError> {
    let Some((&[_, protocol], rest)) = payload.split_first_chunk::<2>() else {
        return Err(malformed);
    };
    let parsed: Option<(Link, Hello)> = take_postcard(rest);
    if protocol != PROTOCOL {
        // The rest of another protocol's greeting need not parse.
        let hello = parsed.map(|(_, hello)| Box::new(hello));
        return Err(FrameError::OtherProtocol { protocol, hello });
    }
    let (link, hello) = parsed.ok_or(malformed)?;
    Ok(Greeting { protocol, link, hello })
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
