//! The frame in which a node tells a member where nodes listen.
//!
//! It concerns only the two shells, so it is no [`Frame`](super::Frame).

use bytes::{Bytes, BytesMut};

use super::{
    FrameError, PREFIX_BYTES, kind, plain_header, put_header, put_postcard, seal, take_body,
};
use crate::causality::NodeId;
use crate::limits::NODES_MAX;

/// Room for an id and an IPv6 address of every node, in bytes.
const BODY_BYTES_MAX: usize = NODES_MAX * 128;

/// A node, and the IP address and port of its cluster socket.
pub type Location = (NodeId, String);

pub fn encode_locations(locations: &[Location]) -> Bytes {
    let mut out = BytesMut::zeroed(PREFIX_BYTES);
    put_header(plain_header(kind::LOCATIONS), &mut out);
    put_postcard(&locations, &mut out);
    seal(0, &mut out).expect("the locations of all nodes fit into a frame");
    out.freeze()
}

/// Takes the next frame out of `buffer` if it is complete and of this kind.
pub fn take_locations(buffer: &mut BytesMut) -> Result<Option<Vec<Location>>, FrameError> {
    if buffer.get(PREFIX_BYTES) != Some(&kind::LOCATIONS) {
        return Ok(None);
    }
    let Some((_, payload)) = take_body(buffer, BODY_BYTES_MAX)? else { return Ok(None) };
    match postcard::take_from_bytes::<Vec<Location>>(&payload) {
        Ok((locations, [])) if locations.len() <= NODES_MAX => Ok(Some(locations)),
        Ok(_) | Err(_) => Err(FrameError::Malformed { kind: kind::LOCATIONS }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::peer::decode;

    #[test]
    fn locations_are_taken_once_they_are_whole_and_only_up_to_the_size_of_a_cluster() {
        let longest = "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535";
        let of = |count| vec![(NodeId([7; 16]), String::from(longest)); count];
        let frame = encode_locations(&of(2));
        for length in 0..frame.len() {
            let mut part = BytesMut::from(frame.slice(..length));
            assert_eq!((take_locations(&mut part), decode(&mut part)), (Ok(None), Ok(None)));
        }
        let take = |count| take_locations(&mut BytesMut::from(encode_locations(&of(count))));
        assert_eq!(take(NODES_MAX), Ok(Some(of(NODES_MAX))));
        assert_eq!(take(NODES_MAX + 1), Err(FrameError::Malformed { kind: kind::LOCATIONS }));
    }
}
