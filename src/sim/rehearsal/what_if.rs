//! The standard failures of a cluster, and what each of them does to a workload.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde::Serialize;

use crate::report::summary::{Counts, Summary};
use crate::run::Outcome;
use crate::scenario::Scenario;
use crate::scenario::faults::{Fault, NodeFault, Unsynced};
use crate::scenario::file::ParseError;
use crate::scenario::redis::reply::Verdict;
use crate::scenario::redis::words;
use crate::scenario::redis::workload::{Origin, Request};
use crate::scenario::rehearsal::Lines;
use crate::scenario::{Action, Place, Step};
use crate::trace::journal::Audit;

/// In a rolling restart: from a node's stop to its start, and the bounds for that to the next stop.
const DOWN_US: u64 = 2_000_000;
const RESTART_US: (u64, u64) = (4_000_000, 10_000_000);
/// A slow node waits so many times as long for each turn of a shard.
const SLOW_FACTOR: u64 = 1_000;
/// The workload of a scenario that has none, and the time between two rounds of it.
const EVERYDAY: [&str; 5] =
    ["SET value:# v", "GET value:#", "INCR count:#", "HSET hash:# f v", "RPUSH list:# v"];
const EVERYDAY_US: usize = 200_000;
const EVERYDAY_KEYS: u64 = 20;

/// One failure to try.
#[derive(Clone, Debug, Default)]
pub struct Case {
    pub name: String,
    faults: Vec<(u64, Fault)>,
    audit: Option<Audit>,
}

#[derive(Debug, Default, Serialize)]
pub struct Finding {
    pub fault: String,
    #[serde(flatten)]
    pub counts: Counts,
    /// The longest latency of a success, without blocking commands.
    pub slowest_us: Option<u64>,
    /// The commands that failed, the longest outage first.
    pub stops: Vec<Stop>,
    /// The acknowledged writes that only these nodes had at the end of the fault.
    pub only_on: BTreeMap<String, usize>,
    /// Those that no node has after the recovery.
    pub lost_writes: usize,
    /// Whether a violation or an excuse shows that more may be lost.
    pub may_have_lost_writes: bool,
    pub keys_with_siblings: usize,
    /// The commands that each site was sent.
    pub commands: BTreeMap<String, BTreeSet<String>>,
    /// The first error of each command that has nothing to do with a fault.
    pub errors: BTreeMap<String, String>,
    pub unsupported: BTreeMap<String, u64>,
    pub notes: Vec<String>,
    pub violations: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Stop {
    pub site: String,
    pub command: String,
    pub failed: usize,
    pub longest_outage_us: u64,
}

impl Scenario {
    /// Drops the faults and the expectations, and adds everyday commands if there are no others.
    pub fn keep_only_workload(&mut self) {
        self.steps.clear();
        self.expects.clear();
        self.lines = Lines::default();
        self.warnings.clear();
        self.options = self.options.clone().without_draws();
        let groups = self.nodes_by_site(&[]);
        let workload = Arc::make_mut(&mut self.workload);
        for request in workload.requests.iter_mut().filter(|it| !it.origin.expected.is_empty()) {
            Arc::make_mut(&mut request.origin).expected.clear();
        }
        if !workload.requests.is_empty() {
            return;
        }
        workload
            .notes
            .push("the scenario has no requests, so five everyday commands were sent".into());
        for (site, via) in groups.into_iter().enumerate() {
            let sender = workload.sender(&format!("app{}", site + 1), true);
            let origin = Arc::new(Origin { sender, via, ..Origin::default() });
            let end_us = self.options.duration_us;
            // A long run gets fewer rounds a second.
            let step_us = EVERYDAY_US.max(usize::try_from(end_us / 3_000).unwrap_or(usize::MAX));
            for (at_us, round) in (0..end_us).step_by(step_us).zip(0..) {
                for line in EVERYDAY {
                    let line = line.replace('#', &format!("{site}:{}", round % EVERYDAY_KEYS));
                    let command = words::of(&line.split(' ').collect::<Vec<_>>());
                    workload.requests.push(Request::new(at_us, vec![command], &origin));
                }
            }
        }
    }

