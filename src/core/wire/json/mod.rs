//! The newline-JSON protocol: one request per line and one reply per line, in order
//! (docs/protocols.md).
//!
//! Keys and values that are not strings are stored as their JSON text, without whitespace between
//! tokens. A malformed line gets an error reply, and the connection stays open.

mod cluster;
mod control;
mod fields;
mod reply;
mod request;
mod search;
mod text;
mod top;

use bytes::{Buf, BytesMut};

pub use control::{ControlAnswer, ControlCall, ControlRequest};
pub(super) use reply::{Answer, encode, put_refusal};
pub(super) use top::bucket_names;

use super::allowance::Allowance;
use super::call::{self, Call};
use crate::api::{Fault, Session};
use crate::limits::{JSON_LINE_BYTES_EXTRA, UNAUTHENTICATED_BYTES_MAX};

/// Cuts a stream into lines and lines into calls.
#[derive(Debug)]
pub(super) struct Decoder {
    value_bytes_max: usize,
    line_bytes_max: usize,
    /// Bytes at the start of the buffer that hold no newline.
    searched: usize,
    /// The current line is too long, and is being discarded up to its newline.
    skipping: bool,
    /// The error for that line, if it is discarded for another reason than its length.
    refused: Option<Fault>,
}

/// The offset of the first newline. A cursor makes a long line, and `contains` reads whole words.
fn line_end(bytes: &[u8]) -> Option<usize> {
    const BLOCK: usize = 128;
    let start = BLOCK * bytes.chunks(BLOCK).position(|block| block.contains(&b'\n'))?;
    Some(start + bytes.get(start..)?.iter().position(|&byte| byte == b'\n')?)
}

impl Decoder {
    pub(super) fn new(value_bytes_max: usize) -> Self {
        let line_bytes_max =
            value_bytes_max.saturating_mul(8).saturating_add(JSON_LINE_BYTES_EXTRA);
        Self { value_bytes_max, line_bytes_max, searched: 0, skipping: false, refused: None }
    }

    /// Whether an oversized line is being discarded.
    pub(super) fn is_inside(&self) -> bool {
        self.skipping
    }

    /// Frees what has arrived of the current line. The rest is discarded as it arrives, and
    /// answered with `fault`. Returns whether there was anything.
    pub(super) fn discard(&mut self, buffer: &mut BytesMut, fault: Fault) -> bool {
        let is_partial = !buffer.is_empty() && self.searched == buffer.len();
        if is_partial {
            (self.skipping, self.searched, self.refused) = (true, 0, Some(fault));
            buffer.clear();
        }
        is_partial
    }

    pub(super) fn next(
        &mut self,
        buffer: &mut BytesMut,
        session: &mut Session,
        allowance: &Allowance,
    ) -> Option<Call> {
        let line_bytes_max = if session.access.is_authenticated() {
            self.line_bytes_max
        } else {
            UNAUTHENTICATED_BYTES_MAX
        };
        let fresh = buffer.get(self.searched..).unwrap_or_default();
        let Some(offset) = line_end(fresh) else {
            self.searched = buffer.len();
            if self.skipping || buffer.len() > line_bytes_max {
                self.skipping = true;
                self.searched = 0;
                buffer.clear();
            }
            return None;
        };
        let end = self.searched + offset;
        self.searched = 0;
        let line = buffer.split_to(end).freeze();
        buffer.advance(1);
        if std::mem::take(&mut self.skipping) || line.len() > line_bytes_max {
            let text = format!(
                "the line is longer than the limit of {line_bytes_max} bytes and was discarded"
            );
            return Some(refuse(self.refused.take().unwrap_or(Fault::BadRequest { text })));
        }
        Some(request::parse(&line, self.value_bytes_max, session, allowance))
    }
}

/// Consumes a first line that matches no protocol, and returns the error for it.
pub(super) fn not_json(buffer: &mut BytesMut, line_bytes: usize) -> Call {
    buffer.advance(line_bytes.min(buffer.len()));
    refuse(request::invalid_json())
}

/// A call that is answered with `fault`.
pub(super) fn refuse(fault: Fault) -> Call {
    Call::immediate(call::Answer::Json(Box::new(Answer::refusal(fault))))
}

#[cfg(test)]
mod tests;
