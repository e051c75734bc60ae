//! What a node records about its clients' commands, so that an operator can find trouble: the slow
//! log, the audit trail, and the samples behind `peerage top`. All protocols pass through here.

mod audit;
mod excerpt;
pub(super) mod monitor;
mod sampler;
mod slow_log;
mod waits;

use core::net::SocketAddr;

use bytes::Bytes;

use super::{Call, Codec, Connection, Facts};
use crate::api::Op;
use crate::hash::{BucketId, Key};
use crate::time::Mono;
pub use audit::AuditEvent;
pub(super) use excerpt::Excerpt;
use sampler::Sampler;
pub(super) use sampler::span_ms;
use slow_log::SlowCommand;
pub(crate) use slow_log::SlowLog;
pub use slow_log::SlowLogSettings;
pub(super) use waits::{Timeline, Work};

/// Samples of what the clients of a node have asked for lately.
#[derive(Debug, Default)]
pub(super) struct Activity {
    pub(super) keys: Sampler<KeyUse>,
    pub(super) clients: Sampler<Sender>,
    pub(super) monitors: monitor::Monitors,
}

/// One key of one command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyUse {
    pub(super) bucket: BucketId,
    pub(super) key: Bytes,
    pub(super) is_write: bool,
}

/// The connection that has sent a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sender {
    pub(super) addr: Option<SocketAddr>,
    pub(super) name: Bytes,
    /// The name of its token.
    pub(super) user: Option<String>,
}

impl Connection {
    /// Sets the address under which its commands are recorded.
    pub fn set_remote(&mut self, remote: Option<SocketAddr>) {
        self.remote = remote;
    }

    /// Offers a call that was just decoded to the samples of the node.
    pub(super) fn sample(&self, call: &Call, now: Mono) {
        self.sample_client(now);
        for_each_key(call, |key, op| self.sample_key(key, op.is_write(), now));
    }

    pub(super) fn sample_client(&self, now: Mono) {
        let Some(counters) = &self.counters else { return };
        counters.activity.clients.offer(now, &counters.draws, || {
            let user = self.session.access.grant().map(|grant| grant.name.clone());
            let name = self.client_name();
            let bytes = name.len() + user.as_ref().map_or(0, String::len);
            (Sender { addr: self.remote, name, user }, bytes)
        });
    }

    pub(super) fn sample_key(&self, key: &Key, is_write: bool, now: Mono) {
        let Some(counters) = &self.counters else { return };
        counters.activity.keys.offer(now, &counters.draws, || {
            // A slice would keep the buffer of the whole read alive.
            let bytes = Bytes::copy_from_slice(&key.bytes);
            (KeyUse { bucket: key.bucket, key: bytes, is_write }, key.bytes.len())
        });
    }

    /// Adds a command that was just answered to the slow log, if it took long enough.
    pub(super) fn log_if_slow(
        &mut self,
        excerpt: Excerpt,
        (decoded_at, timeline): (Mono, &Timeline),
        facts: &Facts<'_>,
    ) {
        let (log, now) = (&facts.gauges.slow_log, facts.now);
        let began = decoded_at.max(self.unblocked_at);
        let duration_us = now.mono.0.saturating_sub(began.0);
        match excerpt {
            Excerpt::Blocking => self.unblocked_at = now.mono,
            Excerpt::Words(words) if log.is_slow(duration_us) => log.add(SlowCommand {
                unix_s: now.unix_ms / 1_000,
                duration_us,
                words,
                waits: timeline.waits(began, facts),
                addr: self.remote,
                name: self.client_name(),
            }),
            Excerpt::Words(_) | Excerpt::None => {}
        }
    }

    fn client_name(&self) -> Bytes {
        if let Codec::Resp(decoder) = &self.codec {
            decoder.client_name().clone()
        } else {
            Bytes::new()
        }
    }
}

/// Visits the keys that a new call names, each with its operation.
#[inline]
fn for_each_key(call: &Call, mut visit: impl FnMut(&Key, &Op)) {
    for op in call.requests().iter().map(|request| &request.op) {
        if let Op::Conditional(command) = op {
            command.keys().filter(|key| !key.bucket.is_internal()).for_each(|key| visit(key, op));
        } else if let Op::Batch { items, .. } = op {
            for item in items {
                visit(&item.key, op);
            }
        } else if let Some(key) = op.key() {
            visit(key, op);
        }
    }
}
