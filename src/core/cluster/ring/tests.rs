//! Properties of the tables that ring changes make, and of their encoding.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::JoinOptions;
use super::state::{Change, Departure, OtherTable, Stage};
use crate::causality::NodeId;
use crate::cluster::{CAPACITY_DEFAULT, ClusterId, Layout, Role, node_id};
use crate::fuzz::scaled;

pub(super) fn node(random: &mut Xoshiro256PlusPlus, number: usize, zones: usize) -> (NodeId, Role) {
    let public_key = random.random();
    let role = Role {
        name: format!("n{number}"),
        public_key,
        zone: format!("z{}", number % zones),
        capacity: CAPACITY_DEFAULT,
        cluster_addr: String::new(),
        client_addr: String::new(),
    };
    (node_id(&public_key), role)
}

fn cluster(random: &mut Xoshiro256PlusPlus, nodes: usize, partitions: u16) -> Layout {
    let roles: BTreeMap<_, _> = (0..nodes).map(|number| node(random, number, 1)).collect();
    Layout::bootstrap(ClusterId(random.random()), partitions, 3, roles)
}

/// Runs the queued change to its end, and returns how many replicas it copied.
pub(super) fn settle(layout: &mut Layout) -> usize {
    let before = layout.table.clone();
    layout.begin(layout.next_change(|_| true).unwrap(), 1);
    layout.advance(2);
    layout.advance(3);
    assert!(!layout.is_changing());
    let sets = before.iter().zip(&layout.table);
    sets.map(|(old, new)| new.iter().filter(|node| !old.contains(node)).count()).sum()
}

#[test]
fn a_join_moves_little_more_than_the_share_of_the_newcomer() {
    for seed in 0..3 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut layout = cluster(&mut random, 3, 256);
        for nodes in 3..12 {
            layout.admit(node(&mut random, nodes, 1), JoinOptions::default(), 0);
            let moved = settle(&mut layout);
            let replicas = 3 * 256;
            assert!(moved >= replicas / (nodes + 1), "the newcomer gets its share");
            assert!(100 * moved * (nodes + 1) <= 115 * replicas, "{moved} moved to {nodes} nodes");
        }
    }
}

#[test]
fn replica_sets_grow_to_the_replication_factor() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut layout = cluster(&mut random, 1, 16);
    for (number, copies) in [(1, 2), (2, 3), (3, 3)] {
        layout.admit(node(&mut random, number, 1), JoinOptions::default(), 0);
        settle(&mut layout);
        assert!(layout.table.iter().all(|set| set.len() == copies));
    }
}

#[test]
fn a_replacement_moves_only_the_partitions_of_the_dead_member() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut layout = cluster(&mut random, 5, 64);
    let old = super::commands::member(&layout, "n2").unwrap();
    let (owned, new) = (layout.owned_by(old), node(&mut random, 2, 1));
    let mut options = JoinOptions::default();
    options.replace = true;
    layout.admit(new.clone(), options, 0);
    assert!(!layout.voters.contains(&old), "a dead member loses its vote at once");
    assert_eq!(settle(&mut layout), owned);
    assert_eq!(layout.owned_by(new.0), owned);
    assert!(!layout.roles.contains_key(&old));
}

/// Decoding checks every invariant of a layout, so a round trip proves that they hold.
#[test]
fn every_sequence_of_steps_leaves_a_valid_layout() {
    for seed in 0..scaled(6, 60) {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut layout = cluster(&mut random, 3, 8);
        for number in 3..60 {
            let members: Vec<NodeId> = layout.roles.keys().copied().collect();
            let some = *members.choose(&mut random).unwrap();
            let staying = members.iter().filter(|&&node| !layout.is_leaving(node)).count();
            match random.random_range(0..10) {
                0 | 1 => layout.admit(node(&mut random, number, 3), JoinOptions::default(), 0),
                2 if staying > 1 => {
                    let departure = Departure { is_dead: random.random(), successor: None };
                    layout.queue_departure(some, departure, 0);
                }
                3 if members.len() > 1 => layout.force_out(&BTreeSet::from([some]), 0),
                4 if layout.stage() != Some(Stage::Moved) => layout.cancel(0),
                5 if !layout.is_changing() => {
                    layout.extension.ring.replicas = Some(random.random_range(1..=5));
                }
                _ if layout.stage().is_some() => layout.advance(0),
                _ => {
                    if let Some(change) = layout.next_change(|_| true) {
                        layout.begin(change, 0);
                    }
                }
            }
            let bytes = postcard::to_stdvec(&layout).unwrap();
            assert_eq!(postcard::from_bytes(&bytes), Ok(layout.clone()), "seed {seed}");
        }
    }
}

/// Later changes and rebuilds copy from only as many replicas as meet every majority.
#[test]
fn after_any_change_of_size_a_quorum_write_is_on_a_majority() {
    for (from, to) in (1..=7).flat_map(|from| (1..=7).map(move |to| (from, to))) {
        let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), 7, 8);
        layout.extension.ring.replicas = Some(from);
        settle(&mut layout);
        layout.extension.ring.replicas = Some(to);
        layout.begin(layout.next_change(|_| true).unwrap(), 1);
        for id in layout.partition_ids() {
            let (old, Some(new)) = (layout.replica_set(id), layout.joint_replica_set(id)) else {
                continue;
            };
            let without_copy = new.iter().filter(|&&node| !layout.must_receive(node, id)).count();
            let may_lack = without_copy.min(old.len() - (old.len() / 2 + 1));
            assert!(new.len() - may_lack > new.len() / 2, "from {from} to {to} replicas");
        }
    }
}

#[test]
fn a_given_up_member_that_is_back_lets_another_be_replaced_once_the_data_has_moved() {
    let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), 5, 16);
    let (given_up, lost) = (layout.table[0][0], BTreeSet::from([layout.table[0][1]]));
    layout.queue_departure(given_up, Departure { is_dead: true, successor: None }, 0);
    layout.begin(layout.next_change(|_| true).unwrap(), 1);
    assert!(layout.endangered(&lost, |_| true) > 0);
    layout.advance(2);
    assert!(layout.endangered(&lost, |node| node != given_up) > 0);
    assert_eq!(layout.endangered(&lost, |_| true), 0);
}

impl Layout {
    /// Begins a change that gives every partition these owners.
    pub(crate) fn begin_change_to(&mut self, owners: &[NodeId]) {
        let other = OtherTable(vec![owners.into(); self.table.len()]);
        let (joins, leaves, replicas) = (BTreeSet::new(), BTreeSet::new(), self.replicas);
        self.begin(Change { stage: Stage::Joint, other, joins, leaves, replicas }, 0);
    }
}
