//! The frames between nodes. An input is a frame without its length and checksum. Whatever is
//! decoded is encoded again, as by a node that passes it on.

use std::hint::black_box;

use bytes::BytesMut;
use peerage_core::causality::NodeId;
use peerage_core::wire::peer::{self, Bundler, FrameError};

use crate::Target;

pub(crate) const TARGET: Target = Target { seeds, run };

/// The length and the checksum.
const PREFIX_BYTES: usize = 8;

fn seeds() -> Vec<Vec<u8>> {
    let lines = include_str!("../../src/core/wire/peer/tests/golden.txt").lines();
    let mut seeds = Vec::new();
    for (_, hex) in lines.filter_map(|line| line.split_once(' ')) {
        let byte = |at: usize| u8::from_str_radix(&hex[2 * at..][..2], 16).unwrap();
        seeds.push((PREFIX_BYTES..hex.len() / 2).map(byte).collect());
    }
    seeds
}

fn run(input: &[u8]) {
    let length = u32::try_from(input.len()).unwrap();
    let frame = [&length.to_le_bytes(), &crc32c::crc32c(input).to_le_bytes(), input].concat();
    // Without the prefix, the input tests the framing itself.
    for bytes in [&frame, input] {
        drop(black_box(peer::decode_entry(&mut bytes.into())));
        drop(black_box(decode(&mut bytes.into())));
    }
}

/// Offers the bytes to each decoder of an established link.
fn decode(buffer: &mut BytesMut) -> Result<(), FrameError> {
    if let Some(frames) = peer::take_compressed(buffer)? {
        *buffer = frames;
    }
    black_box(peer::take_advertisement(buffer)?);
    black_box(peer::take_conditions(buffer)?);
    black_box(peer::take_locations(buffer)?);
    black_box(peer::take_published(buffer)?);
    black_box(peer::take_usage(buffer)?);
    if let Some(messages) = peer::take_bundle(buffer)? {
        let mut bundler = Bundler::new();
        messages.for_each(|message| bundler.add(NodeId([1; 16]), message));
        bundler.finish(|_, frame| drop(frame.unwrap()));
    }
    if let Some(frame) = peer::decode(buffer)? {
        peer::encode(&frame, &mut BytesMut::new()).unwrap();
    }
    Ok(())
}
