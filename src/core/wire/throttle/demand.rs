//! What a request asks of the throttle: its class, its weight and its route.
//!
//! A unit is one small command. Weights need only be rough, because the windows adapt.

use super::lines::keys_of;
use crate::api::size::Size;
use crate::api::transaction::Notice;
use crate::api::{Command, Consistency, Op, Request};
use crate::cluster::{Layout, View};
use crate::hash::{Key, PartitionId};
use crate::limits::{LIGHT_COMMANDS_MAX, START_WAIT_MS_MAX};
use crate::shard::{is_isolated_write, is_spanning_script};

/// So many bytes of a request or its reply weigh one unit.
const UNIT_BYTES: usize = 4 * 1024;
/// So many keys or commands of one request weigh one unit, because they share their messages.
const UNIT_PARTS: usize = 4;

/// The work that a request would add.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub(super) class: Class,
    pub(super) kind: Kind,
    pub(super) route: Route,
    pub(super) wait_ms_max: u32,
    /// Whether it writes in several partitions, so that others wait for its keys.
    pub(super) locks_keys: bool,
    units: u32,
    bytes: u32,
}

/// Requests of similar cost and latency. Each class has its own window, so a slow disk holds up no
/// read, and a window that has grown on cheap commands is not filled with expensive ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Read,
    Write,
    /// What usually goes through a consensus log.
    Log,
    /// Small commands that may read and store a whole value, whose size is not known here.
    Rewrite,
    Script,
    /// Transactions across partitions, which take several rounds.
    Spanning,
    Publish,
    /// Scans, counts and searches.
    Scan,
}

/// Each class has one lane for the requests that are in line (`lines.rs`), and one for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneId {
    pub(super) class: Class,
    pub(super) is_in_line: bool,
}

/// How much a sender has started since it last had all its answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Light,
    Heavy,
}

/// Requests with the same route wait for the same replicas.
pub(super) type Route = (Option<PartitionId>, Consistency);

impl Class {
    pub(super) const ALL: [Self; 8] = [
        Self::Read,
        Self::Write,
        Self::Log,
        Self::Rewrite,
        Self::Script,
        Self::Spanning,
        Self::Publish,
        Self::Scan,
    ];
}

impl Kind {
    /// In the order in which they are served.
    pub(super) const ALL: [Self; 2] = [Self::Light, Self::Heavy];
}

impl Demand {
    /// The demand of a sender's only request. There is none for administration, nor for a request
    /// that waits on purpose.
    pub fn of(request: &Request, view: &View) -> Option<Self> {
        Self::following(request, view, 0, 0)
    }

    /// The same for a sender that has started `earlier_units` since it last had all its answers,
    /// and whose last reply had `reply_bytes`.
    #[inline(always)]
    pub(in crate::wire) fn following(
        request: &Request,
        view: &View,
        earlier_units: u64,
        reply_bytes: usize,
    ) -> Option<Self> {
        let (class, key, extra_units) = classify(&request.op)?;
        let placed = key.zip(view.layout.as_deref());
        let is_spanning = placed.is_some_and(|(key, layout)| spans(request, key, layout));
        let class =
            if is_spanning && (class != Class::Script || has_spanning_scripts(&request.op, view)) {
                Class::Spanning
            } else {
                class
            };
        let bytes = request.op.bytes();
        let moved_bytes = if class == Class::Read { bytes + reply_bytes } else { bytes };
        let narrow = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let units = narrow(1 + extra_units + moved_bytes / UNIT_BYTES);
        let is_light = earlier_units + u64::from(units) <= LIGHT_COMMANDS_MAX;
        let partition = placed.map(|(key, layout)| key.token.partition(layout.partitions));
        let chosen_ms = if request.is_timeout_chosen { request.left_ms } else { 0 };
        let default_ms = START_WAIT_MS_MAX + Size::of_bytes(bytes).extra_ms();
        Some(Self {
            class,
            kind: if is_light { Kind::Light } else { Kind::Heavy },
            route: (partition, request.level),
            wait_ms_max: if chosen_ms > 0 { chosen_ms } else { default_ms },
            locks_keys: is_spanning && request.op.is_write(),
            units,
            bytes: narrow(bytes),
        })
    }

