//! The invariants of the layout chain, of its acceptor and of the node's actor; see
//! [`crate::invariants`].

use super::journal::SLOT_ACCEPTOR;
use super::layout::chain::Chain;
use super::{Ballot, Cluster, Layout, LayoutHash, Output};
use crate::causality::Actor;
use crate::invariants::Findings;

/// Checks one control plane after each of its steps.
#[derive(Debug, Default)]
pub struct ClusterCheck {
    /// The epoch and the hash of the newest layout.
    newest: Option<(u64, LayoutHash)>,
    acceptor: Option<Ballots>,
    actor: Option<Actor>,
}

/// The acceptor at its last check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ballots {
    instance: u64,
    promised: Ballot,
    accepted: Option<Ballot>,
}

impl ClusterCheck {
    /// `out` must still hold the output of the step.
    pub fn run(&mut self, cluster: &Cluster, out: &Output, findings: &mut Findings) {
        let cx = &cluster.cx;
        self.check_chain(&cx.chain, findings);
        self.check_acceptor(cluster, out, findings);
        if let Some(actor) = out.view.as_ref().and_then(|view| view.actor)
            && self.actor.replace(actor) != Some(actor)
        {
            let evidence = (actor.epoch(), cx.generation);
            let is_new = actor.epoch() == cx.generation;
            findings.require(is_new, "IN3 every start has its own actor", &evidence);
            let is_durable = cx.may_send_hello();
            findings.require(is_durable, "IN3 an actor has a durable epoch", &evidence);
        }
    }

    fn check_chain(&mut self, chain: &Chain, findings: &mut Findings) {
        let newest = chain.newest().map(|link| (link.layout.epoch, link.hash));
        if self.newest == newest {
            return;
        }
        let (epoch, hash) = std::mem::replace(&mut self.newest, newest).unwrap_or_default();
        // A node that skips a gap forgets its earlier layouts.
        findings.require(
            epoch < chain.epoch() && chain.hash_of(epoch).is_none_or(|kept| kept == hash),
            "IN5 an adopted layout is never taken back",
            &(epoch, chain.epoch()),
        );
        let layouts = chain.since(epoch);
        for (old, new) in layouts.iter().zip(layouts.iter().skip(1)) {
            findings.require(
                new.epoch == old.epoch + 1 && chain.hash_of(old.epoch) == Some(new.previous),
                "IN5 each layout names the hash of the previous one",
                &(old.epoch, new.epoch),
            );
            check_successor(old, new, findings);
        }
    }

    fn check_acceptor(&mut self, cluster: &Cluster, out: &Output, findings: &mut Findings) {
        let record = cluster.consensus.acceptor();
        let accepted = record.accepted.as_ref().map(|(ballot, _)| *ballot);
        let new = Ballots { instance: record.instance, promised: record.promised, accepted };
        findings.require(
            new.instance == cluster.cx.chain.epoch() + 1,
            "IN5 an acceptor votes on the next layout",
            &new,
        );
        let has_changed = |old: &Ballots| old.instance == new.instance && *old != new;
        let Some(old) = self.acceptor.replace(new).filter(has_changed) else { return };
        findings.require(
            old.promised <= new.promised && (old.accepted..=Some(new.promised)).contains(&accepted),
            "IN5 promises and votes never fall, and a promise covers the vote",
            &(old, new),
        );
        findings.require(
            out.records.iter().any(|(_, record)| record.slot == SLOT_ACCEPTOR),
            "IN5 promises and votes are stored",
            &(old, new),
        );
    }
}

fn check_successor(old: &Layout, new: &Layout, findings: &mut Findings) {
    let fixed = [old, new].map(|layout| (layout.cluster, layout.partitions, layout.extension.mode));
    findings.require(
        fixed[0] == fixed[1],
        "IN5 a cluster keeps its id, partitions and mode",
        &fixed,
    );
    findings.require(
        old.feature_level <= new.feature_level && old.ring_epoch() <= new.ring_epoch(),
        "IN5 the feature level and the ring epoch never fall",
        &[old, new].map(|layout| (layout.feature_level, layout.ring_epoch())),
    );
    if old.feature_level < new.feature_level {
        let settings = [old, new].map(|Layout { buckets, extension, .. }| {
            (buckets, &extension.linearizable, &extension.indexes)
        });
        let is_kept = settings[0] == settings[1];
        findings.require(is_kept, "IN5 an upgrade keeps the settings of the buckets", &settings);
    }
}
