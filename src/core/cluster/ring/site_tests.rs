//! Properties of placement, voters and ring changes in clusters with sites.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::state::Departure;
use super::tests::{node, settle};
use super::{JoinOptions, Report};
use crate::causality::NodeId;
use crate::cluster::layout::sites::LOOKUPS;
use crate::cluster::{ClusterId, Layout, Role, SiteId, qualified_zone};
use crate::fuzz::scaled;
use crate::hash::PartitionId;
use crate::limits::{REPLICA_SET_MAX, VOTERS_MAX};

const SITES: [&str; 5] = ["default", "eu", "us", "ap", "sa"];

fn node_in(random: &mut Xoshiro256PlusPlus, site: &str, number: usize) -> (NodeId, Role) {
    let (id, role) = node(random, number, 3);
    let (name, zone) = (format!("{site}{number}"), qualified_zone(site, &role.zone));
    (id, Role { name, zone, ..role })
}

/// A new cluster with so many nodes in each of the first sites of [`SITES`].
fn cluster(random: &mut Xoshiro256PlusPlus, sizes: &[usize], replicas: u8) -> Layout {
    let mut roles = BTreeMap::new();
    for (site, &size) in SITES.into_iter().zip(sizes) {
        roles.extend((0..size).map(|number| node_in(random, site, number)));
    }
    Layout::bootstrap(ClusterId(random.random()), 16, replicas, roles)
}

fn random_cluster(seed: u64) -> (Xoshiro256PlusPlus, Layout) {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let sizes: Vec<usize> =
        (0..random.random_range(1..=4)).map(|_| random.random_range(1..=7)).collect();
    let layout = cluster(&mut random, &sizes, 3);
    (random, layout)
}

fn site(layout: &Layout, name: &str) -> SiteId {
    layout.site_named(name).unwrap()
}

/// The table of each site but one, by name.
fn tables_beside(layout: &Layout, left_out: &str) -> BTreeMap<String, Vec<Vec<NodeId>>> {
    let others = layout.sites().filter(|&site| layout.site_name(site) != left_out);
    let table = |site| layout.table.iter().map(|set| layout.in_site(set, site).to_vec()).collect();
    others.map(|site| (layout.site_name(site).to_owned(), table(site))).collect()
}

fn decoded(layout: &Layout) -> Result<Layout, postcard::Error> {
    postcard::from_bytes(&postcard::to_stdvec(layout).unwrap())
}

#[test]
fn each_site_is_placed_like_a_cluster_of_its_own() {
    for seed in 0..scaled(4, 40) {
        let (_, layout) = random_cluster(seed);
        for site in layout.sites() {
            let mut roles = layout.roles.clone();
            roles.retain(|_, role| role.site() == layout.site_name(site));
            let alone = crate::cluster::place(&[], &roles, 16, 3);
            for (id, expected) in layout.partition_ids().zip(alone) {
                assert_eq!(layout.in_site(layout.replica_set(id), site), expected, "seed {seed}");
                let fallbacks = layout.fallbacks_in(id, site);
                assert_eq!(fallbacks.len() + expected.len(), roles.len());
                assert!(fallbacks.iter().all(|node| roles.contains_key(node)));
            }
        }
    }
}

#[test]
fn the_largest_replica_set_is_encoded() {
    let layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), &[3; 5], 3);
    assert!(layout.table.iter().all(|set| set.len() == usize::from(REPLICA_SET_MAX)));
    assert_eq!(decoded(&layout), Ok(layout));
}

#[test]
fn sites_that_do_not_fit_the_layout_are_not_decoded() {
    let corruptions: [fn(&mut Layout); 5] = [
        |layout| layout.extension.sites.clear(),
        |layout| layout.extension.sites.reverse(),
        |layout| layout.replicas += 1,
        |layout| (layout.extension.sites[0].replicas, layout.replicas) = (2, 5),
        |layout| (layout.extension.sites[0].replicas, layout.replicas) = (8, 11),
    ];
    for (index, corrupt) in corruptions.into_iter().enumerate() {
        let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), &[3, 3], 3);
        corrupt(&mut layout);
        assert!(decoded(&layout).is_err(), "corruption {index}");
    }
}

