//! Coordinating a write at a replica, in phases.
//!
//! | phase | does |
//! | --- | --- |
//! | `admit` | checks that this replica may lead the write, and classifies it as [`Admitted`] |
//! | `consult` | recognises a retry, and decides whether other replicas are asked first |
//! | `load` | reads the local versions, merges a pre-read into them, checks the sibling limits |
//! | `prepare` | gives the write its request id and its timestamp |
//! | `commit` | mints the dot, stores the record and replicates it |
//!
//! Only `commit` applies the write. An earlier phase may refuse it, or suspend it until a record or
//! another replica's answer arrives; a suspended write starts again at `admit`.

use std::mem;

use bytes::Bytes;

use super::inquiry::Inquiry;
use super::pre_read::{Asked, begin_pre_read};
use super::{
    Admission, Goal, Versions, convergent, decode, early, local_delete, missing_write, parts,
    pre_read, set_expiry,
};
use crate::api::collection::Kind;
use crate::api::convergent::Edit;
use crate::api::{
    Attempt, Consistency, ConvergentWrite, Deferral, Expiry, Fault, Op, Rejection, Request,
    RequestId, WriteContext,
};
use crate::causality::{Actor, CausalContext, Entry, Object, Overwrite, has_expired};
use crate::hash::Key;
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Fetch, fetch, log_requests};
use crate::shard::protocol::{Nack, Origin, Seq, Stamp, Standing, overloaded};
use crate::shard::replica::{
    Condition, Duty, Partition, Seen, Table, Write, WriteIdentity, identity,
};
use crate::shard::replication::dedup::late_writes::{self, dated, may_be_done};
use crate::shard::replication::dedup::{marker_limit, old_ids, outdated};
use crate::shard::view::{KeyPlacement, Path, Quorum, Routing, plan_at_leader};
use crate::time::Hlc;

/// A write that this replica may coordinate.
pub(super) struct Admitted {
    pub(super) origin: Origin,
    pub(super) place: KeyPlacement,
    /// The write quorum.
    pub(super) needed: usize,
    /// The versions that the write supersedes.
    seen: Seen,
    /// The write's request id, if the write can be retried.
    pub(super) identity: Option<WriteIdentity>,
    /// The result of an earlier attempt, if this replica remembers one.
    pub(super) done: Option<Stamp>,
    /// Whether concurrent values of its key outlive the winner.
    pub(super) keeps_losers: bool,
    pub(super) inquiry: Inquiry,
}

/// What a write needs from other replicas before it is applied.
enum Consult {
    /// Nothing, or nothing more.
    Nobody,
    /// Whether another replica has applied an earlier attempt.
    EarlierAttempts,
    /// The other replicas' versions of the key. Their answers also report an earlier attempt.
    Versions,
}

/// Coordinates a write. An error means that nothing was applied. A request that is done has
/// given up its key and value. `asked_at` is the timestamp from before the others were `asked`.
pub(crate) fn coordinate(
    cx: &mut Context<'_>,
    origin: Origin,
    place: KeyPlacement,
    request: &mut Request,
    asked: Asked,
    asked_at: Option<Hlc>,
) -> Result<Admission, Fault> {
    let Some(mut admitted) = admit(cx, origin, place, request)? else {
        return Ok(Admission::Blocked);
    };
    let routing = Routing { origin, place };
    if super::absent::answer_delete(cx, origin, &place, request) {
        return Ok(Admission::Done);
    }
    if ConvergentWrite::of(&request.op).is_some() {
        return convergent::coordinate(cx, &admitted, request, asked);
    }
    if let Seen::Context(context) = &admitted.seen
        && asked == Asked::Nothing
        && admitted.done.is_none()
        && missing_write::fetch(cx, routing, request, context)
    {
        return Ok(Admission::Asking);
    }
    if let Asked::Unordered(found) = &asked {
        admitted.seen = local_delete::seen(found, cx.now.unix_ms);
    }
    // Such a delete was checked before it waited for the log, and removes only what it found then.
    let was_checked = matches!(asked, Asked::Unordered(_));
    let (mut question, found) = consult(cx, &admitted, request, asked);
    let has_read = found.is_some();
    let goes_to_log = |cx: &mut Context<'_>, found: &Object| {
        matches!(request.op, Op::Delete { .. })
            && admitted.seen == Seen::All
            && admitted.done.is_none()
            && local_delete::goes_to_log(cx, routing, request, found)
    };
    // A wait for the disk would shorten the time that is left for the log.
    if found.as_ref().is_some_and(|found| goes_to_log(cx, found)) {
        return Ok(Admission::Done);
    }
    // Also before a pre-read: a write that this replica must refuse costs the others nothing.
    let Some(held) = load(cx, &admitted, request, found)? else {
        return Ok(Admission::Blocked);
    };
    if !was_checked {
        question = check_age(cx, &admitted, request, &held.object, question)?;
    }
    match question {
        Consult::EarlierAttempts => {
            return Ok(late_writes::check_other_replicas(cx, origin, place, request));
        }
        Consult::Versions => return begin_pre_read(cx, routing, request, admitted.inquiry),
        Consult::Nobody => {}
    }
    if goes_to_log(cx, &held.object) {
        return Ok(Admission::Done);
    }
    if matches!(request.op, Op::Expire { .. })
        && admitted.done.is_none()
        && let Some(winner) = held.object.live_winner(cx.now.unix_ms)
    {
        if plan_at_leader(request, cx.view, &held.object, cx.now.unix_ms, || false) == Path::Log {
            return log_requests::submit_keyed(cx, origin, request.clone())
                .map(|()| Admission::Done);
        }
        late_writes::check_late_expire(cx, &place, request, winner.hlc)?;
    }
    if request.attempt == Attempt::Again && needs_log(cx, &admitted, request, &held.object) {
        return log_requests::submit_keyed(cx, origin, request.clone()).map(|()| Admission::Done);
    }
    if request.previous && admitted.done.is_none() {
        require_string(&held.object, cx.now.unix_ms)?;
    }
    let (goal, write) = prepare(cx, admitted, request, &held.object, has_read, asked_at);
    commit(cx, &request.op, goal, write, held);
    Ok(Admission::Done)
}

