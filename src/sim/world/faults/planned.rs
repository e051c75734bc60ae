//! Injects the faults of a run's plan, and counts those that take effect.
//!
//! Some faults would void the guarantees at the wrong moment, such as the wipe of a last copy. A
//! random one of those waits for a moment that allows it, and a random restore that might go
//! unnoticed gets `--restored`. A scripted one never waits, and is reported if it was not injected.

use super::{operator, process};
use crate::machines::SimEvent;
use crate::machines::events::Planned;
use crate::scenario::faults::{Fault, NodeFault, RingStep};
use crate::scenario::{Action, Place, Step};
use crate::text::span;
use crate::trace::journal::Uninjected;
use crate::world::World;

/// Time between two tries of a fault that waits.
const RETRY_US: u64 = 100_003;

impl World {
    pub(crate) fn on_planned(&mut self, mut planned: Box<Planned>) {
        if planned.may_wait() {
            let at_us = self.env.elapsed_us();
            if !self.allows(&planned.fault) {
                if at_us + RETRY_US < self.env.options.duration_us {
                    return self.env.schedule(RETRY_US, SimEvent::Planned(planned));
                }
                return self.truth.budget.spared += 1;
            }
            if let Fault::Node(place, fault @ NodeFault::Restore) = &mut planned.fault
                && !self.env.options.absent_witness
                && !process::is_detected_in_time(&self.hosts, *place)
            {
                *fault = NodeFault::RestoreWithFlag;
            }
            self.env.recorded.push(Step { at_us, action: Action::Fault(planned.fault.clone()) });
        }
        let name = planned.fault.word();
        let is_injected = match planned.line {
            Some(line) => inject_step(self, line, planned.fault),
            None => self.on_fault(planned.fault),
        };
        if is_injected {
            self.env.books.inject(name, planned.is_scripted);
        }
    }

    /// Whether a fault that may wait keeps the guarantees now, whatever else the plan holds.
    fn allows(&self, fault: &Fault) -> bool {
        let (Self { env, hosts, truth, .. }, &Fault::Node(place, fault)) = (self, fault) else {
            return true;
        };
        if hosts.clone_place().is_some() {
            false
        } else if let NodeFault::Clone(of) = fault {
            env.options.absent_witness || process::may_clone(env, hosts, place, of)
        } else if fault == NodeFault::Ring(RingStep::LoseSite) {
            self.may_lose_site(truth.sites.of(place))
        } else if fault == NodeFault::Ring(RingStep::ForceRemove) {
            hosts[place].process.is_none()
                && !self.operator.is_removed(place)
                && operator::may_lose(truth, hosts, place)
        } else {
            process::may_replace_disk(truth, hosts, place)
        }
    }
}

/// Injects the fault in this line of the file, and returns whether it has taken effect.
fn inject_step(world: &mut World, line: usize, fault: Fault) -> bool {
    let (word, at_us) = (fault.word(), world.env.elapsed_us());
    let mut down = fault.places();
    down.retain(|&place| world.hosts[place].process.is_none());
    if let Some(why) = why_futile(world, &fault) {
        world.env.books.warn(Some(line), format!("`{word}` at {} did nothing: {why}", span(at_us)));
    }
    let is_injected = world.on_fault(fault);
    if !is_injected {
        world.env.trace.journal.uninjected.push(Uninjected { line, at_us, word, down });
    }
    is_injected
}

/// Why a fault that counts as injected changes nothing now.
fn why_futile(world: &World, fault: &Fault) -> Option<String> {
    let runs = |place: Place| world.hosts[place].process.is_some();
    if let Fault::Start(place) = *fault {
        if world.operator.is_removed(place) {
            return Some(format!("n{} was removed; `join` adds it again", place + 1));
        }
        runs(place).then(|| format!("n{} was running; kill it first", place + 1))
    } else if let Fault::Pause(place, _) = *fault {
        (!runs(place)).then(|| format!("n{} was not running", place + 1))
    } else {
        (*fault == Fault::Heal && world.env.network.is_healed())
            .then(|| "no link was cut, and it neither restarts nor resumes a node".into())
    }
}
