//! The frame from which a node learns that it has missed published messages.
//! It concerns only the two shells, so it is no [`Frame`](super::Frame).

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{
    FrameError, HEADER_BYTES, PREFIX_BYTES, kind, plain_header, put_header, put_postcard, seal,
    take_body,
};

const BODY_BYTES_MAX: usize = HEADER_BYTES + 64;

/// How many broadcasts with messages a shard has begun since its process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    pub shard: u8,
    pub count: u64,
    /// The time since the last of them.
    pub age_ms: u64,
    /// Whether this frame travels behind them all. Otherwise it may have overtaken some.
    pub is_in_order: bool,
}

pub fn encode_published(published: &Published) -> Bytes {
    let mut out = BytesMut::zeroed(PREFIX_BYTES);
    put_header(plain_header(kind::PUBLISHED), &mut out);
    put_postcard(published, &mut out);
    seal(0, &mut out).expect("a few numbers fit into a frame");
    out.freeze()
}

/// Takes the next frame out of `buffer` if it is complete and of this kind.
#[inline]
pub fn take_published(buffer: &mut BytesMut) -> Result<Option<Published>, FrameError> {
    if buffer.get(PREFIX_BYTES) != Some(&kind::PUBLISHED) {
        return Ok(None);
    }
    let Some((_, payload)) = take_body(buffer, BODY_BYTES_MAX)? else { return Ok(None) };
    postcard::from_bytes(&payload)
        .map(Some)
        .map_err(|_malformed| FrameError::Malformed { kind: kind::PUBLISHED })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::peer::decode;

    #[test]
    fn a_count_is_taken_once_it_is_whole() {
        let sent = Published { shard: 63, count: u64::MAX, age_ms: u64::MAX, is_in_order: true };
        let frame = encode_published(&sent);
        for length in 0..frame.len() {
            let mut part = BytesMut::from(frame.slice(..length));
            assert_eq!((take_published(&mut part), decode(&mut part)), (Ok(None), Ok(None)));
        }
        assert_eq!(take_published(&mut BytesMut::from(frame)), Ok(Some(sent)));
    }
}
