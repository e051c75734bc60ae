//! Every short history of one node's starts, restores and meetings with two peers, against a model
//! that knows which acknowledged writes the disk lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::world::settings;
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::cluster::NodePosition;
use crate::cluster::layout::chain::Chain;
use crate::cluster::membership::clearance::is_cleared;
use crate::cluster::{Cluster, ClusterId, Layout, Message, Restored, RollbackStatus};
use crate::time::{Mono, Now};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The peer answers. If the node serves then, the two acknowledge a write.
    Meet(usize),
    TimeOut,
    Restart,
    BackUp,
    Restore(Option<Restored>),
    Rebuild,
}

const STEPS: [Step; 8] = [
    Step::Meet(0),
    Step::Meet(1),
    Step::TimeOut,
    Step::Restart,
    Step::BackUp,
    Step::Restore(None),
    Step::Restore(Some(Restored::InTime)),
    Step::Rebuild,
];

#[derive(Clone, Default)]
struct Disk {
    slots: BTreeMap<u8, Bytes>,
    records: u64,
    mark: Option<Restored>,
    /// For the model: the writes that the disk holds.
    writes: BTreeSet<usize>,
}

#[derive(Default)]
struct Model {
    /// The peer that has each acknowledged write.
    witnesses: Vec<usize>,
    /// The peers that have answered since the last restore.
    heard: BTreeSet<usize>,
    /// The flag of each restore.
    restores: Vec<Option<Restored>>,
    has_timed_out: bool,
    has_served_stale: bool,
}

struct Run {
    node: Cluster,
    layout: Arc<Layout>,
    disk: Disk,
    backup: Disk,
    peers: [(NodeId, NodePosition); 2],
    model: Model,
}

fn layout(members: usize, replicas: u8) -> Layout {
    let roles = (0..members).map(|index| settings(index, &[])).map(|it| (it.node(), it.role()));
    Layout::bootstrap(ClusterId([9; 16]), 4, replicas, roles.collect())
}

fn boot(layout: &Arc<Layout>, disk: &Disk, now: Now) -> Cluster {
    let mut node = Cluster::new(settings(0, &[]), &disk.slots, disk.records, now).unwrap();
    node.cx.chain = Chain::recovered(vec![Arc::clone(layout)]);
    node.set_restored(disk.mark);
    node.rollback.on_start(&mut node.cx);
    node.rollback.check(&mut node.cx);
    node
}

impl Run {
    fn new(layout: &Arc<Layout>) -> Self {
        let (disk, backup, model) = Default::default();
        let node = boot(layout, &disk, Now { mono: Mono(0), unix_ms: 1_790_000_000_000 });
        let peers = [1, 2].map(|index| (settings(index, &[]).node(), NodePosition::default()));
        let mut run = Self { node, layout: Arc::clone(layout), disk, backup, peers, model };
        run.sync();
        run
    }

    /// Makes the records durable, and delivers the node's reports.
    fn sync(&mut self) {
        let Cluster { cx, rollback, .. } = &mut self.node;
        let out = mem::take(&mut cx.out);
        for (seq, record) in out.records {
            self.disk.slots.insert(record.slot, record.body);
            self.disk.records += 1;
            cx.journal.on_durable(seq);
        }
        rollback.on_stored(self.disk.records);
        self.disk.mark = rollback.restored();
        for (_, to, message) in out.messages {
            let Message::Holds(position) = message else { continue };
            let (_, known) = self.peers.iter_mut().find(|(id, _)| *id == to).unwrap();
            known.extent = known.extent.max(position.extent);
        }
    }

    fn pass(&mut self, ms: u64) {
        self.sync();
        let Cluster { cx, rollback, .. } = &mut self.node;
        cx.now = Now { mono: cx.now.mono.plus_ms(ms), unix_ms: cx.now.unix_ms + ms };
        rollback.on_tick(cx);
        self.sync();
    }

    fn restart(&mut self) {
        self.node = boot(&self.layout, &self.disk, self.node.cx.now);
        self.model.has_timed_out = false;
        self.pass(0);
    }

    fn answer(&mut self, peer: usize) {
        let (id, known) = &mut self.peers[peer];
        self.node.rollback.on_own_position(&mut self.node.cx, *id, *known);
        known.generation = known.generation.max(self.node.cx.generation);
        self.model.heard.insert(peer);
        self.pass(0);
        if self.node.cx.refused.is_some() {
            self.restart();
        }
    }