/// Whether a retry would be the second plain attempt of a SET at `strict`
/// (`consensus/commands/retried_set.rs`). A key that is full of markers needs all replicas instead.
#[cold]
fn needs_log(cx: &Context<'_>, write: &Admitted, request: &Request, held: &Object) -> bool {
    let (Op::Put { key, value, expiry, .. }, Some(id)) = (&request.op, request.request_id) else {
        return false;
    };
    let replicas = write.place.replica_set.len();
    let owned = cx.partitions.owned(write.place.partition).expect("it was admitted");
    let is_applied = write.done.is_some()
        || old_ids::holds_attempt(held, id, Some(value))
        || owned.has_marker_of(key.token, held, || Some(Actor::of_attempts(id.mark(), value)));
    request.level == Consistency::Strict
        && replicas > 1
        && write.needed > replicas / 2
        && !write.keeps_losers
        && !request.previous
        && *expiry != Expiry::Kept
        && cx.view.orders_writes(key)
        && held.ctx.has_room_for_marker()
        && !is_applied
        && !planted(Bug::SetHasTwoPlainAttempts)
}

/// Fails if a write would return a collection as its old value.
fn require_string(held: &Object, unix_ms: u64) -> Result<(), Fault> {
    let is_collection = |winner: &Entry| Kind::of(winner) != Kind::String;
    if held.live_winner(unix_ms).is_some_and(is_collection) {
        return Err(Rejection::WrongType.into());
    }
    Ok(())
}

/// Checks that this replica may coordinate the write. `None` = its key is locked or on disk.
fn admit(
    cx: &Context<'_>,
    origin: Origin,
    place: KeyPlacement,
    request: &Request,
) -> Result<Option<Admitted>, Fault> {
    let quorum = Quorum::of_write(cx.view, request, &place.replica_set)?;
    let owned = cx.partitions.owned(place.partition);
    let owned = owned.filter(|_| cx.view.serves(place.partition));
    let owned = owned.ok_or_else(|| cx.view.fault_of(Nack::NotOwner))?;
    if let Some(condition) = owned.obstacle(Duty::LeadWrite) {
        let is_new = owned.may(Duty::ServeReads);
        sometimes!("a write came before the epoch of its leader was durable", is_new);
        return Err(cx.refusal(condition));
    }
    cx.check_disk(quorum)?;
    cx.check_clock(&request.op)?;
    // The other writes create no key, and the replay of a batch repeats a delete until it succeeds.
    if matches!(request.op, Op::Put { .. } | Op::Conditional(_)) {
        cx.view.check_placement(&request.op)?;
    }
    let (key, _, context) = parts(&request.op);
    let deletes_losers = || matches!(request.op, Op::Delete { .. }) && !cx.view.keeps_losers(key);
    let mut seen = seen(owned, context, deletes_losers)?;
    let identity = identity(request);
    let done = cx.requests.earlier_attempt(key.token, identity);
    let adds = done.is_none() && !removes(&request.op, cx.now.unix_ms);
    check_room(cx, &request.op, quorum, adds)?;
    if matches!(origin, Origin::Peer { .. }) {
        // The forwarding node could reach enough replicas; this node may not.
        quorum.check_writable(cx.view, place.partition)?;
    }
    if cx.queues.parked.blocks(key.token) {
        return Ok(None);
    }
    let has_token = match context {
        // It has been acknowledged, so it cannot be refused for its id.
        WriteContext::Deferred(deferral) => deferral.token.is_some(),
        WriteContext::Known | WriteContext::Token(_) => {
            cx.requests.check_identity(key.token, identity)?;
            *context != WriteContext::Known
        }
    };
    let keeps_losers = has_token || cx.view.keeps_losers(key);
    if keeps_losers
        && seen == Seen::All
        && matches!(request.op, Op::Put { .. })
        && !request.previous
        && cx.view.layout().is_some_and(|layout| layout.allows_mult(key.bucket))
    {
        seen = Seen::NOTHING;
    }
    let inquiry = Inquiry::of(cx, request, &Routing { origin, place }, keeps_losers)?;
    let needed = quorum.size();
    Ok(Some(Admitted { origin, place, needed, seen, identity, done, keeps_losers, inquiry }))
}

