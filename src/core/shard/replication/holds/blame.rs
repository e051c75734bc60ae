//! Names the lock in the error of a read, scan or count that has waited for it in vain.
//!
//! To its coordinator, a replica that holds a read back is only silent. So the replica sends a
//! notice with the lock's owner.

use crate::api::Fault;
use crate::causality::NodeId;
use crate::shard::calls::held::{Held, HeldRequest, LockNotice};
use crate::shard::calls::{Context, OperationId};
use crate::shard::protocol::owners::{Owner, OwnerMessage};
use crate::shard::protocol::{CallId, Message, Seq};

/// The time before each notice about a waiting read, in milliseconds.
pub(super) const NOTICE_MS: u64 = 200;
/// After this many milliseconds without another notice, the lock is taken to have ended.
const VALID_MS: u64 = 3 * NOTICE_MS;

/// Tells the coordinator of a waiting read about the lock, if that is due.
pub(super) fn notify(cx: &mut Context<'_>, held: &mut Held) {
    if cx.now.mono < held.next_notice {
        return;
    }
    held.next_notice = cx.now.mono.plus_ms(NOTICE_MS);
    if let HeldRequest::Read(read) = &held.request
        && let Some(call) = call_of(read)
        && let Some(owner) = held.waits.last().and_then(|wait| wait.owner(cx.partitions))
    {
        let notice = OwnerMessage::Delays(owner, call).addressed_to(call.shard());
        cx.send_consensus(Seq(0), held.from, notice);
    }
}

fn call_of(read: &Message) -> Option<CallId> {
    let (Message::Read { call, .. } | Message::Page { call, .. } | Message::Count { call, .. }) =
        read
    else {
        return None;
    };
    Some(*call)
}

pub(crate) fn on_notice(cx: &mut Context<'_>, replica: NodeId, call: CallId, owner: Owner) {
    let (now, notices) = (cx.now.mono, &mut cx.held.notices);
    while let Some(lapsed) = notices.first_entry().filter(|first| first.get().until <= now) {
        lapsed.remove();
    }
    if cx.operations.has_caller(call) {
        let notice = LockNotice { replica, owner, until: now.plus_ms(VALID_MS) };
        notices.insert(OperationId::of_call(call).0, notice);
    }
}

/// The fault of an operation whose time is up, if a replica still holds it back for a lock.
pub(crate) fn fault_of(cx: &Context<'_>, operation: OperationId) -> Option<Fault> {
    let LockNotice { replica, owner, .. } =
        *cx.held.notices.get(&operation).filter(|notice| cx.now.mono < notice.until)?;
    let detail = format!(
        "a key is locked on {} by the unfinished transaction {:016x}, which {} began; nothing was \
         applied; retry",
        cx.view.name(replica),
        owner.serial,
        cx.view.name(owner.node)
    );
    Some(Fault::Unavailable { needed: 1, answered: 0, detail })
}