    pub(in crate::wire) fn units(&self) -> u64 {
        self.units.into()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.into()
    }

    /// Whether it is a write that is heavy on its own.
    pub(super) fn is_large(&self) -> bool {
        self.units() > LIGHT_COMMANDS_MAX && self.adds_to_congestion()
    }

    pub(super) fn adds_to_congestion(&self) -> bool {
        self.kind == Kind::Heavy && !matches!(self.class, Class::Read | Class::Scan)
    }
}

/// Whether a request whose first key is `first` commits in several partitions.
#[inline]
fn spans(request: &Request, first: &Key, layout: &Layout) -> bool {
    let op = &request.op;
    let partition = |key: &Key| key.token.partition(layout.partitions);
    let is_spread = || keys_of(op).any(|key| partition(key) != partition(first));
    let has_several = if let Op::Conditional(command) = op {
        if let Command::Transaction(transaction) = &**command {
            transaction.spans(layout.partitions)
        } else {
            command.key().is_none() && is_spread()
        }
    } else {
        matches!(op, Op::Batch { .. })
            && is_spread()
            && (layout.is_linearizable(first.bucket)
                || is_isolated_write(request, keys_of(op), layout))
    };
    has_several && !layout.is_convergent(first.bucket)
}

/// A linearizable bucket is left out, because its runs are sized by the window of other scripts.
fn has_spanning_scripts(op: &Op, view: &View) -> bool {
    let (Op::Conditional(command), Some(layout)) = (op, view.layout.as_deref()) else {
        return false;
    };
    matches!(&**command, Command::Transaction(it)
        if is_spanning_script(it, layout) && !layout.is_linearizable(it.bucket.id()))
}

/// The class of an operation, its first key, and the units for its further keys or commands.
#[inline(always)]
fn classify(op: &Op) -> Option<(Class, Option<&Key>, usize)> {
    Some(match op {
        Op::Get { key } => (Class::Read, Some(key), 0),
        Op::Put { key, .. } => (Class::Write, Some(key), 0),
        Op::Delete { key, .. } => (Class::Log, Some(key), 0),
        Op::Expire { key, .. } => (Class::Rewrite, Some(key), 0),
        // Its keys may all lie in different partitions, and then share nothing.
        Op::Batch { items, .. } => {
            (Class::Write, items.first().map(|item| &item.key), items.len().saturating_sub(1))
        }
        Op::Conditional(command) => return classify_command(command),
        Op::Scan(_) | Op::Count { .. } | Op::Conflicts { .. } | Op::Search(_) => {
            (Class::Scan, None, 0)
        }
        Op::Explain { .. } | Op::Verify { .. } | Op::Outcome { .. } | Op::Define(_) => return None,
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "a new command is safe if it is throttled")]
fn classify_command(command: &Command) -> Option<(Class, Option<&Key>, usize)> {
    match command {
        Command::Changes(_) | Command::Snapshot(_) | Command::Flush(_) => None,
        Command::Transaction(it) if it.wait.is_some() => None,
        Command::Transaction(it) if it.has_script => {
            Some((Class::Script, it.keys.first(), it.statements.len().saturating_sub(1)))
        }
        Command::Transaction(it) => {
            Some((Class::Log, it.keys.first(), it.statements.len().max(it.keys.len()) / UNIT_PARTS))
        }
        Command::Append { key, .. } | Command::Expire { key, .. } => {
            Some((Class::Rewrite, Some(key), 0))
        }
        Command::Broadcast(it) => {
            let is_publish = matches!(it.notices.first(), Some(Notice::Publish { .. }));
            is_publish.then_some((Class::Publish, None, 0))
        }
        _ => Some((Class::Log, command.keys().next(), command.keys().count() / UNIT_PARTS)),
    }
}
