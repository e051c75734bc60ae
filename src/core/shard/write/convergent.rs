//! Leads the write of a convergent counter, set or hash.
//!
//! The leader first reads the key at the request's level. So a write acts on every acknowledged one
//! that such a read would show, and only writes that are truly concurrent are merged.
//!
//! Two leaders would count one increment twice, or bring a removed member back. So a request is led
//! at most once. Its coordinator never fails over from a silent leader. A client's retry is applied
//! only after every other replica has fenced its id, and is UNKNOWN if one cannot.

use bytes::Bytes;

use super::lead::{self, Admitted};
use super::pre_read::{self, Asked};
use super::{Admission, Goal, Versions};
use crate::api::collection::Kind;
use crate::api::convergent::Edit;
use crate::api::convergent::entries::{by_name, merged, sum};
use crate::api::{Attempt, ConvergentWrite, Fault, Rejection, Reply, Request, RequestId};
use crate::causality::{Dot, Object};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::redis::{Evaluated, Value};
use crate::shard::convergent::block::encode_value;
use crate::shard::convergent::draft::{Draft, Leader};
use crate::shard::dedup::late_writes;
use crate::shard::notifications::plain::of_convergent;
use crate::shard::{Context, Demand, Table};

/// Takes a write that was admitted as far as it can go. An error means that nothing was applied.
pub(super) fn coordinate<T: Table>(
    cx: &mut Context<'_, T>,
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
    if is_new
        && matches!(asked, Asked::Nothing | Asked::EarlierAttempts)
        && pre_read::needs_pre_read(cx, request, &place, false)?
    {
        return pre_read::begin_pre_read(cx, origin, place, request);
    }
    let Some(mut held) = lead::local_versions(cx, place, &write.key)? else {
        return Ok(Admission::Blocked);
    };
    if let Asked::Versions(found) = asked {
        held = pre_read::merge_pre_read(cx, place.partition, &write.key, false, held, found);
    }
    commit(cx, admitted, (request, write), held)?;
    Ok(Admission::Done)
}

/// Whether a request is a convergent write of which another replica may have led an attempt.
pub(in crate::shard) fn is_retry(request: &Request) -> bool {
    request.attempt == Attempt::Again
        && request.request_id.is_some()
        && ConvergentWrite::of(&request.op).is_some()
        && !planted(ExtraBug::ConvergentRetryNotFenced)
}

/// The outcome of a retry that can neither find an earlier attempt nor rule one out.
pub(in crate::shard) fn unsettled(request_id: RequestId) -> Fault {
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
pub(in crate::shard) fn final_fault(request: &Request, fault: Fault) -> Fault {
    if let Fault::RequestIdRefused { request_id } = fault
        && ConvergentWrite::of(&request.op).is_some()
    {
        return unsettled(request_id);
    }
    fault
}

/// Applies the write, unless an earlier attempt has, and replies once its quorum has it.
fn commit<T: Table>(
    cx: &mut Context<'_, T>,
    &Admitted { origin, place, needed, identity, done, .. }: &Admitted,
    (request, write): (&Request, &ConvergentWrite),
    Versions { object, depends_on }: Versions,
) -> Result<(), Fault> {
    let (hlc, unix_ms, has_level_4) = (cx.timestamp(), cx.now.unix_ms, cx.view.has_level_4());
    if object.expiries().next().is_some() || write.edit.has_ttl() {
        cx.require_trusted_clock()?;
    }
    let mut previous = previous(request, &write.edit, &object, unix_ms)?;
    let (key, wants_events) = (write.key.clone(), cx.partitions.stream.wants_key_events);
    let owned = cx.partitions.owned_mut(place.partition).expect("a leader owns the partition");
    let (result, mut minted, key_events) = if let Some(stamp) = done {
        sometimes!("the retry of a convergent write was answered from memory");
        let result = repeated_result(&write.edit, &object).unwrap_or(stamp.existed.into());
        previous.take_if(|_| matches!(write.edit, Edit::Block(_)));
        (result, owned.repeat_parts(key, object, stamp), Vec::new())
    } else {
        let leader = Leader { next: owned.peek_dot(), hlc, unix_ms, has_level_4 };
        let draft = match Draft::new(write, &object, leader) {
            Ok(draft) if draft.result() == 0 && matches!(write.edit, Edit::Expire(..)) => {
                let existed = draft.object.has_value();
                cx.answer(origin, depends_on, Reply::Unchanged { existed, shown: previous });
                return Ok(());
            }
            Ok(draft) => draft,
            Err(refusal) => {
                let reply = Evaluated::of(Value::Error(refusal.into_line()?)).into_reply();
                cx.answer(origin, depends_on, reply);
                return Ok(());
            }
        };
        let key_events = if wants_events { of_convergent(write, &draft) } else { Vec::new() };
        (draft.result(), owned.mint_parts((key, object), draft, identity), key_events)
    };
    if let Some(stamp) = minted.stamp() {
        cx.requests.insert(write.key.token, stamp, cx.now.mono);
    }
    let count = matches!(write.edit, Edit::Increment(_)).then(|| result.to_string().into());
    minted.previous = count.or(previous);
    let evaluated = evaluated(&write.edit, result, (place.partition, minted.dot));
    let request_id = request.request_id.unwrap_or_default();
    let (consistency, left_ms) = (Demand::of_write(request), request.left_ms);
    let (previous, context) = (true, request.context);
    let goal = Goal { origin, place, request_id, needed, consistency, left_ms, previous, context };
    super::store_and_replicate(cx, goal, (minted, key_events), evaluated, depends_on);
    Ok(())
}

/// The old value, if the request asks for it: the string of a GETEX, or what a MULTI runs on.
fn previous(
    request: &Request,
    edit: &Edit,
    held: &Object,
    unix_ms: u64,
) -> Result<Option<Bytes>, Fault> {
    if !request.previous {
        return Ok(None);
    }
    match held.live_winner(unix_ms).map(|it| merged(held).unwrap_or_else(|| it.clone())) {
        shown if matches!(edit, Edit::Block(_)) => Ok(Some(encode_value(shown.as_ref()))),
        Some(entry) if Kind::of(&entry) != Kind::String => Err(Rejection::WrongType.into()),
        shown => Ok(shown.map(|entry| entry.payload)),
    }
}

/// What the retry of an increment returns: the value as it is now.
fn repeated_result(edit: &Edit, held: &Object) -> Option<i64> {
    let field = if let Edit::IncrementField(name, _) = edit { Some(&name[..]) } else { None };
    let name = field.or(matches!(edit, Edit::Increment(_)).then_some(&[]))?;
    let value = by_name(held, edit.needed_kind()?).get(name).and_then(|it| sum(it)).unwrap_or(0);
    Some(i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX }))
}

/// The result of the Redis command that the write was made from, if that travels as a transaction.
fn evaluated(edit: &Edit, result: i64, event: (PartitionId, Dot)) -> Option<Box<Evaluated>> {
    let is_plain = matches!(edit, Edit::Insert { is_counted: false, .. });
    let value = if is_plain { Value::ok() } else { Value::Integer(result) };
    edit.has_result().then(|| Box::new(Evaluated { events: vec![event], ..Evaluated::of(value) }))
}
