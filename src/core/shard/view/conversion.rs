//! What is refused while a bucket is converted to or from a single partition.

use crate::api::conversion::Stage;
use crate::api::{Attempt, Command, Fault, Op, Request, Subcode};
use crate::cluster::Layout;

/// Refuses the request of a client during a conversion, and a retry across one.
#[inline(always)]
pub(crate) fn check_request(layout: &Layout, request: &Request) -> Result<(), Fault> {
    let all = &layout.extension.conversions;
    if all.is_empty() {
        return Ok(());
    }
    let Some(conversion) = request.op.bucket().and_then(|bucket| all.get(&bucket)) else {
        return Ok(());
    };
    if conversion.stage != Stage::Done {
        return Err(paused());
    }
    let asked = if let Op::Outcome { id, .. } = request.op {
        Some(id)
    } else {
        // A conversion waits for deferred writes, so none of them had an attempt before it.
        let is_retry = request.attempt == Attempt::Again && request.op.deferral().is_none();
        request.request_id.filter(|_| is_retry && request.op.is_write())
    };
    // The records of earlier requests have stayed in the old partitions.
    let Some(request_id) = asked.filter(|id| {
        id.unix_ms().or(id.unix_ms_of_node()).is_some_and(|ms| ms < conversion.drained_ms)
    }) else {
        return Ok(());
    };
    let detail = String::from("its bucket was converted after the first attempt");
    Err(Fault::OutcomeUnknown { request_id, detail })
}

/// Whether the leader of a log may run a command of a conversion; `None` for any other command.
#[inline]
pub(crate) fn check_command(layout: &Layout, command: &Command) -> Option<Result<(), Fault>> {
    if let Command::Transaction(transaction) = command {
        let epoch = transaction.relocation.as_ref()?.epoch;
        let is_current = layout
            .conversion(transaction.bucket.id())
            .is_some_and(|conversion| conversion.epoch == epoch);
        return Some(if is_current { Ok(()) } else { Err(paused()) });
    }
    let Command::GetPart(part) = command else { return None };
    let is_copying = layout.conversion(part.key.bucket)?.stage == Stage::Copying;
    (is_copying && layout.placed(part.key.bucket).has_placed(&part.key)).then_some(Ok(()))
}

fn paused() -> Fault {
    let detail =
        format!("the bucket {}; nothing was applied; retry later", Subcode::BucketConverting);
    Fault::Unavailable { needed: 1, answered: 0, detail }
}
