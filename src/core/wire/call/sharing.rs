//! Which calls can share a commit with their neighbours in a pipeline, and as which commands.

use super::{Answer, Call, One, Work};
use crate::api::transaction::{Impact, Statement};
use crate::api::{
    Command, Condition, Consistency, Expiry, OnlyIf, Op, PlacedBucket, Reply, Request, Transaction,
    WriteContext,
};
use crate::causality::SessionPart;
use crate::cluster::{Layout, View};
use crate::hash::{Key, PartitionId};
use crate::limits::RUN_COMMANDS_MAX;
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Evaluated, Value};
use crate::shard::{Order, is_spanning_script, may_share_log};
use crate::wire::check;

/// The longest run that needs no transaction across partitions, if a connection has only one run in
/// flight.
const ORDERED_RUN_COMMANDS_MAX: usize = 4 * RUN_COMMANDS_MAX;
/// A TTL that the evaluator is sure to accept, in milliseconds.
const SHARED_TTL_MS_MAX: u64 = 1 << 40;

/// The terms on which a call can be part of a run.
#[derive(Clone, Copy, Debug)]
pub(in crate::wire) struct Share {
    pub(in crate::wire) target: Target,
    pub(in crate::wire) role: Role,
    /// Whether a Redis transaction cannot stand in for its request.
    pub(in crate::wire) needs_own_request: bool,
    /// The longest run that it may begin.
    pub(in crate::wire) commands_max: usize,
}

/// What all calls of a run have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::wire) struct Target {
    pub(in crate::wire) bucket: PlacedBucket,
    /// `None` = the run may span partitions.
    pub(in crate::wire) partition: Option<PartitionId>,
    /// `None` = that of the bucket.
    pub(in crate::wire) level: Option<Consistency>,
    /// `r` and `w`.
    pub(in crate::wire) numbers: [Option<u8>; 2],
    pub(in crate::wire) chosen_timeout_ms: Option<u32>,
    pub(in crate::wire) has_session: bool,
}

/// A Redis command as its client sent it.
#[derive(Debug)]
pub(super) struct Original {
    statement: Statement,
    value_bytes_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::wire) enum Role {
    Get,
    /// A `SET` with at most `EX` or `PX`, and without a request id.
    Set,
    /// Any other command that is answered from plain reads.
    Read,
    /// A read whose level or bucket rules out the log, unless it needs the pages of a collection.
    PageRead,
    /// Any other command without a script. It may also only read.
    Write,
    Script,
}

impl Role {
    pub(in crate::wire) fn is_plain_read(self) -> bool {
        matches!(self, Self::Get | Self::Read | Self::PageRead)
    }
}

impl Call {
    /// Keeps its command, so that the evaluator can stand in for any request.
    pub(in crate::wire) fn keep_original(
        &mut self,
        arguments: Arguments<'_>,
        value_bytes_max: usize,
    ) {
        let (frame, marks) = (arguments.frame.clone(), arguments.marks.into());
        let statement = Statement { frame, marks, script: None };
        self.original = Some(Box::new(Original { statement, value_bytes_max }));
    }

    /// `None` if a run might not do what its request does.
    pub(in crate::wire) fn share(&self, view: &View, order: Order) -> Option<Share> {
        let (request, layout) = (self.requests().first()?, view.layout.as_deref()?);
        let key = self.shared_keys().next().filter(|key| !layout.is_convergent(key.bucket))?;
        let partition = key.token.partition(layout.partitions);
        let (role, needs_own_request) = if order == Order::ByKey {
            (self.role_by_key(key, layout, view)?, false)
        } else {
            self.ordered_role(layout)?
        };
        let limit = layout.buckets.policy(key.bucket).and_then(|policy| policy.value_bytes_max);
        if let (Op::Put { value, .. }, Some(limit)) = (&request.op, limit)
            && check::length(value.len()) > u64::from(limit)
        {
            return None;
        }
        let may_span = order != Order::ByKey
            || role == Role::Script
                && self.transaction().is_some_and(|it| it.spans(layout.partitions));
        let target = Target {
            bucket: layout.placed(key.bucket),
            partition: (!may_span).then_some(partition),
            level: (!request.by_policy).then_some(request.level),
            numbers: [request.r, request.w],
            chosen_timeout_ms: request.is_timeout_chosen.then_some(request.left_ms),
            has_session: request.session.is_some(),
        };
        let is_long =
            order != Order::ByKey && (role == Role::Set || target.bucket.is_single_partition());
        let commands_max = if is_long { ORDERED_RUN_COMMANDS_MAX } else { RUN_COMMANDS_MAX };
        Some(Share { target, role, needs_own_request, commands_max })
    }

    /// Its role among calls that are ordered only by their keys.
    fn role_by_key(&self, key: &Key, layout: &Layout, view: &View) -> Option<Role> {
        let [request] = self.requests() else { return None };
        let is_ordinary = self.asked.is_none()
            && !self.is_exclusive()
            && request.request_id.is_none()
            && request.session.is_none()
            && request.r.or(request.w).is_none();
        let stays_in_partition = self
            .transaction()
            .is_none_or(|it| !it.spans(layout.partitions) || is_spanning_script(it, layout));
        let role = self.standard_role().filter(|_| is_ordinary && stays_in_partition)?;
        if may_share_log(request, key, layout, view) {
            return Some(role);
        }
        (role == Role::Read).then_some(Role::PageRead)
    }

