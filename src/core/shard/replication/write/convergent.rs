//! Leads the write of a convergent counter, set or hash.
//!
//! The leader first reads the key at the request's level. So a write acts on every acknowledged one
//! that such a read would show, and only writes that are truly concurrent are merged.
//!
//! Two leaders would count one increment twice, or bring a removed member back. So a request is led
//! at most once. Its coordinator never fails over from a silent leader. A client's retry is applied
//! only after every other replica has fenced its id, and is UNKNOWN if one cannot.

use super::lead::Admitted;
use super::pre_read::{Asked, PreRead};
use super::{Admission, Extras, Goal, Versions, lead, pre_read};
use crate::api::collection::Kind;
use crate::api::convergent::Edit;
use crate::api::convergent::chunks::{chunk_key, chunk_of, chunk_token, members_in};
use crate::api::convergent::entries::{merged, shown_kind};
use crate::api::convergent::runs::fold_point;
use crate::api::convergent::spans::is_split;
use crate::api::internal::BlockWritten;
use crate::api::{
    Attempt, ConvergentWrite, Fault, Rejection, Reply, Request, RequestId, Subcode, WriteResult,
};
use crate::causality::{Dot, Entry, Object, Overwrite};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::{Evaluated, Value};
use crate::shard::calls::{Context, Waiting};
use crate::shard::protocol::{ReplicaItem, Stamp};
use crate::shard::replica::Partition;
use crate::shard::replication::convergent::chunks::loader::Miss;
use crate::shard::replication::convergent::chunks::writing::{self, Chunks, Gathered};
use crate::shard::replication::convergent::draft::{Draft, Leader, mint_parts};
use crate::shard::replication::dedup::{late_writes, old_ids};
use crate::shard::replication::expiry::horizon;
use crate::shard::replication::key_events::of_convergent;
use crate::shard::view::Routing;

/// Takes a write that was admitted as far as it can go. An error means that nothing was applied.
pub(super) fn coordinate(
    cx: &mut Context<'_>,
    admitted: &Admitted,
    request: &Request,
    asked: Asked,
) -> Result<Admission, Fault> {
    let write = ConvergentWrite::of(&request.op).expect("the caller matched it");
    let (origin, place) = (admitted.origin, admitted.place);
    let is_new = admitted.done.is_none();
    if is_new && asked == Asked::Nothing && is_retry(request) {
        let id = request.request_id.expect("a retry has an id");
        if cx.view.holders(place.partition).len() > 1 {
            return Ok(late_writes::check_other_replicas(cx, origin, place, request));
        } else if !id.is_given() || cx.requests.may_have_forgotten(id) {
            return Err(unsettled(id));
        }
    }
    // This is checked at every step, because the id may be forgotten while the write waits.
    if let Some(id) = request.request_id.filter(|_| is_new) {
        old_ids::check(cx, place.partition, id)?;
    }
    if let Asked::Chunks(gathered) = asked {
        return commit_with_chunks(cx, admitted, request, write, gathered);
    }
    if is_new
        && matches!(asked, Asked::Nothing | Asked::EarlierAttempts)
        && admitted.inquiry.is_pre_read()
    {
        return pre_read::begin_pre_read(cx, Routing { origin, place }, request, admitted.inquiry);
    }
    let Some(mut held) = lead::local_versions(cx, place, &write.key)? else {
        return Ok(Admission::Blocked);
    };
    let has_quorum = matches!(asked, Asked::Versions(_));
    if let Asked::Versions(found) = asked {
        held = pre_read::merge_pre_read(cx, place.partition, &write.key, false, held, found);
    }
    if writing::needs_chunks(cx, &write.edit, &held.object) {
        let owned = cx.partitions.owned(place.partition).expect("a leader owns the partition");
        let head = owned.fill_context(write.key.token, held.object);
        writing::gather(cx, Routing { origin, place }, request, head, has_quorum)?;
        return Ok(Admission::Asking);
    }
    commit(cx, admitted, request, write, (held, Chunks::default()))?;
    Ok(Admission::Done)
}

/// Continues a write once it has gathered its chunks from the other replicas.
fn commit_with_chunks(
    cx: &mut Context<'_>,
    admitted: &Admitted,
    request: &Request,
    write: &ConvergentWrite,
    mut gathered: Box<Gathered>,
) -> Result<Admission, Fault> {
    let Admitted { origin, place, .. } = *admitted;
    gathered.check(&write.edit)?;
    match gathered.merge(cx, place.partition, write) {
        Ok(held) => commit(cx, admitted, request, write, held).map(|()| Admission::Done),
        Err(Miss::Corrupt) => Err(Fault::Damaged { damaged: 1 }),
        Err(Miss::Blocked(token)) => {
            let (request, asked) = (Box::new(request.clone()), Asked::Chunks(gathered));
            let wait_ms = request.left_ms;
            let pre_read = PreRead { origin, request, place, asked, hlc: None, wait_ms };
            cx.park(token, Waiting::Suspended(Box::new(pre_read)));
            Ok(Admission::Asking)
        }
    }
}

