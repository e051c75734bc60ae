//! What a slow command has waited for. The parts add up to its time in the slow log.
//!
//! The pipeline stamps each call as it moves on, which gives the waits before and after its run.
//! Nothing follows a request through the shards, so the run is divided afterwards: a write has
//! waited for the fsyncs of this node at its start, and the rest counts as time at the replicas.

use crate::api::{Command, Mode, Op};
use crate::config::Durability;
use crate::hash::BucketId;
use crate::ordering::OrderBy;
use crate::redis::Value;
use crate::time::Mono;
use crate::wire::{Call, Facts};

/// The stages of one call. A time that was not stamped is zero.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::wire) struct Timeline {
    /// When the last earlier command that conflicts with it ended.
    pub(in crate::wire) unlocked_at: Mono,
    pub(in crate::wire) started_at: Mono,
    /// When it had all its replies.
    pub(in crate::wire) ended_at: Mono,
    pub(in crate::wire) work: Work,
}

/// What a call asks of the shards.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::wire) enum Work {
    #[default]
    None,
    /// It asks the control plane or the other threads instead.
    Control,
    Read,
    Write,
    /// A command that uses the consensus log, unless its bucket is convergent.
    Command(BucketId),
}

/// Each wait with its microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waits([(&'static str, u64); 5]);

impl Work {
    #[inline]
    pub(in crate::wire) fn of(call: &Call) -> Self {
        match call.requests().first().map(|request| &request.op) {
            None if call.awaits_control() => Self::Control,
            None => Self::None,
            Some(Op::Put { .. } | Op::Delete { .. } | Op::Expire { .. } | Op::Batch { .. }) => {
                Self::Write
            }
            Some(Op::Conditional(command))
                if !matches!(**command, Command::Broadcast(_) | Command::Changes(_)) =>
            {
                command.bucket().map_or(Self::Read, Self::Command)
            }
            Some(_) => Self::Read,
        }
    }

    /// Who does it.
    fn server(self, facts: &Facts<'_>) -> &'static str {
        if matches!(self, Self::Control) {
            return "control";
        }
        let Some(layout) = facts.view.layout.as_deref().filter(|it| it.roles.len() > 1) else {
            return "shard";
        };
        let is_command = matches!(self, Self::Command(bucket) if !layout.is_convergent(bucket));
        if is_command || layout.mode() == Mode::PrimarySecondary { "consensus" } else { "replicas" }
    }
}

impl Timeline {
    /// That of commands which started as soon as they were read.
    pub(in crate::wire) fn of_direct(work: Work) -> Self {
        Self { work, ..Self::default() }
    }

    /// A request of the call goes to a shard.
    #[inline]
    pub(in crate::wire) fn on_request(&mut self, now: Mono) {
        if self.started_at == Mono(0) {
            self.started_at = now;
        }
    }

    /// Divides the time from `began` until now.
    pub(super) fn waits(&self, began: Mono, facts: &Facts<'_>) -> Waits {
        let now = facts.now.mono.max(began);
        let unlocked = self.unlocked_at.clamp(began, now);
        let started = self.started_at.clamp(unlocked, now);
        let is_unstamped = self.ended_at == Mono(0) && !matches!(self.work, Work::None);
        let ended = if is_unstamped { now } else { self.ended_at.clamp(started, now) };
        let syncs = match self.work {
            Work::None | Work::Control | Work::Read => false,
            Work::Write => facts.config.durability == Durability::Always,
            Work::Command(_) => true,
        };
        let disk_us = if syncs { facts.gauges.fsyncs().wait_us(started, ended) } else { 0 };
        Waits([
            ("pipeline", unlocked.0 - began.0),
            ("admission", started.0 - unlocked.0),
            ("disk", disk_us),
            (self.work.server(facts), (ended.0 - started.0).saturating_sub(disk_us)),
            ("output", now.0 - ended.0),
        ])
    }
}

impl Waits {
    /// Names and microseconds in turn, the longest wait first.
    pub(super) fn into_value(self) -> Value {
        let mut waits: Vec<_> = self.0.into_iter().filter(|(_, us)| *us > 0).collect();
        waits.order_by(|one, other| other.1.cmp(&one.1));
        let pair = |(name, us): (&'static str, u64)| {
            [Value::Bulk(name.into()), Value::Integer(us.try_into().unwrap_or(i64::MAX))]
        };
        Value::Array(waits.into_iter().flat_map(pair).collect())
    }
}
