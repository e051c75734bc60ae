//! Replica placement: assigns partitions to nodes, as a pure function of the previous table and the
//! roles.
//!
//! Each node gets a quota of replicas proportional to its capacity, and no zone holds more copies
//! of a partition than necessary. Replicas are assigned along the shortest augmenting paths of a
//! flow network, so that few of them move. Everything is sorted and ties are broken by SHA-256, so
//! every node computes the same table. All arithmetic is in integers.
//!
//! When nodes only join, only they receive replicas if quotas and zones allow that, because the
//! others may be full.
//!
//! Invariants of the result: each replica set has min(replicas, owners) distinct nodes; no zone has
//! more than [`zone_ceiling`] nodes in a replica set; each node holds exactly its quota; each node
//! is first in the floor or ceiling of its share of the replica sets. Source: adapted from the
//! layout optimiser of Garage (minimum-cost flow) and strategy 3 of the Dynamo paper.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sha2::{Digest, Sha256};

use crate::causality::NodeId;
use crate::cluster::Role;
use crate::cluster::layout::Owners;
use crate::ordering::{CollectMap, OrderBy};

/// Computes the partition table that follows `previous` (empty at bootstrap) for these roles.
///
/// O(partitions * owners) when little changes. Nodes with capacity 0 own nothing.
///
/// # Panics
/// When `previous` is not empty and its length differs from `partitions`.
pub fn next(
    previous: &[Owners],
    roles: &BTreeMap<NodeId, Role>,
    partitions: u16,
    replicas: u8,
) -> Vec<Owners> {
    assert!(previous.is_empty() || previous.len() == usize::from(partitions));
    let owners: Vec<Owner> = roles
        .iter()
        .filter(|(_, role)| role.capacity > 0)
        .map(|(&id, role)| Owner {
            id,
            zone: role.zone.clone(),
            capacity: u64::from(role.capacity),
        })
        .collect();
    if owners.is_empty() {
        return vec![Owners::new(); usize::from(partitions)];
    }
    let mut flow = Flow::new(&owners, usize::from(partitions), usize::from(replicas));
    flow.keep(previous);
    flow.shed();
    flow.restrict_to_newcomers(previous);
    flow.fill();
    rank(previous, &owners, flow.sets)
}

struct Owner {
    id: NodeId,
    zone: String,
    capacity: u64,
}

/// The smallest per-zone limit on replicas of one partition that still lets the zones, given their
/// node counts, hold `set` replicas.
fn zone_ceiling(zone_sizes: &[usize], set: usize) -> usize {
    (1..=set)
        .find(|&ceiling| zone_sizes.iter().map(|&size| size.min(ceiling)).sum::<usize>() >= set)
        .expect("there are enough owners for a replica set")
}

/// Shares `total` among `weights` in proportion, none above its ceiling, by largest remainder.
/// The ceilings together are at least `total`. Ties fall to the lower index.
fn share(total: u64, weights: &[u64], ceilings: &[u64]) -> Vec<u64> {
    let mut shares = vec![0; weights.len()];
    let mut open: Vec<usize> = (0..weights.len()).collect();
    let mut rest = total;
    loop {
        let weight: u64 = open.iter().map(|&index| weights[index]).sum();
        let exceeds = |index: usize| {
            u128::from(rest) * u128::from(weights[index])
                > u128::from(ceilings[index]) * u128::from(weight)
        };
        let (full, left): (Vec<usize>, Vec<usize>) =
            open.iter().partition(|&&index| exceeds(index));
        if full.is_empty() {
            break;
        }
        for index in full {
            shares[index] = ceilings[index];
            rest -= ceilings[index];
        }
        open = left;
    }
    let weight: u64 = open.iter().map(|&index| weights[index]).sum();
    let mut remainders = Vec::new();
    let mut given = 0;
    for &index in &open {
        let product = u128::from(rest) * u128::from(weights[index]);
        let whole =
            u64::try_from(product / u128::from(weight)).expect("a share is below the total");
        shares[index] = whole;
        given += whole;
        remainders.push((u128::MAX - product % u128::from(weight), index));
    }
    remainders.order_by(Ord::cmp);
    let missing = usize::try_from(rest - given).expect("fewer than there are shares are missing");
    for &(_, index) in remainders.iter().take(missing) {
        shares[index] += 1;
    }
    shares
}

