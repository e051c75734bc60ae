//! The events that wait in the queue for their virtual time.

use bytes::Bytes;
use peerage_core::cluster;
use peerage_core::store::{DiskOp, IoId, ReadId};

use super::Env;
use crate::scenario::faults::{Fault, NodeFault, RingStep};
use crate::scenario::{Action, Operation, Place, Step};

/// A scheduled event. A run moves tens of thousands of them, so large payloads are boxed.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// A disk operation of the log completes.
    Disk { place: Place, pid: u64, id: IoId },
    /// A read of an uncached record completes.
    Read { place: Place, pid: u64, shard: u16, id: ReadId, op: DiskOp },
    /// A shard runs one event-loop iteration.
    Turn { place: Place, pid: u64, shard: u16 },
    /// A timer fires.
    Wake { place: Place, pid: u64, due_us: u64 },
    /// A frame arrives.
    Frame { place: Place, from: Place, pids: (u64, u64), bytes: Bytes },
    /// A node dials an address.
    Dial { place: Place, pid: u64, addr: String },
    /// One of the three handshake messages arrives.
    Greeting { place: Place, pid: Option<u64>, from: Place, from_pid: u64, step: Box<Handshake> },
    /// A connection reset arrives.
    Reset { place: Place, pid: u64, from: Place, from_pid: u64, sent_us: u64 },
    /// A client's bytes arrive at a node.
    ToNode { place: Place, pid: u64, client: usize, serial: u64, bytes: Bytes },
    /// A node's bytes arrive at a client.
    ToClient { client: usize, serial: u64, place: Place, pid: u64, bytes: Bytes },
    /// A client begins its next operation.
    Client { client: usize },
    /// The timer of racers, probers and subscribers fires.
    Tick,
    /// A graceful stop goes on.
    Stopping { place: Place, pid: u64, stage: Stopping },
    /// A client's request times out.
    Timeout { client: usize, operation: u64 },
    /// A fault, or the recovery from one.
    Fault(Fault),
    /// A fault of the plan, which the account of the run counts.
    Planned(Box<Planned>),
    /// A scripted client request.
    Ask(Box<Operation>),
    /// The nodes begin to repair as fast as real ones.
    RealRepairSpeed,
}

impl SimEvent {
    /// Whether the event begins a request, or begins or ends a fault.
    pub(super) fn is_of_workload(&self) -> bool {
        matches!(
            self,
            Self::Client { .. } | Self::Tick | Self::Ask(_) | Self::Fault(_) | Self::Planned(_)
        )
    }
}

/// A handshake message.
#[derive(Clone, Debug)]
pub(crate) enum Handshake {
    /// The dialler identifies itself.
    Hello(String, Bytes),
    /// The dialled node identifies itself or refuses.
    Back(String, Result<Bytes, cluster::Refusal>),
    /// The dialler accepts, which completes the handshake.
    Done(Bytes),
}

/// The stages of a graceful stop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stopping {
    /// Until this time at most.
    HandingOver(u64),
    Leaving,
}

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
        let is_harmless_now =
            matches!(self.fault, Fault::Node(_, NodeFault::Reload(..) | NodeFault::Aim(_)));
        if !self.has_preconditions() && !is_harmless_now {
            env.fault_times_us.insert(at_us);
        }
        env.schedule(at_us, SimEvent::Planned(Box::new(self)));
    }

    pub(crate) fn may_wait(&self) -> bool {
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
                | NodeFault::RestoreWithFlag
        )
    }
}
