//! Availability oracle, invariant V2: while a healthy majority exists, a write through the log
//! succeeds within a bound, through every healthy node.
//!
//! A prober picks a key and a healthy node, and increments the key through that node until it
//! succeeds. The bound counts from the last change in the condition of any node or link.
//!
//! Invariant V5: while just one node is sick and the others have had time to notice, no request
//! fails at all. Probers then also send batches, strict reads, scans and convergent writes.
//!
//! With sites, half of the probes use `local`, which also needs a majority in the node's own site.
//! While that site has none, all use `strict`, which must succeed without it.
//!
//! The bound of V2 is 8 s, and 12 s if up to 5 % of all messages are lost or late. Other links may
//! stay cut, and the ring may be changing (`oracle/majority.rs`). It demands nothing while all
//! disks are slow, or a replica's clock is more than 20 s off. V5 applies without sites and network
//! faults, once nothing has changed for 3 s. If the sick node is then also paused or stuck, a
//! convergent write of the next 3 s may end as unknown; the summary counts such runs.

use std::ops::Range;

use peerage_core::causality::NodeId;
use peerage_core::hash::{Key, PartitionId};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, Words, words};
use crate::machines::Family;
use crate::oracle::health::Condition;
use crate::oracle::majority::is_majority_of;
use crate::scenario::Place;
use crate::scenario::sites::in_site;
use crate::trace::excuses::Cause;
use crate::trace::reasons::{NO_SOUND_MAJORITY, STALLED};

const AVAILABLE: &str = "V2 a healthy majority serves the log";
/// Time for a failure to be detected, for a request that it caught to time out, and for two more.
const BOUND_US: u64 = 8_000_000;
/// The same with two more attempts, on a network that loses messages.
const LOSSY_BOUND_US: u64 = 12_000_000;
const FLAWLESS: &str = "V5 one sick replica fails nothing";
/// Time for a failure to be detected.
const NOTICE_US: u64 = 3_000_000;
/// Keys that the probers use, enough to reach most partitions.
const KEYS: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct Probers {
    pub(crate) connections: Range<usize>,
    probes: Vec<Option<Probe>>,
    /// Probes that succeeded while some node was sick.
    served_beside_sickness: u64,
}

/// A write that has not succeeded yet.
#[derive(Debug)]
struct Probe {
    key: Key,
    via: Place,
    began_us: u64,
    /// The commands that it sends instead, of which none may fail.
    others: Vec<String>,
    is_waiting: bool,
    last_error: String,
}

impl Probers {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { probes: connections.clone().map(|_| None).collect(), connections, ..Self::default() }
    }
}

impl ClientFamily for Probers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Takes the reply of a prober, if it has one.
    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(mut probe) = self.probes[index].take() else { return };
        if probe.is_waiting {
            let error = match io.poll_resp(self.connections.start + index) {
                Poll::Waiting => None,
                Poll::Lost => Some(String::from("no reply")),
                Poll::Answered(mut replies) => {
                    io.env.books.check(if probe.others.is_empty() { "V2" } else { "V5" });
                    let Some(Reply::Error(error)) = replies.pop() else {
                        let is_calm = io.truth.health.is_calm_since(io.env.now_us);
                        self.served_beside_sickness += u64::from(!is_calm);
                        if io.env.network.cuts().next().is_some() {
                            io.env.books.judge("V2 a majority served a write during a cut");
                        }
                        return;
                    };
                    Some(error)
                }
            };
            if let Some(error) = error {
                io.truth.sample_health(io.env, io.hosts);
                if is_flawless_since(io, probe.began_us) && !probe.is_excused(io, &error) {
                    let command = probe.others.last().map_or("INCR", String::as_str);
                    io.truth.violate(
                        FLAWLESS,
                        format!("{command} through n{}: {error}", probe.via + 1),
                    );
                }
                probe.others.clear();
                io.hang_up(self.connections.start + index);
                (probe.is_waiting, probe.last_error) = (false, error);
            }
        }
        self.probes[index] = Some(probe);
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        for (index, client) in self.connections.clone().enumerate() {
            self.advance(io, index);
            let probe = self.probes[index].take().filter(|probe| probe.is_promised(io));
            let Some(mut probe) = probe.or_else(|| Probe::draw(io, client)) else { continue };
            // No attempt is made during an outage.
            let since_us = probe.began_us.max(io.env.outage_us.end);
            if io.env.now_us > since_us.max(io.truth.health.topology_since_us) + bound_us(io) {
                probe.report(io);
                continue;
            }
            if !probe.is_waiting {
                probe.is_waiting = io.send_resp(client, probe.via, &probe.commands(io));
            }
            self.probes[index] = Some(probe);
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.probes.fill_with(|| None);
    }
}