    /// When the first request is due, and the last.
    pub fn busy_us(&self) -> Range<u64> {
        let times = self.workload.requests.iter().map(|request| request.at_us);
        times.clone().min().unwrap_or(0)..times.max().unwrap_or(0)
    }

    /// No fault; the loss of each node, zone and site; each cut; a rolling restart; each node slow;
    /// and the loss of each node while the next one is slow, or lost too.
    pub fn cases(&self, during_us: &Range<u64>) -> Vec<Case> {
        let (nodes, sites) = (self.options.nodes, self.options.sites());
        let plan = Plan { nodes, during_us };
        let mut cases = vec![Case { name: String::from("no fault"), ..Case::default() }];
        cases.extend(
            (0..nodes).map(|place| plan.loss("node", &format!("n{}", place + 1), &[place])),
        );
        for (zone, places) in &self.cluster.zones {
            for places in self.nodes_by_site(places) {
                let site = if sites.is_empty() {
                    String::new()
                } else {
                    format!("{}/", sites.name(sites.of(places[0])))
                };
                cases.push(plan.loss("zone", &format!("{site}{zone}"), &places));
            }
        }
        let all: Vec<_> =
            (0..sites.len()).map(|it| (sites.name(it).to_owned(), sites.places(it))).collect();
        cases.extend(all.iter().map(|(name, places)| plan.loss("site", name, places)));
        for (index, one) in all.iter().enumerate() {
            for other in &all[index + 1..] {
                // Any further site reaches both.
                let groups = vec![plan.others(&other.1), plan.others(&one.1)];
                let exposed = if all.len() == 2 { all.as_slice() } else { &[] };
                cases.push(plan.cut(format!("cut {} | {}", one.0, other.0), groups, exposed));
            }
        }
        for site in all.iter().filter(|_| all.len() > 2) {
            let groups = vec![site.1.clone(), plan.others(&site.1)];
            cases.push(plan.cut(
                format!("cut {} | the rest", site.0),
                groups,
                std::slice::from_ref(site),
            ));
        }
        cases.push(plan.rolling_restart(self.busy_us().end));
        cases.extend((0..nodes).map(|place| plan.slow(place)));
        for (place, next) in (0..nodes).map(|it| (it, (it + 1) % nodes)).filter(|_| nodes > 2) {
            let (one, other) = (format!("n{}", place + 1), format!("n{}", next + 1));
            let mut case = plan.loss("node", &one, &[place]);
            case.faults.splice(0..0, plan.slow(next).faults);
            cases.push(Case { name: format!("{one} down, {other} slow"), ..case });
            cases.push(plan.loss("nodes", &format!("{one} and {other}"), &[place, next]));
        }
        cases
    }

    pub fn try_case(&self, case: &Case) -> Result<Finding, ParseError> {
        let mut scenario = self.clone();
        for (at_us, fault) in case.faults.iter().cloned() {
            scenario.options.duration_us = scenario.options.duration_us.max(at_us);
            scenario.steps.push(Step { at_us, action: Action::Fault(fault) });
        }
        let mut world = scenario.world(false);
        world.env.trace.journal.audit.clone_from(&case.audit);
        Ok(Finding { fault: case.name.clone(), ..Finding::of(&scenario.execute(world)?) })
    }
}

struct Plan<'a> {
    nodes: usize,
    during_us: &'a Range<u64>,
}

