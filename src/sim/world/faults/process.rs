//! Process faults, clock faults and operator actions.
//!
//! The oracles ignore a clone's disk, so any write that it acknowledges is a violation. A clone
//! ends at the next fault, or as soon as its original stops or a node no longer reaches that. One
//! that starts behind a partition goes on, and `oracle/rollbacks.rs` judges it, like a restore that
//! not every member could reveal, and like a clone whose check is too short to hear a refusal.

use peerage_core::api::BucketChange;
use peerage_core::bounds::Bound;
use peerage_core::cluster::WalPosition;
use peerage_core::cluster::{self, Restored};
use peerage_core::hash::PartitionId;
use peerage_core::limits::CHANGE_TIMEOUT_MS;
use rand::RngExt as _;

use super::Planner;
use super::growth::Resource;
use super::planner::Plan;
use crate::machines::process::CORRUPT_PROMISES;
use crate::machines::{Env, Host, Hosts, Process, SimDisk};
use crate::oracle::GroundTruth;
use crate::oracle::rollbacks::CopyKind;
use crate::scenario::faults::{DiskFault, Fault, NodeFault};
use crate::scenario::{Action, Place, Step};
use crate::trace::excuses::Cause;
use crate::trace::reasons::UNREADABLE;
use crate::world::World;

impl World {
    /// Returns whether the fault has taken effect.
    pub(super) fn on_node_fault(&mut self, place: Place, fault: NodeFault) -> bool {
        let now_us = self.env.now_us;
        match fault {
            NodeFault::Slow { factor, span_us } => {
                self.env.tally.slow_nodes += 1;
                let host = &mut self.hosts[place];
                host.slow = (now_us + span_us, factor.max(1));
            }
            NodeFault::Drift(ppm) => {
                self.env.tally.clock_jumps += 1;
                self.hosts[place].clock.drift(now_us, ppm);
            }
            NodeFault::Freeze(span_us) => {
                self.env.tally.clock_jumps += 1;
                self.truth.note_time(&self.hosts, self.env.now_us);
                self.hosts[place].clock.freeze(now_us, span_us);
            }
            NodeFault::Reshard(shards) => {
                self.stop(place);
                let shards = u16::try_from(shards.clamp(1, 3)).expect("it is 1 to 3");
                self.hosts[place].shards = shards;
                self.start(place);
            }
            NodeFault::Bucket(number) => {
                self.create_bucket(place, format!("b{number}"), None);
                return self.hosts[place].process.is_some();
            }
            NodeFault::Wipe => return self.replace_disk(place, SimDisk::default()),
            NodeFault::Backup => {
                let process = self.hosts[place].process.as_ref();
                let extent = process.map_or_else(WalPosition::default, Process::extent);
                self.hosts[place].backup = Some((self.hosts[place].disk.clone(), extent));
                self.truth.ledger.note_backup(place);
                self.truth.history.rollbacks.note_backup(place, now_us);
            }
            NodeFault::Restore => return self.restore(place, None),
            NodeFault::RestoreWithFlag => return self.restore(place, Some(Restored::InTime)),
            NodeFault::Clone(of) => {
                self.clone_directory(place, of);
                return self.hosts[place].original.is_some();
            }
            NodeFault::Stop => {
                self.begin_stop(place);
                return self.hosts[place].process.is_some();
            }
            NodeFault::FullMemory(span_us) => {
                self.fill_memory(place, span_us);
                return self.hosts[place].process.is_some();
            }
            NodeFault::DiskStaysFull => return self.keep_full(place, Resource::Disk),
            NodeFault::MemoryStaysFull => return self.keep_full(place, Resource::Memory),
            NodeFault::Reload(memory_mib, rate) => {
                self.with(place, |process, _, out| process.reload(memory_mib, rate, out));
                return self.hosts[place].process.is_some();
            }
            NodeFault::Aim(aim) => {
                self.aims.arm(place, aim);
                return false;
            }
            NodeFault::Ring(step) => return self.on_ring_step(place, step),
        }
        true
    }

    /// Asks a node to create a bucket, with a timeout of ten seconds.
    pub(crate) fn create_bucket(&mut self, place: Place, name: String, linearizable: Option<bool>) {
        let change = BucketChange { name, creates: true, linearizable, ..BucketChange::default() };
        self.control(place, cluster::Input::Change { change, left_ms: CHANGE_TIMEOUT_MS });
    }

