//! Holds a Redis command back while a passing state would refuse it: the node has just started, or
//! the policy of its bucket is changing. Libraries do not retry `UNAVAILABLE`.
//!
//! The command stays undecoded in its buffer, so its keys are placed by the policy that holds
//! afterwards, and later commands stay behind it. After [`COMMAND_HOLD_MS`] the commands of the
//! connection go on to their refusals, until the state has passed.

use super::discovery::{Discovery, master};
use super::{Codec, Connection, Facts};
use crate::api::Port;
use crate::cluster::{Phase, RollbackStatus};
use crate::hash::BucketId;
use crate::limits::COMMAND_HOLD_MS;
use crate::redis::commands::{self, Command, Control};
use crate::time::Mono;

/// The time in which a node that has started hears from all living members, in milliseconds.
const CONTACT_MS: u64 = 1_000;
/// The name of a command ends within so many bytes.
const HEAD_BYTES: usize = 64;
/// The commands that use a bucket without naming a key.
const ON_BUCKET: [Control; 10] = [
    Control::Dbsize,
    Control::Exec,
    Control::Flushall,
    Control::Flushdb,
    Control::Keys,
    Control::KvConflicts,
    Control::KvSearch,
    Control::Multi,
    Control::Randomkey,
    Control::Scan,
];
/// The other commands that need the cluster.
const ON_CLUSTER: [Control; 6] = [
    Control::Cluster,
    Control::Function,
    Control::Publish,
    Control::Pubsub,
    Control::Script,
    Control::Sentinel,
];

#[derive(Debug, Default)]
pub(super) struct Hold {
    /// Nothing can be held until the layout changes.
    pub(super) is_ruled_out: bool,
    /// When the current state first held a command.
    since: Option<Mono>,
}

impl Connection {
    /// Whether the next command in `buffer` must not be decoded yet. Ask again after each new view,
    /// and a few times a second.
    #[inline]
    pub fn holds(&mut self, facts: &Facts<'_>, buffer: &[u8]) -> bool {
        !self.hold.is_ruled_out && self.review_hold(facts, buffer)
    }

    /// Whether [`Connection::serve_directly`] may be used.
    #[inline]
    pub fn may_serve_directly(&mut self, facts: &Facts<'_>, buffer: &[u8]) -> bool {
        self.session.audience.port != Some(Port::Sentinel) && !self.holds(facts, buffer)
    }

    #[cold]
    fn review_hold(&mut self, facts: &Facts<'_>, buffer: &[u8]) -> bool {
        let port = self.session.audience.port.filter(|_| !matches!(self.codec, Codec::Json(_)));
        let is_starting = port.is_some_and(|port| is_starting(facts, port));
        if port.is_none() || !is_starting && paused_buckets(facts).next().is_none() {
            self.hold = Hold { is_ruled_out: true, since: None };
            return false;
        }
        let is_paused = paused_buckets(facts).any(|bucket| bucket == self.session.bucket);
        let is_affected = |command: &Command| {
            uses_bucket(command) && (is_starting || is_paused)
                || is_starting && ON_CLUSTER.iter().any(|&it| command.is(it))
        };
        let now = facts.now.mono;
        self.is_authenticated()
            && !self.is_inside()
            && next_command(buffer).is_some_and(is_affected)
            && now.ms_since(*self.hold.since.get_or_insert(now)) < COMMAND_HOLD_MS
    }
}

fn is_starting(facts: &Facts<'_>, port: Port) -> bool {
    let (view, uptime_ms) = (facts.view, facts.now.unix_ms.abs_diff(facts.started_unix_ms));
    if uptime_ms >= COMMAND_HOLD_MS || matches!(view.phase, Phase::Refused(_)) {
        return false;
    }
    let needs_ports = port != Port::Client && view.layout.is_some();
    let awaits_member = view.members.iter().any(|(node, member)| {
        if member.reachable {
            needs_ports && !Discovery::of(facts.gauges).peers.contains_key(node)
        } else {
            uptime_ms < CONTACT_MS
        }
    });
    awaits_member
        || view.recall == RollbackStatus::Asking
        || view.actor.is_none()
        || master::is_cut_off(view)
}

fn paused_buckets(facts: &Facts<'_>) -> impl Iterator<Item = BucketId> {
    facts.view.layout.iter().flat_map(|layout| {
        let converted = layout.extension.conversions.keys();
        let converting = converted.filter(|&&bucket| layout.conversion(bucket).is_some());
        converting.chain(&layout.extension.partitioning.closed).copied()
    })
}

fn uses_bucket(command: &Command) -> bool {
    command.keys.2 > 0 || command.has_movable_keys() || ON_BUCKET.iter().any(|&it| command.is(it))
}

/// The command at the start of a buffer, in an array or inline.
fn next_command(buffer: &[u8]) -> Option<&'static Command> {
    let head = buffer.get(..HEAD_BYTES).unwrap_or(buffer);
    let mut words = head.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    commands::find(words.nth(if head.starts_with(b"*") { 2 } else { 0 })?)
}
