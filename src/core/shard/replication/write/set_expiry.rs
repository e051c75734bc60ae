//! EXPIRE, PERSIST and GETEX: change the expiry of the current value.
//!
//! The leader first reads from the other replicas (`pre_read.rs`), then decides in one step from
//! its own copy and time. The value keeps its timestamp, so a concurrent write through another
//! leader wins. Concurrent changes of its expiry give it the same fingerprint, so they read as one
//! value. Where possible, the new entry names its origin, so that it revives nothing
//! (`causality/renewal.rs`).
//!
//! This path differs from the consensus log as follows:
//!
//! * Of two `EXPIRE ... NX` at one leader, one succeeds. At two leaders, both may.
//! * The value keeps its timestamp. A concurrent write through another leader wins; a concurrent
//!   delete through another leader may not remove a value whose life this extends.
//! * At level `one` the leader reads no other replica, and may renew a value that they have
//!   replaced.
//! * The winner gets the new expiry. Other siblings stay unchanged if the bucket has the view
//!   `siblings` or a merge rule matches the key.
//! * Later requests for the key through the same node are ordered after the command, if that node
//!   is a replica. A write through another node may also get the new expiry.

use super::{Goal, Versions};
use crate::api::deadline::Deadline;
use crate::api::{OnlyIf, Reply};
use crate::causality::{Entry, lasts_until_ms};
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::Late;
use crate::shard::replica::Write;
use crate::shard::view::{Quorum, ShardView};

/// Changes the expiry of the key's live winner, if the condition allows it.
pub(super) fn set_expiry(
    cx: &mut Context<'_>,
    goal: Goal,
    write: Write,
    only_if: OnlyIf,
    Versions { object: stored, depends_on: stored_at }: Versions,
) {
    let mut write = Write { keeps_value: true, ..write };
    if write.done.is_none() {
        let unix_ms = cx.now.unix_ms;
        let shown = stored.live_winner(unix_ms);
        let expiry_ms = write.expiry.at_leader(unix_ms, shown);
        let is_allowed = |entry: &&Entry| only_if.allows(entry.expiry_ms, expiry_ms);
        let Some(renewed) = shown.filter(is_allowed) else {
            sometimes!("the expiry of a value was left unchanged");
            let payload = shown.map(|entry| entry.payload.clone());
            let (existed, shown) = (shown.is_some(), payload.filter(|_| goal.previous));
            let reply = Reply::Unchanged { existed, shown };
            let deadline = Deadline::after(cx.now.mono, goal.left_ms);
            return cx.answer_by(goal.origin, stored_at, reply, deadline, Late::TimedOut);
        };
        sometimes!("the expiry of a value was changed");
        write.renew(&stored, renewed, unix_ms);
        if !names_origin(cx.view, &goal, renewed.expiry_ms, expiry_ms) {
            write.origin = None;
        }
    }
    super::apply(cx, goal, write, stored, stored_at);
}

/// Whether a change between these expiry times names its origin. A purge of the origin then removes
/// the renewed value too. So that value must have expired by then, or the purge must wait for it,
/// or the level must accept its loss.
fn names_origin(view: &ShardView, goal: &Goal, old_ms: u64, new_ms: u64) -> bool {
    let (demand, replicas) = (goal.consistency, &goal.place.replica_set);
    let expires_first = lasts_until_ms(new_ms) <= lasts_until_ms(old_ms);
    let is_awaited = || demand.is_by_site() || Quorum::new(view, demand, replicas).is_majority();
    replicas.len() > 1 && (expires_first || demand.works_in_a_minority())
        || view.has_renewals() && is_awaited()
}