/// Whether a request is a convergent write of which another replica may have led an attempt.
pub(crate) fn is_retry(request: &Request) -> bool {
    if planted(Bug::ConvergentRetryNotFenced) {
        return false;
    }
    request.attempt == Attempt::Again
        && request.request_id.is_some()
        && ConvergentWrite::of(&request.op).is_some()
}

/// The outcome of a retry that can neither find an earlier attempt nor rule one out.
pub(crate) fn unsettled(request_id: RequestId) -> Fault {
    sometimes!("the retry of a convergent write could not rule out an earlier attempt");
    let detail = if request_id.unix_ms().is_some() || !request_id.is_given() {
        "a convergent write is repeated only if every replica confirms that it has not applied \
         it, and one is unreachable or may have forgotten it"
    } else {
        "a convergent write needs a time-ordered request id (UUID version 7) to be repeated, and \
         the flag first_try on its first attempt"
    };
    Fault::OutcomeUnknown { request_id, detail: detail.to_owned() }
}

/// The fault for a client, when no other replica is left to ask. The id of a retry may have been
/// fenced for an attempt that was applied, so the client must not be told to use a new one.
pub(crate) fn final_fault(request: &Request, fault: Fault) -> Fault {
    if let Fault::RequestIdRefused { request_id } = fault
        && ConvergentWrite::of(&request.op).is_some()
    {
        return unsettled(request_id);
    }
    fault
}

/// Where this node's share of an incremented counter may be shortened: at a run that every replica
/// had when it last reported its events, so that no unknown reset ends before that run.
fn stable_fold_point(
    cx: &mut Context<'_>,
    partition: PartitionId,
    edit: &Edit,
    head: &Object,
    chunks: &Chunks,
) -> Option<Dot> {
    let me = cx.view.me()?.tag();
    let dot = edit.steps().iter().find_map(|step| {
        let name: &[u8] = if let Edit::IncrementField(name, _) = step {
            name
        } else if let Edit::Increment(_) = step {
            &[]
        } else {
            return None;
        };
        let entries = chunks.named.values().chain([head]).flat_map(|object| &object.entries);
        entries.filter(|it| it.dot.actor.tag() == me && it.path == name).find_map(fold_point)
    })?;
    if horizon::stable_events(cx, partition).contains(dot) {
        return Some(dot);
    }
    sometimes!("a counter kept its oldest runs for a replica's resets");
    horizon::request_stability(cx, partition);
    None
}

