//! What a shell asks of the control plane, and tells it, between steps.

use super::ring::{Command, Plan, Purpose, RingView, Room, ShardReport, Status};
use super::{Ballot, ClockReport, Cluster, Hello, Refusal, RefusedRequests, Restored, WalPosition};
use crate::api::search::Definition;
use crate::causality::NodeId;
use crate::planted::{Bug, planted};
use crate::time::{ClockCheck, ClockRange, Mono};

impl Cluster {
    /// The current hello, which this node sends first on every link.
    pub fn hello(&self) -> Hello {
        self.cx.hello()
    }

    /// Whether this node may send its hello, which requires its epoch to be durable.
    pub fn may_send_hello(&self) -> bool {
        self.cx.may_send_hello()
    }

    /// Checks whether to accept the node that sent `hello`. On refusal, the peer is told why and
    /// the link is closed.
    pub fn admit(&self, hello: &Hello) -> Result<(), Refusal> {
        self.handshakes.admit(&self.cx, hello)
    }

    /// What a command would do now, or why it would be refused. O(partitions * owners).
    pub fn plan(&self, command: &Command) -> Result<Plan, Refusal> {
        self.ring_view().prepare(command).map(|prepared| prepared.plan)
    }

    /// Starts to carry out a command, for at most `left_ms` milliseconds. Its outcome is returned
    /// under `id` by [`Cluster::take_outcomes`] after a later step.
    pub fn submit(&mut self, id: u64, command: Command, left_ms: u32) {
        self.ring.submit(&self.cx, id, command, Purpose::Apply, left_ms);
    }

    /// As [`Cluster::submit`], but the outcome is only the plan. Unlike that of [`Cluster::plan`],
    /// it is made after open ballots are settled.
    pub fn submit_dry_run(&mut self, id: u64, command: Command, left_ms: u32) {
        self.ring.submit(&self.cx, id, command, Purpose::DryRun, left_ms);
    }

    /// The outcomes of commands since the last call. `Ok` means that the command was decided; the
    /// data moves afterwards.
    pub fn take_outcomes(&mut self) -> Vec<(u64, Result<Plan, Refusal>)> {
        self.ring.take_outcomes()
    }

    /// The ring as this node sees it; `None` before it is a member, and during an upgrade.
    /// O(partitions * members).
    pub fn ring_status(&self) -> Option<Status> {
        let mut status = self.ring_view().status()?;
        status.is_settled &= !self.consensus.is_open();
        if self.consensus.is_overdue(self.cx.now.mono) {
            let vote = self.consensus.acceptor().accepted.as_ref().map(|(_, layout)| &**layout);
            status.undecided = self.ring_view().describe_undecided(vote);
        }
        Some(status)
    }

