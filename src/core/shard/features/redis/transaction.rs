//! Takes a transaction along the path that `view/plan/transactions.rs` has chosen, and publishes
//! its messages after the commit, unless a leader has (`consensus/leader/publication.rs`).

use std::sync::Arc;

use rand::RngExt;

use super::blocking::BlockingOp;
use super::listing::{self, Scanner};
use super::receivers::ReceiversOp;
use crate::api::coverage::Gap;
use crate::api::deadline::Deadline;
use crate::api::transaction::{Broadcast, Impact, Notice, Scope, Transaction};
use crate::api::{
    BatchKind, Command, Expiry, Fault, InternalReply, Item, Op, Reply, Request, Rerun,
};
use crate::hash::{Key, Token};
use crate::limits::{SCAN_TIMEOUT_MS, SPANNING_TIMEOUT_MS};
use crate::redis::eval::{BulkBudget, Effect, Environment, Keyspace, Stop};
use crate::redis::transaction::add_missing_keys;
use crate::redis::{Arguments, Evaluated, Value, cannot_list, eval, receivers, script, trace};
use crate::shard::calls::cuts::Cut;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, log_requests};
use crate::shard::features::spanning::batches::EarlierBatchOp;
use crate::shard::features::{Redis, SpanningOp};
use crate::shard::protocol::cut::CutNotice;
use crate::shard::protocol::{Message, Origin, Seq};
use crate::shard::replication::batch;
use crate::shard::replication::convergent::block::Block;
use crate::shard::replication::cut::{self, CutOp};
use crate::shard::view::Demand;
use crate::shard::view::plan::{TransactionPath, may_wait_across_partitions, plan_transaction};
use crate::time::Mono;

/// How long a part of the work may outlast the deadline, so that its own verdict arrives first.
const GRACE_MS: u32 = 20;
/// The cuts after which a script that lists keys is refused, and the same for one that has taken
/// long. Each makes other writers wait.
const CUTS_MAX: u32 = 10;
const SLOW_CUTS_MAX: u32 = 2;
/// The request indexes of the parts of the work. Those of a convergent block come last.
const COMMIT: usize = 0;
const BROADCAST: usize = 1;
const EARLIER_BATCH: usize = 2;
const LISTING: usize = 3;
const FIRST_OF_BLOCK: usize = 4;

#[derive(Debug)]
pub(crate) struct TransactionOp {
    id: OperationId,
    origin: Origin,
    /// The options of the client's request.
    request: Request,
    deadline: Deadline,
    /// Scripts that this shard has seen for the first time.
    notices: Vec<Notice>,
    /// A script, which may be handed back because it needs other partitions or counts subscribers.
    script: Option<Transaction>,
    /// See [`Evaluated::is_confined`].
    is_confined: bool,
    is_traced: bool,
    /// When all scans for a script must have ended, once the first has begun.
    listing_deadline: Option<Deadline>,
    /// At `strict`, the cut of the bucket that a script lists (`listing.rs`).
    cut: Option<Arc<Cut>>,
    /// The number of cuts that it has looked for, and since when.
    cuts: Option<(u32, Mono)>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The transaction runs here, once the shard has time for it.
    Preparing(Preparation),
    /// The keys of a convergent bucket are being read and written.
    Merging(Box<Block>),
    /// The log or a batch is applying the transaction. The result is known already if it ran here.
    Committing(Option<Evaluated>),
    /// The replicas are asked whether an earlier try was a batch.
    Recalling(Preparation),
    /// The transaction runs across partitions.
    Spanning,
    /// A script waits for a cut of the bucket that it lists.
    Cutting(Transaction),
    /// The keys that a script lists are being scanned.
    Listing(Box<Scanner>),
    /// The transaction is committed, and its messages are on their way.
    Publishing(Evaluated),
}

#[derive(Debug)]
struct Preparation {
    transaction: Transaction,
    /// When to try again, if the shard had no time for it.
    resume: Option<Mono>,
}

impl Preparation {
    fn new(transaction: Transaction) -> Self {
        Self { transaction, resume: None }
    }
}

