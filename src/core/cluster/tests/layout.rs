//! Decoding of layouts and control records: invalid input is always rejected.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::world::settings;
use crate::causality::NodeId;
use crate::cluster::{Ballot, Cluster, ClusterId, LEVEL_MAX, Layout, Output, Role, journal};
use crate::time::{Mono, Now};

fn layout(nodes: usize, partitions: u16) -> Layout {
    let roles: BTreeMap<NodeId, Role> = (0..nodes)
        .map(|index| (settings(index, &[]).node(), settings(index, &[]).role()))
        .collect();
    Layout::bootstrap(ClusterId([7; 16]), partitions, 3, roles)
}

fn decoded(layout: &Layout) -> Result<Layout, postcard::Error> {
    postcard::from_bytes(&postcard::to_stdvec(layout).unwrap())
}

/// A named mutation that makes a layout invalid.
type Corruption = (&'static str, fn(&mut Layout));

#[test]
fn a_layout_has_a_compact_encoding() {
    let sound = layout(5, 1_024);
    let arrived = decoded(&sound).unwrap();
    assert_eq!(arrived, sound);
    assert!(arrived.table.iter().all(|row| !row.spilled()), "its replica sets are inline");
    let bytes = postcard::to_stdvec(&sound).unwrap();
    assert!(bytes.len() < 5_000, "{} bytes", bytes.len());
}

#[test]
fn each_level_appends_to_the_bytes_of_the_one_before() {
    for level in 2..=LEVEL_MAX {
        let [old, new] = [level - 1, level].map(|feature_level| {
            let layout = Layout { feature_level, ..layout(3, 16) };
            assert_eq!(decoded(&layout).unwrap(), layout);
            postcard::to_stdvec(&layout).unwrap()
        });
        let differing = old.iter().zip(&new).filter(|(old, new)| old != new).count();
        assert_eq!(differing, 1, "only the level itself differs");
    }
}

#[test]
fn an_invalid_layout_is_not_decoded() {
    let corruptions: [Corruption; 11] = [
        ("level 0", |layout| layout.feature_level = 0),
        ("a level of the future", |layout| layout.feature_level = LEVEL_MAX + 1),
        ("epoch 0", |layout| layout.epoch = 0),
        ("a ring of three", |layout| {
            layout.partitions = 3;
            layout.table.truncate(3);
        }),
        ("no replicas", |layout| layout.replicas = 0),
        ("replica sets are missing", |layout| layout.table.truncate(1)),
        ("a replica set is empty", |layout| layout.table[0].clear()),
        ("a replica set names a node twice", |layout| {
            let first = layout.table[0][0];
            layout.table[0][1] = first;
        }),
        ("nobody votes", |layout| layout.voters.clear()),
        ("two nodes share a name", |layout| {
            for role in layout.roles.values_mut() {
                role.name = String::from("n");
            }
        }),
        ("an id is not that of its key", |layout| {
            for role in layout.roles.values_mut() {
                role.public_key[31] ^= 1;
            }
        }),
    ];
    for (name, damage) in corruptions {
        let mut layout = layout(3, 16);
        damage(&mut layout);
        assert!(decoded(&layout).is_err(), "{name}");
    }
}

#[test]
fn truncated_and_corrupt_layouts_never_panic() {
    let bytes = postcard::to_stdvec(&layout(3, 16)).unwrap();
    for length in 0..bytes.len() {
        let _ = postcard::from_bytes::<Layout>(&bytes[..length]);
    }
    for index in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[index] ^= 0x55;
        let _ = postcard::from_bytes::<Layout>(&flipped);
    }
}

#[test]
fn voters_come_from_as_many_zones_as_there_are() {
    let layout = layout(30, 16);
    assert_eq!(layout.voters.len(), 7);
    for zone in ["z0", "z1", "z2"] {
        let of_zone = layout.voters.iter().filter(|id| layout.roles[id].zone == zone).count();
        assert!((2..=3).contains(&of_zone), "{of_zone} voters in {zone}");
    }
}

fn refusal(slot: u8, body: Vec<u8>) -> String {
    let now = Now { mono: Mono(0), unix_ms: 0 };
    let records = BTreeMap::from([(slot, Bytes::from(body))]);
    Cluster::new(settings(0, &[]), &records, 0, now).unwrap_err().to_string()
}

/// The records of a node that has adopted a layout, and of one that has voted for it.
fn records_with(layout: &Layout) -> [(u8, Vec<u8>); 2] {
    let (mut journal, mut out) = (journal::Journal::default(), Output::default());
    journal.store_layout(layout, &mut out);
    let accepted = Some((Ballot::default(), layout.clone().into()));
    journal.store_acceptor(&journal::AcceptorRecord { accepted, ..Default::default() }, &mut out);
    let records = out.records.into_iter().map(|(_, it)| (it.slot, it.body.to_vec()));
    records.collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn layouts_are_written_in_the_newest_record_format_and_read_in_that_of_their_level() {
    for (feature_level, format) in [(1, 2), (2, 2), (3, 2), (4, 2), (5, 3), (6, 4), (7, 5)] {
        let layout = Layout { feature_level, ..layout(3, 16) };
        let mut slots = BTreeMap::from([11, 12, 13, 15].map(|slot| (slot, Bytes::from(vec![2]))));
        for (slot, mut body) in records_with(&layout) {
            assert_eq!(std::mem::replace(&mut body[0], format), 5);
            slots.insert(slot, body.into());
        }
        let read = journal::Recovered::read(&slots).unwrap();
        let (_, vote) = read.acceptor.unwrap().accepted.unwrap();
        assert_eq!([&*vote, &*read.chain[0]], [&layout; 2]);
    }
}

#[test]
fn a_layout_of_a_later_level_is_refused_as_newer() {
    for (slot, body) in records_with(&Layout { feature_level: LEVEL_MAX + 1, ..layout(3, 16) }) {
        assert!(refusal(slot, body).starts_with("newer_format"));
    }
}

#[test]
fn unreadable_records_are_refused_with_a_reason() {
    let [other, ours] = [journal::FORMAT + 1, journal::FORMAT];
    assert!(refusal(0, vec![other, 1]).starts_with("newer_format"));
    assert!(refusal(9, vec![ours, 1]).starts_with("newer_format"));
    assert!(refusal(16, vec![ours, 1, 2, 3]).starts_with("control_record_damaged"));
    assert!(refusal(0, vec![]).starts_with("newer_format"));
}
