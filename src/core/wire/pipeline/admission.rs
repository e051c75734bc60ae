//! Passes the requests of a pipeline through its shard's [`Throttle`].

use super::{Pipeline, RequestSlot};
use crate::api::Request;
use crate::cluster::View;
use crate::time::Mono;
use crate::wire::throttle::{Demand, Permit, Throttle, Verdict};

/// What has become of a pipeline's next request.
#[derive(Debug)]
pub enum Admitted {
    /// It is to be submitted, and its permit returned with its reply.
    Start(RequestSlot, Box<Request>, Permit),
    /// It stays in the pipeline until the connection's turn.
    Wait,
    /// It has been answered with a refusal.
    Refused,
}

impl Pipeline {
    /// Like [`Pipeline::next_request`], for the connection that `throttle` knows as `sender`.
    pub fn next_admitted(
        &mut self,
        throttle: &mut Throttle,
        sender: u64,
        now: Mono,
        view: &View,
    ) -> Option<Admitted> {
        let (slot, request, demand) = if let Some(throttled) = self.throttled.take() {
            throttled
        } else {
            let (slot, request) = self.next_runnable(throttle.scripts_max(now))?;
            let demand = Demand::following(&request, view, self.burst_units, self.last_reply_bytes);
            self.burst_units += demand.map_or(0, |it| it.units());
            (slot, request, demand)
        };
        let verdict = throttle.ask(sender, demand, now);
        if !matches!(verdict, Verdict::Wait) {
            self.entry(slot.call).call.timeline.on_request(now);
        }
        Some(match verdict {
            Verdict::Start(permit) => Admitted::Start(slot, request, permit),
            Verdict::Wait => {
                self.throttled = Some((slot, request, demand));
                Admitted::Wait
            }
            Verdict::Refuse(reply) => {
                self.on_reply(slot, reply);
                Admitted::Refused
            }
        })
    }

    /// The memory of the request that waits for its turn, in bytes.
    pub fn throttled_bytes(&self) -> usize {
        self.throttled.as_ref().map_or(0, |(_, request, _)| request.op.bytes())
    }
}