impl Probe {
    fn draw(io: &mut Io<'_>, client: usize) -> Option<Self> {
        // The reply to an abandoned probe may still come.
        io.hang_up(client);
        let mut random = io.env.rng_now(Family::Wire, client, 3);
        let places = 0..io.hosts.len();
        let healthy: Vec<_> =
            places.filter(|&it| io.truth.health.topology.is_healthy(it)).collect();
        let probe = Self {
            key: Key::plain(format!("log:probe{}", random.random_range(0..KEYS))),
            via: *healthy.choose(&mut random)?,
            began_us: io.env.now_us,
            others: draw_others(io, &mut random),
            is_waiting: false,
            last_error: String::from("no reply"),
        };
        probe.is_promised(io).then_some(probe)
    }

    fn is_promised(&self, io: &Io<'_>) -> bool {
        io.env.network.faults.allows_progress() && self.majority(io).is_some()
    }

    /// The replicas that must serve the probe.
    fn majority(&self, io: &Io<'_>) -> Option<Vec<NodeId>> {
        let (layout, id) = (io.truth.ring.newest.as_ref()?, io.truth.partition(&self.key));
        io.truth.health.topology.majority(io.hosts, layout, id, self.via)
    }

    /// Whether this is a convergent write that may have reached a node just as that stalled. No
    /// other node can tell whether it was applied, and repeating it could count it twice.
    fn is_excused(&self, io: &mut Io<'_>, error: &str) -> bool {
        let applies = self.others.first().is_some_and(|it| it.starts_with("KV.BUCKET"))
            && error.starts_with("UNKNOWN")
            && self.began_us < io.truth.health.stalled_at_us + NOTICE_US;
        let stalled_us = io.truth.health.stalled_at_us;
        let cause = Cause::new("pause or stuck_disk", stalled_us..=stalled_us + NOTICE_US);
        let key = self.others.last().and_then(|command| command.strip_prefix("INCR "));
        key.is_some_and(|key| {
            io.env.books.excuse(STALLED, &Key::plain(key.to_owned()), applies.then_some(cause))
        })
    }

    /// The pipeline of one attempt.
    fn commands(&self, io: &Io<'_>) -> Vec<Words> {
        if !self.others.is_empty() {
            return self.others.iter().map(|line| words(line)).collect();
        }
        let sites = &io.truth.sites;
        let lacks_site = io.truth.ring.newest.as_ref().is_some_and(|layout| {
            let replicas = layout.replica_set(io.truth.partition(&self.key));
            let near = in_site(sites, layout, replicas, sites.of(self.via));
            layout.is_changing() || !is_majority_of(&self.majority(io).unwrap_or_default(), &near)
        });
        let is_local = !sites.is_empty() && !lacks_site && self.began_us.is_multiple_of(2);
        let level = format!("KV.CONSISTENCY LEVEL {}", if is_local { "local" } else { "strict" });
        let increment = format!("INCR {}", self.key.bytes.escape_ascii());
        ["SELECT 1", &level, &increment].map(words).to_vec()
    }

    /// The cut between the probe's node and a primary that other secondaries still follow.
    /// A secondary needs its own link to the primary, and must not unseat one that serves others.
    fn is_cut_from_primary(&self, io: &Io<'_>) -> bool {
        let (health, majority) = (&io.truth.health, self.majority(io).unwrap_or_default());
        let primary_of = |node: &NodeId| {
            let place = io.hosts.places[node];
            let primary = *io.hosts.places.get(&io.hosts[place].process.as_ref()?.primary()?)?;
            health.topology.are_linked(place, primary).then_some(primary)
        };
        majority.iter().filter_map(primary_of).any(|it| !health.topology.are_linked(self.via, it))
    }

    /// The cut that keeps the majority in a ring change which the others have ended. For all that
    /// it knows, the old replicas still serve the key.
    fn cut_from_newest_layout(&self, io: &Io<'_>) -> Option<Cause> {
        let (health, majority) = (&io.truth.health, self.majority(io)?);
        let topology = &health.topology;
        let group: Vec<Place> = majority.iter().map(|node| io.hosts.places[node]).collect();
        let is_heard = |place: &Place| group.iter().any(|&it| topology.are_linked(it, *place));
        let known = (0..io.hosts.len()).filter(is_heard).filter_map(|it| io.hosts[it].layout());
        let known = known.max_by_key(|layout| layout.epoch)?;
        let id = io.truth.partition(&self.key);
        (known.is_changing() && topology.majority(io.hosts, known, id, self.via).is_none())
            .then(|| Cause::new("partition or clog", health.topology_since_us..=io.env.now_us))
    }

