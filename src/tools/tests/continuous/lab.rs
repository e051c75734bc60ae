//! The surroundings of a backup: its cluster, clock and disk, and the order of the troubles.

use std::io;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use peerage_sim::Options;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, Link, Route};
use super::faults::Trouble;
use super::rsync::Rsync;
use super::{plain_host, points};
use crate::tools::host::{Clock, Host};
use crate::tools::tests::disk::{Change, Disk, Observer};
use crate::tools::tests::machine::Machine;

/// The longest time without a restore point, unless a trouble makes one impossible.
const PATIENCE_US: u64 = 90_000_000;
const BLOCKED_US: u64 = 5_000_000;
const WRONG_TOKEN: &str = "{\"ok\":false,\"code\":\"wrong_token\",\"error\":\"wrong token\"}\n";

/// Unwinds the stack of a process that is killed.
pub(super) struct Killed;

#[derive(Debug)]
pub(super) struct Lab {
    pub(super) source: Cluster,
    /// The target of restores.
    pub(super) spare: Cluster,
    pub(super) disk: Disk,
    pub(super) machine: Arc<Machine>,
    state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) random: Xoshiro256PlusPlus,
    pub(super) now_us: u64,
    /// The troubles to come, the last first, and the present one with its node.
    pub(super) planned: Vec<Trouble>,
    pub(super) present: Option<(Trouble, usize)>,
    /// When a trouble last began or ended, and the restore points since.
    pub(super) switched_us: u64,
    pub(super) points: usize,
    /// When the last two STATUS requests were answered. They enclose the reads of a point.
    pub(super) statuses_us: [u64; 2],
    /// The file operations before the process is killed.
    pub(super) kill_after: Option<u32>,
    /// If set, the disk as it was before each file operation.
    pub(super) images: Option<Vec<Disk>>,
    /// Whether nothing can be deleted until a point has been written.
    pub(super) prunes_late: bool,
    pub(super) rsync: Rsync,
}

impl Lab {
    pub(super) fn new(seed: u64, planned: &[Trouble]) -> Arc<Self> {
        let options = |seed| Options { partitions: 4, cache_bytes: 1 << 20, ..Options::calm(seed) };
        let source = Cluster::new(options(seed));
        let spare = Cluster::new(Options { nodes: 1, replicas: 1, ..options(!seed) });
        let now_us = source.with(|simulation| {
            simulation.writer.is_active = true;
            (0..300).for_each(|_| simulation.run_for(5_000));
            simulation.testbed.unix_us()
        });
        let state = Mutex::new(State {
            random: Xoshiro256PlusPlus::seed_from_u64(!seed),
            now_us,
            planned: planned.into(),
            present: None,
            switched_us: now_us,
            points: 0,
            statuses_us: [0; 2],
            kill_after: None,
            images: None,
            prunes_late: false,
            rsync: Rsync::default(),
        });
        Arc::new(Self { source, spare, disk: Disk::default(), machine: Arc::default(), state })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn host(self: &Arc<Self>) -> Host {
        Host { clock: self.clone(), ..self.machine.host(&self.disk.observed_by(self.clone())) }
    }

    pub(super) fn link(self: &Arc<Self>) -> Link {
        Link::new(self.clone(), 3)
    }

    /// Ends the present trouble, or begins one.
    pub(super) fn switch(&self, state: &mut State, trouble: Trouble, place: usize) {
        let is_on = state.present.is_none();
        state.present = is_on.then_some((trouble, place));
        (state.switched_us, state.points) = (state.now_us, 0);
        self.source.with(move |simulation| trouble.switch(simulation, place, is_on));
        let shrunk = (trouble == Trouble::DiskShrinks).then(|| self.disk.used_bytes());
        let capacity = shrunk.or((trouble == Trouble::DiskFull).then_some(0));
        self.disk.set_capacity(capacity.filter(|_| is_on));
    }

    /// Goes on with the troubles. One begins at a random request, mostly on the node in use.
    fn direct(&self, state: &mut State, in_use: Option<usize>) {
        let (elapsed_us, present) = (state.now_us - state.switched_us, state.present);
        assert!(elapsed_us < PATIENCE_US, "the restore points have stopped during {present:?}");
        if let Some((trouble, place)) = present {
            if state.points >= 2 || Trouble::BLOCKING.contains(&trouble) && elapsed_us > BLOCKED_US
            {
                self.switch(state, trouble, place);
            }
        } else if let Some((&trouble, in_use)) = state.planned.last().zip(in_use)
            && state.points > 0
            && state.random.random_ratio(1, 24)
        {
            // The disk must have room for the last backup, the next one and its temporary file.
            let fulls = || points(&plain_host(&self.disk)).iter().filter(|p| p.is_full).count();
            if trouble != Trouble::DiskShrinks || fulls() >= 3 {
                let place =
                    if state.random.random() { in_use } else { state.random.random_range(0..3) };
                state.planned.pop();
                self.switch(state, trouble, place);
            }
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.machine.notes().join("\n"));
        }
    }
}

impl Route for Lab {
    fn exchange(&self, place: usize, lines: Vec<String>) -> String {
        let state = &mut *self.state();
        self.direct(state, Some(place));
        let has = |trouble| state.present == Some((trouble, place));
        if has(Trouble::NodeRefusesToken)
            || matches!(state.present, Some((Trouble::TokenRevoked, _)))
        {
            return WRONG_TOKEN.repeat(lines.len());
        } else if has(Trouble::StrayNode) {
            return self.spare.exchange(0, lines);
        }
        let is_status = lines[0].starts_with(r#"{"cmd":"STATUS""#);
        let (replies, now_us) = self.source.with(move |simulation| {
            (simulation.exchange(place, &lines), simulation.testbed.unix_us())
        });
        state.now_us = now_us;
        if is_status && !replies.is_empty() {
            state.statuses_us = [state.statuses_us[1], now_us];
        }
        replies
    }
}

impl Clock for Lab {
    fn now(&self) -> Duration {
        Duration::from_micros(self.state().now_us)
    }

    fn unix_ms(&self) -> u64 {
        let state = self.state();
        let skew_ms = if let Some((Trouble::OwnClock(ms), _)) = state.present { ms } else { 0 };
        (state.now_us / 1_000).saturating_add_signed(skew_ms)
    }

    fn pause(&self, time: Duration) {
        let (state, span_us) = (&mut *self.state(), u64::try_from(time.as_micros()).unwrap());
        self.source.with(move |simulation| simulation.run_for(span_us));
        state.now_us += span_us;
        self.direct(state, None);
    }
}

impl Observer for Lab {
    fn before(&self, change: Change) -> io::Result<()> {
        let mut state = self.state();
        if let Some(images) = &mut state.images {
            images.push(self.disk.image());
        }
        if state.random.random_ratio(1, 4) {
            state.rsync.step(&self.disk);
        }
        if state.kill_after.take_if(|left| *left == 0).is_some() {
            drop(state);
            resume_unwind(Box::new(Killed));
        }
        state.kill_after = state.kill_after.map(|left| left - 1);
        let fails = match state.present {
            Some((Trouble::DiskFails, _)) => state.random.random_ratio(1, 8),
            Some(_) => state.prunes_late && state.points == 0 && change == Change::OfPoint,
            None => false,
        };
        if fails { Err(io::Error::other("the disk has failed")) } else { Ok(()) }
    }
}
