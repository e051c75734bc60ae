//! Group commit for transactions across partitions that have a key in common.
//!
//! Such transactions would take turns on that key, each with a two-phase commit. So while one is
//! under way, those that arrive at its shard form a *group*, which then runs as one transaction
//! (`spanning/group.rs`). The groups of different shards take turns at the key's leader.

use std::collections::BTreeMap;

use super::Redis;
use crate::api::size::Size;
use crate::api::{Consistency, Request};
use crate::hash::{BucketId, Key, Token};
use crate::limits::{GROUP_KEYS_MAX, GROUP_MEMBERS_MAX, RUN_BYTES_MAX};
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::features::spanning::{Group, Member};
use crate::shard::protocol::{Message, Origin, Seq};
use crate::time::Mono;

/// The longest that a group waits for the one before it, in milliseconds.
const WAIT_MS_MAX: u64 = 1_000;
/// A group's keys stay locked for a round after its reply, so the next group loses little by
/// waiting for that group's clients. It waits for the time that they took divided by this number,
/// up to a limit.
const LINGER_DIVISOR: u64 = 8;
const LINGER_MS_MAX: u64 = 20;

/// The newest group that wants each key.
pub(super) type Lines = BTreeMap<(Token, Terms), OperationId>;

/// The options that the members of a group have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Terms {
    bucket: Option<BucketId>,
    consistency: (Consistency, Option<u8>, Option<u8>),
    /// A chosen timeout, rounded up to a power of two. A group has the time of its most hurried
    /// member.
    timeout_ms: Option<u32>,
}

#[derive(Debug)]
struct GroupOp {
    id: OperationId,
    terms: Terms,
    members: Vec<Member>,
    /// The keys for which the group is entered in [`Lines`].
    tokens: Vec<Token>,
    /// The keys and bytes of the members.
    size: Size,
    /// The groups that wait for this one.
    followers: Vec<OperationId>,
    stage: GroupStage,
}

#[derive(Clone, Copy, Debug)]
enum GroupStage {
    Gathering {
        until: Mono,
    },
    /// `only` is the origin of a member that has the group to itself.
    Running {
        since: Mono,
        only: Option<Origin>,
    },
}

impl Redis {
    /// Starts a request across partitions, or lets it wait for others that want one of its keys.
    /// A script is expected to use the keys in `guesses`.
    pub(crate) fn span(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        guesses: Vec<Key>,
    ) {
        let member = Member::new(cx.now.mono, origin, request, guesses);
        if may_share(&member) {
            join(cx, &mut self.groups, member);
        } else {
            member.begin_alone(cx);
        }
    }
}

/// Readers need no commit, and a session needs the events of its own keys.
fn may_share(member: &Member) -> bool {
    if planted(Bug::CommitsNotShared) {
        return false;
    }
    member.command.is_write()
        && member.request.session.is_none()
        && member.transaction().is_none_or(|own| own.relocation.is_none() && own.listing.is_none())
        && fits(Size::default(), member).is_some()
}

/// The size of a group with one more member, unless that is too much.
fn fits(size: Size, member: &Member) -> Option<Size> {
    let keys = size.keys + member.keys().count();
    let bytes = size.bytes + Size::of_command(&member.command).bytes;
    (keys <= GROUP_KEYS_MAX && bytes <= RUN_BYTES_MAX).then_some(Size { keys, bytes, ..size })
}

/// Adds a member to a group that is gathering for one of its keys, or else opens a group.
fn join(cx: &mut Context<'_>, lines: &mut Lines, mut member: Member) {
    let (terms, now) = (Terms::of(&member), cx.now.mono);
    let mut rivals = BTreeMap::new();
    for key in member.keys() {
        if let Some(&id) = lines.get(&(key.token, terms)) {
            rivals.entry(id).or_insert_with(|| key.clone());
        }
    }
    let mut ahead = None;
    for (id, key) in rivals {
        let mut group = cx.operations.take_as::<GroupOp>(id).expect("a group in line is waiting");
        if matches!(group.stage, GroupStage::Gathering { .. }) {
            if group.accepts(&member) {
                member.guesses.extend(group.members.is_empty().then_some(key));
                group.add(lines, member);
                return cx.wait(id, Some(group));
            }
            group.stage = GroupStage::Gathering { until: now };
        }
        cx.wait(id, Some(group));
        ahead = Some((id, key));
    }
    let wait_ms = terms.timeout_ms.map_or(WAIT_MS_MAX, |ms| WAIT_MS_MAX.min(u64::from(ms) / 8));
    let mut group = GroupOp::new(cx, terms, now.plus_ms(wait_ms));
    let Some((ahead, key)) = ahead else {
        group.add(lines, member);
        return cx.start(group.id, group, |group, cx| group.run(cx, lines));
    };
    member.guesses.push(key);
    group.add(lines, member);
    let mut leader = cx.operations.take_as::<GroupOp>(ahead).expect("it was put back");
    leader.followers.push(group.id);
    cx.wait(ahead, Some(leader));
    cx.wait(group.id, Some(group));
}