    /// The fault that has taken a survivor of a forced removal away from the others. It may have
    /// decided entries with the removed replicas alone, so a new leader needs its promise.
    fn missing_survivor(&self, io: &Io<'_>) -> Option<Cause> {
        let (layout, id) = (io.truth.ring.newest.as_ref()?, io.truth.partition(&self.key));
        let (survivors, majority) = (layout.replica_set(id), self.majority(io)?);
        let missing = survivors.iter().filter(|node| !majority.contains(node)).count();
        let (_, before) = io.truth.ring.by_epoch.iter().rfind(|(_, it)| !it.is_reconciling())?;
        let former =
            (0..before.partitions).map(|it| before.replica_set(PartitionId(it)).len()).max()?;
        let could_decide = former.saturating_sub(survivors.len()) + missing > former / 2;
        (layout.is_reconciling() && could_decide).then(|| {
            Cause::new("a forced removal", io.truth.health.topology_since_us..=io.env.now_us)
        })
    }

    fn report(&self, io: &mut Io<'_>) {
        if self.is_cut_from_primary(io) {
            return io.env.books.judge("V2 a secondary had no link to a working primary");
        }
        let cause = self.cut_from_newest_layout(io).or_else(|| self.missing_survivor(io));
        if io.env.books.excuse(NO_SOUND_MAJORITY, &self.key, cause) {
            return;
        }
        let Self { key, via, last_error, .. } = self;
        let sick = (0..io.hosts.len()).filter(|&it| !io.truth.health.topology.is_healthy(it));
        let sick: Vec<String> = sick.map(|place| format!("n{}", place + 1)).collect();
        let text = format!(
            "INCR through n{} has failed for {} s, with only [{}] sick; last: {last_error}",
            via + 1,
            bound_us(io) / 1_000_000,
            sick.join(", ")
        );
        io.truth.history.violate(AVAILABLE, key, text);
    }
}

fn bound_us(io: &Io<'_>) -> u64 {
    if io.env.network.faults.is_reliable() { BOUND_US } else { LOSSY_BOUND_US }
}

/// Whether V5 covers a request that began at this time and ends now.
fn is_flawless_since(io: &Io<'_>, began_us: u64) -> bool {
    let (health, Some(layout)) = (&io.truth.health, &io.truth.ring.newest) else { return false };
    health.steady_since_us.max(io.env.bootstrapped_us) + NOTICE_US <= began_us
        && !health.is_degraded()
        && io.truth.sites.is_empty()
        && (0..io.hosts.len()).filter(|&it| health.of(it) == Condition::Sick).count() <= 1
        && layout.table.iter().all(|replicas| is_majority_healthy(io, replicas))
}

/// The commands of a probe for V5; none for a plain probe.
fn draw_others(io: &Io<'_>, random: &mut impl rand::Rng) -> Vec<String> {
    if !is_flawless_since(io, io.env.now_us) {
        return Vec::new();
    }
    let [a, b, c] =
        ["a", "b", "c"].map(|it| format!("log:probe{it}{}", random.random_range(0..KEYS)));
    let (value, mut database, mut level) = (io.env.now_us, String::from("SELECT 1"), "strict");
    let command = match random.random_range(0..9_u8) {
        0 => format!("MSET {a} {value} {b} {value}"),
        1 => format!("MSET {a} {value} {b} {value} {c} {value}"),
        2 => format!("SET {a} {value}"),
        3 => format!("GET {a}"),
        4 if random.random() => String::from("SCAN 0"),
        4 => {
            // A cut is refused while the writes under way outlast the longest pause.
            level = if io.env.options.flooders > 0 { "quorum" } else { level };
            String::from("DBSIZE")
        }
        5 | 6 if io.env.options.mergers > 0 && !io.env.has_primary() => {
            database = format!("KV.BUCKET {}", super::convergent::BUCKET);
            format!("INCR {a}")
        }
        _ => return Vec::new(),
    };
    vec![database, format!("KV.CONSISTENCY LEVEL {level}"), command]
}

fn is_majority_healthy(io: &Io<'_>, replicas: &[NodeId]) -> bool {
    let places = replicas.iter().filter_map(|node| io.hosts.places.get(node));
    places.filter(|&&it| io.truth.health.of(it) == Condition::Healthy).count() > replicas.len() / 2
}

#[cfg(test)]
mod tests {
    use super::Probers;
    use crate::run::run_phases;
    use crate::scenario::Scenario;
    use crate::world::World;

    #[test]
    fn probes_continue_with_a_dead_minority_and_pause_with_a_dead_majority() {
        for (dead, is_served) in [(r#"["n1"]"#, true), (r#"["n1", "n2"]"#, false)] {
            let text = format!(
                "name = \"probes\"\nduration = \"10s\"\n[random]\nprobers = 1\n\
                 [[step]]\nat = \"0s\"\ndo = \"power_loss\"\nnodes = {dead}\n"
            );
            let mut world = World::new(Scenario::from_toml(&text).unwrap(), false);
            run_phases(&mut world);
            assert_eq!(world.truth.history.violations(), []);
            assert_eq!(world.clients.family::<Probers>().served_beside_sickness > 0, is_served);
        }
    }
}