/// The flow network of partitions, each partition's zones, and nodes, all by index.
struct Flow {
    set: usize,
    ceiling: usize,
    zone_of: Vec<usize>,
    members: Vec<Vec<usize>>,
    quota: Vec<usize>,
    load: Vec<usize>,
    owned: Vec<BTreeSet<usize>>,
    sets: Vec<Vec<usize>>,
    /// Replicas by partition and zone.
    in_zone: Vec<Vec<usize>>,
    /// The first 8 bytes of SHA-256(partition, node), which break ties between assignments.
    node_order: Vec<Vec<u64>>,
    zone_order: Vec<Vec<usize>>,
    ids: BTreeMap<NodeId, usize>,
    /// The partitions that a node is restricted to. A node without an entry may take any.
    allowed: BTreeMap<usize, BTreeSet<usize>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Vertex {
    Partition(usize),
    Zone(usize, usize),
    Node(usize),
}

impl Flow {
    fn new(owners: &[Owner], partitions: usize, replicas: usize) -> Self {
        let zones: BTreeSet<&str> = owners.iter().map(|owner| owner.zone.as_str()).collect();
        let zones: Vec<&str> = zones.into_iter().collect();
        let zone_of: Vec<usize> = owners
            .iter()
            .map(|owner| zones.binary_search(&owner.zone.as_str()).expect("every zone is listed"))
            .collect();
        let mut members = vec![Vec::new(); zones.len()];
        for (node, &zone) in zone_of.iter().enumerate() {
            members[zone].push(node);
        }
        let set = replicas.min(owners.len());
        let sizes: Vec<usize> = members.iter().map(Vec::len).collect();
        let ceiling = zone_ceiling(&sizes, set);
        let by_hash = |partition: usize, name: &[u8]| {
            let digest = Sha256::new()
                .chain_update(u64::try_from(partition).expect("a partition number").to_le_bytes())
                .chain_update(name)
                .finalize();
            u64::from_be_bytes(digest[..8].try_into().expect("a SHA-256 digest has 32 bytes"))
        };
        let zone_order = (0..partitions)
            .map(|partition| {
                let mut order: Vec<usize> = (0..zones.len()).collect();
                order.sort_by_cached_key(|&zone| by_hash(partition, zones[zone].as_bytes()));
                order
            })
            .collect();
        Self {
            set,
            ceiling,
            quota: quotas(owners, &members, partitions, set, ceiling),
            load: vec![0; owners.len()],
            owned: vec![BTreeSet::new(); owners.len()],
            sets: vec![Vec::new(); partitions],
            in_zone: vec![vec![0; zones.len()]; partitions],
            node_order: (0..partitions)
                .map(|partition| {
                    owners.iter().map(|owner| by_hash(partition, &owner.id.0)).collect()
                })
                .collect(),
            zone_order,
            allowed: BTreeMap::new(),
            ids: owners.iter().enumerate().map(|(index, owner)| (owner.id, index)).collect_map(),
            zone_of,
            members,
        }
    }

    fn add(&mut self, partition: usize, node: usize) {
        self.sets[partition].push(node);
        self.owned[node].insert(partition);
        self.load[node] += 1;
        self.in_zone[partition][self.zone_of[node]] += 1;
    }

    fn remove(&mut self, partition: usize, node: usize) {
        self.sets[partition].retain(|&member| member != node);
        self.owned[node].remove(&partition);
        self.load[node] -= 1;
        self.in_zone[partition][self.zone_of[node]] -= 1;
    }

    /// Starts from the previous table's replicas, as far as nodes and zones still allow them.
    fn keep(&mut self, previous: &[Owners]) {
        for (partition, set) in previous.iter().enumerate() {
            for id in set {
                let Some(&node) = self.ids.get(id) else { continue };
                let fits = self.in_zone[partition][self.zone_of[node]] < self.ceiling;
                if fits && self.sets[partition].len() < self.set {
                    self.add(partition, node);
                }
            }
        }
    }

    /// Removes each node's replicas above its quota, spread over the ring by hash.
    fn shed(&mut self) {
        for node in 0..self.load.len() {
            let mut held: Vec<usize> = self.owned[node].iter().copied().collect();
            held.sort_by_key(|&partition| self.node_order[partition][node]);
            let excess = self.load[node].saturating_sub(self.quota[node]);
            for partition in held.into_iter().take(excess) {
                self.remove(partition, node);
            }
        }
    }

    /// If nodes join and none leaves, restricts the old nodes to the partitions that they had.
    fn restrict_to_newcomers(&mut self, previous: &[Owners]) {
        let mut had = BTreeMap::<usize, BTreeSet<usize>>::new();
        for (partition, set) in previous.iter().enumerate() {
            for id in set {
                let Some(&node) = self.ids.get(id) else { return };
                had.entry(node).or_default().insert(partition);
            }
        }
        if had.len() < self.ids.len() {
            self.allowed = had;
        }
    }