    /// Starts a node from a copy of another node's directory, and so with that node's identity. The
    /// oracles ignore the clone's puts, because no guarantee may depend on a clone.
    fn clone_directory(&mut self, place: Place, of: Place) {
        let now_us = self.env.now_us;
        let is_hidden = !self.env.network.passes(of, place) && self.hosts[of].actor().is_some();
        if is_hidden && may_replace_disk(&self.truth, &self.hosts, of) {
            self.truth.budget.damaged.insert(of);
            self.truth.history.rollbacks.watch_clone(CopyKind::HiddenClone, place, of, now_us);
        } else if !may_clone(&self.env, &self.hosts, place, of) {
            self.truth.budget.spared += 1;
            return;
        } else if !has_patient_check() {
            self.truth.history.rollbacks.watch_clone(CopyKind::HastyClone, place, of, now_us);
        }
        self.stop(place);
        self.close_links_to(place);
        let copy = self.hosts[of].disk.clone();
        let key = self.hosts[of].settings.public_key;
        let host = &mut self.hosts[place];
        let own_key = std::mem::replace(&mut host.settings.public_key, key);
        let own_disk = std::mem::replace(&mut host.disk, copy);
        host.original = Some((own_key, own_disk));
        (host.node, host.first_pid) = (host.settings.node(), host.pid + 1);
        self.start(place);
    }

    /// Closes all links to a host that is about to change identity. A peer that noticed the close
    /// later would attribute it to the link to the new identity.
    pub(super) fn close_links_to(&mut self, place: Place) {
        for other in 0..self.hosts.len() {
            self.unlink(other, place);
        }
    }

    /// Ends a clone that some node could take for its original. Must be called after every event,
    /// because processes also stop and links also break without a new fault.
    pub(crate) fn end_undetectable_clone(&mut self) {
        let Some(place) = self.hosts.clone_place() else { return };
        let of = self.hosts.places.get(&self.hosts[place].node);
        if !self.truth.history.rollbacks.has_hidden_clone(place)
            && !of.is_some_and(|&of| is_original_reached(&self.hosts, place, of))
        {
            self.end_clone();
            self.truth.sample_health(&self.env, &self.hosts);
        }
    }

    /// Gives a node that runs as a clone its own directory and identity back.
    pub(super) fn end_clone(&mut self) {
        let Some(place) = self.hosts.clone_place() else { return };
        self.truth.history.rollbacks.end_clone(place, self.env.now_us);
        self.stop(place);
        self.close_links_to(place);
        let host = &mut self.hosts[place];
        if let Some((key, disk)) = host.original.take() {
            host.settings.public_key = key;
            host.disk = disk;
            (host.node, host.first_pid) = (host.settings.node(), host.pid + 1);
        }
        self.start(place);
    }

    /// Gives a node its backup, and with a `mark` tells it so.
    fn restore(&mut self, place: Place, mark: Option<Restored>) -> bool {
        let Some((mut copy, holds)) = self.hosts[place].backup.clone() else { return false };
        copy.restored = copy.restored.max(mark);
        let is_safe = copy.restored.is_some() || is_detected_in_time(&self.hosts, place);
        let node = self.hosts[place].node;
        let is_replica = |host: &Host| {
            let Some(layout) = host.layout() else { return false };
            let mut ids = (0..layout.partitions).map(PartitionId);
            ids.any(|id| layout.holds(node, id) && layout.holds(host.node, id))
        };
        // The extent of a backup of a stopped node is not known.
        let has_witness =
            holds != WalPosition::default() && witnesses(&self.hosts, place, holds).any(is_replica);
        if !self.replace_disk(place, copy) {
            return false;
        }
        self.truth.ledger.note_restore(place);
        if !is_safe {
            self.truth.history.rollbacks.watch_restore(place, has_witness);
        }
        true
    }

    /// Empties the directory of a node that refuses to start, as its error advises. The budget
    /// spares all promises, but a write that went astray and a torn one behind it look like one
    /// corrupt range, which may have held a promise. Returns whether the node was restarted.
    pub(crate) fn on_corrupt_promises(&mut self, place: Place, why: &str) -> bool {
        let is_astray = |cause: &Cause| ["lost_write", "misdirected_write"].contains(&cause.name);
        let cause = self.truth.corruption(place).filter(is_astray);
        why.starts_with(CORRUPT_PROMISES)
            && self.env.books.excuse_keyless(UNREADABLE, cause)
            && self.replace_disk(place, SimDisk::default())
    }

    fn replace_disk(&mut self, place: Place, mut disk: SimDisk) -> bool {
        if !may_replace_disk(&self.truth, &self.hosts, place) {
            self.truth.budget.spared += 1;
            return false;
        }
        self.stop(place);
        self.env.tally.disks_replaced += 1;
        self.truth.budget.damaged.insert(place);
        // A write of level `one` may have had its only copy here.
        let alone = self.truth.ledger.held_alone(place, self.hosts.len());
        let fault = if disk.list().is_empty() { "wipe" } else { "restore" };
        self.truth.history.note_lost(fault, place, alone);
        self.truth.history.forgot_after(fault, place);
        self.promises.forget(place);
        self.truth.ring.oldest_epochs.insert(place, 0);
        self.puts.hints.forget(place);
        disk.faults = self.hosts[place].disk.faults.clone();
        let host = &mut self.hosts[place];
        host.disk = disk;
        self.truth.ledger.replace(place, host.node, &host.disk);
        self.puts.on_disk_replaced(&self.truth, place);
        self.start(place);
        true
    }
}