    fn serves(&self) -> bool {
        self.node.rollback.status() == RollbackStatus::Whole
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Meet(peer) => {
                self.answer(peer);
                if self.serves() {
                    self.disk.writes.insert(self.model.witnesses.len());
                    self.model.witnesses.push(peer);
                    self.disk.records += 1;
                    self.pass(1_000);
                    self.answer(peer);
                }
            }
            Step::TimeOut => {
                self.model.has_timed_out = true;
                self.pass(Bound::RollbackCheck.get());
            }
            Step::Restart => self.restart(),
            Step::BackUp => self.backup = self.disk.clone(),
            Step::Restore(flag) => {
                self.disk = Disk { mark: self.backup.mark.max(flag), ..self.backup.clone() };
                self.model.restores.push(flag);
                (self.model.heard, self.model.has_served_stale) = (BTreeSet::new(), false);
                self.restart();
            }
            Step::Rebuild => self.rebuild(),
        }
    }

    fn rebuild(&mut self) {
        (0..2).for_each(|peer| self.answer(peer));
        let Cluster { cx, rollback, .. } = &mut self.node;
        let RollbackStatus::Lost { since } = rollback.status() else { return };
        (0..cx.settings.shards).for_each(|shard| rollback.on_rebuilt(cx, shard, since));
        rollback.on_vote_recovered(cx);
        self.disk.writes.extend(0..self.model.witnesses.len());
        self.pass(0);
        self.node.rollback.on_shards_complete(&self.node.cx);
        self.sync();
    }

    fn check(&mut self, history: &[Step]) {
        let (serves, model, rollback) = (self.serves(), &mut self.model, &self.node.rollback);
        let mut lacking = model
            .witnesses
            .iter()
            .enumerate()
            .filter(|(write, _)| !self.disk.writes.contains(write));
        let is_stale = lacking.clone().count() > 0;
        let is_revealed = lacking.any(|(_, witness)| model.heard.contains(witness));
        if is_stale && (serves || rollback.may_vote()) {
            let is_untold = model.restores.last() == Some(&None);
            assert!(is_untold && model.has_timed_out && !is_revealed, "served: {history:?}");
            model.has_served_stale = true;
        }
        let is_reported = !rollback.at_risk().is_empty();
        assert!(is_reported || !model.has_served_stale || !is_revealed, "silent: {history:?}");
        assert!(!model.has_timed_out || !rollback.is_checking(), "stuck: {history:?}");
        if model.restores.is_empty() {
            assert!(!is_reported && (serves || rollback.is_checking()), "false alarm: {history:?}");
        }
    }
}

#[test]
fn a_stale_disk_serves_only_untold_and_unwitnessed_and_then_reports_it() {
    let layout = Arc::new(layout(3, 3));
    let length = if crate::fuzz::is_full() { 5 } else { 4 };
    let mut reports = 0;
    for number in 0..STEPS.len().pow(length) {
        let mut history = vec![Step::Rebuild, Step::BackUp, Step::Meet(0)];
        history.extend((0..length).map(|at| STEPS[number / STEPS.len().pow(at) % STEPS.len()]));
        let mut run = Run::new(&layout);
        for (index, &step) in history.iter().enumerate() {
            run.apply(step);
            run.check(&history[..=index]);
        }
        reports += usize::from(run.disk.mark == Some(Restored::TooLate));
    }
    assert!(reports > 0);
}

#[test]
fn a_cleared_node_forms_no_majority_of_a_partition_with_silent_members() {
    for (members, replicas) in [(2, 2), (3, 3), (4, 3), (5, 2), (5, 3), (6, 4), (7, 3), (7, 5)] {
        let layout = layout(members, replicas);
        for &me in layout.roles.keys() {
            let others = || layout.roles.keys().copied().filter(move |&node| node != me);
            assert!(is_cleared(&layout, me, &others().collect()));
            for bits in 0..1_u32 << (members - 1) {
                let chosen = others().enumerate().filter(|(index, _)| (bits >> index) & 1 == 1);
                let answered: BTreeSet<NodeId> = chosen.map(|(_, node)| node).collect();
                let is_hidden = layout.table.iter().any(|set| {
                    let silent = set.iter().filter(|node| !answered.contains(node));
                    set.contains(&me) && 2 * silent.count() > set.len()
                });
                assert!(!is_hidden || !is_cleared(&layout, me, &answered), "{members} {bits:b}");
            }
        }
    }
}
