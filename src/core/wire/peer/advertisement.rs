//! The frame in which a node sends a member its [`Advertisement`].
//!
//! It concerns only the two shells, so it is no [`Frame`](super::Frame).

use bytes::{Bytes, BytesMut};

use super::{
    FrameError, PREFIX_BYTES, kind, plain_header, put_header, put_postcard, seal, take_body,
};
use crate::wire::Advertisement;

const BODY_BYTES_MAX: usize = 256;

pub fn encode_advertisement(advertisement: &Advertisement) -> Bytes {
    let mut out = BytesMut::zeroed(PREFIX_BYTES);
    put_header(plain_header(kind::ADVERTISEMENT), &mut out);
    put_postcard(advertisement, &mut out);
    seal(0, &mut out).expect("an advertisement fits into a frame");
    out.freeze()
}

/// Takes the next frame out of `buffer` if it is complete and of this kind.
#[inline]
pub fn take_advertisement(buffer: &mut BytesMut) -> Result<Option<Advertisement>, FrameError> {
    if buffer.get(PREFIX_BYTES) != Some(&kind::ADVERTISEMENT) {
        return Ok(None);
    }
    let Some((_, payload)) = take_body(buffer, BODY_BYTES_MAX)? else { return Ok(None) };
    match postcard::take_from_bytes(&payload) {
        Ok((advertisement, [])) => Ok(Some(advertisement)),
        Ok(_) | Err(_) => Err(FrameError::Malformed { kind: kind::ADVERTISEMENT }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::NodeId;
    use crate::wire::peer::decode;

    #[test]
    fn an_advertisement_is_taken_once_it_is_whole() {
        let (sentinel_port, leader) = (Some(26_379), Some(NodeId([7; 16])));
        let sent = Advertisement { sentinel_port, leader, ..Advertisement::default() };
        let frame = encode_advertisement(&sent);
        for length in 0..frame.len() {
            let mut part = BytesMut::from(frame.slice(..length));
            assert_eq!((take_advertisement(&mut part), decode(&mut part)), (Ok(None), Ok(None)));
        }
        assert_eq!(take_advertisement(&mut BytesMut::from(frame)), Ok(Some(sent)));
    }
}