    /// Its role among ordered calls, and whether it needs its own request.
    fn ordered_role(&self, layout: &Layout) -> Option<(Role, bool)> {
        let request = self.requests().first()?;
        let fits_session = |request: &Request| {
            request.session.as_deref().is_none_or(|it| may_use_log(it, &request.op, layout))
        };
        if !self.requests().iter().all(fits_session) {
            return None;
        }
        let plain = if matches!(request.op, Op::Get { .. }) { Role::Read } else { Role::Write };
        let role = match self.transaction() {
            Some(it) if !it.watched.is_empty() || it.scope.is_some() => return None,
            Some(it) if it.has_script => Some(Role::Script),
            Some(_) => Some(plain),
            None => self.standard_role().or(self.original.is_some().then_some(plain)),
        };
        let is_statement = matches!(self.answer, Answer::Resp(_)) && request.request_id.is_none();
        match role.filter(|_| is_statement) {
            Some(role) if request.session.is_none() => Some((role, false)),
            Some(role) => self.may_be_member().then_some((role, true)),
            None => (self.may_be_member() && self.has_typed_request()).then_some((plain, true)),
        }
    }

    /// Whether it can be in a run of requests, which has no scripts and publishes nothing.
    pub(in crate::wire) fn may_be_member(&self) -> bool {
        self.transaction().is_none_or(|it| !it.has_script && !it.has_publish)
    }

    /// Whether a run of requests can take its request as it is.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a new request is safe if it runs alone")]
    fn has_typed_request(&self) -> bool {
        let request = match self.requests() {
            [request] => request,
            all => return all.iter().all(|it| matches!(it.op, Op::Get { .. })),
        };
        match &request.op {
            Op::Get { .. } => self.answer.shown().is_none_or(|shown| !shown.has_losers),
            // A retry would take the plain path, and not find a result in the log.
            Op::Put { context: WriteContext::Known, .. } | Op::Batch { .. } => {
                request.request_id.is_none()
            }
            Op::Delete { context: WriteContext::Known, .. } | Op::Expire { .. } => true,
            Op::Conditional(command) => match &**command {
                Command::Set { condition, .. }
                | Command::SetCollection { condition, .. }
                | Command::Delete { condition, .. } => !matches!(condition, Condition::Version(_)),
                Command::Increment { .. }
                | Command::IncrementFloat { .. }
                | Command::Append { .. }
                | Command::GetMany { .. }
                | Command::DeleteMany { .. }
                | Command::Transaction(_) => true,
                _ => false,
            },
            _ => false,
        }
    }