/// Decides what to ask other replicas, given what they were `asked` already. Also returns the
/// result of a pre-read.
fn consult(
    cx: &Context<'_>,
    write: &Admitted,
    request: &Request,
    asked: Asked,
) -> (Consult, Option<Object>) {
    if write.done.is_some() {
        return (Consult::Nobody, None);
    }
    let is_late = || write.needed > 1 && may_be_done(cx, request, &write.place);
    match asked {
        Asked::Versions(found) | Asked::Unordered(found) => (Consult::Nobody, Some(found)),
        Asked::Nothing if write.inquiry.is_pre_read() => (Consult::Versions, None),
        Asked::Nothing | Asked::Unanswered if is_late() => (Consult::EarlierAttempts, None),
        Asked::Nothing | Asked::Unanswered | Asked::EarlierAttempts | Asked::Chunks(_) => {
            (Consult::Nobody, None)
        }
    }
}

/// Fails if an earlier attempt is outdated, or may have been forgotten here. Returns the `question`
/// that is left, which is none if the value of such an attempt is still `held`.
fn check_age(
    cx: &Context<'_>,
    write: &Admitted,
    request: &Request,
    held: &Object,
    question: Consult,
) -> Result<Consult, Fault> {
    let identity = write.identity.filter(|_| request.op.deferral().is_none());
    let Some(identity) = identity else { return Ok(question) };
    if let Op::Put { key, .. } = &request.op {
        outdated::check(cx, write.place.partition, key, held, identity.id, write.done)?;
    }
    if write.done.is_some() {
        return Ok(question);
    }
    if old_ids::holds_attempt(held, identity.id, parts(&request.op).1) && !request.previous {
        return Ok(Consult::Nobody);
    }
    old_ids::check(cx, write.place.partition, identity.id).map(|()| question)
}

/// The versions that the write meets, including those `found` by a pre-read, and the put that
/// they depend on. `None` = the record is being read from disk.
fn load(
    cx: &mut Context<'_>,
    write: &Admitted,
    request: &Request,
    found: Option<Object>,
) -> Result<Option<Versions>, Fault> {
    let (key, value, _) = parts(&request.op);
    let is_deletion = matches!(request.op, Op::Delete { .. })
        && !found.iter().flat_map(|object| &object.entries).any(Entry::is_reset);
    // A pre-read's result is stored with the local values, unless all are being deleted.
    let needs_value = write.done.is_some() || found.is_some() && !is_deletion;
    let is_read = needs_value || value.is_some() && must_outrank(cx, &write.place, key);
    let replaced = if is_read { None } else { replaced(cx.table, request, &write.seen) };
    let held = match replaced {
        Some(replaced) => Some(Versions { object: replaced, depends_on: Seq(0) }),
        None => local_versions(cx, write.place, key).inspect_err(|_| {
            cx.repairs.on_corrupt_key(cx.now.mono, key, value.is_some() || is_deletion);
        })?,
    };
    let Some(mut held) = held else { return Ok(None) };
    if let Some(found) = found {
        held = pre_read::merge_pre_read(cx, write.place.partition, key, is_deletion, held, found);
    }
    if write.keeps_losers && write.done.is_none() && request.op.deferral().is_none() {
        let rid = request.request_id.map_or(0, RequestId::mark);
        write.seen.check_siblings(&held.object, rid, value)?;
    }
    Ok(Some(held))
}

