//! Refuses a request that exceeds a plain batch, where the consensus logs cannot take it either.

use crate::api::size::Size;
use crate::api::{Fault, Op};
use crate::cluster::Layout;
use crate::limits::TRANSACTION_KEY_BYTES;
use crate::shard::calls::Context;

#[cold]
pub(super) fn check(cx: &Context<'_>, layout: &Layout, op: &Op) -> Result<(), Fault> {
    let (size, Some(bucket)) = (Size::of(op), op.bucket()) else { return Ok(()) };
    if layout.is_convergent(bucket) {
        return Err(size.refusal());
    }
    if !op.is_write() {
        return Ok(());
    }
    // A batch must add siblings there, and a log would replace them.
    let adds_siblings = matches!(op, Op::Batch { .. }) && layout.allows_mult(bucket);
    if adds_siblings {
        return Err(size.refusal());
    }
    let needed = size.keys * TRANSACTION_KEY_BYTES + size.bytes;
    let memory = cx.node_memory();
    if needed > memory {
        let text = format!(
            "the request needs about {needed} bytes of memory, and this node has {memory} for \
             data; nothing was applied; split it, or raise memory_bytes"
        );
        return Err(Fault::BadRequest { text });
    }
    Ok(())
}