    pub(super) fn ring_view(&self) -> RingView<'_> {
        RingView::new(&self.cx, &self.gossip, &self.detector, &self.rollback)
    }

    /// The acceptor's current epoch and promised ballot. For observers.
    pub fn promised(&self) -> (u64, Ballot) {
        (self.consensus.acceptor().instance, self.consensus.acceptor().promised)
    }

    /// Whether this node takes part in a ballot whose outcome it does not know. For observers.
    pub fn has_open_ballot(&self) -> bool {
        self.consensus.is_open()
    }

    /// This node's durable WAL position. For observers.
    pub fn wal_position(&self) -> WalPosition {
        self.rollback.wal_position()
    }

    /// The furthest WAL position of another node that this node has persisted. For observers.
    pub fn peer_wal_position(&self, node: NodeId) -> WalPosition {
        self.rollback.peer_wal_position(node)
    }

    /// Whether its stored layout has more than one member.
    pub fn has_peers(&self) -> bool {
        self.cx.chain.layout().is_some_and(|layout| layout.roles.len() > 1)
    }

    /// Says that a seed is a host name, and what it resolves to now. Takes effect at the next step.
    pub fn set_seed_addresses(&mut self, name: &str, addrs: Vec<String>) {
        self.bootstrap.seeds.set_addresses(&mut self.cx, name, addrs);
    }

    /// Says that a seed address is the client port of a node, whose cluster port may be known.
    pub fn on_seed_is_client_port(&mut self, addr: &str, cluster_port: Option<u64>) {
        self.bootstrap.seeds.on_client_port(&mut self.cx, addr, cluster_port);
    }

    /// The seed addresses at which no node has answered.
    pub fn silent_seeds(&self) -> Vec<String> {
        self.bootstrap.seeds.silent(&self.cx)
    }

    /// Says whether the node has never stored a write. Without this call it counts as having data.
    pub fn set_empty(&mut self, is_empty: bool) {
        self.handshakes.stray.set_empty(&mut self.cx, is_empty);
    }

    /// Says that the WAL has lost records that it cannot identify. Call it before the first step.
    ///
    /// # Errors
    ///
    /// If no layout is left, and the node has no seed through which to find its cluster.
    pub fn on_unnamed_loss(&mut self, fingerprint: Option<u64>) -> Result<(), Refusal> {
        self.rollback.on_unnamed_loss(fingerprint);
        if planted(Bug::CorruptNodeBootstraps) {
            return Ok(());
        }
        if self.cx.chain.newest().is_none() {
            // The layouts may be among those records, so this directory only looks new.
            self.cx.options.allow_bootstrap = false;
            if self.cx.settings.seeds.is_empty() {
                return Err(Refusal::new(
                    "control_record_damaged",
                    "the log is corrupt, and no longer says which cluster this node belongs to; \
                     restore the data directory from a backup, or name a member with --seed",
                ));
            }
        }
        Ok(())
    }

    /// Whether this node must recover its Paxos promises before it votes again.
    pub fn has_lost_vote(&self) -> bool {
        self.rollback.has_lost_vote()
    }

    /// Says what the data directory is marked as. Call it before the first step.
    pub fn set_restored(&mut self, restored: Option<Restored>) {
        if let Some(restored) = restored {
            self.rollback.set_restored(restored);
        }
    }

    /// The mark that the data directory must have before the output of a step is carried out.
    pub fn restored(&self) -> Option<Restored> {
        self.rollback.restored()
    }

    /// Whether the shards must now compare their contents, because a log may have forked.
    pub fn take_content_recheck(&mut self) -> bool {
        self.forks.take_recheck(&self.cx, &self.gossip)
    }

    /// What the shards must refuse, if the node is a stray. It changes only with the view.
    pub fn refused_requests(&self) -> Option<RefusedRequests> {
        self.handshakes.stray.refused_requests()
    }

    /// Queues a bucket change that may have search settings, or a request to settle. The next step
    /// proposes it.
    pub fn define(&mut self, definition: Definition, until: Mono) {
        if definition.only_settles {
            self.settling.request(until);
        } else {
            self.buckets.push(definition, until);
        }
    }

    /// Whether a command has no outcome yet.
    pub fn has_commands(&self) -> bool {
        self.ring.has_commands()
    }

    /// Takes in a shard's report, which must be durable. A step must follow.
    pub fn on_shard_report(&mut self, report: ShardReport) {
        if let Some(sum) = self.ring.on_shard_report(report, self.cx.settings.shards) {
            self.gossip.own_report = Some(sum);
        }
    }

    /// Says what this node stores and has left, for the plans of ring changes.
    pub fn set_room(&mut self, room: Room) {
        self.gossip.own_room = Some(room);
    }

    /// The check for the shards, if it has changed. Pass it on before the view of the same step.
    pub fn take_clock_check(&mut self) -> Option<ClockCheck> {
        self.clocks.take_check()
    }

    /// The other members' clocks for the shards, if there are new readings.
    pub fn take_clock_range(&mut self) -> Option<ClockRange> {
        self.clocks.take_range()
    }

    /// The round-trip times to other sites for the shards, if they have changed.
    pub fn take_round_trips(&mut self) -> Option<super::RoundTrips> {
        self.clocks.take_round_trips()
    }

    /// The report of the last round, if it has not been taken.
    pub fn take_clock_report(&mut self) -> Option<ClockReport> {
        self.clocks.take_report()
    }
}