impl Plan<'_> {
    fn others(&self, places: &[Place]) -> Vec<Place> {
        (0..self.nodes).filter(|place| !places.contains(place)).collect()
    }

    fn cut(&self, name: String, groups: Vec<Vec<Place>>, exposed: &[(String, Vec<Place>)]) -> Case {
        let &Range { start, end } = self.during_us;
        let faults = vec![(start, Fault::Partition(groups)), (end, Fault::Heal)];
        let groups = exposed.iter().cloned().map(|(name, places)| (name, places, 0)).collect();
        Case { name, faults, audit: Some(Audit { at_us: end - 1, groups }) }
    }

    /// The nodes lose power. They are cut off too, because a dead machine resets no connection.
    fn loss(&self, kind: &str, name: &str, places: &[Place]) -> Case {
        let exposed = [(name.to_owned(), places.to_vec())];
        let mut case = self.cut(format!("{kind} {name} down"), vec![self.others(places)], &exposed);
        case.faults
            .insert(1, (self.during_us.start, Fault::PowerLoss(places.to_vec(), Unsynced::Random)));
        case.faults.extend(places.iter().map(|&place| (self.during_us.end, Fault::Start(place))));
        case
    }

    fn slow(&self, place: Place) -> Case {
        let &Range { start, end } = self.during_us;
        let fault = NodeFault::Slow { factor: SLOW_FACTOR, span_us: end - start };
        let faults = vec![(start, Fault::Node(place, fault))];
        Case { name: format!("node n{} slow", place + 1), faults, audit: None }
    }

    /// Restarts as many nodes as there is time for while the workload lasts.
    fn rolling_restart(&self, end_us: u64) -> Case {
        let start_us = self.during_us.start;
        let step_us =
            (end_us.saturating_sub(start_us) / self.nodes as u64).clamp(RESTART_US.0, RESTART_US.1);
        let stops = (0..self.nodes).map(|place| (start_us + place as u64 * step_us, place));
        let faults: Vec<_> = stops
            .filter(|it| it.0 <= end_us)
            .flat_map(|(at_us, place)| {
                [
                    (at_us, Fault::Node(place, NodeFault::Stop)),
                    (at_us + DOWN_US, Fault::Start(place)),
                ]
            })
            .collect();
        let name = match faults.len() / 2 {
            count if count == self.nodes => String::from("rolling restart"),
            count => format!("rolling restart, {count} of {}", self.nodes),
        };
        Case { name, faults, audit: None }
    }
}

impl Finding {
    fn of(outcome: &Outcome) -> Self {
        let violations = outcome.violations.iter().map(ToString::to_string).collect();
        let Some(summary) = Summary::of(outcome) else {
            return Self { violations, ..Self::default() };
        };
        let journal = &outcome.trace.journal;
        let stops = summary.outages.iter().map(|outage| {
            let groups = summary
                .groups
                .iter()
                .filter(|it| (it.site, it.command) == (outage.site, outage.command));
            Stop {
                site: outage.site.to_owned(),
                command: outage.command.to_owned(),
                failed: groups.map(|it| it.counts.refused + it.counts.unknown).sum(),
                longest_outage_us: outage.span_us,
            }
        });
        let mut commands = BTreeMap::<_, BTreeSet<_>>::new();
        for group in &summary.groups {
            commands.entry(group.site.to_owned()).or_default().insert(group.command.to_owned());
        }
        let ending = |verdict| journal.exchanges.iter().filter(move |it| it.verdict == verdict);
        let exposed = journal.audit.iter().flat_map(|audit| &audit.groups).filter(|it| it.2 > 0);
        Self {
            fault: String::new(),
            counts: summary.total,
            slowest_us: ending(Verdict::Ok).filter(|it| !it.blocks).map(|it| it.latency_us).max(),
            stops: stops.collect(),
            only_on: exposed.map(|(name, _, count)| (name.clone(), *count)).collect(),
            lost_writes: summary.lost_writes.unwrap_or(0),
            may_have_lost_writes: summary.may_have_lost_writes
                || !outcome.violations.is_empty() && summary.lost_writes.is_none(),
            keys_with_siblings: summary.keys_with_siblings,
            commands,
            errors: ending(Verdict::Error)
                .rev()
                .map(|it| (it.command.clone(), it.reply.clone()))
                .collect(),
            unsupported: summary.unsupported.clone(),
            notes: summary.notes.to_vec(),
            violations,
        }
    }
}
