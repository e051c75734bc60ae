//! Coordinates FUNCTION, and gives each FCALL the source of its library.
//!
//! A shard reads the libraries through the consensus log of their key, and may use its copy for the
//! time of a *lease*, counted from the start of that read. A name that the copy lacks is always
//! looked up again.
//!
//! Invariant: a change is acknowledged only when every shard has given up its lease, or all leases
//! from before the change have expired. So no later FCALL runs the old code.
//!
//! All libraries are stored in one ordinary key, so repair and backups need no code for them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{BroadcastOp, Redis, TransactionOp};
use crate::api::deadline::Deadline;
use crate::api::transaction::{Broadcast, Impact, Notice, Scope, Statement, Transaction};
use crate::api::{Command, Fault, Op, Outcome, Reply, Request, functions_bucket};
use crate::bounds::Bound;
use crate::marks::sometimes;
use crate::redis::functions::{FETCH, KEY, Libraries};
use crate::redis::script::function::is_call;
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Evaluated, Value};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, log_requests};
use crate::shard::protocol::{Message, Origin};
use crate::time::Mono;

/// What the answers of all shards of one node add up to. A missing shard leaves less.
const NODE_SHARE: u64 = 1 << 16;

/// One shard's copy of the libraries.
#[derive(Debug, Default)]
pub(super) struct Functions {
    version: Vec<u8>,
    attachments: BTreeMap<Vec<u8>, Bytes>,
    /// From this time on, one call reads the libraries again while the others still use the copy.
    renew_at: Mono,
    until: Mono,
    /// Counts revocations, so that a read which one has overtaken grants no lease.
    revocations: u64,
}

/// A transaction that waits for the libraries.
#[derive(Debug)]
struct FetchOp {
    origin: Origin,
    request: Request,
    transaction: Transaction,
    deadline: Deadline,
    /// The time, the version of the copy and the revocations when the read began.
    asked: (Mono, Vec<u8>, u64),
}

/// A change of the libraries.
#[derive(Debug)]
struct ChangeOp {
    id: OperationId,
    origin: Origin,
    /// Once the log has answered: its reply, and when the last older lease expires.
    decided: Option<(Reply, Mono)>,
}

/// The time of a lease, with a margin for the drift of clocks.
fn expiry_ms() -> u32 {
    u32::try_from(Bound::FunctionLeaseMs.get() * 11 / 10).expect("a lease is short")
}

/// Whether a transaction is a FUNCTION command or calls a function.
pub(super) fn are_used_by(transaction: &Transaction) -> bool {
    let uses = |statement| {
        let arguments = Arguments::of(statement, transaction.bucket);
        is_call(arguments.at(0)) || arguments.is(0, "function")
    };
    transaction.has_script && transaction.statements.iter().any(uses)
}

pub(super) fn begin(
    cx: &mut Context<'_>,
    redis: &mut Redis,
    origin: Origin,
    request: Request,
    mut transaction: Transaction,
) -> Result<(), Fault> {
    if Arguments::of(&transaction.statements[0], transaction.bucket).is(0, "function") {
        return manage(cx, origin, request, transaction);
    }
    let (now, copy) = (cx.now.mono, &mut redis.functions);
    if now < copy.renew_at && copy.attach(&mut transaction) {
        return TransactionOp::begin(cx, redis, origin, request, transaction);
    }
    if now >= copy.renew_at {
        sometimes!("a lease of functions had ended", Mono(0) < copy.until && copy.until <= now);
        copy.renew_at = copy.until;
    }
    let deadline = Deadline::after(now, request.left_ms);
    let asked = (now, Vec::new(), 0);
    Box::new(FetchOp { origin, request, transaction, deadline, asked }).ask(cx, copy)
}

/// Starts a FUNCTION command.
fn manage(
    cx: &mut Context<'_>,
    origin: Origin,
    mut request: Request,
    mut transaction: Transaction,
) -> Result<(), Fault> {
    (transaction.keys, transaction.has_script) = (vec![transaction.bucket.key(KEY)], false);
    cx.view.require_layout()?;
    let only_reads = transaction.impact == Impact::Reads;
    request.op = Op::Conditional(Box::new(Command::Transaction(transaction)));
    if only_reads {
        return log_requests::submit_keyed(cx, origin, request);
    }
    request.left_ms -= expiry_ms().min(request.left_ms / 2);
    let id = cx.operations.open();
    log_requests::submit_keyed(cx, cx.origin_of(id, 0), request)?;
    cx.wait(id, Some(Box::new(ChangeOp { id, origin, decided: None })));
    Ok(())
}

impl Functions {
    /// Gives up the lease. Returns this shard's part of [`NODE_SHARE`].
    pub(super) fn revoke(&mut self, shard: u16, shards: u16) -> u64 {
        (self.renew_at, self.until) = (Mono(0), Mono(0));
        self.revocations += 1;
        if shard == 0 { NODE_SHARE - u64::from(shards - 1) } else { 1 }
    }