impl Redis {
    /// Caches the scripts that a transaction carries, and attaches those that it names. Returns the
    /// notices for the new ones; `None` if it is a single EVALSHA of an unknown script.
    fn resolve_scripts(&mut self, transaction: &mut Transaction) -> Option<Vec<Notice>> {
        let (scripts, mut notices) = (&mut self.scripts, Vec::new());
        let is_single = !transaction.is_block && !transaction.is_run();
        for statement in &mut transaction.statements {
            let arguments = Arguments::of(statement, transaction.bucket);
            if script::has_source(arguments) && scripts.insert(arguments.at(1)) {
                notices.push(Notice::LoadScript(arguments.bytes(1)));
            } else if script::has_digest(arguments) {
                statement.script = scripts.get(arguments.at(1)).cloned();
                if statement.script.is_none() && is_single {
                    return None;
                }
            }
        }
        Some(notices)
    }

    /// Whether each EVAL and EVALSHA of a transaction can use only the keys that it declares.
    fn is_confined(&self, transaction: &Transaction) -> bool {
        let all = transaction
            .statements
            .iter()
            .map(|statement| Arguments::of(statement, transaction.bucket));
        all.filter(|&arguments| script::has_source(arguments) || script::has_digest(arguments))
            .all(|arguments| self.scripts.is_confined(arguments.at(1)))
    }
}

impl Operation for TransactionOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        match &self.stage {
            Stage::Preparing(preparation) => preparation.resume.unwrap_or(self.deadline.at()),
            // The log answers by its own deadline, which a large script prolongs.
            Stage::Committing(None) => {
                self.deadline.for_large_script().at().plus_ms(GRACE_MS.into())
            }
            Stage::Committing(_) | Stage::Merging(_) => self.deadline.at().plus_ms(GRACE_MS.into()),
            // These always answer in time.
            Stage::Recalling(_)
            | Stage::Spanning
            | Stage::Cutting(_)
            | Stage::Listing(_)
            | Stage::Publishing(_) => Mono(u64::MAX),
        }
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        let cut = self.cut.as_ref().map(|cut| cut.id);
        let next = match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_reply(cx, redis, by.request_index, *reply)
            }
            Event::Timer => self.on_timer(cx, redis),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        };
        if let Some(cut) = cut.filter(|_| next.as_ref().is_none_or(|next| next.cut.is_none())) {
            cut::announce(cx, cut, &CutNotice::Close);
        }
        next
    }
}

