//! Finds the locks of a partition that a shard has just taken over. Quorum reads wait until then.

use crate::causality::Object;
use crate::hash::{PartitionId, Token};
use crate::shard::calls::{Context, Reader};
use crate::shard::protocol::ledger::Ledger;
use crate::shard::replica::Lookup;

pub(crate) fn begin(cx: &mut Context<'_>, partition: PartitionId) {
    let Some(owned) = cx.partitions.owned_mut(partition) else { return };
    owned.locks.is_unread = true;
    // No transaction has relied on a new owner.
    owned.locks.may_be_relied_on = cx.view.serves(partition);
    read_ledger(cx, partition);
}

pub(crate) fn on_fetched(cx: &mut Context<'_>, token: Token) {
    if let Some(layout) = cx.view.layout() {
        read_ledger(cx, token.partition(layout.partitions));
    }
}

pub(super) fn read_ledger(cx: &mut Context<'_>, partition: PartitionId) {
    let is_unread = cx.partitions.owned(partition).is_some_and(|owned| owned.locks.is_unread);
    let Some(layout) = cx.view.layout().filter(|_| is_unread) else { return };
    let key = Ledger::key(partition.tokens(layout.partitions));
    let may_be_repaired =
        cx.view.replicas(partition).len() > 1 && !cx.partitions.unclaimed.contains(&key.token);
    let object = match cx.loader.get(cx.table, &key, Reader::Locks).0 {
        Lookup::Cold => return,
        Lookup::Unknown if may_be_repaired => {
            return cx.repairs.add_corrupt(cx.now.mono, key.token, Some(&key));
        }
        Lookup::Found(object) => object,
        Lookup::Absent | Lookup::Unknown => Object::default(),
    };
    cx.partitions.follow_ledger(partition, &object);
}
