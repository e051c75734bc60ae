//! The frame that holds other frames, compressed. Links between sites use it.
//!
//! Its payload is the length of the frames (4 bytes) and one LZ4 block. It holds only whole frames
//! and never another compressed one. It concerns only the two shells, so it is no
//! [`Frame`](super::Frame).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lz4_flex::block;

use super::{
    FrameError, HEADER_BYTES, LINK_FRAME_BYTES_MAX, PREFIX_BYTES, kind, plain_header, put_header,
    seal, take_body,
};

/// Chunks are joined up to this size, because neighbouring messages have much in common.
const JOINED_BYTES_MAX: usize = 256 * 1024;
/// Less than this cannot save the header of the compressed frame.
const RAW_BYTES_MIN: usize = 128;
/// The most that one compressed frame holds. It bounds what a receiver allocates for it.
const RAW_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Compresses chunks of whole frames. Those that do not shrink stay as they are.
pub fn compress(mut chunks: &[Bytes]) -> Vec<Bytes> {
    let mut out = Vec::new();
    while !chunks.is_empty() {
        let mut bytes = 0;
        let fits = |chunk: &&Bytes| {
            bytes += chunk.len();
            bytes <= JOINED_BYTES_MAX
        };
        let (group, rest) = chunks.split_at(chunks.iter().take_while(fits).count().max(1));
        let frame = if let [only] = group { pack(only) } else { pack(&group.concat()) };
        match frame {
            Some(frame) => out.push(frame),
            None => out.extend_from_slice(group),
        }
        chunks = rest;
    }
    out
}

/// The compressed frame for `frames`, if it is shorter.
fn pack(frames: &[u8]) -> Option<Bytes> {
    if !(RAW_BYTES_MIN..=RAW_BYTES_MAX).contains(&frames.len()) {
        return None;
    }
    let room = block::get_maximum_output_size(frames.len());
    let mut out = BytesMut::with_capacity(HEADER_BYTES + size_of::<u32>() + room);
    out.put_bytes(0, PREFIX_BYTES);
    put_header(plain_header(kind::COMPRESSED), &mut out);
    out.put_u32_le(u32::try_from(frames.len()).ok()?);
    let start = out.len();
    out.put_bytes(0, room);
    let written = block::compress_into(frames, out.get_mut(start..)?).ok()?;
    out.truncate(start + written);
    (out.len() < frames.len() && seal(0, &mut out).is_ok()).then(|| out.freeze())
}

/// Whether the next frame in `buffer` is a compressed one, complete or not.
pub fn is_compressed(buffer: &[u8]) -> bool {
    buffer.get(PREFIX_BYTES) == Some(&kind::COMPRESSED)
}

/// If the next frame in `buffer` is complete and compressed, takes it and returns its frames.
pub fn take_compressed(buffer: &mut BytesMut) -> Result<Option<BytesMut>, FrameError> {
    if !is_compressed(buffer) {
        return Ok(None);
    }
    let Some((_, payload)) = take_body(buffer, LINK_FRAME_BYTES_MAX)? else { return Ok(None) };
    unpack(payload).map(Some).ok_or(FrameError::Malformed { kind: kind::COMPRESSED })
}

fn unpack(mut payload: Bytes) -> Option<BytesMut> {
    let length = usize::try_from(payload.try_get_u32_le().ok()?).ok()?;
    if length > RAW_BYTES_MAX {
        return None;
    }
    let mut frames = BytesMut::zeroed(length);
    let written = block::decompress_into(&payload, &mut frames).ok()?;
    (written == length && has_whole_frames(&frames)).then_some(frames)
}

fn has_whole_frames(mut frames: &[u8]) -> bool {
    while let Some(length) = frames.first_chunk() {
        let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let Some(rest) = frames.get(length.saturating_add(PREFIX_BYTES)..) else { return false };
        frames = rest;
    }
    frames.is_empty()
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Bytes {
        let mut out = BytesMut::zeroed(PREFIX_BYTES);
        put_header(plain_header(kind), &mut out);
        out.put_slice(payload);
        seal(0, &mut out).unwrap();
        out.freeze()
    }

    fn noise(random: &mut Xoshiro256PlusPlus, bytes: usize) -> Vec<u8> {
        (0..bytes).map(|_| random.random()).collect()
    }

    fn expand(chunks: &[Bytes]) -> Vec<u8> {
        let expand = |chunk: &Bytes| {
            let mut chunk = BytesMut::from(&chunk[..]);
            take_compressed(&mut chunk).unwrap().unwrap_or(chunk).to_vec()
        };
        chunks.iter().flat_map(expand).collect()
    }

    #[test]
    fn any_chunks_arrive_unchanged_and_never_grow() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        for _ in 0..30 {
            let chunk = |_| {
                let bytes = 1 << random.random_range(0..19);
                let is_text = random.random_bool(0.7);
                let payload = if is_text { vec![b'a'; bytes] } else { noise(&mut random, bytes) };
                frame(kind::SHARD, &payload)
            };
            let chunks: Vec<Bytes> = (0..6).map(chunk).collect();
            let sent = compress(&chunks);
            assert!(expand(&sent) == chunks.concat());
            assert!(sent.concat().len() <= chunks.concat().len());
        }
    }

    #[test]
    fn repetitive_frames_shrink_and_random_ones_are_sent_as_they_are() {
        let text = vec![frame(kind::SHARD, br#"{"name":"Ada","city":"London"}"#); 100];
        assert!(compress(&text).concat().len() < text.concat().len() / 10);
        let random = [frame(kind::SHARD, &noise(&mut Xoshiro256PlusPlus::seed_from_u64(1), 1_024))];
        assert_eq!(compress(&random), random);
    }

    #[test]
    fn a_wrong_length_a_bad_block_or_a_partial_frame_is_malformed() {
        let inner = frame(kind::SHARD, &[7; 500]);
        let good = pack(&inner).unwrap();
        for length in 0..good.len() {
            assert_eq!(take_compressed(&mut BytesMut::from(&good[..length])), Ok(None));
        }
        let block = &good[HEADER_BYTES + 4..];
        let claiming = |length: usize, block: &[u8]| {
            let length = u32::try_from(length).unwrap().to_le_bytes();
            frame(kind::COMPRESSED, &[&length, block].concat())
        };
        let bad = [
            frame(kind::COMPRESSED, &[1]),
            claiming(inner.len() - 1, block),
            claiming(inner.len() + 1, block),
            claiming(RAW_BYTES_MAX + 1, block),
            claiming(inner.len(), &block[..block.len() - 3]),
            pack(&inner[..400]).unwrap(),
        ];
        for bad in bad {
            let malformed = FrameError::Malformed { kind: kind::COMPRESSED };
            assert_eq!(take_compressed(&mut BytesMut::from(bad)), Err(malformed));
        }
    }
}
