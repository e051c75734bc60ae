//! The frame in which a node asks a member for its [`Usage`], or gives its own. It concerns only
//! the two shells, so it is no [`Frame`](super::Frame).

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{
    FrameError, HEADER_BYTES, PREFIX_BYTES, kind, plain_header, put_header, put_postcard, seal,
    take_body,
};

/// More than the longest frame, so that a later version can append figures.
const BODY_BYTES_MAX: usize = HEADER_BYTES + 1_024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageFrame {
    Request,
    Answer(Usage),
}

/// What a node stores, and the work that it has done since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub uptime_ms: u64,
    /// The keys of all buckets; `None` if the shards did not answer.
    pub keys: Option<u64>,
    pub memory_bytes: u64,
    pub memory_budget_bytes: u64,
    pub disk_bytes: u64,
    pub requests: u64,
    pub errors: u64,
    /// The sum of the latencies of the requests.
    pub request_us: u64,
    pub appended_bytes: u64,
    pub version: String,
    /// Over the last five to ten seconds.
    pub requests_per_second: u64,
    /// The median of the last fsyncs, if there were any.
    pub fsync_us: Option<u64>,
    pub disk_free_bytes: Option<u64>,
}

pub fn encode_usage(frame: &UsageFrame) -> Bytes {
    let mut out = BytesMut::zeroed(PREFIX_BYTES);
    put_header(plain_header(kind::USAGE), &mut out);
    put_postcard(frame, &mut out);
    seal(0, &mut out).expect("a few numbers fit into a frame");
    out.freeze()
}

/// Takes the next frame out of `buffer` if it is complete and of this kind.
pub fn take_usage(buffer: &mut BytesMut) -> Result<Option<UsageFrame>, FrameError> {
    if buffer.get(PREFIX_BYTES) != Some(&kind::USAGE) {
        return Ok(None);
    }
    let Some((_, payload)) = take_body(buffer, BODY_BYTES_MAX)? else { return Ok(None) };
    postcard::from_bytes(&payload)
        .map(Some)
        .map_err(|_malformed| FrameError::Malformed { kind: kind::USAGE })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::peer::decode;

    #[test]
    fn usage_is_taken_once_it_is_whole() {
        let usage = Usage { keys: Some(u64::MAX), disk_bytes: 7, ..Usage::default() };
        for sent in [UsageFrame::Request, UsageFrame::Answer(usage)] {
            let frame = encode_usage(&sent);
            for length in 0..frame.len() {
                let mut part = BytesMut::from(frame.slice(..length));
                assert_eq!((take_usage(&mut part), decode(&mut part)), (Ok(None), Ok(None)));
            }
            assert_eq!(take_usage(&mut BytesMut::from(frame)), Ok(Some(sent)));
        }
    }
}