#[test]
fn the_voters_survive_the_loss_of_one_of_three_or_more_sites() {
    for seed in 0..scaled(20, 200) {
        let (_, layout) = random_cluster(seed);
        let (voters, sites) = (layout.voters.len(), layout.sites().count());
        for site in layout.sites() {
            let own = layout.in_site(&layout.voters, site).len();
            assert!(own > 0 && (sites < 3 || 2 * own < voters), "seed {seed}: {own} of {voters}");
        }
        assert!(sites >= 3 || voters == layout.roles.len().min(VOTERS_MAX), "seed {seed}");
    }
}

#[test]
fn a_change_in_one_site_moves_nothing_in_another() {
    for seed in 0..scaled(4, 20) {
        let (mut random, mut layout) = random_cluster(seed);
        for number in 10..20 {
            let name = *SITES.choose(&mut random).unwrap();
            let before = tables_beside(&layout, name);
            let members = layout.site_named(name).map(|site| layout.members_of(site));
            let members: Vec<NodeId> = members.into_iter().flatten().collect();
            let (id, mut role) = node_in(&mut random, name, number);
            let mut options = JoinOptions::default();
            match (random.random_range(0..4), members.choose(&mut random)) {
                (0, Some(&some)) if members.len() > 1 => {
                    layout.queue_departure(some, Departure::default(), 0);
                }
                (1, Some(_)) => {
                    layout.queue_replicas(site(&layout, name), random.random_range(1..4));
                }
                (2, Some(some)) => {
                    let old = &layout.roles[some];
                    (role.name, role.zone) = (old.name.clone(), old.zone.clone());
                    options.replace = true;
                    layout.admit((id, role), options, 0);
                }
                (_, Some(_)) => layout.admit((id, role), options, 0),
                (_, None) => {
                    layout.admit((id, role), options, 0);
                    assert!(!layout.is_changing() && !layout.voters.contains(&id));
                    layout.queue_replicas(site(&layout, name), 1);
                    layout.extension.ring.joining.insert(id);
                }
            }
            settle(&mut layout);
            assert_eq!(tables_beside(&layout, name), before, "seed {seed}");
            let site = site(&layout, name);
            let size = layout.members_of(site).len().min(layout.site_replicas(site).into());
            assert!(layout.table.iter().all(|set| layout.in_site(set, site).len() == size));
        }
    }
}

/// Decoding checks every invariant of a layout, so a round trip proves that they hold.
#[test]
fn every_sequence_of_steps_leaves_a_valid_layout_with_sites() {
    for seed in 0..scaled(6, 60) {
        let (mut random, mut layout) = random_cluster(seed);
        for number in 10..60 {
            let members: Vec<NodeId> = layout.roles.keys().copied().collect();
            let some = *members.choose(&mut random).unwrap();
            let staying = members.iter().filter(|&&node| !layout.is_leaving(node)).count();
            let (site, name) = (layout.site_of(some), *SITES.choose(&mut random).unwrap());
            match random.random_range(0..14) {
                0 | 1 => {
                    layout.admit(node_in(&mut random, name, number), JoinOptions::default(), 0);
                }
                2 if staying > 1 => {
                    let departure = Departure { is_dead: random.random(), successor: None };
                    layout.queue_departure(some, departure, 0);
                }
                3 if members.len() > 1 => layout.force_out(&BTreeSet::from([some]), 0),
                4 if layout.has_sites() => layout.force_out(&layout.members_of(site), 0),
                5 => layout.cancel(0),
                6 | 7 if !layout.is_changing() => {
                    layout.queue_replicas(site, random.random_range(1..=3));
                    layout.extension.ring.joining = layout.members_of(site);
                }
                _ if layout.stage().is_some() => layout.advance(0),
                _ => {
                    if let Some(change) = layout.next_change(|_| true) {
                        layout.begin(change, 0);
                    }
                }
            }
            assert_eq!(decoded(&layout), Ok(layout.clone()), "seed {seed}");
        }
    }
}

#[test]
fn after_any_change_of_size_a_local_write_is_on_a_majority_of_its_site() {
    for (from, to) in (1..=7).flat_map(|from| (1..=7).map(move |to| (from, to))) {
        let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), &[3, 7], from);
        let eu = site(&layout, "eu");
        layout.queue_replicas(eu, to);
        layout.begin(layout.next_change(|_| true).unwrap(), 1);
        for id in layout.partition_ids() {
            let Some(new) = layout.joint_replica_set(id) else { continue };
            let (old, new) = (layout.in_site(layout.replica_set(id), eu), layout.in_site(new, eu));
            let without_copy = new.iter().filter(|&&node| !layout.must_receive(node, id)).count();
            let may_lack = without_copy.min(old.len() - (old.len() / 2 + 1));
            assert!(new.len() - may_lack > new.len() / 2, "from {from} to {to} replicas");
        }
    }
}