    /// Gives each FCALL its library. Returns whether all were found.
    fn attach(&self, transaction: &mut Transaction) -> bool {
        let mut has_all = true;
        for statement in &mut transaction.statements {
            let arguments = Arguments::of(statement, transaction.bucket);
            if is_call(arguments.at(0)) {
                let name = arguments.at(1).to_ascii_lowercase();
                statement.script = self.attachments.get(&name).cloned();
                has_all &= statement.script.is_some();
            }
        }
        has_all
    }

    fn replace(&mut self, stored: &[u8]) -> Result<(), Fault> {
        if Libraries::version(stored) != self.version {
            self.attachments = Libraries::decode(stored)?.attachments();
            self.version = Libraries::version(stored).to_vec();
            // The lease was for the other version, which may be the newer one.
            (self.renew_at, self.until) = (Mono(0), Mono(0));
        }
        Ok(())
    }
}

impl FetchOp {
    fn ask(mut self: Box<Self>, cx: &mut Context<'_>, copy: &Functions) -> Result<(), Fault> {
        let bucket = cx.view.require_layout()?.placed(functions_bucket());
        let mut fetch = Builder::new(bucket).into_single(0);
        fetch.statements.push(Statement::new([b"function", FETCH, &copy.version].into_iter()));
        fetch.keys.push(bucket.key(KEY));
        let request = Request::new(Op::Conditional(Box::new(Command::Transaction(fetch))));
        let (id, left_ms) = (cx.operations.open(), self.deadline.left_ms(cx.now.mono));
        log_requests::submit_keyed(cx, cx.origin_of(id, 0), Request { left_ms, ..request })?;
        self.asked = (cx.now.mono, copy.version.clone(), copy.revocations);
        cx.wait(id, Some(self));
        Ok(())
    }

    fn resume(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        reply: Reply,
    ) -> Result<(), Fault> {
        let (copy, (asked_at, version, revocations)) = (&mut redis.functions, &self.asked);
        if let Reply::Fault(fault) = reply {
            return Err(if fault.outcome() == Outcome::Refused { fault } else { Fault::TimedOut });
        }
        self.request.left_ms = self.deadline.left_ms(cx.now.mono);
        match Evaluated::in_reply(&reply).map(|result| &result.value) {
            _ if self.request.left_ms == 0 => return Err(Fault::TimedOut),
            Some(Value::Bulk(stored)) => copy.replace(stored)?,
            Some(Value::Null) if *version == copy.version => {}
            // Another read has replaced the copy that this one confirms.
            Some(Value::Null) => return self.ask(cx, copy),
            _ => return Err(Libraries::overwritten()),
        }
        if *revocations == copy.revocations
            && asked_at.plus_ms(Bound::FunctionLeaseMs.get()) > copy.until
        {
            copy.renew_at = asked_at.plus_ms(Bound::FunctionLeaseMs.get() / 2);
            copy.until = asked_at.plus_ms(Bound::FunctionLeaseMs.get());
        }
        copy.attach(&mut self.transaction);
        TransactionOp::begin(cx, redis, self.origin, self.request, self.transaction)
    }
}

impl Operation for FetchOp {
    type Owner = Redis;

    /// The log answers by the deadline.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        let Some(reply) = own_reply(cx, event) else { return Some(self) };
        let origin = self.origin;
        let fault = self.resume(cx, redis, reply).err()?;
        cx.abort(origin, fault)
    }
}

impl Operation for ChangeOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        self.decided.as_ref().map_or(Mono(u64::MAX), |(_, expiry)| *expiry)
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        event: Event,
    ) -> Next<Self> {
        let reply = own_reply(cx, event);
        if let Some((_, expiry)) = self.decided {
            if cx.now.mono >= expiry || reply.is_some_and(|reply| is_from_all_shards(cx, &reply)) {
                return cx.finish(self.origin, self.decided?.0);
            }
        } else if let Some(reply) = reply {
            if Evaluated::in_reply(&reply)
                .is_none_or(|result| matches!(result.value, Value::Error(_)))
            {
                return cx.finish(self.origin, reply);
            }
            self.decided = Some((reply, cx.now.mono.plus_ms(expiry_ms().into())));
            let all = Broadcast { scope: Scope::Cluster, notices: vec![Notice::RevokeFunctions] };
            // If this fails, the leases still expire.
            let _ = BroadcastOp::begin(cx, redis, cx.origin_of(self.id, 1), &all, expiry_ms());
        }
        Some(self)
    }
}

/// The reply to a request that an operation has made to its own shard.
pub(super) fn own_reply(cx: &Context<'_>, event: Event) -> Option<Reply> {
    let Event::Answer(by, Message::ForwardReply { reply, .. }) = event else { return None };
    cx.view.is_me(by.from).then_some(*reply)
}

fn is_from_all_shards(cx: &Context<'_>, reply: &Reply) -> bool {
    let Some(view) = cx.view.get() else { return false };
    let others = view.members.keys().filter(|&&node| node != view.me).count() as u64;
    reply.sums() == [((1 + others) * NODE_SHARE).cast_signed()]
}
