//! What all parts of the control plane share: this node's identity, the time, its journal, its
//! layouts, its links and the output of the current step.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::journal::Journal;
use super::layout::chain::Chain;
use super::membership::links::Links;
use super::message::CODE_REMOVED;
use super::{Hello, Layout, LayoutHash, Message, Options, Output, Refusal, Settings, Severity};
use crate::causality::NodeId;
use crate::seq::Seq;
use crate::time::{Mono, Now};

/// Maximum number of distinct refusals to log.
const WARNINGS_MAX: usize = 100;

/// The state that every part of the control plane may borrow. It refers to none of the parts.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) options: Options,
    pub(crate) me: NodeId,
    /// Epoch of this start: the generation of this node and the epoch of its actor.
    pub(crate) generation: u32,
    /// The journal record of the newest epoch; `None` until it is written.
    pub(crate) generation_seq: Option<Seq>,
    /// When this process created the control plane.
    pub(crate) started: Mono,
    pub(crate) now: Now,
    pub(crate) rng: Xoshiro256PlusPlus,
    pub(crate) journal: Journal,
    pub(crate) chain: Chain,
    pub(crate) links: Links,
    /// The caller's output, for the duration of a step.
    pub(crate) out: Output,
    pub(crate) refused: Option<Refusal>,
    pub(crate) stopping: bool,
    /// Whether the view or the addresses to dial may have changed.
    pub(crate) changed: bool,
    /// Messages to this node itself, each with the record that must be durable first.
    loopback: VecDeque<(Seq, Message)>,
    /// Refusals that were already logged.
    warned: BTreeSet<String>,
}

impl Context {
    pub(crate) fn new(settings: Settings, generation: u32, chain: Chain, now: Now) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(settings.seed);
        Self {
            me: settings.node(),
            settings,
            options: Options::default(),
            generation,
            generation_seq: None,
            started: now.mono,
            now,
            // A random start, so that a response meant for an earlier process matches no ping.
            links: Links::new(now.mono, rng.random::<u64>() >> 1),
            rng,
            journal: Journal::default(),
            chain,
            out: Output::default(),
            refused: None,
            stopping: false,
            changed: true,
            loopback: VecDeque::new(),
            warned: BTreeSet::new(),
        }
    }

    pub(crate) fn member_count(&self) -> usize {
        self.chain.layout().map_or(0, |layout| layout.roles.len())
    }

    /// Whether a node is this one, or answers it now.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.links.reaches(node)
    }

    /// Whether the newest layout has yet to be upgraded.
    pub(crate) fn is_upgrading(&self) -> bool {
        self.chain.layout().is_some_and(Layout::needs_upgrade)
    }

    /// The current hello, which this node sends first on every link.
    pub(crate) fn hello(&self) -> Hello {
        let link = self.chain.durable(&self.journal);
        Hello {
            node: self.me,
            public_key: self.settings.public_key,
            name: self.name().to_owned(),
            zone: self.settings.zone.clone(),
            generation: self.generation,
            cluster_addr: self.settings.cluster_addr.clone(),
            client_addr: self.settings.client_addr.clone(),
            cluster: link.map(|link| link.layout.cluster),
            layout_epoch: link.map_or(0, |link| link.layout.epoch),
            layout_hash: link.map_or(LayoutHash::default(), |link| link.hash),
            partitions: self.settings.partitions,
            replicas: self.settings.replicas,
        }
    }

    /// This node's name: the one in the layout, which peers display, or else the configured one.
    pub(crate) fn name(&self) -> &str {
        let role = self.chain.newest().and_then(|link| link.layout.roles.get(&self.me));
        role.map_or(&self.settings.name, |role| &role.name)
    }

    /// Whether this node may send its hello, which requires its epoch to be durable. Peers trust a
    /// node's latest epoch, so a restart that had forgotten it would look like a rollback.
    pub(crate) fn may_send_hello(&self) -> bool {
        self.generation_seq.is_some_and(|seq| self.journal.is_durable(seq))
    }

    /// Records a fatal refusal, which stops this node.
    pub(crate) fn refuse(&mut self, refusal: Refusal) {
        self.refused = Some(refusal);
        self.changed = true;
    }

    /// Logs a refusal only once, although every redial repeats it.
    pub(crate) fn warn_once(&mut self, refusal: &Refusal) {
        let text = refusal.to_string();
        if self.warned.len() < WARNINGS_MAX && self.warned.insert(text.clone()) {
            self.out.warn(text);
        }
    }

    /// Stops a node that its newest layout does not list, whether adopted now or recovered.
    pub(crate) fn stop_if_removed(&mut self) {
        let Some(layout) = self.chain.layout() else { return };
        if !layout.roles.contains_key(&self.me) {
            let text = format!(
                "layout {} of cluster {} no longer lists this node; to rejoin, start it with an \
                 empty data directory and a --seed. If it was removed with --force, keep this \
                 directory: it may hold writes that no other node has",
                layout.epoch, layout.cluster
            );
            self.refuse(Refusal::new(CODE_REMOVED, text));
        }
    }

    /// Sends a lagging node the newest layout, or only the cluster id if it is not a member.
    pub(crate) fn send_membership(&mut self, to: NodeId) {
        let Some(link) = self.chain.newest() else { return };
        let message = if link.layout.roles.contains_key(&to) {
            Message::LayoutPush { asked_from: None, chain: vec![Arc::clone(&link.layout)] }
        } else {
            Message::Belongs { cluster: link.layout.cluster }
        };
        self.send(to, message);
    }

    /// Sends a message once all journal records written so far are durable.
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        let seq = self.journal.newest();
        if to == self.me {
            self.loopback.push_back((seq, message));
        } else {
            self.out.messages.push((seq, to, message));
        }
    }

    /// Answers a request for the layouts from an epoch on.
    pub(crate) fn send_layouts(&mut self, from: NodeId, from_epoch: u64) {
        let chain = self.chain.since(from_epoch);
        if !chain.is_empty() {
            let asked_from = Some(from_epoch);
            self.send(from, Message::LayoutPush { asked_from, chain });
        }
    }

    /// The next message of this node to itself, if its record is durable.
    pub(crate) fn take_loopback(&mut self) -> Option<Message> {
        self.loopback.front().filter(|(seq, _)| self.journal.is_durable(*seq))?;
        self.loopback.pop_front().map(|(_, message)| message)
    }
}

impl Output {
    /// Sends a message without waiting for the journal.
    pub(super) fn send_now(&mut self, to: NodeId, message: Message) {
        self.messages.push((Seq(0), to, message));
    }

    pub(super) fn info(&mut self, text: impl Into<String>) {
        self.notices.push((Severity::Info, text.into()));
    }

    pub(super) fn warn(&mut self, text: impl Into<String>) {
        self.notices.push((Severity::Warning, text.into()));
    }
}
