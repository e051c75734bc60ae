//! Placement against two oracles: the table printed by the model that it was ported from, and its
//! invariants, recounted independently over random histories of roles.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::causality::NodeId;
use crate::cluster::{Owners, Role, place};
use crate::fuzz::scaled;

type Roles = BTreeMap<NodeId, Role>;
type Table = Vec<Owners>;

fn add(roles: &mut Roles, number: u16, zone: usize, capacity: u32) {
    let mut id = [0; 16];
    id[..2].copy_from_slice(&number.to_be_bytes());
    let role = Role {
        name: format!("n{number:03}"),
        public_key: [0; 32],
        zone: format!("z{zone}"),
        capacity,
        cluster_addr: String::new(),
        client_addr: String::new(),
    };
    roles.insert(NodeId(id), role);
}

fn loads(table: &Table, roles: &Roles) -> BTreeMap<NodeId, usize> {
    let mut loads: BTreeMap<NodeId, usize> = roles.keys().map(|&id| (id, 0)).collect();
    for id in table.iter().flatten() {
        *loads.get_mut(id).expect("a replica set names members only") += 1;
    }
    loads
}

/// Replicas that `after` places where `before` had none.
fn moved(before: &Table, after: &Table) -> usize {
    let fresh = |(before, after): (&Owners, &Owners)| {
        after.iter().filter(|id| !before.contains(id)).count()
    };
    before.iter().zip(after).map(fresh).sum()
}

/// A lower bound on moves for any placement with the loads of `after`: the sum of the nodes' gains.
fn moved_at_least(before: &Table, after: &Table, roles: &Roles) -> usize {
    let held = |id: &NodeId| before.iter().filter(|replica_set| replica_set.contains(id)).count();
    loads(after, roles).iter().map(|(id, load)| load.saturating_sub(held(id))).sum()
}

/// Worst deviations from the ideal load in hundredths of a percent, rounded away from the middle
/// like `{:.2}` does: above, below.
fn deviations(table: &Table, roles: &Roles) -> (i64, i64) {
    let loads = loads(table, roles);
    let total: i64 = loads.values().map(|&load| i64::try_from(load).unwrap()).sum();
    let nodes = i64::try_from(roles.len()).unwrap();
    let deviation = |load: usize| {
        let doubled = 20_000 * (i64::try_from(load).unwrap() * nodes - total);
        (doubled + total * doubled.signum()) / (2 * total)
    };
    let all: Vec<i64> = loads.values().map(|&load| deviation(load)).collect();
    (*all.iter().max().unwrap(), *all.iter().min().unwrap())
}

#[test]
fn balance_and_movement_are_those_of_the_model() {
    // Columns: partitions, nodes, zones; deviations in 0.01 %; the minimum moves for a join and for
    // a leave. The model matches these within one or two, except in the last case.
    let expected = [
        (256, 3, 1, (0, 0), 192, 192),
        (256, 5, 1, (26, -39), 128, 128),
        (256, 6, 3, (0, 0), 85, 128),
        (256, 12, 3, (0, 0), 51, 64),
        (256, 30, 3, (156, -234), 23, 26),
        (256, 100, 4, (417, -885), 7, 8),
        (1024, 5, 1, (10, -7), 512, 512),
        (1024, 12, 3, (0, 0), 204, 256),
        (1024, 30, 4, (59, -39), 99, 100),
    ];
    for (partitions, nodes, zones, deviation, join, leave) in expected {
        let ring = format!("{partitions} partitions, {nodes} nodes, {zones} zones");
        let mut roles = Roles::new();
        for number in 0..nodes {
            add(&mut roles, number, usize::from(number) % zones, 1);
        }
        let first = place(&[], &roles, partitions, 3);
        assert_eq!(deviations(&first, &roles), deviation, "{ring}");
        add(&mut roles, nodes, usize::from(nodes) % zones, 1);
        let joined = place(&first, &roles, partitions, 3);
        check_movement(&first, &joined, &roles, join, &ring);
        let leaver = *roles.keys().nth(1).unwrap();
        roles.remove(&leaver);
        let left = place(&joined, &roles, partitions, 3);
        check_movement(&joined, &left, &roles, leave, &ring);
        check_invariants(&left, &roles, partitions, 3);
    }
}