    /// The role of a Redis command that a run can rebuild from its only request.
    fn standard_role(&self) -> Option<Role> {
        let ([request], Answer::Resp(answer)) = (self.requests(), &self.answer) else {
            return None;
        };
        self.role(&request.op).filter(|_| answer.is_standard())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "a new request is safe if it runs alone")]
    fn role(&self, op: &Op) -> Option<Role> {
        use Expiry::{After, Never};
        Some(match op {
            Op::Get { .. } if self.transaction().is_some() => Role::Read,
            Op::Get { .. } => Role::Get,
            Op::Put {
                context: WriteContext::Known,
                expiry: Never | After(1..=SHARED_TTL_MS_MAX),
                ..
            } => Role::Set,
            Op::Delete { context: WriteContext::Known, .. } => Role::Write,
            Op::Expire { expiry: After(1..), only_if, .. } if *only_if == OnlyIf::default() => {
                Role::Write
            }
            Op::Conditional(command) => match &**command {
                Command::Increment { .. } => Role::Write,
                Command::Transaction(it) if it.watched.is_empty() && it.scope.is_none() => {
                    if it.has_script { Role::Script } else { Role::Write }
                }
                _ => return None,
            },
            _ => return None,
        })
    }

    /// The transaction that it sends, or that it runs on its reads.
    pub(in crate::wire) fn transaction(&self) -> Option<&Transaction> {
        if let Work::Many(many) = &self.work {
            return many.transaction.as_ref();
        }
        let Op::Conditional(command) = &self.requests().first()?.op else { return None };
        if let Command::Transaction(transaction) = &**command { Some(transaction) } else { None }
    }

    /// The keys of the requests that it has not sent.
    pub(in crate::wire) fn shared_keys(&self) -> impl Iterator<Item = &Key> {
        self.requests().iter().flat_map(|Request { op, .. }| {
            let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
            let keys = if let Op::Conditional(command) = op
                && let Command::GetMany { keys }
                | Command::DeleteMany { keys }
                | Command::Transaction(Transaction { keys, .. }) = &**command
            {
                keys.as_slice()
            } else {
                op.key().map_or(&[][..], std::slice::from_ref)
            };
            keys.iter().chain(items.iter().map(|item| &item.key))
        })
    }

    /// The request that stands for it in a run of requests.
    pub(in crate::wire) fn member_request(&self, bucket: PlacedBucket) -> Request {
        let first = self.requests().first().expect("it has not been sent");
        let command = if self.is_evaluated_in_run() {
            let mut own = Builder::new(bucket).into_single(usize::MAX);
            self.add_to(&mut own);
            own.is_block = self.transaction().is_some_and(|it| it.is_block);
            own.keys.sort_unstable();
            own.keys.dedup();
            Command::Transaction(own)
        } else if self.requests().len() > 1 {
            Command::GetMany { keys: self.shared_keys().cloned().collect() }
        } else {
            return first.clone();
        };
        Request { op: Op::Conditional(Box::new(command)), ..first.clone() }
    }

    /// Whether its member of a run of requests is made from its Redis command.
    pub(in crate::wire) fn is_evaluated_in_run(&self) -> bool {
        matches!(self.answer, Answer::Resp(_))
            && self.requests().first().is_some_and(|request| request.request_id.is_none())
            && (self.standard_role().is_some()
                || self.original.is_some()
                || self.transaction().is_some())
    }

    /// Appends the commands of a call that has a [`Share`] to the transaction of a run.
    pub(in crate::wire) fn add_to(&self, run: &mut Transaction) {
        run.keys.extend(self.shared_keys().cloned());
        if let Some(own) = self.transaction() {
            run.statements.extend_from_slice(&own.statements);
            run.impact = run.impact.max(own.impact);
            run.has_publish |= own.has_publish;
            run.has_script |= own.has_script;
            run.is_traced |= own.is_traced;
            run.value_bytes_max = run.value_bytes_max.min(own.value_bytes_max);
        } else if let Some(original) = &self.original {
            let arguments = Arguments::of(&original.statement, run.bucket);
            run.statements.push(Statement::new((0..arguments.len()).map(|it| arguments.at(it))));
            let writes = self.requests().iter().any(|request| request.op.is_write());
            run.impact = run.impact.max(if writes { Impact::Adds } else { Impact::Reads });
            run.value_bytes_max = run.value_bytes_max.min(check::length(original.value_bytes_max));
        } else {
            let request = self.requests().first().expect("it has not been sent");
            let (statement, impact) = statement(&request.op);
            run.statements.push(statement);
            run.impact = run.impact.max(impact);
        }
    }

    /// Takes its part of the reply to a run, in place of a reply to its own request.
    pub(in crate::wire) fn on_shared_reply(&mut self, reply: Reply) {
        if self.standard_role() == Some(Role::Get) {
            self.is_hit = Evaluated::in_reply(&reply).map(|result| result.value != Value::Null);
        }
        self.work = Work::One(One::Has(Box::new(reply)));
        if let Answer::Resp(answer) = &mut self.answer {
            answer.expect_evaluated();
        }
        // The result lists the events for a session.
        self.asked.iter_mut().for_each(Vec::clear);
    }

    /// Takes a reply from a run as if it were the reply to its own request.
    pub(in crate::wire) fn on_own_reply(&mut self, reply: Reply) {
        self.read_at_one_instant();
        let (slot, _) = self.next_request().expect("it has not been sent");
        self.on_reply(slot, reply);
    }
}

/// Whether the log meets what a session asks of an operation. The log reads a majority, which may
/// lack a plain write that the session has seen.
fn may_use_log(session: &SessionPart, op: &Op, layout: &Layout) -> bool {
    let is_decided = || {
        let seen = session.seen.clone().without_ring_epoch();
        seen.parts().all(|(actor, ..)| actor.is_log())
    };
    (session.ring.partitions == 0 || session.ring == layout.ring())
        && (op.is_write() || is_decided())
}

/// The command that does what a request with a [`Role`] does.
#[expect(clippy::wildcard_enum_match_arm, reason = "other requests have no role")]
fn statement(op: &Op) -> (Statement, Impact) {
    let of = |words: &[&[u8]]| Statement::new(words.iter());
    let mut digits = itoa::Buffer::new();
    match op {
        Op::Get { key } => (of(&[b"get", &key.bytes]), Impact::Reads),
        Op::Put { key, value, expiry: Expiry::After(ms), .. } => {
            (of(&[b"set", &key.bytes, value, b"px", digits.format(*ms).as_bytes()]), Impact::Adds)
        }
        Op::Put { key, value, .. } => (of(&[b"set", &key.bytes, value]), Impact::Adds),
        Op::Delete { key, .. } => (of(&[b"del", &key.bytes]), Impact::Removes),
        Op::Expire { key, expiry: Expiry::After(ms), .. } => {
            (of(&[b"pexpire", &key.bytes, digits.format(*ms).as_bytes()]), Impact::Adds)
        }
        Op::Conditional(command) if let Command::Increment { key, by } = &**command => {
            (of(&[b"incrby", &key.bytes, digits.format(*by).as_bytes()]), Impact::Adds)
        }
        _ => unreachable!("only requests with a role are shared"),
    }
}
