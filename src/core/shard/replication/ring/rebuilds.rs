//! Remembers which partitions have been rebuilt since the WAL lost records of unknown keys.
//!
//! Corrupt bytes are never overwritten and a missing segment stays listed, so every start finds the
//! same loss again. A node-local record per partition names the loss that it has recovered from.
//!
//! A rebuild may end without some events of the WAL's clock, which only a hint still holds. The
//! next start restores those events but not their effects, so it compares the keys once more. The
//! record of such a rebuild has the complement of the fingerprint.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::hash::{Key, PartitionId, Token};
use crate::shard::calls::Context;
use crate::shard::protocol::{REFUSED_BUCKET, Recovered};
use crate::shard::replica::{FencedRequest, Record};

#[derive(Debug, Default)]
pub(crate) struct Rebuilds {
    /// The fingerprint of what the WAL has lost, if the next start can recognise it.
    pub(crate) loss: Option<u64>,
    /// The records: the first token of a partition, and a fingerprint.
    done: BTreeSet<(Token, u64)>,
}

impl Rebuilds {
    /// Takes the rebuild records out of the refusal records, whose keys are longer.
    pub(crate) fn new(recovered: &mut Recovered) -> Self {
        let parse =
            |key: &Key| Some((key.token, u64::from_be_bytes((*key.bytes).try_into().ok()?)));
        let done = recovered.refused.iter().filter_map(parse).collect();
        recovered.refused.retain(|key| parse(key).is_none());
        Self { loss: None, done }
    }

    pub(crate) fn is_done(&self, id: PartitionId, partitions: u16) -> bool {
        self.loss
            .is_some_and(|loss| self.has(id, partitions, loss) || self.has(id, partitions, !loss))
    }

    /// Whether a partition was rebuilt without some events that its WAL claims.
    pub(crate) fn lacks_events(&self, id: PartitionId, partitions: u16) -> bool {
        self.loss
            .is_some_and(|loss| !self.has(id, partitions, loss) && self.has(id, partitions, !loss))
    }

    fn has(&self, id: PartitionId, partitions: u16, fingerprint: u64) -> bool {
        self.done.contains(&(id.tokens(partitions).0, fingerprint))
    }

    /// Records that a partition has recovered from the present loss.
    pub(crate) fn finish(&mut self, cx: &mut Context<'_>, id: PartitionId, has_all_events: bool) {
        let (Some(loss), Some(layout)) = (self.loss, cx.view.layout()) else { return };
        let loss = if has_all_events { loss } else { !loss };
        let (token, _) = id.tokens(layout.partitions);
        if self.done.insert((token, loss)) {
            let key = Key::at(token, REFUSED_BUCKET, Bytes::copy_from_slice(&loss.to_be_bytes()));
            let record = Record::without_event(key, id, FencedRequest::presence());
            cx.partitions.store_local(cx.table, record);
        }
    }
}
