//! Bundles: one frame for all the consensus messages that a turn has for a peer.
//!
//! A shell bundles only messages whose puts are durable, so none waits for another. The receiver
//! routes each message by itself, because it may have a different number of shards.
//!
//! The payload is a count of two bytes, and then so many messages (`messages.rs`). All of them have
//! the ring epoch that is in the frame's header.

mod fields;
mod messages;
#[cfg(test)]
pub(super) mod tests;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::{
    FrameError, HEADER_BYTES, Header, PREFIX_BYTES, PROTOCOL, fill_prefix, kind, plain_header,
    take_body,
};
use crate::causality::NodeId;
use crate::limits::LINK_FRAME_BYTES_MAX;

use crate::shard::{Envelope, Message};
use fields::{Decoder, Encoder};

/// A bundle takes no further message beyond this size, so small ones need not wait for large ones.
const BUNDLE_BYTES: usize = 64 * 1024;
/// The bytes before the first message.
const START_BYTES: usize = HEADER_BYTES + size_of::<u16>();
/// The room that a group gets once it has more than a few messages.
const ENVELOPES_LIKELY: usize = 48;

type Envelopes = SmallVec<[Box<Envelope>; 4]>;

/// Collects the consensus messages of one turn.
#[derive(Debug, Default)]
pub struct Bundler {
    /// The messages for each peer and ring epoch.
    groups: Vec<((NodeId, u32), Envelopes)>,
}

impl Bundler {
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether a message travels in a bundle.
    #[inline]
    pub fn takes(&self, message: &Message) -> bool {
        message.as_consensus().is_some()
    }

    /// Adds a message that the bundler [takes](Self::takes).
    pub fn add(&mut self, to: NodeId, message: Message) {
        let (epoch, envelope) = message.into_consensus().expect("the caller has checked its kind");
        match self.groups.iter_mut().find(|(address, _)| *address == (to, epoch)) {
            Some((_, envelopes)) => {
                if envelopes.len() == envelopes.capacity() {
                    envelopes.reserve(ENVELOPES_LIKELY);
                }
                envelopes.push(envelope);
            }
            None => self.groups.push(((to, epoch), smallvec::smallvec![envelope])),
        }
    }

    /// Encodes the bundles, and passes each frame to `send`.
    pub fn finish(self, mut send: impl FnMut(NodeId, Result<Bytes, FrameError>)) {
        for ((to, epoch), envelopes) in &self.groups {
            let mut rest = &envelopes[..];
            while !rest.is_empty() {
                send(*to, encode_next(*epoch, &mut rest));
            }
        }
    }
}

/// Encodes the messages that fit into one bundle, and removes them from `rest`.
fn encode_next(epoch: u32, rest: &mut &[Box<Envelope>]) -> Result<Bytes, FrameError> {
    let (mut capacity, mut planned) = (START_BYTES, 0);
    for bytes in rest.iter().map(|envelope| messages::estimated_bytes(envelope)) {
        if planned > 0 && capacity + bytes > BUNDLE_BYTES {
            break;
        }
        (capacity, planned) = (capacity + bytes, planned + 1);
    }
    let mut out = Encoder::with_capacity(capacity);
    out.array([0; START_BYTES]);
    let mut count = 0_u16;
    while count < planned
        && out.bytes.len() < BUNDLE_BYTES
        && let Some(envelope) = rest.split_off_first()
    {
        messages::put(envelope, &mut out);
        count += 1;
    }

    let (mut frame, header) = (out.bytes, Header { epoch, ..plain_header(kind::BUNDLE) });
    let start: &mut [u8; START_BYTES] = frame.first_chunk_mut().expect("they were reserved");
    start[PREFIX_BYTES..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    start[HEADER_BYTES..].copy_from_slice(&count.to_le_bytes());
    fill_prefix(&mut frame).map(|()| frame.into())
}

/// The number of messages in a frame, if it is a bundle.
#[inline]
pub fn bundle_len(frame: &[u8]) -> Option<u16> {
    let start = frame.first_chunk::<START_BYTES>().filter(|it| it[PREFIX_BYTES] == kind::BUNDLE)?;
    start.last_chunk().copied().map(u16::from_le_bytes)
}

/// Takes the next frame out of `buffer` if it is a complete bundle, and returns its messages.
#[inline]
pub fn take_bundle(
    buffer: &mut BytesMut,
) -> Result<Option<impl ExactSizeIterator<Item = Message> + use<>>, FrameError> {
    if buffer.get(PREFIX_BYTES) != Some(&kind::BUNDLE) {
        return Ok(None);
    }
    let Some((header, payload)) = take_body(buffer, LINK_FRAME_BYTES_MAX)? else { return Ok(None) };
    if header.version != PROTOCOL {
        return Err(FrameError::UnknownVersion { version: header.version });
    }
    let envelopes = decode(&payload).filter(|_| header.flags == 0);
    let envelopes = envelopes.ok_or(FrameError::Malformed { kind: kind::BUNDLE })?;
    Ok(Some(envelopes.into_iter().map(move |it| Message::Consensus(it).fenced(header.epoch))))
}

fn decode(payload: &[u8]) -> Option<Envelopes> {
    let mut input = Decoder::new(payload);
    let count = usize::from(u16::from_le_bytes(input.array()));
    let mut envelopes = Envelopes::with_capacity(count.min(payload.len()));
    for _ in 0..count {
        envelopes.push(messages::take(&mut input)?);
    }
    (count > 0 && input.is_finished()).then_some(envelopes)
}
