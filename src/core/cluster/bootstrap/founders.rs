//! Decides which unjoined nodes may found a cluster together. Pure: no messages or timers.
//!
//! A set of nodes may bootstrap when it is *closed* (it contains every seed of each of them) and
//! all of them can reach one another. The largest closed set is taken, so a node that is no other
//! node's seed is still a founder if it is there in time; otherwise it joins later. A set is not
//! closed while a seed does not answer, so only `seeds.rs` can leave one out.

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::{NodeId, NodeTag};
use crate::cluster::message::{BootstrapInfo, Seed};

/// An unjoined node that could bootstrap: this node, or one that it has a link to.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) name: String,
    pub(crate) cluster_addr: String,
    pub(crate) partitions: u16,
    pub(crate) replicas: u8,
    pub(crate) info: BootstrapInfo,
}

/// The next step of the bootstrap.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Wait; the text says what is missing.
    Wait(String),
    /// These nodes may bootstrap together.
    Closed(BTreeSet<NodeId>),
    /// These nodes could bootstrap together if they all reached one another.
    Unlinked(BTreeSet<NodeId>, String),
    /// A bootstrap of these nodes has begun and must finish before any other.
    Begun(BTreeSet<NodeId>),
}

/// Decides the next step. `nodes` holds `me` and every unjoined node that it has a link to.
pub(crate) fn judge(me: NodeId, nodes: &BTreeMap<NodeId, Candidate>) -> Verdict {
    let claims = nodes.values().filter_map(|node| node.info.claim.as_ref());
    if let Some((_, members)) = claims.filter(|(_, members)| members.contains(&me)).max() {
        return begun(members, nodes);
    }
    let closed = largest_closed_set(nodes);
    if !closed.contains(&me) {
        return Verdict::Wait(missing_seeds(nodes));
    }
    if let Some(text) = difference(&closed, nodes).or_else(|| clash(&closed, nodes)) {
        return Verdict::Wait(text);
    }
    match unlinked_pair(&closed, nodes) {
        Some(text) => Verdict::Unlinked(closed, text),
        None => Verdict::Closed(closed),
    }
}

/// The nodes reachable from `me` by following seeds, if they can bootstrap on their own. This is
/// the fallback when a node that none of them names cannot reach them all.
pub(crate) fn closed_from(
    me: NodeId,
    nodes: &BTreeMap<NodeId, Candidate>,
) -> Option<BTreeSet<NodeId>> {
    let mut closed = BTreeSet::new();
    let mut open = vec![me];
    while let Some(node) = open.pop() {
        if closed.insert(node) {
            for seed in &nodes.get(&node)?.info.seeds {
                open.push(seed.node?);
            }
        }
    }
    let agree = difference(&closed, nodes).or_else(|| clash(&closed, nodes)).is_none();
    (agree && unlinked_pair(&closed, nodes).is_none()).then_some(closed)
}

/// Whether a node with these seeds consents to bootstrap with `members`.
pub(crate) fn admits(seeds: &[Seed], members: &BTreeSet<NodeId>) -> bool {
    seeds.iter().all(|seed| seed.node.is_some_and(|node| members.contains(&node)))
}

fn begun(members: &BTreeSet<NodeId>, nodes: &BTreeMap<NodeId, Candidate>) -> Verdict {
    let missing: Vec<String> = members
        .iter()
        .filter(|member| !nodes.contains_key(member))
        .map(|member| format!("node {member:?}"))
        .collect();
    if missing.is_empty() {
        return Verdict::Begun(members.clone());
    }
    Verdict::Wait(format!(
        "bootstrap of a {}-node cluster has started and needs every node; waiting for {}; if a \
         node is gone for good, clear the data directories of all nodes and start again",
        members.len(),
        missing.join(", ")
    ))
}

fn largest_closed_set(nodes: &BTreeMap<NodeId, Candidate>) -> BTreeSet<NodeId> {
    // A node that is bound to another bootstrap cannot take part in this one.
    let mut closed: BTreeSet<NodeId> =
        nodes.iter().filter(|(_, node)| node.info.claim.is_none()).map(|(&id, _)| id).collect();
    loop {
        let kept: BTreeSet<NodeId> =
            closed.iter().copied().filter(|id| admits(&nodes[id].info.seeds, &closed)).collect();
        if kept.len() == closed.len() {
            return closed;
        }
        closed = kept;
    }
}