#[test]
fn a_change_does_not_settle_until_each_site_knows_of_the_move() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut layout = cluster(&mut random, &[3, 1], 3);
    let alone = layout.members_of(site(&layout, "eu"));
    for number in [1, 2] {
        layout.admit(node_in(&mut random, "eu", number), JoinOptions::default(), 0);
    }
    layout.begin(layout.next_change(|_| true).unwrap(), 1);
    layout.advance(2);
    let mut report = Report::default();
    report.epoch = layout.ring_epoch();
    assert_eq!(layout.awaited(|node| (!alone.contains(&node)).then_some(&report)), alone);
    assert!(layout.awaited(|_| Some(&report)).is_empty());
}

/// The control thread makes this check many times a second.
#[test]
fn the_check_of_a_join_looks_up_sites_only_where_it_must() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(0);
    let mut layout = cluster(&mut random, &[6, 6], 3);
    let (new, role) = node_in(&mut random, "eu", 6);
    layout.admit((new, role), JoinOptions::default(), 0);
    layout.begin(layout.next_change(|_| true).unwrap(), 1);
    let mut report = Report::default();
    report.epoch = layout.ring_epoch();
    let unmoved =
        layout.partition_ids().find(|&id| layout.joint_replica_set(id).is_none()).unwrap();
    LOOKUPS.set(0);
    assert_eq!(layout.awaited(|node| (node != new).then_some(&report)), BTreeSet::from([new]));
    assert!(!layout.roles.keys().any(|&node| layout.must_receive(node, unmoved)));
    assert_eq!(LOOKUPS.get(), 0);
}

#[test]
fn a_lost_majority_is_noted_also_if_it_is_forced_out_node_by_node() {
    for (sites, forced, is_noted) in
        [(&[3, 3][..], 3, false), (&[3, 2], 3, true), (&[3], 1, false), (&[3], 2, true)]
    {
        let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), sites, 3);
        let first_site = layout.roles.iter().filter(|(_, role)| role.site() == SITES[0]);
        for node in first_site.map(|(&node, _)| node).take(forced).collect::<Vec<_>>() {
            layout.force_out(&[node].into(), 0);
        }
        assert_eq!(layout.majority_lost_in(PartitionId(0)) > 0, is_noted, "{sites:?}");
    }
}

#[test]
fn promises_meet_every_majority_from_before_a_forced_removal() {
    for (replicas, forced, promises) in [(5, 1, 3), (5, 2, 3), (3, 1, 2)] {
        let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), &[5], replicas);
        let lost = layout.replica_set(PartitionId(0))[..forced].iter().copied().collect();
        layout.force_out(&lost, 0);
        assert_eq!(layout.witnesses_needed(PartitionId(0)), promises, "{forced} of {replicas}");
    }
}

/// Regression: nine copies were wanted and six existed, so a ballot needed all four survivors.
#[test]
fn promises_after_a_forced_removal_count_only_the_replicas_that_existed() {
    let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), &[2, 2, 2], 3);
    assert_eq!((layout.replicas, layout.replica_set(PartitionId(0)).len()), (9, 6));
    layout.force_out(&layout.members_of(site(&layout, "eu")), 0);
    assert_eq!(layout.witnesses_needed(PartitionId(0)), 3);
}

#[test]
fn the_survivors_of_a_lost_site_all_promise_and_all_copy() {
    let mut layout = cluster(&mut Xoshiro256PlusPlus::seed_from_u64(0), &[3, 3], 3);
    let (id, before) = (PartitionId(0), tables_beside(&layout, "eu"));
    layout.force_out(&layout.members_of(site(&layout, "eu")), 0);
    assert_eq!((layout.names_sites(), layout.replicas, layout.witnesses_needed(id)), (false, 3, 3));
    layout.begin(layout.next_change(|_| true).unwrap(), 1);
    assert!(layout.roles.keys().all(|&node| layout.must_receive(node, id)));
    assert_eq!(layout.awaited(|_| None).len(), 3);
    layout.advance(2);
    layout.advance(3);
    assert_eq!((layout.is_changing(), layout.witnesses_needed(id)), (false, 2));
    assert_eq!(tables_beside(&layout, "eu"), before);
}
