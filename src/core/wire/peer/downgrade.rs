//! Frames for a link whose other end speaks only an earlier version of the peer protocol.
//!
//! Later versions only add frame kinds, message variants and header fields, so a frame that an
//! earlier version knows differs in nothing but its version byte and checksum. Nodes encode in the
//! newest version, and an older link rewrites what it sends. Such links exist only during a rolling
//! upgrade. What versions 3 to 6 add is sent only at the feature level of that number, where no
//! older link is open.

use bytes::{BufMut, Bytes, BytesMut};

use super::{Header, LINK_FRAME_BYTES_MAX, PREFIX_BYTES, kind, put_header, seal, take_body};

/// Variants of `cluster::Message` in version 1. Frozen.
const CLUSTER_VARIANTS: u8 = 22;
/// Variants of `legacy::Message` in version 1. Frozen.
const SHARD_VARIANTS: u8 = 25;

/// Rewrites whole frames that this node encoded in an earlier `version`. Frames that version 1
/// does not have are left out of it, because the other side would close the link.
pub fn to_version(version: u8, frames: &[u8]) -> Bytes {
    let (mut rest, mut out) = (BytesMut::from(frames), BytesMut::with_capacity(frames.len()));
    while let Some((header, payload)) =
        take_body(&mut rest, LINK_FRAME_BYTES_MAX).expect("this node encoded the frames")
    {
        if version > 1 || is_in_version_1(header, &payload) {
            let start = out.len();
            out.put_bytes(0, PREFIX_BYTES);
            // Greetings and refusals carry version 0.
            put_header(Header { version: header.version.min(version), ..header }, &mut out);
            out.put_slice(&payload);
            seal(start, &mut out).expect("the frame keeps its length");
        }
    }
    out.freeze()
}