fn missing_seeds(nodes: &BTreeMap<NodeId, Candidate>) -> String {
    const NAMED_MAX: usize = 5;
    let mut missing: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes.values() {
        for seed in &node.info.seeds {
            if seed.node.is_none_or(|id| !nodes.contains_key(&id)) {
                missing.entry(&seed.addr).or_default().push(&node.name);
            }
        }
    }
    if missing.is_empty() {
        return String::from("the seeds have not finished bootstrapping their cluster");
    }
    let more = missing.len().saturating_sub(NAMED_MAX);
    let mut parts: Vec<String> = missing
        .into_iter()
        .take(NAMED_MAX)
        .map(|(addr, names)| format!("{addr} (a seed of {})", names.join(" and ")))
        .collect();
    if more > 0 {
        parts.push(format!("{more} more"));
    }
    format!("no contact yet with {}", parts.join("; "))
}

/// An error message if the nodes were started with different ring settings.
fn difference(members: &BTreeSet<NodeId>, nodes: &BTreeMap<NodeId, Candidate>) -> Option<String> {
    let first = &nodes[members.first()?];
    let other = members
        .iter()
        .map(|id| &nodes[id])
        .find(|node| (node.partitions, node.replicas) != (first.partitions, first.replicas))?;
    Some(format!(
        "cannot bootstrap: {} was started with partitions={} replicas={}, but {} with \
         partitions={} replicas={}; restart one of them with the other's settings",
        first.name, first.partitions, first.replicas, other.name, other.partitions, other.replicas
    ))
}

/// An error message if two of the nodes share a name or a tag.
fn clash(members: &BTreeSet<NodeId>, nodes: &BTreeMap<NodeId, Candidate>) -> Option<String> {
    let mut names: BTreeMap<&str, &str> = BTreeMap::new();
    let mut tags: BTreeMap<NodeTag, &str> = BTreeMap::new();
    for id in members {
        let node = &nodes[id];
        if let Some(other) = names.insert(&node.name, &node.cluster_addr) {
            return Some(format!(
                "cannot bootstrap: {other} and {} are both named {}; restart one of them with an \
                 empty data directory and a different --node-id",
                node.cluster_addr, node.name
            ));
        }
        if let Some(other) = tags.insert(id.tag(), &node.cluster_addr) {
            return Some(format!(
                "cannot bootstrap: the node ids of {other} and {} have the same prefix; clear the \
                 data directory of one of them and restart it",
                node.cluster_addr
            ));
        }
    }
    None
}

