//! The frame in which a node tells a member its [`Conditions`].
//!
//! Its payload is two bytes. It concerns only the two shells, so it is no [`Frame`](super::Frame).

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    FrameError, HEADER_BYTES, PREFIX_BYTES, kind, plain_header, put_header, seal, take_body,
};
use crate::wire::Conditions;

pub fn encode_conditions(conditions: Conditions) -> Bytes {
    let mut out = BytesMut::zeroed(PREFIX_BYTES);
    put_header(plain_header(kind::CONDITIONS), &mut out);
    out.put_u16_le(conditions.0);
    seal(0, &mut out).expect("two bytes fit into a frame");
    out.freeze()
}

/// Takes the next frame out of `buffer` if it is complete and of this kind.
pub fn take_conditions(buffer: &mut BytesMut) -> Result<Option<Conditions>, FrameError> {
    if buffer.get(PREFIX_BYTES) != Some(&kind::CONDITIONS) {
        return Ok(None);
    }
    match take_body(buffer, HEADER_BYTES + 2)?.as_ref().map(|(_, payload)| &payload[..]) {
        None => Ok(None),
        Some(&[low, high]) => Ok(Some(Conditions(u16::from_le_bytes([low, high])))),
        Some(_) => Err(FrameError::Malformed { kind: kind::CONDITIONS }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::peer::decode;

    #[test]
    fn conditions_are_taken_once_they_are_whole_and_only_if_they_are_intact() {
        let frame = encode_conditions(Conditions(5));
        for length in 0..frame.len() {
            let mut part = BytesMut::from(frame.slice(..length));
            assert_eq!((take_conditions(&mut part), decode(&mut part)), (Ok(None), Ok(None)));
        }
        let mut buffer = BytesMut::from(frame.as_ref());
        assert_eq!(take_conditions(&mut buffer), Ok(Some(Conditions(5))));
        assert!(buffer.is_empty());
        buffer.extend(encode_conditions(Conditions(261)));
        assert_eq!(take_conditions(&mut buffer), Ok(Some(Conditions(261))));
        let mut flipped = BytesMut::from(frame);
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(take_conditions(&mut flipped), Err(FrameError::Checksum));
    }
}
