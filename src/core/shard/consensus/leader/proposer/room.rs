//! What the disks and the memory of the replicas allow the next entry to store.
//!
//! A replica without room for an entry does not accept it, unless no quorum can do without it.

use super::term::Term;
use crate::api::Fault;
use crate::causality::NodeId;
use crate::shard::consensus::commands::Room;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::POLL_MS;
use crate::shard::protocol::byte;
use crate::shard::protocol::consensus::{LogEntry, Resource};

/// How long gossip may take to report a full node, in milliseconds.
const FULL_ANSWER_MS: u64 = 2_000;

impl Term {
    pub(crate) fn room(&self, env: &Env<'_, '_>) -> Room {
        if self.is_room_ample(env) {
            return Room::default();
        }
        let reached = || env.quorums.members().filter(|&node| env.cx.view.reaches(node));
        let of_peer = reached().find_map(|node| self.full(env, node));
        let of_quorum = of_peer.filter(|_| !self.has_quorum_with(env, |_| true));
        let refusal = env.full().or(of_quorum).map(|resource| match resource {
            Resource::Disk => Fault::DiskFull,
            Resource::Memory => Fault::OutOfMemory,
        });
        let headrooms = reached().filter_map(|node| self.headroom(env, node));
        let headroom = if of_quorum.is_some() {
            headrooms.min()
        } else if self.has_quorum_with(env, |_| false) {
            None
        } else {
            headrooms.filter(|&bytes| self.has_quorum_with(env, |left| left >= bytes)).max()
        };
        // The margin is for other partitions, and for the ends of segments that stay unused.
        let bytes_max = headroom.map(|bytes| bytes / (LogEntry::WRITES + 1));
        Room { refusal, bytes_max, is_short: self.is_short_of_room() }
    }

    /// Whether replicas without room must accept an entry too.
    pub(crate) fn must_accept(&self, env: &Env<'_, '_>, entry: &LogEntry) -> bool {
        if self.is_room_ample(env) {
            return !env.quorums.is_quorum(self.ballot, |node| env.cx.view.reaches(node));
        }
        !env.quorums.is_quorum(self.ballot, |node| {
            let has_accepted = self.member(node).has_accepted(entry);
            self.has_room(env, node, |headroom| has_accepted || entry.fits(headroom))
        })
    }

    /// The refusal of a request that the leader could not handle in time.
    pub(crate) fn too_slow(&self, env: &Env<'_, '_>) -> Fault {
        let name = env.cx.view.name(env.me);
        let is_full = |node: &NodeId| self.is_full(env, *node);
        let full = env.quorums.members().filter(|&node| env.cx.view.reaches(node)).find(is_full);
        let cause = full
            .map(|node| format!(", and the disk or memory of {} is full", env.cx.view.name(node)));
        let cause = cause.unwrap_or_default();
        let has_answered = |node| {
            let member = self.member(node);
            node == env.me || member.heard.is_some() && member.answered >= member.asked
        };
        let is_own_disk = env.cx.stalled_since().is_some()
            || env.cx.disk_wait_ms() >= POLL_MS && env.quorums.is_quorum(self.ballot, has_answered);
        let problem = if is_own_disk {
            "waited too long for its own disk"
        } else {
            "did not hear from a majority in time"
        };
        let detail = format!("{name} {problem}{cause}; nothing was applied; retry");
        Fault::Unavailable { needed: byte(env.quorums.majority()), answered: 1, detail }
    }

    /// Whether `has_applied` is true for a majority of the new replica set in each site, or for all
    /// but its full members. Full members cannot catch up. If they were members before and the set
    /// does not shrink, whatever a majority of the site had is then on a majority again.
    pub(super) fn covers_sites_with_room(
        &self,
        env: &Env<'_, '_>,
        has_applied: impl Fn(NodeId) -> bool,
    ) -> bool {
        let (Some(layout), Some(target)) = (env.cx.view.layout(), env.quorums.target) else {
            return false;
        };
        let is_excused = |node| {
            let site = layout.site_of(node);
            let [old, new] = [env.quorums.current, target].map(|set| layout.in_site(set, site));
            let is_done = |&node: &NodeId| {
                has_applied(node) || old.contains(&node) && self.is_full(env, node)
            };
            new.len() >= old.len() && new.iter().all(is_done)
        };
        env.quorums.covers_target_sites(env.cx.view, |node| has_applied(node) || is_excused(node))
    }

    /// Whether no replica is full or nearly so.
    fn is_room_ample(&self, env: &Env<'_, '_>) -> bool {
        !self.is_short_of_room()
            && env.cx.view.full.is_empty()
            && !env.is_full()
            && env.cx.table.headroom().is_none()
    }

    fn has_quorum_with(&self, env: &Env<'_, '_>, suffices: impl Fn(usize) -> bool) -> bool {
        env.quorums.is_quorum(self.ballot, |node| self.has_room(env, node, &suffices))
    }

    /// Whether a replica is reachable, is not full, and has headroom that is ample or `suffices`.
    fn has_room(&self, env: &Env<'_, '_>, node: NodeId, suffices: impl Fn(usize) -> bool) -> bool {
        env.cx.view.reaches(node)
            && !self.is_full(env, node)
            && self.headroom(env, node).is_none_or(suffices)
    }

    pub(crate) fn is_full(&self, env: &Env<'_, '_>, node: NodeId) -> bool {
        self.full(env, node).is_some()
    }

    /// Goes by a replica's answer if that is recent, and otherwise by gossip, because idle logs
    /// hear nothing. A lone leader sends itself no messages.
    fn full(&self, env: &Env<'_, '_>, node: NodeId) -> Option<Resource> {
        if node == env.me {
            env.full()
        } else if self.has_recent_answer(env, node) {
            self.member(node).full
        } else {
            env.cx.view.full.get(&node).copied()
        }
    }

    fn headroom(&self, env: &Env<'_, '_>, node: NodeId) -> Option<usize> {
        if node == env.me {
            return env.cx.table.headroom();
        }
        let member = self.member(node);
        member.headroom.filter(|_| member.full.is_none() || self.is_full(env, node))
    }

    fn has_recent_answer(&self, env: &Env<'_, '_>, node: NodeId) -> bool {
        self.member(node).heard.is_some_and(|heard| env.now().ms_since(heard) < FULL_ANSWER_MS)
    }
}