/// A status message if two of the nodes cannot reach each other.
fn unlinked_pair(
    members: &BTreeSet<NodeId>,
    nodes: &BTreeMap<NodeId, Candidate>,
) -> Option<String> {
    for one in members {
        let linked: BTreeSet<NodeId> =
            nodes[one].info.neighbors.iter().map(|neighbor| neighbor.node).collect();
        if let Some(other) = members.iter().find(|&id| id != one && !linked.contains(id)) {
            return Some(format!(
                "{} cannot reach {} at {} yet",
                nodes[one].name, nodes[other].name, nodes[other].cluster_addr
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Ballot;
    use crate::cluster::message::Neighbor;

    fn id(number: u8) -> NodeId {
        NodeId([number; 16])
    }

    /// Nodes 1.. with these seeds, where the seeds in `down` do not answer; all are linked.
    fn nodes(seeds: &[(u8, &[u8])], down: &[u8]) -> BTreeMap<NodeId, Candidate> {
        let present: Vec<u8> = seeds.iter().map(|&(number, _)| number).collect();
        let neighbors = |me: u8| {
            let others = present.iter().filter(move |&&number| number != me);
            others.map(|&n| Neighbor { node: id(n), cluster_addr: format!("a{n}") }).collect()
        };
        let seed = |&number: &u8| Seed {
            addr: format!("a{number}"),
            node: (!down.contains(&number)).then(|| id(number)),
        };
        seeds
            .iter()
            .map(|&(number, named)| {
                let info = BootstrapInfo {
                    seeds: named.iter().map(seed).collect(),
                    neighbors: neighbors(number),
                    claim: None,
                };
                let candidate = Candidate {
                    name: format!("n{number}"),
                    cluster_addr: format!("a{number}"),
                    partitions: 16,
                    replicas: 3,
                    info,
                };
                (id(number), candidate)
            })
            .collect()
    }

    fn closed(numbers: &[u8]) -> Verdict {
        Verdict::Closed(numbers.iter().copied().map(id).collect())
    }

    fn text(verdict: Verdict) -> String {
        match verdict {
            Verdict::Wait(text) | Verdict::Unlinked(_, text) => text,
            Verdict::Closed(_) | Verdict::Begun(_) => panic!("{verdict:?} waits for nothing"),
        }
    }

    #[test]
    fn a_ring_of_seeds_is_closed_only_when_complete() {
        let ring = nodes(&[(1, &[2]), (2, &[3]), (3, &[1])], &[]);
        assert_eq!(judge(id(1), &ring), closed(&[1, 2, 3]));
        let pair = nodes(&[(1, &[2]), (2, &[3])], &[3]);
        assert_eq!(text(judge(id(1), &pair)), "no contact yet with a3 (a seed of n2)");
        assert_eq!(closed_from(id(1), &pair), None);
    }

    #[test]
    fn a_node_that_seeds_a_pair_in_time_is_a_founder() {
        let pair = nodes(&[(1, &[2]), (2, &[1])], &[]);
        assert_eq!(judge(id(1), &pair), closed(&[1, 2]));
        let three = nodes(&[(1, &[2]), (2, &[1]), (3, &[1])], &[]);
        assert_eq!(judge(id(1), &three), closed(&[1, 2, 3]));
    }

    #[test]
    fn a_node_with_a_missing_seed_does_not_block_a_closed_pair() {
        let three = nodes(&[(1, &[2]), (2, &[1]), (3, &[1, 4])], &[4]);
        assert_eq!(judge(id(1), &three), closed(&[1, 2]));
        assert_eq!(text(judge(id(3), &three)), "no contact yet with a4 (a seed of n3)");
    }

    #[test]
    fn a_node_without_all_links_is_left_to_join_later() {
        let mut three = nodes(&[(1, &[2]), (2, &[1]), (3, &[1])], &[]);
        three.get_mut(&id(3)).unwrap().info.neighbors.retain(|other| other.node != id(2));
        assert_eq!(text(judge(id(1), &three)), "n3 cannot reach n2 at a2 yet");
        assert_eq!(closed_from(id(1), &three), Some(BTreeSet::from([id(1), id(2)])));
    }

    #[test]
    fn different_ring_settings_and_duplicate_names_are_reported() {
        let mut pair = nodes(&[(1, &[2]), (2, &[1])], &[]);
        pair.get_mut(&id(2)).unwrap().partitions = 32;
        let said = text(judge(id(1), &pair));
        assert!(said.contains("n1 was started with partitions=16"), "{said}");
        assert!(said.contains("n2 with partitions=32"), "{said}");
        let mut pair = nodes(&[(1, &[2]), (2, &[1])], &[]);
        pair.get_mut(&id(2)).unwrap().name = String::from("n1");
        let said = text(judge(id(1), &pair));
        assert!(said.contains("a1 and a2 are both named n1"), "{said}");
    }

    #[test]
    fn a_bootstrap_in_progress_takes_priority() {
        let mut three = nodes(&[(1, &[2]), (2, &[1]), (3, &[1])], &[]);
        let ballot = Ballot { round: 1, node: id(1), generation: 1 };
        let members = BTreeSet::from([id(1), id(2)]);
        three.get_mut(&id(2)).unwrap().info.claim = Some((ballot, members.clone()));
        assert_eq!(judge(id(1), &three), Verdict::Begun(members));
        assert_eq!(
            text(judge(id(3), &three)),
            "the seeds have not finished bootstrapping their cluster"
        );
    }
}