/// Whether a node may start as a clone of another.
pub(super) fn may_clone(env: &Env, hosts: &Hosts, place: Place, of: Place) -> bool {
    place != of
        // Of two processes that start together, neither is the original.
        && hosts[of].actor().is_some()
        && env.network.cuts().next().is_none()
        && is_original_reached(hosts, place, of)
        // An empty directory without seeds is no clone: it rightly starts a cluster of its own.
        && (hosts[of].layout().is_some() || !hosts[place].settings.seeds.is_empty())
}

/// Whether the original `of` runs, and all nodes other than its clone at `place` run and reach it.
/// A node that does not reach it rightly takes the clone for the original at a new address. Two
/// disks then count as one, and it is impossible to know which holds an acknowledged write.
fn is_original_reached(hosts: &Hosts, place: Place, of: Place) -> bool {
    let node = hosts[of].node;
    let reaches = |host: &Host| {
        let member = host.view().and_then(|view| view.members.get(&node));
        member.is_some_and(|member| member.reachable)
    };
    let mut others = (0..).zip(hosts.iter()).filter(|(other, _)| ![place, of].contains(other));
    hosts[of].process.is_some() && others.all(|(_, host)| reaches(host))
}

/// Whether a starting node waits long enough for the answer of a member that it can reach.
fn has_patient_check() -> bool {
    Bound::RollbackCheck.get() >= Bound::RollbackCheck.real()
}

/// The running hosts that durably know that a node has held more than `holds`.
fn witnesses(hosts: &Hosts, place: Place, holds: WalPosition) -> impl Iterator<Item = &Host> {
    let node = hosts[place].node;
    hosts
        .iter()
        .filter(move |host| host.process.as_ref().is_some_and(|it| it.remembers(node) > holds))
}

/// Whether a node that got its backup now could form no majority before it learns of that.
pub(super) fn is_detected_in_time(hosts: &Hosts, place: Place) -> bool {
    let holds = hosts[place].backup.as_ref().map(|(_, extent)| *extent).unwrap_or_default();
    has_patient_check() && witnesses(hosts, place, holds).count() + 1 == hosts.len()
}

/// Whether the other copies make up for a member's disk. A node that is being removed may be dead
/// for good, so all must run then.
pub(super) fn may_replace_disk(truth: &GroundTruth, hosts: &Hosts, place: Place) -> bool {
    let needed = if truth.ring.departing.is_empty() { 1 } else { hosts.len() - 1 };
    truth.budget.may_damage(place, truth.fewest_copies(hosts, place, None))
        && !hosts[place].settings.seeds.is_empty()
        && witnesses(hosts, place, WalPosition::default()).count() >= needed
}