    fn fill(&mut self) {
        for partition in 0..self.sets.len() {
            while self.sets[partition].len() < self.set {
                if !self.augment(partition) {
                    assert!(!self.allowed.is_empty(), "quotas within the ceilings can be met");
                    self.allowed.clear();
                }
            }
        }
    }

    /// Gives `partition` one more replica along the shortest augmenting path. The search is breadth
    /// first, from the partition through its zones to nodes, and from a full node back through the
    /// partitions that it could give up.
    fn augment(&mut self, partition: usize) -> bool {
        let start = Vertex::Partition(partition);
        let mut parents: BTreeMap<Vertex, Option<Vertex>> =
            std::iter::once((start, None)).collect_map();
        let mut queue = VecDeque::from([start]);
        while let Some(vertex) = queue.pop_front() {
            for neighbor in self.neighbors(vertex, parents[&vertex]) {
                if parents.contains_key(&neighbor) {
                    continue;
                }
                parents.insert(neighbor, Some(vertex));
                if let Vertex::Node(node) = neighbor
                    && self.load[node] < self.quota[node]
                {
                    self.apply(neighbor, &parents);
                    return true;
                }
                queue.push_back(neighbor);
            }
        }
        false
    }

    fn neighbors(&self, vertex: Vertex, parent: Option<Vertex>) -> Vec<Vertex> {
        match vertex {
            Vertex::Partition(partition) => self.zone_order[partition]
                .iter()
                .filter(|&&zone| self.in_zone[partition][zone] < self.ceiling)
                .map(|&zone| Vertex::Zone(partition, zone))
                .collect(),
            Vertex::Zone(partition, zone) => {
                let mut nodes: Vec<usize> = self.members[zone]
                    .iter()
                    .copied()
                    .filter(|node| !self.sets[partition].contains(node))
                    .filter(|node| {
                        self.allowed.get(node).is_none_or(|allowed| allowed.contains(&partition))
                    })
                    .collect();
                // The emptiest first: load - quota, shifted so that it stays unsigned.
                nodes.order_by_key(|&node| {
                    let room = self.quota[node] + self.sets.len() - self.load[node];
                    (usize::MAX - room, self.node_order[partition][node])
                });
                let mut next: Vec<Vertex> = nodes.into_iter().map(Vertex::Node).collect();
                // A zone reached from a node is giving a replica back, so the partition may take
                // one elsewhere.
                if matches!(parent, Some(Vertex::Node(_))) {
                    next.push(Vertex::Partition(partition));
                }
                next
            }
            Vertex::Node(node) => self.owned[node]
                .iter()
                .map(|&partition| Vertex::Zone(partition, self.zone_of[node]))
                .collect(),
        }
    }

