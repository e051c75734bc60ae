//! Leads the write of a convergent counter, set or hash.
//!
//! The leader first reads the key at the request's level. So a write acts on every acknowledged one
//! that such a read would show, and only writes that are truly concurrent are merged.
//!
//! Two leaders would count one increment twice, or bring a removed member back. So a request is led
//! at most once. Its coordinator never fails over from a silent leader. A client's retry is applied
//! only after every other replica has fenced its id, and is UNKNOWN if one cannot.

use super::lead::{self, Admitted};
use super::pre_read::{self, Asked};
use super::{Admission, Goal, Versions};
use crate::api::convergent::Edit;
use crate::api::convergent::entries::{by_name, sum};
use crate::api::{Attempt, ConvergentWrite, Fault, Request, RequestId};
use crate::causality::{Dot, Object};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::redis::{Evaluated, Value};
use crate::shard::convergent::plan::Plan;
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
    let (key, time) = (write.key.clone(), (cx.timestamp(), cx.now.unix_ms));
    let owned = cx.partitions.owned_mut(place.partition).expect("a leader owns the partition");
    let (result, mut minted) = if let Some(stamp) = done {
        sometimes!("the retry of a convergent write was answered from memory");
        let result = repeated_result(&write.edit, &object).unwrap_or(stamp.existed.into());
        (result, owned.repeat_parts(key, object, stamp))
    } else {
        let actor = owned.last_minted().0.expect("the write was admitted");
        let plan = match Plan::new(write, &object, actor) {
            Ok(plan) => plan,
            Err(refusal) => {
                let reply = Evaluated::of(Value::Error(refusal.into_line()?)).into_reply();
                cx.answer(origin, depends_on, reply);
                return Ok(());
            }
        };
        (plan.result, owned.mint_parts((key, object), plan, identity, time))
    };
    if let Some(stamp) = minted.stamp() {
        cx.requests.insert(write.key.token, stamp, cx.now.mono);
    }
    minted.previous = matches!(write.edit, Edit::Increment(_)).then(|| result.to_string().into());
    let evaluated = evaluated(&write.edit, result, (place.partition, minted.dot));
    let request_id = request.request_id.unwrap_or_default();
    let (consistency, left_ms) = (Demand::of_write(request), request.left_ms);
    let (previous, context) = (true, request.context);
    let goal = Goal { origin, place, request_id, needed, consistency, left_ms, previous, context };
    let is_on = cx.partitions.stream.wants_key_events;
    let key_events = if is_on { of_convergent(write, &minted, result) } else { Vec::new() };
    super::store_and_replicate(cx, goal, (minted, key_events), evaluated, depends_on);
    Ok(())
}

/// What the retry of an increment returns: the value as it is now.
fn repeated_result(edit: &Edit, held: &Object) -> Option<i64> {
    let name: &[u8] = match edit {
        Edit::Increment(_) => &[],
        Edit::IncrementField(name, _) => name,
        Edit::Insert { .. } | Edit::Remove { .. } | Edit::Replace { .. } => return None,
    };
    let value = by_name(held, edit.kind()).get(name).and_then(|entries| sum(entries)).unwrap_or(0);
    Some(i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX }))
}

/// The result of the Redis command that the write was made from, if that travels as a transaction.
fn evaluated(edit: &Edit, result: i64, event: (PartitionId, Dot)) -> Option<Box<Evaluated>> {
    let value = match edit {
        Edit::Replace { .. } | Edit::Increment(_) => return None,
        Edit::Insert { is_counted: false, .. } => Value::ok(),
        Edit::Insert { .. } | Edit::Remove { .. } | Edit::IncrementField(..) => {
            Value::Integer(result)
        }
    };
    Some(Box::new(Evaluated { events: vec![event], ..Evaluated::of(value) }))
}