impl Planner<'_> {
    pub(super) fn draw_crash(&mut self) -> Plan {
        let place = self.draw_place();
        let back_us = self.rng.random_range(10_000..4_000_000);
        if self.rng.random_range(0..3_u8) == 0 {
            return self.draw_deaths();
        }
        let mut faults = vec![(0, Fault::Crash(place))];
        let mut at_us = back_us;
        // Sometimes the node crashes again during or soon after log replay, up to three times. Or
        // it loses power, which also drops data that the previous process had not synced.
        let again = self.rng.random_range(0..12_u64).saturating_sub(8);
        for _ in 0..again {
            faults.push((at_us, Fault::Start(place)));
            let lives_us = [2_000, 50_000, 1_000_000][self.rng.random_range(0..3)];
            at_us += self.rng.random_range(500..lives_us);
            let has_power: bool = self.rng.random();
            let dies = if has_power { Fault::Crash(place) } else { Fault::power_loss(place) };
            faults.push((at_us, dies));
            at_us += self.rng.random_range(10_000..700_000);
        }
        faults.push((at_us, Fault::Start(place)));
        faults
    }

    pub(super) fn draw_slow_node(&mut self) -> Plan {
        let place = self.draw_place();
        let factor = [10, 100, 1_000][self.rng.random_range(0..3)];
        let span_us = self.rng.random_range(500_000..8_000_000);
        vec![(0, Fault::Node(place, NodeFault::Slow { factor, span_us }))]
    }

    /// Sets every clock wrong before the first request.
    pub(super) fn draw_skews(&self) -> Vec<Step> {
        let (most, mut rng) = (self.options.clock_skew_ms, self.streams.stream("skew"));
        let skew = |place| Action::Fault(Fault::Clock(place, rng.random_range(-most..=most)));
        let skews = (0..self.options.nodes).filter(|_| most > 0).map(skew);
        skews.map(|action| Step { at_us: 0, action }).collect()
    }

    pub(super) fn draw_clock(&mut self) -> Plan {
        let place = self.draw_place();
        let most = self.options.clock_jump_ms;
        let fault = match self.rng.random_range(0..4_u8) {
            0 => Fault::Node(place, NodeFault::Drift(self.rng.random_range(-50_000..=50_000))),
            1 => Fault::Node(place, NodeFault::Freeze(self.rng.random_range(10_000..10_000_000))),
            _ => Fault::Clock(place, self.rng.random_range(-most..=most)),
        };
        vec![(0, fault)]
    }

    /// An operator mistake: a wiped disk, a clone, a restore from an older backup, or a deleted
    /// file.
    pub(super) fn draw_operator(&mut self) -> Plan {
        let place = self.draw_bad_disk();
        let later_us = self.rng.random_range(2_000_000..8_000_000);
        match self.rng.random_range(0..8_u8) {
            0 => vec![(0, Fault::Node(place, NodeFault::Wipe))],
            1 => self.draw_lost_vote(place),
            2 => {
                let other = (place + self.rng.random_range(1..self.options.nodes.max(2)))
                    % self.options.nodes;
                vec![(0, Fault::Node(other, NodeFault::Clone(place)))]
            }
            3..=5 => {
                let backup = (0, Fault::Node(place, NodeFault::Backup));
                let restore = (later_us, Fault::Node(place, NodeFault::Restore));
                if self.rng.random() {
                    return vec![backup, restore];
                }
                // Restart it isolated, so that it learns about the rollback only later.
                let others = (0..self.options.nodes).filter(|&other| other != place).collect();
                let alone = Fault::Partition(vec![vec![place], others]);
                let heals_us = later_us + self.rng.random_range(1_000_000..6_000_000);
                vec![backup, (later_us, alone), restore, (heals_us, Fault::Heal)]
            }
            // Few segments hold nothing that the budget spares, so it is tried several times.
            _ => (0..3)
                .map(|round| round * 3_000_000)
                .flat_map(|at_us| {
                    [
                        (at_us, Fault::Crash(place)),
                        (at_us + 1_000, Fault::Disk(place, DiskFault::LoseFile)),
                        (at_us + 2_000, Fault::Start(place)),
                    ]
                })
                .collect(),
        }
    }

    /// A majority decides on a bucket. One of its nodes is then wiped while it reaches only nodes
    /// that missed the decision; with its vote they could decide a conflicting layout.
    fn draw_lost_vote(&mut self, place: Place) -> Plan {
        let (mut knows, mut others): (Vec<_>, Vec<_>) = (0..self.options.nodes)
            .filter(|&other| other != place)
            .partition(|_| self.rng.random::<bool>());
        let with = |group: &[Place]| group.iter().copied().chain([place]).collect();
        let first = Fault::Partition(vec![with(&knows), others.clone()]);
        let then = Fault::Partition(vec![knows.clone(), with(&others)]);
        let (Some(first_asked), Some(then_asked)) = (knows.pop(), others.pop()) else {
            return vec![(0, Fault::Node(place, NodeFault::Wipe))];
        };
        let number = self.rng.random_range(0..20);
        let chosen_us = self.rng.random_range(50_000..1_000_000);
        vec![
            (0, first),
            (1, Fault::Node(first_asked, NodeFault::Bucket(number))),
            (chosen_us, then),
            (chosen_us + 1, Fault::Node(place, NodeFault::Wipe)),
            (chosen_us + 100_000, Fault::Node(then_asked, NodeFault::Bucket(number + 1))),
            (chosen_us + 5_000_000, Fault::Heal),
        ]
    }

    /// Creates a bucket, sometimes with a concurrent request at a second node, possibly for the
    /// same name.
    pub(super) fn draw_bucket(&mut self) -> Plan {
        let number = self.rng.random_range(0..20);
        let mut asked = vec![(0, Fault::Node(self.draw_place(), NodeFault::Bucket(number)))];
        if self.rng.random() {
            let later_us = self.rng.random_range(0..5_000);
            let place = self.draw_place();
            asked.push((later_us, Fault::Node(place, NodeFault::Bucket(number / 2))));
        }
        asked
    }

    pub(super) fn draw_settings(&mut self) -> Plan {
        let place = self.draw_place();
        let shards = self.rng.random_range(1..=3);
        vec![(0, Fault::Node(place, NodeFault::Reshard(shards)))]
    }
}