/// Applies the write, unless an earlier attempt has, and replies once its quorum has it.
fn commit(
    cx: &mut Context<'_>,
    admitted @ &Admitted { origin, place, identity, done, keeps_losers, .. }: &Admitted,
    request: &Request,
    write: &ConvergentWrite,
    (Versions { object, depends_on }, chunks): (Versions, Chunks),
) -> Result<(), Fault> {
    let (hlc, unix_ms) = (cx.timestamp(), cx.now.unix_ms);
    if object.expiries().next().is_some() || write.edit.has_ttl() {
        cx.require_trusted_clock()?;
    }
    let (mut extras, is_block) = (Extras::default(), matches!(write.edit, Edit::Block(_)));
    let found = previous(request, &write.edit, &object, &chunks, unix_ms)?;
    let previous = found.as_ref().map(|entry| entry.payload.clone());
    let (key, wants_events) = (write.key.clone(), cx.partitions.stream.wants_key_events);
    let fold_point = stable_fold_point(cx, place.partition, &write.edit, &object, &chunks);
    let owned = cx.partitions.owned_mut(place.partition).expect("a leader owns the partition");
    let (result, mut minted, key_events) = if let Some(stamp) = done {
        sometimes!("the retry of a convergent write was answered from memory");
        let result = repeated_result(&write.edit, &object, &chunks).unwrap_or(stamp.existed.into());
        extras.items = repeated_chunks(owned, &key, stamp, chunks)?;
        (result, owned.repeat_parts(key, object, stamp), Vec::new())
    } else {
        let overwrite =
            if keeps_losers { Overwrite::None } else { Overwrite::of_plain_write(&key) };
        let next = owned.peek_dot();
        let leader = Leader { next, hlc, unix_ms, fold_point, overwrite };
        let draft = match Draft::new(write, &object, &chunks, leader) {
            Ok(draft) if draft.result() == 0 && matches!(write.edit, Edit::Expire(..)) => {
                let existed = draft.object.has_value();
                cx.answer(origin, depends_on, Reply::Unchanged { existed, shown: previous });
                return Ok(());
            }
            // No reply of an upload would show that its part was left out.
            Ok(draft) if !request.previous && draft.outcomes.iter().any(Option::is_none) => {
                return Err(Rejection::WrongType.into());
            }
            Ok(draft) => draft,
            Err(refusal) => {
                let reply = Evaluated::of(Value::Error(refusal.into_line()?)).into_reply();
                cx.answer(origin, depends_on, reply);
                return Ok(());
            }
        };
        let key_events = if wants_events { of_convergent(write, &draft) } else { Vec::new() };
        let (result, minted);
        (result, (minted, extras.records)) =
            (draft.result(), mint_parts(owned, (key, &object, &chunks), draft, identity));
        extras.items = extras.records.iter().map(|record| owned.item(record)).collect();
        (result, minted, key_events)
    };
    if let Some(stamp) = minted.stamp() {
        cx.requests.insert(write.key.token, stamp, cx.own_now);
    }
    let count = matches!(write.edit, Edit::Increment(_)).then(|| result.to_string().into());
    let of_chunks = extras.records.iter().filter_map(|record| record.dots.last().copied());
    let events: Vec<_> = of_chunks.chain([minted.dot]).map(|dot| (place.partition, dot)).collect();
    minted.previous = count.or(previous).filter(|_| !is_block);
    extras.result = if is_block {
        (request.previous && done.is_none())
            .then(|| WriteResult::Block(Box::new(BlockWritten { found, events })))
    } else {
        evaluated(&write.edit, result, events).map(WriteResult::Evaluated)
    };
    let request_id = request.request_id.unwrap_or_default();
    let goal = Goal { previous: true, ..Goal::new(admitted, request, request_id) };
    super::store_and_replicate(cx, goal, minted, key_events, extras, depends_on);
    Ok(())
}

/// The old value, if the request asks for it: the string of a GETEX, or what a MULTI runs on.
fn previous(
    request: &Request,
    edit: &Edit,
    held: &Object,
    chunks: &Chunks,
    unix_ms: u64,
) -> Result<Option<Entry>, Fault> {
    let Some(winner) = held.live_winner(unix_ms).filter(|_| request.previous) else {
        return Ok(None);
    };
    if !matches!(edit, Edit::Block(_)) && shown_kind(held) != Some(Kind::String) {
        return Err(Rejection::WrongType.into());
    }
    Ok(if is_split(held) {
        chunks.shown(held, edit)
    } else {
        merged(held).or_else(|| Some(winner.clone()))
    })
}

/// The chunks of a write that is known to be applied, so that they are replicated again too.
fn repeated_chunks(
    owned: &Partition,
    key: &Key,
    stamp: Stamp,
    chunks: Chunks,
) -> Result<Vec<ReplicaItem>, Fault> {
    // Repair may have delivered the head of that write without its chunks.
    if !chunks.named.is_empty() && owned.clock().base_of(stamp.dot.actor) < stamp.dot.seq {
        let detail = format!("{} has not fully arrived here", Subcode::ResultForgotten);
        return Err(Fault::OutcomeUnknown { request_id: stamp.id, detail });
    }
    let item = |(number, chunk)| {
        let chunk = owned.fill_context(chunk_token(key, number), chunk);
        ReplicaItem::of_state(chunk_key(key, number), chunk)
    };
    Ok(chunks.named.into_iter().map(item).collect())
}

/// What the retry of an increment returns: the value as it is now.
fn repeated_result(edit: &Edit, held: &Object, chunks: &Chunks) -> Option<i64> {
    let field = if let Edit::IncrementField(name, _) = edit { Some(&name[..]) } else { None };
    let name = field.or(matches!(edit, Edit::Increment(_)).then_some(&[]))?;
    let members =
        members_in(held, chunks.named.values().cloned(), |number| number == chunk_of(name));
    let own =
        members.iter().find(|(field, _)| *field == name && shown_kind(held) == edit.needed_kind());
    let value: i128 =
        own.and_then(|(_, value)| str::from_utf8(value).ok()?.parse().ok()).unwrap_or(0);
    Some(i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX }))
}

/// The result of the Redis command that the write was made from, if that travels as a transaction.
fn evaluated(edit: &Edit, result: i64, events: Vec<(PartitionId, Dot)>) -> Option<Box<Evaluated>> {
    let is_plain = matches!(edit, Edit::Insert { is_counted: false, .. });
    let value = if is_plain { Value::ok() } else { Value::Integer(result) };
    edit.has_result().then(|| Box::new(Evaluated { events, ..Evaluated::of(value) }))
}
