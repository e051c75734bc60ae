//! The writes of a conversion. Each is a transaction without statements, and has no keyspace
//! events.

use super::{Keyspace, upload};
use crate::api::Fault;
use crate::api::transaction::{Impact, Relocation, RelocationAction, Transaction};
use crate::hash::Key;
use crate::limits::PAGE_READ_TIMEOUT_MS;
use crate::planted::{Bug, planted};
use crate::redis::transaction::Builder;
use crate::redis::{Refusal, Value};

/// The longest that a conversion waits for one of its commands.
pub(crate) const WRITE_TIMEOUT_MS_MAX: u32 = 4 * PAGE_READ_TIMEOUT_MS;
/// Two parts of a copy are a write, a read and another write apart. An upload that expired sooner
/// would begin again forever, while its bucket is paused.
const PART_GAP_MS_MAX: u64 = 3 * WRITE_TIMEOUT_MS_MAX as u64;

impl RelocationAction {
    /// `keys` are in ascending order, and `epoch` names the stage of the conversion.
    pub(crate) fn into_transaction(self, keys: Vec<Key>, epoch: u64) -> Transaction {
        let bucket = if let Self::Upload(it) = &self { it.key.bucket } else { keys[0].bucket };
        Transaction {
            keys,
            impact: if matches!(self, Self::Delete) { Impact::Removes } else { Impact::Adds },
            relocation: Some(Box::new(Relocation { epoch, action: self })),
            ..Builder::new(bucket).into_single(usize::MAX)
        }
    }
}

pub(super) fn run(
    keyspace: &mut Keyspace<'_>,
    keys: &[Key],
    action: &RelocationAction,
) -> Result<Value, Fault> {
    match action {
        RelocationAction::Store(values) => {
            for (key, (kind, payload, expiry_ms)) in keys.iter().zip(values) {
                keyspace.set_payload(key, *kind, payload.clone(), *expiry_ms);
            }
        }
        RelocationAction::Upload(part) => {
            let mut gap_ms = PART_GAP_MS_MAX;
            if planted(Bug::ConversionOutlastsItsUpload) {
                gap_ms = 0;
            }
            upload::add(keyspace, part, gap_ms).map_err(Refusal::into_fault)?;
        }
        RelocationAction::Delete => keys.iter().for_each(|key| keyspace.delete(key)),
    }
    Ok(Value::ok())
}
