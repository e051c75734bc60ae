//! Client requests that wait for the first layout of a node that expects one soon.
//!
//! A waiting request has had no effect. It starts with what is left of its timeout once the node
//! has a cluster, or is refused with the reason why the node has none.

use std::mem;

use crate::api::Request;
use crate::cluster::Phase;
use crate::limits::PARKED_INPUTS_MAX;
use crate::shard::{Origin, Shard, StepContext, Table, Ticket};
use crate::time::Mono;

/// The requests of one shard that wait for the bootstrap.
#[derive(Debug, Default)]
pub(in crate::shard) struct Bootstrap {
    /// Whether new requests wait.
    pub(in crate::shard) is_awaited: bool,
    /// In arrival order, each with its deadline.
    waiting: Vec<(Mono, Ticket, Box<Request>)>,
    /// The earliest of those deadlines.
    pub(in crate::shard) deadline: Option<Mono>,
}

impl Shard {
    /// Makes requests wait until the node has a cluster, instead of being refused at once.
    pub(crate) fn set_awaits_bootstrap(&mut self, awaits: bool) {
        self.bootstrap.is_awaited = awaits;
    }

    pub(in crate::shard) fn wait_for_bootstrap<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        request: Box<Request>,
    ) {
        if self.bootstrap.waiting.len() >= PARKED_INPUTS_MAX {
            return self.fail(step, Origin::Client(ticket), self.no_cluster());
        }
        let deadline = step.now.mono.plus_ms(request.left_ms.into());
        self.bootstrap.waiting.push((deadline, ticket, request));
        self.bootstrap.deadline = self.bootstrap.deadline.into_iter().chain([deadline]).min();
    }

    /// Refuses the requests whose time is up.
    pub(in crate::shard) fn bootstrap_on_time<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let now = step.now.mono;
        if self.bootstrap.deadline.is_none_or(|deadline| deadline > now) {
            return;
        }
        let waiting = &mut self.bootstrap.waiting;
        let late: Vec<_> = waiting.extract_if(.., |(deadline, ..)| *deadline <= now).collect();
        self.bootstrap.deadline = waiting.iter().map(|(deadline, ..)| *deadline).min();
        for (_, ticket, _) in late {
            self.fail(step, Origin::Client(ticket), self.no_cluster());
        }
    }

    /// Starts the waiting requests once the node has a cluster, or will never have one.
    pub(in crate::shard) fn bootstrap_on_view<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        if self.view.as_ref().is_none_or(|view| matches!(view.phase, Phase::Unborn(_))) {
            return;
        }
        for (deadline, ticket, mut request) in mem::take(&mut self.bootstrap).waiting {
            request.left_ms = u32::try_from(deadline.ms_since(step.now.mono)).unwrap_or(u32::MAX);
            self.on_client(step, ticket, request);
        }
    }
}