    fn apply(&mut self, sink: Vertex, parents: &BTreeMap<Vertex, Option<Vertex>>) {
        let mut path = vec![sink];
        while let Some(parent) = parents[path.last().expect("a path is not empty")] {
            path.push(parent);
        }
        path.reverse();
        for step in path.windows(2) {
            match (step[0], step[1]) {
                (Vertex::Zone(partition, _), Vertex::Node(node)) => self.add(partition, node),
                (Vertex::Node(node), Vertex::Zone(partition, _)) => self.remove(partition, node),
                (Vertex::Partition(_) | Vertex::Zone(..) | Vertex::Node(_), _) => {}
            }
        }
    }
}

/// How many replicas each node holds: shares by zone first and rounded there, then inside each
/// zone. Rounding over all nodes at once would ask zones for more than they may hold.
fn quotas(
    owners: &[Owner],
    members: &[Vec<usize>],
    partitions: usize,
    set: usize,
    ceiling: usize,
) -> Vec<usize> {
    let wide = |count: usize| u64::try_from(count).expect("a count of replicas fits 64 bits");
    let weights: Vec<u64> =
        members.iter().map(|nodes| nodes.iter().map(|&node| owners[node].capacity).sum()).collect();
    let ceilings: Vec<u64> =
        members.iter().map(|nodes| wide(partitions * ceiling.min(nodes.len()))).collect();
    let zone_shares = share(wide(partitions * set), &weights, &ceilings);
    let mut quota = vec![0; owners.len()];
    for (nodes, total) in members.iter().zip(zone_shares) {
        let weights: Vec<u64> = nodes.iter().map(|&node| owners[node].capacity).collect();
        let shares = share(total, &weights, &vec![wide(partitions); nodes.len()]);
        for (&node, share) in nodes.iter().zip(shares) {
            quota[node] = usize::try_from(share).expect("a quota is at most the partitions");
        }
    }
    quota
}

/// Orders each replica set by preference. Remaining nodes keep their positions, new nodes take the
/// vacated ones, and then the first positions are balanced.
fn rank(previous: &[Owners], owners: &[Owner], sets: Vec<Vec<usize>>) -> Vec<Owners> {
    let ids = |set: &[usize]| set.iter().map(|&node| owners[node].id).collect::<Owners>();
    let index: BTreeMap<NodeId, usize> =
        owners.iter().enumerate().map(|(index, owner)| (owner.id, index)).collect_map();
    let mut ranked: Vec<Vec<usize>> = sets
        .into_iter()
        .enumerate()
        .map(|(partition, set)| match previous.get(partition) {
            None => set,
            Some(before) => inherit(before, &set, &index),
        })
        .collect();
    even_leaders(&mut ranked, owners.len());
    ranked.iter().map(|set| ids(set)).collect()
}

fn inherit(before: &[NodeId], set: &[usize], index: &BTreeMap<NodeId, usize>) -> Vec<usize> {
    let before: Vec<Option<usize>> = before.iter().map(|id| index.get(id).copied()).collect();
    let mut fresh: VecDeque<usize> =
        set.iter().copied().filter(|&node| !before.contains(&Some(node))).collect();
    let mut ranked: Vec<usize> = before
        .iter()
        .filter_map(|&place| place.filter(|node| set.contains(node)).or_else(|| fresh.pop_front()))
        .collect();
    ranked.extend(fresh);
    ranked
}

/// Changes as few first positions as needed so that each node is first in the floor or ceiling of
/// its share (its replicas divided by the replica set size). Such an integral flow exists because a
/// fractional one does, in which the replicas share each first position equally.
fn even_leaders(sets: &mut [Vec<usize>], nodes: usize) {
    let Some(set) = sets.first().map(Vec::len).filter(|&set| set > 0) else {
        return;
    };
    let mut load = vec![0_usize; nodes];
    let mut leads = vec![0_usize; nodes];
    let mut held = vec![Vec::new(); nodes];
    for (partition, members) in sets.iter().enumerate() {
        leads[members[0]] += 1;
        for &member in members {
            load[member] += 1;
            held[member].push(partition);
        }
    }
    for node in 0..nodes {
        while leads[node] > load[node].div_ceil(set) {
            let below_ceiling = |other: usize| leads[other] < load[other].div_ceil(set);
            let path = leader_path(sets, &held, node, below_ceiling, true)
                .expect("a flow with these bounds exists");
            apply_leaders(sets, &mut leads, &path);
        }
    }
    for node in 0..nodes {
        while leads[node] < load[node] / set {
            let above_floor = |other: usize| leads[other] > load[other] / set;
            let path = leader_path(sets, &held, node, above_floor, false)
                .expect("a flow with these bounds exists");
            apply_leaders(sets, &mut leads, &path);
        }
    }
}

/// A shortest chain of swaps that moves a first position away from `start` (if `giving`) or to it,
/// and ends at a node for which `ends` holds. Each step is (partition, its new first node).
fn leader_path(
    sets: &[Vec<usize>],
    held: &[Vec<usize>],
    start: usize,
    ends: impl Fn(usize) -> bool,
    giving: bool,
) -> Option<Vec<(usize, usize)>> {
    let mut parents: BTreeMap<usize, (usize, (usize, usize))> = BTreeMap::new();
    let mut seen = BTreeSet::from([start]);
    let mut queue = VecDeque::from([start]);
    while let Some(node) = queue.pop_front() {
        for &partition in &held[node] {
            let set = &sets[partition];
            let steps: Vec<(usize, usize)> = if !giving {
                vec![(set[0], node)]
            } else if set[0] == node {
                set[1..].iter().map(|&other| (other, other)).collect()
            } else {
                Vec::new()
            };
            for (other, first) in steps {
                if !seen.insert(other) {
                    continue;
                }
                parents.insert(other, (node, (partition, first)));
                if ends(other) {
                    let mut path = Vec::new();
                    let mut at = other;
                    while let Some(&(parent, step)) = parents.get(&at) {
                        path.push(step);
                        at = parent;
                    }
                    return Some(path);
                }
                queue.push_back(other);
            }
        }
    }
    None
}

fn apply_leaders(sets: &mut [Vec<usize>], leads: &mut [usize], path: &[(usize, usize)]) {
    for &(partition, first) in path {
        let set = &mut sets[partition];
        leads[set[0]] -= 1;
        leads[first] += 1;
        let place =
            set.iter().position(|&node| node == first).expect("a leader is in its replica set");
        set.swap(0, place);
    }
}
