//! Client requests that wait for the first layout of a node that expects one soon.
//!
//! A waiting request has had no effect. It starts with what is left of its timeout once the node
//! has a cluster, or is refused with the reason why the node has none.

use std::mem;

use crate::api::Request;
use crate::api::deadline::Deadline;
use crate::cluster::Phase;
use crate::limits::PARKED_INPUTS_MAX;
use crate::shard::calls::Context;
use crate::shard::protocol::{Origin, Ticket};
use crate::time::Mono;

/// The requests of one shard that wait for the bootstrap.
#[derive(Debug, Default)]
pub(crate) struct Bootstrap {
    /// Whether new requests wait.
    pub(crate) is_awaited: bool,
    /// In arrival order, each with its deadline.
    waiting: Vec<(Deadline, Ticket, Box<Request>)>,
    /// The earliest deadline of the waiting requests.
    pub(crate) deadline: Option<Mono>,
}

impl Bootstrap {
    pub(crate) fn wait(&mut self, cx: &mut Context<'_>, ticket: Ticket, request: Box<Request>) {
        if self.waiting.len() >= PARKED_INPUTS_MAX {
            return cx.fail(Origin::Client(ticket), cx.view.no_cluster());
        }
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        self.waiting.push((deadline, ticket, request));
        self.deadline = Some(deadline.wake(self.deadline));
    }

    /// Refuses the requests whose time is up.
    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        if self.deadline.is_none_or(|at| at > now) {
            return;
        }
        let waiting = &mut self.waiting;
        let late: Vec<_> =
            waiting.extract_if(.., |(deadline, ..)| deadline.has_passed(now)).collect();
        self.deadline = waiting.iter().map(|(deadline, ..)| deadline.at()).min();
        for (_, ticket, _) in late {
            cx.fail(Origin::Client(ticket), cx.view.no_cluster());
        }
    }

    /// Takes the waiting requests once the node has a cluster, or will never have one.
    pub(crate) fn take_ready(&mut self, cx: &Context<'_>) -> Vec<(Ticket, Box<Request>)> {
        if cx
            .view
            .get()
            .is_none_or(|view| matches!(view.phase, Phase::Unborn(_) | Phase::Upgrading(_)))
        {
            return Vec::new();
        }
        let resume = |(deadline, ticket, mut request): (Deadline, Ticket, Box<Request>)| {
            request.left_ms = deadline.left_ms(cx.now.mono);
            (ticket, request)
        };
        mem::take(self).waiting.into_iter().map(resume).collect()
    }
}
