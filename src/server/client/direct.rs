//! A connection's side of the short path for GET, MGET and SET.

use peerage_core::shard::Direct;
use peerage_core::wire::{Facts, Part, Permit};

use super::{Client, Memory, PIPELINE_BYTES};

/// What the shard's thread has to do after [`Client::serve_directly`].
#[derive(Debug, Default)]
pub(crate) struct Started {
    pub(crate) has_read: bool,
    /// The number of the request that acknowledges the writes, if there were some.
    pub(crate) writes: Option<u32>,
    pub(crate) parts: Vec<Part>,
}

impl Client {
    /// Lets `shard` run the next commands directly, if nothing is pending.
    pub(crate) fn serve_directly(
        &mut self,
        shard: &mut dyn Direct,
        facts: &Facts<'_>,
        may_split: bool,
    ) -> Started {
        let is_ready = !self.incoming.is_empty() && self.is_idle();
        if !is_ready || self.closing || self.memory != Memory::Ample {
            return Started::default();
        }
        self.codec.use_view(facts.view);
        if !self.codec.may_serve_directly(facts, &self.incoming) {
            return Started::default();
        }
        let buffers = (self.incoming.edit(), self.outgoing.edit());
        let served = self.codec.serve_directly(shard, facts, buffers, may_split);
        self.direct_reads += served.reads;
        let writes = served.writes.map(|call| {
            let number = self.next_request();
            self.requests.push_back(Some((self.pipeline.push_applied(call), Permit::NONE)));
            number
        });
        Started { has_read: served.reads > 0, writes, parts: served.parts }
    }

    /// Takes back a part of its pipeline. After the last it returns those to send again.
    pub(crate) fn on_part(&mut self, part: Part) -> Option<Vec<Part>> {
        self.codec.on_part(part)
    }

    /// Goes on with a split pipeline, if all its parts are back.
    pub(super) fn join(&mut self, facts: &Facts<'_>) {
        if !self.codec.can_join() {
            return;
        }
        let mut out = (self.memory == Memory::Ample).then(|| self.outgoing.edit());
        if let Some(out) = out.as_mut().filter(|_| self.codec.split_bytes() > PIPELINE_BYTES) {
            out.reserve(PIPELINE_BYTES);
        }
        let (reads, calls) = self.codec.join(facts, out);
        self.direct_reads += reads;
        for call in calls {
            self.closing |= call.closes();
            self.pipeline.push(call, 0, facts.view);
        }
    }
}