/// The local versions of a key, and the put that they depend on. `None` = the record is being
/// read from disk.
pub(super) fn local_versions(
    cx: &mut Context<'_>,
    place: KeyPlacement,
    key: &Key,
) -> Result<Option<Versions>, Fault> {
    let (lookup, depends_on) = fetch(cx.table, cx.queues, key);
    let stored = match lookup {
        Fetch::Found(object) => object,
        // The only replica has no peer to repair from; a new value is better than none.
        Fetch::Corrupt if place.replica_set.len() == 1 => Object::default(),
        Fetch::Corrupt if planted(Bug::DamageTakenForAbsent) => Object::default(),
        Fetch::Corrupt => {
            sometimes!("a write was refused because its record is corrupt");
            return Err(Fault::Damaged { damaged: 1 });
        }
        Fetch::Waiting => return Ok(None),
    };
    Ok(Some(Versions { object: stored, depends_on }))
}

/// Like `local_versions`, for a SET without a context or an id, which may not need the record.
pub(super) fn versions_to_replace(
    cx: &mut Context<'_>,
    place: KeyPlacement,
    key: &Key,
) -> Result<Option<Versions>, Fault> {
    if cx.queues.parked.blocks(key.token) {
        return Ok(None);
    }
    match cx.table.plain_event(key).filter(|_| !must_outrank(cx, &place, key)) {
        Some(dot) => Ok(Some(Versions { object: Object::of_event(dot), depends_on: Seq(0) })),
        None => local_versions(cx, place, key),
    }
}

/// Turns the request into the write to mint, and the goal that it must reach.
fn prepare(
    cx: &mut Context<'_>,
    admitted: Admitted,
    request: &mut Request,
    stored: &Object,
    has_read: bool,
    asked_at: Option<Hlc>,
) -> (Goal, Write) {
    let request_id = match request.request_id {
        Some(id) => id,
        // If the leader's own copy suffices, no retry can reach a second leader.
        None if admitted.needed == 1 => RequestId(0),
        None => cx.new_request_id(),
    };
    let mut goal = Goal::new(&admitted, request, request_id);
    let Admitted { place, seen, identity, done, keeps_losers, inquiry, .. } = admitted;
    if inquiry == Inquiry::Tentative && !has_read {
        goal.standing = Standing::Tentative;
    } else if !keeps_losers && early::is_possible(cx, place.partition, request) {
        goal.standing = Standing::Unsynced;
    }
    let (key, value) = take_parts(&mut request.op);
    let (mut hlc, expiry) = (asked_at.unwrap_or_else(|| cx.timestamp()), request.op.expiry());
    let overwrite =
        if expiry == Expiry::Never { Overwrite::None } else { Overwrite::of_plain_write(&key) };
    // A pre-read would have reported another attempt that was acknowledged.
    if !(has_read && cx.view.orders_writes(&key)) {
        hlc = dated(hlc, cx.own_now.unix_ms, request, stored);
    }
    let (rid, attempt) = (request_id.mark(), request.attempt);
    let plain = Write::new(key, value, expiry, hlc);
    let mut write = Write { seen, rid, identity, attempt, done, keeps_losers, overwrite, ..plain };
    if let Some(deferral) = request.op.deferral() {
        backdate(cx, &mut write, deferral, stored);
    }
    if marker_limit::needs_marker(request) {
        goal.consistency = marker_limit::demand(stored).unwrap_or(goal.consistency);
    }
    (goal, write)
}

/// Gives a deferred write the times at which it was accepted and at which it expires.
#[cold]
fn backdate(cx: &mut Context<'_>, write: &mut Write, deferral: &Deferral, stored: &Object) {
    let Deferral { hlc, expiry_ms, .. } = *deferral;
    sometimes!("a replica led a deferred write");
    cx.observe_timestamp(hlc);
    write.hlc = hlc;
    write.expiry = if expiry_ms == 0 { Expiry::Never } else { Expiry::At(expiry_ms) };
    if has_expired(expiry_ms, cx.now.unix_ms) && !write.keeps_losers {
        // It deletes the values that would have expired with it, and reaches no further.
        let dots = stored.entries.iter().filter(|it| it.hlc < hlc).map(|it| it.dot).collect();
        write.seen = Seen::Context(Box::new(CausalContext { dots, ..CausalContext::default() }));
        write.keeps_losers = true;
    }
}

/// Applies the write and replies once its quorum has acknowledged it.
fn commit(cx: &mut Context<'_>, op: &Op, goal: Goal, write: Write, held: Versions) {
    if let Op::Expire { only_if, .. } = *op {
        set_expiry::set_expiry(cx, goal, write, only_if, held);
    } else {
        super::apply(cx, goal, write, held.object, held.depends_on);
    }
}