fn is_in_version_1(header: Header, payload: &[u8]) -> bool {
    // A postcard payload begins with the index of its variant.
    let is_below = |variants: u8| payload.first().is_some_and(|&index| index < variants);
    let is_known = match header.kind {
        kind::CLUSTER => is_below(CLUSTER_VARIANTS),
        kind::SHARD => is_below(SHARD_VARIANTS),
        kind::HELLO
        | kind::HELLO_ACK
        | kind::REFUSAL
        | kind::FORWARD..=kind::READ_REPLY
        | kind::REPLICATE_BATCH => true,
        _ => false,
    };
    is_known && header.flags == 0 && header.epoch == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::NodeId;
    use crate::cluster::Message;
    use crate::cluster::message::Remembered;
    use crate::wire::peer::{self, Frame, PROTOCOL_MAX, decode, encode, plain_header};

    /// Frames of each kind that a cluster of the release with this protocol version sent.
    fn recorded(version: u8) -> Vec<Vec<u8>> {
        let files = [
            include_str!("../../../../tests/fixtures/e919b45/frames.txt"),
            include_str!("../../../../tests/fixtures/ba1197c/frames.txt"),
            include_str!("../../../../tests/fixtures/afe88a1/frames.txt"),
            include_str!("../../../../tests/fixtures/93ecfef/frames.txt"),
            include_str!("../../../../tests/fixtures/7550ea5/frames.txt"),
        ];
        parse(files[usize::from(version) - 1])
    }

    fn parse(file: &str) -> Vec<Vec<u8>> {
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        let hex = file.lines().map(|it| it.split_once(' ').unwrap().1);
        hex.map(|hex| hex.as_bytes().chunks(2).map(byte).collect()).collect()
    }

    #[test]
    fn frames_of_earlier_releases_are_read_and_written_byte_for_byte() {
        for version in 1..=5 {
            let frames = recorded(version);
            assert!(frames.len() > 25);
            for bytes in frames {
                let mut frame = decode(&mut BytesMut::from(&bytes[..])).unwrap().unwrap();
                if let Frame::Shard(message) = frame {
                    frame = Frame::Shard(crate::shard::Message::from(message).into());
                }
                if let Frame::Hello(greeting) | Frame::HelloAck(greeting) = &frame {
                    assert_eq!(greeting.protocol_max, version);
                }
                let mut again = BytesMut::new();
                encode(&frame, &mut again).unwrap();
                assert_eq!(to_version(version, &again), bytes, "{frame:?}");
            }
        }
    }

    #[test]
    fn the_recorded_bundles_are_read_and_written_byte_for_byte() {
        let frames = parse(include_str!("../../../../tests/fixtures/7550ea5/bundles.txt"));
        assert!(frames.len() > 25);
        for bytes in frames {
            let (mut bundler, mut again) = (peer::Bundler::new(Some(5)), Vec::new());
            for message in peer::take_bundle(&mut BytesMut::from(&bytes[..])).unwrap().unwrap() {
                bundler.add(NodeId([1; 16]), message);
            }
            bundler.finish(|_, frame| again.extend_from_slice(&frame.unwrap()));
            assert_eq!(to_version(5, &again), bytes);
        }
    }

    #[test]
    fn the_recorded_frames_of_links_are_read() {
        let frames = parse(concat!(
            include_str!("../../../../tests/fixtures/afe88a1/link_frames.txt"),
            include_str!("../../../../tests/fixtures/93ecfef/link_frames.txt"),
            include_str!("../../../../tests/fixtures/7550ea5/link_frames.txt")
        ));
        assert!(frames.len() >= 16);
        for bytes in frames {
            let buffer = &mut BytesMut::from(&bytes[..]);
            let is_read = match bytes[PREFIX_BYTES] {
                kind::COMPRESSED => peer::take_compressed(buffer).unwrap().is_some(),
                kind::CONDITIONS => peer::take_conditions(buffer).unwrap().is_some(),
                kind::LOCATIONS => peer::take_locations(buffer).unwrap().is_some(),
                kind::USAGE => peer::take_usage(buffer).unwrap().is_some(),
                kind::ADVERTISEMENT => peer::take_advertisement(buffer).unwrap().is_some(),
                kind::PUBLISHED => peer::take_published(buffer).unwrap().is_some(),
                _ => peer::decode_entry(buffer).unwrap().is_some(),
            };
            assert!(is_read && buffer.is_empty(), "{bytes:?}");
        }
    }

    #[test]
    fn a_layout_of_the_first_release_keeps_its_hash() {
        let decoded = |bytes: Vec<u8>| decode(&mut BytesMut::from(&bytes[..])).unwrap().unwrap();
        let mut layouts = Vec::new();
        let mut hashes = Vec::new();
        for frame in recorded(1).into_iter().map(decoded) {
            if let Frame::Cluster(Message::PaxAccept { layout, .. }) = frame {
                layouts.push(layout);
            } else if let Frame::Cluster(Message::GossipSyn { epoch, hash, .. }) = frame {
                hashes.push((epoch, hash));
            }
        }
        assert_eq!(layouts.len(), 1);
        assert_eq!(layouts[0].feature_level, 1);
        assert_eq!(hashes, [(layouts[0].epoch, layouts[0].hash())]);
    }

    #[test]
    fn what_version_1_does_not_have_is_left_out() {
        let mut frames = BytesMut::new();
        let newer = [
            (plain_header(kind::CLUSTER), CLUSTER_VARIANTS),
            (plain_header(kind::SHARD), SHARD_VARIANTS),
            (plain_header(kind::READ_REPLY + 1), 0),
            (Header { epoch: 7, ..plain_header(kind::READ) }, 0),
        ];
        for (header, variant) in newer {
            let start = frames.len();
            frames.put_bytes(0, PREFIX_BYTES);
            put_header(header, &mut frames);
            frames.put_u8(variant);
            seal(start, &mut frames).unwrap();
        }
        let last = Frame::Cluster(Message::Remembers(Remembered::default()));
        encode(&last, &mut frames).unwrap();
        assert_eq!(frames[PREFIX_BYTES + 1], PROTOCOL_MAX);
        let mut kept = BytesMut::from(&to_version(1, &frames)[..]);
        assert_eq!(kept[PREFIX_BYTES + 1], 1);
        assert_eq!(decode(&mut kept), Ok(Some(last)));
        assert!(kept.is_empty());
    }
}
