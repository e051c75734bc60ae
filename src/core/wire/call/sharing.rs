//! Which calls can share a commit with their neighbours in a pipeline, and as which commands.

use super::{Answer, Call, One, Work};
use crate::api::transaction::{Impact, Statement};
use crate::api::{
    Command, Concurrent, Consistency, Expiry, OnlyIf, Op, PlacedBucket, Reply, Request,
    Transaction, WriteContext,
};
use crate::cluster::{Layout, LayoutExt, LayoutSitesExt, View};
use crate::hash::{Key, PartitionId};
use crate::limits::RUN_COMMANDS_MAX;

/// The terms on which a call can be part of a run.
#[derive(Clone, Copy, Debug)]
pub(in crate::wire) struct Share {
    /// What all calls of a run have in common. No level = that of the bucket.
    pub(in crate::wire) target: (PlacedBucket, PartitionId, Option<Consistency>),
    pub(in crate::wire) role: Role,
    /// The longest run that it may begin.
    pub(in crate::wire) commands_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::wire) enum Role {
    Get,
    Set,
    Read,
    Write,
    Script,
}

impl Call {
    /// `None` if the log might not do what its request does.
    pub(in crate::wire) fn share(&self, view: &View) -> Option<Share> {
        let ([request], Answer::Resp(answer)) = (self.requests(), &self.answer) else {
            return None;
        };
        let is_ordinary = answer.is_standard()
            && self.asked.is_none()
            && !self.is_exclusive()
            && request.request_id.is_none()
            && request.session.is_none()
            && request.r.or(request.w).is_none();
        let layout = view.layout.as_deref().filter(|it| is_ordinary && it.has_level_4())?;
        let (key, role) = self.role(&request.op, layout)?;
        let partition = key.token.partition(layout.partitions);
        let uses_log = matches!(request.op, Op::Conditional(_));
        let may_use_log = || {
            has_majority_level(request, key, layout)
                && layout.replica_set(partition).iter().all(|&node| view.reaches(node))
        };
        let level = (!request.by_policy).then_some(request.level);
        let target = (layout.placed(key.bucket), partition, level);
        (!layout.is_convergent(key.bucket) && (uses_log || may_use_log())).then_some(Share {
            target,
            role,
            commands_max: RUN_COMMANDS_MAX,
        })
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
                        && !it.spans(layout.partitions) =>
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
    pub(in crate::wire) fn shared_keys(&self) -> &[Key] {
        let only = || self.requests().first()?.op.key().map(std::slice::from_ref);
        self.transaction().map(|it| it.keys.as_slice()).or_else(only).expect("it names a key")
    }

    /// Appends the commands of a call that has a [`Share`] to the transaction of a run.
    pub(in crate::wire) fn add_to(&self, run: &mut Transaction) {
        run.keys.extend_from_slice(self.shared_keys());
        if let Some(own) = self.transaction() {
            run.statements.extend_from_slice(&own.statements);
            run.impact = run.impact.max(own.impact);
            run.has_publish |= own.has_publish;
            run.has_script |= own.has_script;
            run.value_bytes_max = run.value_bytes_max.min(own.value_bytes_max);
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

/// Whether a plain request asks one majority of its replicas, and leaves no siblings to merge.
fn has_majority_level(request: &Request, key: &Key, layout: &Layout) -> bool {
    let policy = layout.buckets.policy_in_effect(key.bucket);
    let level = if request.by_policy { policy.consistency() } else { request.level };
    matches!(level, Consistency::Sloppy | Consistency::Quorum)
        && policy.numbers() == [None, None]
        && policy.view == Concurrent::Winner
        && layout.buckets.rule(key).is_none()
        && !layout.has_sites()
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