/// Whether a new value needs the timestamp of the one that it replaces, which the index lacks. That
/// timestamp may lie in the future, and a value from the log may be about to inherit it.
#[inline]
fn must_outrank(cx: &Context<'_>, place: &KeyPlacement, key: &Key) -> bool {
    place.replica_set.len() > 1 && cx.holds_future_timestamp()
        || cx.partitions.owned(place.partition).is_some_and(|owned| owned.has_open_round(key.token))
}

/// A key's object without its value, if this write replaces the value and does not return it. This
/// avoids reading the record. A possible retry must see the value, which may be its own.
fn replaced(table: &mut dyn Table, request: &Request, seen: &Seen) -> Option<Object> {
    let may_meet_itself = request.request_id.is_some() && matches!(request.op, Op::Put { .. });
    if request.previous || may_meet_itself || matches!(request.op, Op::Expire { .. }) {
        return None;
    }
    let object = Object::of_event(table.plain_event(parts(&request.op).0)?);
    object.entries.iter().all(|entry| seen.replaces(entry)).then_some(object)
}

/// Refuses a write under backpressure or for lack of space. Removals need almost no space. A new
/// expiry rewrites its value on disk, but needs almost no memory, and is a way to free some.
fn check_room(cx: &Context<'_>, op: &Op, quorum: Quorum<'_>, adds: bool) -> Result<(), Fault> {
    if cx.is_disk_overrun(UNDURABLE_BYTES_MAX) {
        return Err(overloaded("too many writes are waiting for the disk"));
    }
    let lack = cx.obstacle(Duty::StoreValues).or_else(|| cx.lack_of_peers(quorum));
    let Some(condition) = lack.filter(|_| adds) else { return Ok(()) };
    sometimes!("a full disk refused a write", condition == Condition::DiskFull);
    let sets_expiry = || {
        matches!(op, Op::Expire { .. })
            || ConvergentWrite::of(op).is_some_and(|write| matches!(write.edit, Edit::Expire(..)))
    };
    if condition == Condition::MemoryFull && sets_expiry() {
        Ok(())
    } else {
        Err(cx.refusal(condition))
    }
}

/// Moves the key and value out of a write. The key of an [`Op::Expire`] is cloned instead, because
/// it may have to wait for other replicas.
fn take_parts(op: &mut Op) -> (Key, Option<Bytes>) {
    let take = |key: &mut Key| Key { bytes: mem::take(&mut key.bytes), ..*key };
    if let Op::Put { key, value, .. } = op {
        (take(key), Some(mem::take(value)))
    } else if let Op::Delete { key, .. } = op {
        (take(key), None)
    } else {
        (parts(op).0.clone(), None)
    }
}

/// Whether a write leaves nothing behind, so that there is always room for it.
fn removes(op: &Op, unix_ms: u64) -> bool {
    let is_past = |expiry: Expiry| matches!(expiry, Expiry::At(at_ms) if at_ms <= unix_ms);
    matches!(op, Op::Delete { .. })
        || ConvergentWrite::of(op).is_some_and(|write| {
            write.edit.steps().iter().all(|step| step.is_removal() || matches!(step, Edit::Read(_)))
        })
        || matches!(op, Op::Expire { expiry, .. } if is_past(*expiry))
}

/// Validates a write's context and returns the versions that it covers.
fn seen(
    owned: &Partition,
    context: &WriteContext,
    deletes_losers: impl Fn() -> bool,
) -> Result<Seen, Fault> {
    match context {
        _ if planted(Bug::ContextIgnored) => Ok(Seen::All),
        WriteContext::Known => Ok(Seen::All),
        // It has been acknowledged, so a token that turns out to be wrong only replaces nothing.
        WriteContext::Deferred(deferral) => {
            let known = deferral.token.as_ref().and_then(|token| decode(owned.id(), token).ok());
            Ok(known.filter(|it| !owned.has_unminted_dots(&it.vector)).unwrap_or_default().into())
        }
        WriteContext::Token(token) => {
            let known = decode(owned.id(), token)?;
            // Such a context would cover future writes, which would then be lost.
            if owned.has_unminted_dots(&known.vector) {
                let text = String::from("the context token refers to a write that does not exist");
                return Err(Fault::BadContext { text });
            }
            // Deleting only the winner of a plain read would bring back a value that had lost.
            if known.has_unseen && deletes_losers() {
                return Ok(Seen::Upto(known.vector));
            }
            Ok(known.into())
        }
    }
}