#[test]
fn a_join_gives_the_old_nodes_nothing() {
    for (partitions, zones, replicas) in
        [(8, 1, 2), (32, 1, 3), (256, 1, 3), (64, 3, 3), (64, 1, 5)]
    {
        let (mut roles, mut table) = (Roles::new(), Table::new());
        for number in 0..12 {
            add(&mut roles, number, usize::from(number) % zones, 1);
            let joined = place(&table, &roles, partitions, replicas);
            check_invariants(&joined, &roles, partitions, replicas);
            let (_, share) = loads(&joined, &roles).pop_last().unwrap();
            assert!(
                number == 0 || moved(&table, &joined) == share,
                "node {number} of {partitions}"
            );
            table = joined;
        }
    }
}

fn check_movement(before: &Table, after: &Table, roles: &Roles, least: usize, ring: &str) {
    assert_eq!(moved_at_least(before, after, roles), least, "{ring}");
    let moved = moved(before, after);
    assert!(moved <= least + least / 8 + 1, "{ring}: moved {moved}, least {least}");
}

fn check_invariants(table: &Table, roles: &Roles, partitions: u16, replicas: u8) {
    let owners: Roles = roles
        .iter()
        .filter(|(_, role)| role.capacity > 0)
        .map(|(&id, role)| (id, role.clone()))
        .collect();
    let set_length = usize::from(replicas).min(owners.len());
    let mut zone_sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for role in owners.values() {
        *zone_sizes.entry(&role.zone).or_default() += 1;
    }
    let ceiling = (1..=set_length)
        .find(|&most| zone_sizes.values().map(|&size| most.min(size)).sum::<usize>() >= set_length)
        .unwrap();
    assert_eq!(table.len(), usize::from(partitions));
    let mut first_in: BTreeMap<NodeId, usize> = BTreeMap::new();
    for replica_set in table {
        assert_eq!(
            replica_set.iter().collect::<BTreeSet<_>>().len(),
            set_length,
            "a replica set of {replica_set:?}"
        );
        for zone in zone_sizes.keys() {
            let copies = replica_set.iter().filter(|id| owners[id].zone == *zone).count();
            assert!(copies <= ceiling, "{copies} copies in zone {zone}, at most {ceiling}");
        }
        if let Some(&first) = replica_set.first() {
            *first_in.entry(first).or_default() += 1;
        }
    }
    let loads = loads(table, roles);
    for id in owners.keys() {
        let (load, leads) = (loads[id], first_in.get(id).copied().unwrap_or(0));
        assert!(leads >= load / set_length, "{id:?} leads {leads} of {load}");
        assert!(leads <= load.div_ceil(set_length), "{id:?} leads {leads} of {load}");
    }
    // Nodes of one zone hold in proportion to their capacity, unless they hold everything.
    for (one, other) in owners.keys().zip(owners.keys().skip(1)) {
        let (a, b) = (&owners[one], &owners[other]);
        if a.zone == b.zone && a.capacity == b.capacity {
            assert!(loads[one].abs_diff(loads[other]) <= 1, "{one:?} and {other:?}");
        }
    }
}

#[test]
fn every_history_of_roles_keeps_the_invariants() {
    for seed in 0..scaled(15, 150) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let partitions = 1_u16 << rng.random_range(0..7);
        let replicas = rng.random_range(1..=7);
        let zones = rng.random_range(1..5);
        let mut roles = Roles::new();
        let mut table = Table::new();
        let mut next = 0;
        for _ in 0..12 {
            if roles.is_empty() || rng.random_range(0..3) > 0 {
                let capacity = [100, 100, 100, 50, 300, 0][rng.random_range(0..6)];
                add(&mut roles, next, rng.random_range(0..zones), capacity);
                next += 1;
            } else {
                let leaver = *roles.keys().nth(rng.random_range(0..roles.len())).unwrap();
                roles.remove(&leaver);
            }
            if roles.values().all(|role| role.capacity == 0) {
                continue;
            }
            let following = place(&table, &roles, partitions, replicas);
            check_invariants(&following, &roles, partitions, replicas);
            assert_eq!(
                following,
                place(&following, &roles, partitions, replicas),
                "seed {seed}: without a change nothing moves"
            );
            table = following;
        }
    }
}

#[test]
fn capacity_zero_owns_nothing_and_few_owners_shorten_replica_sets() {
    let mut roles = Roles::new();
    add(&mut roles, 0, 0, 0);
    assert!(place(&[], &roles, 4, 3).iter().all(Owners::is_empty));
    add(&mut roles, 1, 0, 100);
    add(&mut roles, 2, 0, 100);
    let table = place(&[], &roles, 4, 3);
    assert!(table.iter().all(|replica_set| replica_set.len() == 2));
    check_invariants(&table, &roles, 4, 3);
}
