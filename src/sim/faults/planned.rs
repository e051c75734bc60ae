//! Injects the faults of a run's plan, and counts those that take effect.
//!
//! Some faults would void the guarantees at the wrong moment, such as a wipe that no peer could
//! detect. A random one of those waits for a moment that allows it. A scripted one never waits, and
//! is reported if it was not injected.

use super::{Fault, NodeFault, RingStep, operator, process};
use crate::rehearsal::warnings;
use crate::world::{Env, SimEvent};
use crate::{Action, Step, World};

/// Time between two tries of a fault that waits.
const RETRY_US: u64 = 100_003;

#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) fault: Fault,
    pub(crate) is_scripted: bool,
    /// Its line, if it is a step of a file.
    pub(crate) line: Option<usize>,
}

impl Planned {
    pub(crate) fn schedule(self, env: &mut Env, at_us: u64) {
        env.books.plan(self.fault.word(), self.is_scripted);
        if !self.may_wait() {
            env.recorded.push(Step { at_us, action: Action::Fault(self.fault.clone()) });
        }
        let is_reload = matches!(self.fault, Fault::Node(_, NodeFault::Ring(RingStep::Reload(..))));
        if !self.has_preconditions() && !is_reload {
            env.fault_times_us.insert(at_us);
        }
        env.schedule(at_us, SimEvent::Planned(Box::new(self)));
    }

    fn may_wait(&self) -> bool {
        !self.is_scripted && self.has_preconditions()
    }

    fn has_preconditions(&self) -> bool {
        let Fault::Node(_, fault) = self.fault else { return false };
        matches!(
            fault,
            NodeFault::Wipe
                | NodeFault::Restore
                | NodeFault::Clone(_)
                | NodeFault::Ring(RingStep::ForceRemove | RingStep::LoseSite)
        )
    }
}

impl World {
    pub(crate) fn on_planned(&mut self, planned: Box<Planned>) {
        if planned.may_wait() {
            let at_us = self.env.elapsed_us();
            if !self.allows(&planned.fault) {
                if at_us + RETRY_US < self.env.options.duration_us {
                    return self.env.schedule(RETRY_US, SimEvent::Planned(planned));
                }
                return self.truth.budget.spared += 1;
            }
            self.env.recorded.push(Step { at_us, action: Action::Fault(planned.fault.clone()) });
        }
        let name = planned.fault.word();
        let is_injected = match planned.line {
            Some(line) => warnings::inject(self, line, planned.fault),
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
            process::may_clone(env, hosts, place, of)
        } else if fault == NodeFault::Ring(RingStep::LoseSite) {
            self.may_lose_site(truth.sites.of(place))
        } else if let NodeFault::Ring(_) = fault {
            hosts[place].process.is_none()
                && !self.operator.is_removed(place)
                && operator::may_lose(truth, hosts, place)
        } else {
            let backup = hosts[place].backup.as_ref().filter(|_| fault == NodeFault::Restore);
            let holds = backup.map(|(_, extent)| *extent).unwrap_or_default();
            process::may_replace_disk(truth, hosts, place, holds, |_| true)
        }
    }
}