impl TransactionOp {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        redis: &mut Redis,
        origin: Origin,
        mut request: Request,
        mut transaction: Transaction,
    ) -> Result<(), Fault> {
        let layout = cx.view.require_layout()?;
        if let Some(max) =
            layout.buckets.policy(transaction.bucket.id()).and_then(|policy| policy.value_bytes_max)
        {
            transaction.value_bytes_max = transaction.value_bytes_max.min(max.into());
        }
        let path = plan_transaction(&transaction, &request, cx.view, cx.now.unix_ms);
        transaction.is_traced &=
            !matches!(path, TransactionPath::Blocking(_) | TransactionPath::Convergent);
        transaction.orders_messages =
            transaction.may_publish() && Demand::of_write(&request).keeps_redis_order();
        if let TransactionPath::Blocking(wait) = path {
            return BlockingOp::begin(cx, origin, request, transaction, wait);
        }
        if matches!(path, TransactionPath::Convergent) {
            let stage = Stage::Merging(Box::new(Block::new(cx, &mut request, transaction)?));
            let operation = Self::new(cx, origin, request, stage);
            cx.start(operation.id, operation, |operation, cx| operation.merge(cx, redis));
            return Ok(());
        }
        let Some(notices) = redis.resolve_scripts(&mut transaction) else {
            let result = Evaluated::of(Value::Error(script::NO_SCRIPT.to_owned()));
            cx.answer(origin, Seq(0), result.into_reply());
            return Ok(());
        };
        if matches!(path, TransactionPath::Log) && !transaction.may_publish() {
            request.op = Op::Conditional(Box::new(Command::Transaction(transaction)));
            return log_requests::submit_keyed(cx, origin, request);
        }
        let mut operation = Self::new(cx, origin, request, Stage::Committing(None));
        operation.notices = notices;
        operation.is_traced = transaction.is_traced;
        operation.is_confined = transaction.has_script && redis.is_confined(&transaction);
        let id = operation.id;
        let operation = operation.follow(cx, redis, path, transaction)?;
        cx.wait(id, operation);
        Ok(())
    }

    fn follow(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        path: TransactionPath,
        transaction: Transaction,
    ) -> Result<Next<Self>, Fault> {
        match path {
            TransactionPath::Log => self.submit(cx, transaction)?,
            TransactionPath::Spanning => self.span(cx, redis, transaction, Vec::new()),
            TransactionPath::SpanningUnlessBatch(id) => {
                let (origin, first) = (cx.origin_of(self.id, EARLIER_BATCH), &transaction.keys[0]);
                EarlierBatchOp::begin(cx, origin, id, first, self.request.left_ms)?;
                self.stage = Stage::Recalling(Preparation::new(transaction));
            }
            TransactionPath::Keyless | TransactionPath::Batch => {
                self.stage = Stage::Preparing(Preparation::new(transaction));
                return Ok(self.prepare(cx, redis));
            }
            TransactionPath::Blocking(_) | TransactionPath::Convergent => {
                unreachable!("the caller starts these paths")
            }
        }
        Ok(Some(self))
    }

    fn on_recalled(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        was_batch: bool,
    ) -> Next<Self> {
        let Stage::Recalling(preparation) = std::mem::replace(&mut self.stage, Stage::Spanning)
        else {
            unreachable!("the caller matched the stage")
        };
        if was_batch {
            self.stage = Stage::Preparing(preparation);
            return self.prepare(cx, redis);
        }
        self.span(cx, redis, preparation.transaction, Vec::new());
        Some(self)
    }

    /// Runs the transaction across partitions. A script is expected to use the keys in `guesses`.
    fn span(
        &mut self,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        transaction: Transaction,
        guesses: Vec<Key>,
    ) {
        self.script = transaction.has_script.then(|| transaction.clone());
        self.deadline = self.deadline.for_next_round(&self.request, cx.now.mono, 0);
        let request =
            self.request(cx, Op::Conditional(Box::new(Command::Transaction(transaction))));
        let origin = cx.origin_of(self.id, COMMIT);
        match self.cut.clone() {
            Some(cut) => SpanningOp::begin_at_cut(cx, origin, request, guesses, cut),
            None => redis.span(cx, origin, request, guesses),
        }
        self.stage = Stage::Spanning;
    }

    fn new(cx: &mut Context<'_>, origin: Origin, request: Request, stage: Stage) -> Box<Self> {
        let (id, deadline) = (cx.operations.open(), Deadline::after(cx.now.mono, request.left_ms));
        Box::new(Self {
            id,
            origin,
            request,
            deadline,
            notices: Vec::new(),
            script: None,
            is_confined: false,
            is_traced: false,
            listing_deadline: None,
            cut: None,
            cuts: None,
            stage,
        })
    }

    fn on_reply(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        index: usize,
        reply: Reply,
    ) -> Next<Self> {
        match (&mut self.stage, index, reply) {
            (Stage::Recalling(_), _, Reply::Fault(fault))
            | (Stage::Committing(_) | Stage::Spanning, COMMIT, Reply::Fault(fault)) => {
                self.fail(cx, redis, fault)
            }
            (Stage::Cutting(_), LISTING, reply) => self.on_cut(cx, redis, reply),
            (Stage::Listing(_), LISTING, reply) => self.on_listed(cx, redis, reply),
            (Stage::Merging(block), FIRST_OF_BLOCK.., reply) => {
                block.on_reply(cx, index - FIRST_OF_BLOCK, reply);
                self.merge(cx, redis)
            }
            (Stage::Committing(Some(result)), COMMIT, Reply::BatchWritten { events, .. }) => {
                let result =
                    Evaluated { events, ..std::mem::replace(result, Evaluated::of(Value::Null)) };
                self.publish(cx, redis, result)
            }
            (Stage::Committing(None), COMMIT, Reply::Evaluated { result, .. }) => {
                self.publish(cx, redis, *result)
            }
            (Stage::Spanning, COMMIT, Reply::Evaluated { result, .. }) => {
                self.deadline = self.deadline.for_next_round(&self.request, cx.now.mono, 0);
                self.publish(cx, redis, *result)
            }
            (Stage::Committing(None) | Stage::Spanning, COMMIT, reply) => {
                match (self.script.take(), reply) {
                    (Some(script), Reply::Internal(InternalReply::NeedsPartitions(keys))) => {
                        self.span(cx, redis, script, keys);
                        Some(self)
                    }
                    (_, reply) => cx.finish(self.origin, reply),
                }
            }
            (
                Stage::Recalling(_),
                EARLIER_BATCH,
                Reply::Internal(InternalReply::EarlierBatch { is_applied }),
            ) => self.on_recalled(cx, redis, is_applied),
            (Stage::Publishing(result), BROADCAST, reply) => {
                let receivers = reply.sums();
                let mut result = std::mem::replace(result, Evaluated::of(Value::Null));
                result.count_receivers(&receivers);
                cx.finish(self.origin, result.into_reply())
            }
            _ => Some(self),
        }
    }

    /// Ends with a fault, unless that is a script's request for numbers of subscribers, or the
    /// script can wait in line for its keys.
    fn fail(mut self, cx: &mut Context<'_>, redis: &mut Redis, fault: Fault) -> Next<Self> {
        if matches!(self.stage, Stage::Spanning) {
            self.deadline = self.deadline.for_next_round(&self.request, cx.now.mono, 0);
        } else if fault == Fault::KeyInUse
            && let Some(script) = self.script.take_if(|script| may_wait_across_partitions(script))
        {
            self.span(cx, redis, script, Vec::new());
            return Some(Box::new(self));
        }
        match (Rerun::of(&fault).cloned(), self.script.take()) {
            // The commands of a run are refused, and then run alone.
            (Some(Rerun::CannotList), Some(mut script)) if !script.is_run() => {
                if listing::needs_cut(cx.view, &script, &self.request) {
                    return Box::new(self).find_cut(cx, script);
                }
                listing::attach_empty(cx, &mut script);
                return Box::new(self).rerun(cx, redis, script);
            }
            (None, Some(script)) if fault == Fault::KeyInUse && self.cut.is_some() => {
                return Box::new(self).find_cut(cx, script);
            }
            (Some(Rerun::Unlisted(gap)), Some(script)) => {
                return Box::new(self).list(cx, script, gap);
            }
            (_, script) => self.script = script,
        }
        let Self { origin, request, deadline, notices, script, .. } = self;
        let Some((mut transaction, channels)) = script.zip(receivers::uncounted(&fault)) else {
            return cx.abort(origin, fault);
        };
        transaction.listing.take_if(|_| self.cut.is_some());
        ReceiversOp { origin, request, deadline, transaction, channels }.begin(cx, redis, notices);
        None
    }

    /// Begins to fill a gap in the listing of a script.
    fn list(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        script: Transaction,
        gap: Gap,
    ) -> Next<Self> {
        let deadline = self.listing_deadline();
        self.scan(cx, Box::new(Scanner::new(script, gap, deadline)))
    }

    fn listing_deadline(&mut self) -> Deadline {
        let is_chosen = self.request.is_timeout_chosen;
        let first = if is_chosen { self.deadline } else { self.deadline.for_large_script() };
        *self.listing_deadline.get_or_insert(first)
    }

    fn find_cut(mut self: Box<Self>, cx: &mut Context<'_>, script: Transaction) -> Next<Self> {
        let now = cx.now.mono;
        let left_ms = self.listing_deadline().left_ms(now).min(SCAN_TIMEOUT_MS);
        let (count, since) = self.cuts.get_or_insert((0, now));
        *count += 1;
        let is_slow = now.ms_since(*since) >= SPANNING_TIMEOUT_MS;
        if left_ms == 0 || *count > if is_slow { SLOW_CUTS_MAX } else { CUTS_MAX } {
            let problem = String::from("other clients kept writing while the script listed keys");
            return cx.abort(self.origin, cut::refusal(problem));
        }
        let (origin, wanted) =
            (cx.origin_of(self.id, LISTING), (&[script.bucket.id()][..], *since));
        CutOp::begin_for_transaction(cx, origin, wanted, (left_ms, false));
        (self.cut, self.stage) = (None, Stage::Cutting(script));
        Some(self)
    }

    fn on_cut(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        reply: Reply,
    ) -> Next<Self> {
        let Stage::Cutting(mut script) = std::mem::replace(&mut self.stage, Stage::Spanning) else {
            unreachable!("the caller matched the stage")
        };
        let Reply::Count(cursor) = reply else { return cx.finish(self.origin, reply) };
        self.cut = cx.cuts.take(script.bucket.id(), Token(cursor));
        if self.cut.is_none() {
            return self.find_cut(cx, script);
        }
        if script.keys.is_empty() {
            // Any key makes it a transaction across partitions, which confirms the cut.
            script.keys.push(script.bucket.key(bytes::Bytes::new()));
        }
        listing::attach_empty(cx, &mut script);
        self.rerun(cx, redis, script)
    }

    fn scan(mut self: Box<Self>, cx: &mut Context<'_>, scanner: Box<Scanner>) -> Next<Self> {
        if let Some(cut) = &self.cut {
            cut::extend_pause(cx, cut);
        }
        if let Err(fault) = scanner.ask(cx, cx.origin_of(self.id, LISTING), &self.request) {
            return cx.abort(self.origin, fault);
        }
        self.stage = Stage::Listing(scanner);
        Some(self)
    }

    fn on_listed(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        reply: Reply,
    ) -> Next<Self> {
        let Stage::Listing(mut scanner) = std::mem::replace(&mut self.stage, Stage::Spanning)
        else {
            unreachable!("the caller matched the stage")
        };
        match scanner.on_reply(cx, reply) {
            Ok(true) => self.rerun(cx, redis, scanner.finish()),
            Ok(false) => self.scan(cx, scanner),
            Err(fault) => cx.abort(self.origin, fault),
        }
    }

    /// Runs a script with its listing, which never leaves this shard.
    fn rerun(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        script: Transaction,
    ) -> Next<Self> {
        if !script.keys.is_empty() {
            self.span(cx, redis, script, Vec::new());
            return Some(self);
        }
        self.deadline = self.deadline.for_next_round(&self.request, cx.now.mono, 0);
        self.stage = Stage::Preparing(Preparation::new(script));
        self.prepare(cx, redis)
    }

    fn on_timer(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis) -> Next<Self> {
        if matches!(self.stage, Stage::Preparing(_)) {
            return self.prepare(cx, redis);
        }
        let request_id = self.request.request_id.unwrap_or_else(|| cx.new_request_id());
        let detail = String::from("the transaction was not confirmed in time");
        cx.abort(self.origin, Fault::OutcomeUnknown { request_id, detail })
    }

    /// Goes on with a transaction in a convergent bucket.
    fn merge(mut self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis) -> Next<Self> {
        let Stage::Merging(block) = &mut self.stage else { unreachable!("the caller matched it") };
        self.request.left_ms = self.deadline.left_ms(cx.now.mono);
        let origin_of = |cx: &Context<'_>, index| cx.origin_of(self.id, FIRST_OF_BLOCK + index);
        match block.advance(cx, &self.request, origin_of) {
            Some(Ok(result)) => self.publish(cx, redis, result),
            Some(Err(fault)) => cx.abort(self.origin, fault),
            None => Some(self),
        }
    }

    /// Runs the transaction, or waits until the shard has time for it.
    fn prepare(mut self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis) -> Next<Self> {
        let Stage::Preparing(mut preparation) =
            std::mem::replace(&mut self.stage, Stage::Committing(None))
        else {
            unreachable!("the caller matched the stage")
        };
        if self.deadline.left_ms(cx.now.mono) == 0 {
            return cx.abort(self.origin, Fault::TimedOut);
        }
        preparation.resume = cx.turn_budget.is_spent(cx.now.mono).then(|| cx.now.mono.plus_ms(1));
        if preparation.resume.is_some() {
            self.stage = Stage::Preparing(preparation);
            return Some(self);
        }
        match self.run_here(cx, redis, preparation.transaction) {
            Ok(None) => Some(self),
            Ok(Some(result)) => self.publish(cx, redis, result),
            Err(fault) => self.fail(cx, redis, fault),
        }
    }

    /// Runs the transaction, and starts the batch of its writes. If there are no writes, returns
    /// the result.
    fn run_here(
        &mut self,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        transaction: Transaction,
    ) -> Result<Option<Evaluated>, Fault> {
        let environment = Environment::new(&transaction, cx.now.unix_ms, cx.random.random());
        let time_us = cx.clocks.script_time_us(cx.now, transaction.statements.len());
        let environment = Environment { time_us, ..environment };
        let mut keyspace =
            Keyspace::new(environment, transaction.keys.iter().map(|key| (key, None)))
                .with_budget(BulkBudget::new(cx.node_memory(), true));
        let value = eval::run(&mut keyspace, &transaction);
        cx.turn_budget.spend(cx.now.mono, keyspace.steps());
        let value = match value {
            Ok(value) => value,
            Err(stop) => return self.on_stop(cx, redis, transaction, stop).map(|()| None),
        };
        let result = Evaluated { published: keyspace.take_published(), ..Evaluated::of(value) };
        let mut items = Vec::new();
        for (key, effect) in keyspace.into_effects() {
            match effect {
                Effect::Store { payload, expiry_ms, .. } => {
                    let expiry = if expiry_ms == 0 { Expiry::Never } else { Expiry::At(expiry_ms) };
                    items.push(Item { key, value: payload, expiry });
                }
                Effect::StoreInPages { .. } => unreachable!("only a leader has pages"),
                // The key's expiry has passed since the plan. An expired value deletes the key.
                Effect::Delete { .. } => {
                    items.push(Item { expiry: Expiry::At(1), ..Item::new(key, "") });
                }
            }
        }
        if items.is_empty() {
            return Ok(Some(result));
        }
        debug_assert_ne!(transaction.impact, Impact::Reads, "only writes change keys");
        let request = self.request(cx, Op::Batch { items, kind: BatchKind::Any });
        batch::begin(cx, cx.origin_of(self.id, COMMIT), request)?;
        self.stage = Stage::Committing(Some(result));
        Ok(None)
    }

    /// Hands on a transaction that could not finish here.
    fn on_stop(
        &mut self,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        mut transaction: Transaction,
        stop: Stop,
    ) -> Result<(), Fault> {
        let layout = cx.view.layout().expect("the transaction began with a layout");
        match stop {
            Stop::Aborted(fault) => {
                self.script = Some(transaction);
                Err(fault)
            }
            Stop::Cold => unreachable!("a batch looks into no collection"),
            // A retry of the script could begin with another key, and so miss the first result.
            Stop::Missing(_) if self.request.request_id.is_some() && layout.partitions > 1 => {
                Err(Fault::NotSupported {
                    what: String::from("a request id on a script that declares none of its keys"),
                    instead: String::from("declare one in KEYS, or send it without an id"),
                })
            }
            Stop::Unlisted if cx.view.has_primary() => {
                // Any key routes the transaction to the primary.
                transaction.keys.push(transaction.bucket.key(bytes::Bytes::new()));
                self.submit(cx, transaction)
            }
            Stop::Unlisted => {
                self.script = Some(transaction);
                Err(cannot_list())
            }
            Stop::Missing(keys) if transaction.listing.is_some() => {
                transaction.keys.push(keys[0].clone());
                self.span(cx, redis, transaction, keys);
                Ok(())
            }
            Stop::Missing(keys) => {
                add_missing_keys(&mut transaction, keys, layout.partitions)?;
                self.submit(cx, transaction)
            }
        }
    }

    /// Sends the transaction to the log of its partition.
    fn submit(&mut self, cx: &mut Context<'_>, transaction: Transaction) -> Result<(), Fault> {
        self.script = transaction.has_script.then(|| transaction.clone());
        let op = Op::Conditional(Box::new(Command::Transaction(transaction)));
        log_requests::submit_keyed(cx, cx.origin_of(self.id, COMMIT), self.request(cx, op))
    }

    /// Sends the messages and the new scripts of a committed transaction, and then replies.
    fn publish(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        mut result: Evaluated,
    ) -> Next<Self> {
        result.is_confined = self.is_confined;
        if self.is_traced {
            trace::extract(&mut result);
        }
        let published = std::mem::take(&mut result.published).into_iter();
        let published = published.map(|(channel, message)| Notice::Publish { channel, message });
        let notices: Vec<Notice> = published.chain(self.notices.drain(..)).collect();
        if !notices.is_empty() {
            let broadcast = Broadcast { scope: Scope::Cluster, notices };
            self.request.left_ms = self.deadline.left_ms(cx.now.mono).max(GRACE_MS);
            let origin = cx.origin_of(self.id, BROADCAST);
            if redis.broadcast(cx, origin, broadcast, &self.request).is_ok() {
                self.stage = Stage::Publishing(result);
                return Some(self);
            }
        }
        cx.finish(self.origin, result.into_reply())
    }

    /// A request with the client's options and the remaining timeout.
    fn request(&self, cx: &Context<'_>, op: Op) -> Request {
        let left_ms = self.deadline.left_ms(cx.now.mono);
        Request { op, left_ms, ..self.request.clone() }
    }
}
