//! Passes the requests of a pipeline through its shard's [`Throttle`].

use super::{KEY_BYTES, Pipeline, RequestSlot};
use crate::api::{Fault, Request};
use crate::cluster::View;
use crate::limits::PRESSURE_READ_BYTES;
use crate::time::Mono;
use crate::wire::Call;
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
        let verdict = throttle.ask(sender, demand, &request.op, now);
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

    /// Refuses a new call with many keys, which takes far more memory than its command did. For
    /// use while the memory for clients is full.
    pub fn refuse_if_many_keys(call: &mut Call, retry_after_ms: u32) {
        if call.requests().len() * KEY_BYTES > PRESSURE_READ_BYTES {
            let what = String::from("too much memory is held by clients to take so many keys");
            call.refuse(Fault::Overloaded { what, retry_after_ms });
        }
    }

    /// The memory of the request that waits for its turn, in bytes.
    #[inline]
    pub fn throttled_bytes(&self) -> usize {
        self.throttled.as_ref().map_or(0, |(_, request, _)| request.op.bytes())
    }
}
