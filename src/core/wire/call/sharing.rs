//! Which calls can share a commit with their neighbours in a pipeline, and as which commands.

use super::{Answer, Call, One, Work};
use crate::api::transaction::{Impact, Statement};
use crate::api::{
    Command, Consistency, Expiry, OnlyIf, Op, PlacedBucket, Reply, Request, Transaction,
    WriteContext, Written,
};
use crate::causality::{Dot, encode_context};
use crate::cluster::{Layout, View};
use crate::hash::{Key, PartitionId};
use crate::limits::RUN_COMMANDS_MAX;
use crate::redis::Arguments;
use crate::shard::is_spanning_script;
use crate::shard::may_share_log;
use crate::wire::check;

/// In a single-partition bucket a connection has one run in flight, so that may be longer.
const ORDERED_RUN_COMMANDS_MAX: usize = 4 * RUN_COMMANDS_MAX;
/// A TTL that the evaluator is sure to accept, in milliseconds.
const SHARED_TTL_MS_MAX: u64 = 1 << 40;

/// The terms on which a call can be part of a run.
#[derive(Clone, Copy, Debug)]
pub(in crate::wire) struct Share {
    pub(in crate::wire) target: Target,
    pub(in crate::wire) role: Role,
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
    pub(in crate::wire) chosen_timeout_ms: Option<u32>,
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
    Set,
    Read,
    /// A read whose level or bucket rules out the log, unless it needs the pages of a collection.
    PageRead,
    Write,
    /// A SET of newline-JSON, whose reply names the version that it wrote.
    VersionedSet,
    Script,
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

    /// `None` if the log might not do what its request does.
    pub(in crate::wire) fn share(&self, view: &View, is_ordered: bool) -> Option<Share> {
        let [request] = self.requests() else { return None };
        let is_ordinary = self.asked.is_none()
            && !self.is_exclusive()
            && request.request_id.is_none()
            && request.session.is_none()
            && request.r.or(request.w).is_none();
        let layout = view.layout.as_deref().filter(|_| is_ordinary)?;
        let (key, mut role) = match &self.answer {
            _ if is_ordered => (self.shared_keys().next()?, self.ordered_role(request)?),
            Answer::Resp(answer) if answer.is_standard() => self.role(&request.op, layout)?,
            Answer::Resp(_) | Answer::Json(_) | Answer::Silence => return None,
        };
        let partition = key.token.partition(layout.partitions);
        if !is_ordered && !may_share_log(request, key, layout, view) {
            role = (role == Role::Read).then_some(Role::PageRead)?;
        }
        let may_span = is_ordered && role != Role::VersionedSet
            || role == Role::Script
                && self.transaction().is_some_and(|it| it.spans(layout.partitions));
        let target = Target {
            bucket: layout.placed(key.bucket),
            partition: (!may_span).then_some(partition),
            level: (!request.by_policy).then_some(request.level),
            chosen_timeout_ms: request.is_timeout_chosen.then_some(request.left_ms),
        };
        let is_long = is_ordered && target.bucket.is_single_partition();
        let commands_max = if is_long { ORDERED_RUN_COMMANDS_MAX } else { RUN_COMMANDS_MAX };
        (!layout.is_convergent(key.bucket)).then_some(Share { target, role, commands_max })
    }

    /// Its role in a bucket whose every request uses the log.
    fn ordered_role(&self, request: &Request) -> Option<Role> {
        let plain = if request.op.is_write() { Role::Write } else { Role::Read };
        if let Some(it) = self.transaction() {
            let role = if it.has_script { Role::Script } else { plain };
            (it.watched.is_empty() && it.scope.is_none()).then_some(role)
        } else if let (Answer::Json(_), Op::Put { context, expiry, .. }) =
            (&self.answer, &request.op)
        {
            let is_blind = !request.previous
                && *context == WriteContext::Known
                && matches!(expiry, Expiry::Never | Expiry::After(1..=SHARED_TTL_MS_MAX));
            is_blind.then_some(Role::VersionedSet)
        } else {
            self.original.is_some().then_some(plain)
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "a new request is safe if it runs alone")]
    fn role<'a>(&self, op: &'a Op, layout: &Layout) -> Option<(&'a Key, Role)> {
        use Expiry::{After, Never};
        Some(match op {
            Op::Get { key } if self.transaction().is_some() => (key, Role::Read),
            Op::Get { key } => (key, Role::Get),
            Op::Put { key, context: WriteContext::Known, expiry: Never | After(1..), .. } => {
                (key, Role::Set)
            }
            Op::Delete { key, context: WriteContext::Known } => (key, Role::Write),
            Op::Expire { key, expiry: After(1..), only_if } if *only_if == OnlyIf::default() => {
                (key, Role::Write)
            }
            Op::Conditional(command) => match &**command {
                Command::Increment { key, .. } => (key, Role::Write),
                Command::Transaction(it)
                    if it.watched.is_empty()
                        && it.scope.is_none()
                        && (!it.spans(layout.partitions) || is_spanning_script(it, layout)) =>
                {
                    (it.keys.first()?, if it.has_script { Role::Script } else { Role::Write })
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

    /// The keys of a call that has a [`Share`].
    pub(in crate::wire) fn shared_keys(&self) -> impl Iterator<Item = &Key> {
        let op = &self.requests().first().expect("it has not been sent").op;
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
        self.work = Work::One(One::Has(Box::new(reply)));
        if let Answer::Resp(answer) = &mut self.answer {
            answer.expect_evaluated();
        }
    }
}

/// The reply to a [`Role::VersionedSet`] that made this event in a run.
pub(in crate::wire) fn versioned_reply(
    (partition, dot): (PartitionId, Dot),
    run: &Written,
) -> Reply {
    let context = encode_context(partition, &[dot].into_iter().collect()).into();
    Reply::Written(Written { dot, context, siblings: 1, ..run.clone() })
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