impl Terms {
    fn of(Member { request, command, .. }: &Member) -> Self {
        Self {
            bucket: command.bucket(),
            consistency: (request.level, request.r, request.w),
            timeout_ms: request.is_timeout_chosen.then(|| request.left_ms.next_power_of_two()),
        }
    }
}

impl Operation for GroupOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        // A transaction always answers in time.
        if let GroupStage::Gathering { until } = self.stage { until } else { Mono(u64::MAX) }
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        match (self.stage, event) {
            (GroupStage::Gathering { .. }, Event::Timer) => self.run(cx, &mut redis.groups),
            (
                GroupStage::Running { since, only },
                Event::Answer(by, Message::ForwardReply { reply, .. }),
            ) if cx.view.is_me(by.from) => {
                if let Some(origin) = only {
                    cx.answer(origin, Seq(0), *reply);
                }
                self.end(cx, &mut redis.groups, since, only.is_none())
            }
            _ => Some(self),
        }
    }
}

impl GroupOp {
    fn new(cx: &mut Context<'_>, terms: Terms, until: Mono) -> Box<Self> {
        let (id, stage) = (cx.operations.open(), GroupStage::Gathering { until });
        let (members, tokens, followers) = (Vec::new(), Vec::new(), Vec::new());
        Box::new(Self { id, terms, members, tokens, size: Size::default(), followers, stage })
    }

    fn accepts(&self, member: &Member) -> bool {
        let is_new = |id| self.members.iter().all(|other| other.id() != Some(id));
        self.members.len() < GROUP_MEMBERS_MAX
            && fits(self.size, member).is_some()
            && member.id().is_none_or(is_new)
    }

    fn add(&mut self, lines: &mut Lines, member: Member) {
        if self.members.is_empty() {
            self.leave(lines);
        }
        for key in member.keys() {
            if lines.insert((key.token, self.terms), self.id) != Some(self.id) {
                self.tokens.push(key.token);
            }
        }
        self.size = fits(self.size, &member).unwrap_or(Size { keys: GROUP_KEYS_MAX, ..self.size });
        self.members.push(member);
    }

    fn run(mut self: Box<Self>, cx: &mut Context<'_>, lines: &mut Lines) -> Next<Self> {
        let (mut members, done) = (std::mem::take(&mut self.members), cx.origin_of(self.id, 0));
        let mut only = None;
        if members.len() > 1 {
            Group::begin(cx, done, members);
        } else if let Some(mut member) = members.pop() {
            only = Some(std::mem::replace(&mut member.origin, done));
            member.begin_alone(cx);
        } else {
            // An empty group accepts anyone, so it has no followers.
            self.leave(lines);
            return None;
        }
        self.stage = GroupStage::Running { since: cx.now.mono, only };
        Some(self)
    }

    /// Sets when the next groups begin. If there is none and the commit `was_shared`, this group
    /// gathers again. So a client that had its keys to itself never waits.
    fn end(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        lines: &mut Lines,
        since: Mono,
        was_shared: bool,
    ) -> Next<Self> {
        let now = cx.now.mono;
        let due = now.plus_ms((now.ms_since(since) / LINGER_DIVISOR).min(LINGER_MS_MAX));
        if was_shared && self.followers.is_empty() {
            (self.stage, self.size) = (GroupStage::Gathering { until: due }, Size::default());
            return Some(self);
        }
        for &id in &self.followers {
            let Some(mut next) = cx.operations.take_as::<Self>(id) else { continue };
            if let GroupStage::Gathering { until } = &mut next.stage {
                *until = due.min(*until);
            }
            cx.wait(id, Some(next));
        }
        self.leave(lines);
        None
    }

    fn leave(&mut self, lines: &mut Lines) {
        for place in self.tokens.drain(..).map(|token| (token, self.terms)) {
            if lines.get(&place) == Some(&self.id) {
                lines.remove(&place);
            }
        }
    }
}
