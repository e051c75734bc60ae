//! The writes of a conversion. Each travels as a transaction of one statement that no client can
//! send, and has no keyspace events.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Keyspace, upload};
use crate::api::collection::Kind;
use crate::api::transaction::{Impact, Transaction};
use crate::api::{Fault, Upload};
use crate::hash::Key;
use crate::legacy::transaction::encode_relocation;
use crate::limits::PAGE_READ_TIMEOUT_MS;
use crate::planted::{ExtraBug, planted};
use crate::redis::transaction::Builder;
use crate::redis::{Refusal, Value, aborted};

/// The longest that a conversion waits for one of its commands.
pub(crate) const WRITE_TIMEOUT_MS_MAX: u32 = 4 * PAGE_READ_TIMEOUT_MS;
/// Two parts of a copy are a write, a read and another write apart. An upload that expired sooner
/// would begin again forever, while its bucket is paused.
const PART_GAP_MS_MAX: u64 = 3 * WRITE_TIMEOUT_MS_MAX as u64;

/// What happens to the keys of the transaction. Repeating it does no harm.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Relocation {
    /// The type, the value and the expiry time of each.
    Store(Vec<(Kind, Bytes, u64)>),
    Upload(Box<Upload>),
    Delete,
}

impl Relocation {
    /// `keys` are in ascending order, and `epoch` names the stage of the conversion.
    pub(crate) fn into_transaction(self, keys: Vec<Key>, epoch: u64) -> Transaction {
        let bucket = if let Self::Upload(it) = &self { it.key.bucket } else { keys[0].bucket };
        Transaction {
            statements: vec![encode_relocation(epoch, &self)],
            keys,
            impact: if matches!(self, Self::Delete) { Impact::Removes } else { Impact::Adds },
            ..Builder::new(bucket).into_single(usize::MAX)
        }
    }
}

pub(super) fn run(
    keyspace: &mut Keyspace<'_>,
    keys: &[Key],
    encoded: &[u8],
) -> Result<Value, Fault> {
    match postcard::from_bytes(encoded).map_err(|error| aborted(error.to_string()))? {
        Relocation::Store(values) => {
            for (key, (kind, payload, expiry_ms)) in keys.iter().zip(values) {
                keyspace.set_payload(key, kind, payload, expiry_ms);
            }
        }
        Relocation::Upload(part) => {
            let mut gap_ms = PART_GAP_MS_MAX;
            if planted(ExtraBug::ConversionOutlastsItsUpload) {
                gap_ms = 0;
            }
            upload::add(keyspace, &part, gap_ms).map_err(Refusal::into_fault)?;
        }
        Relocation::Delete => keys.iter().for_each(|key| keyspace.delete(key)),
    }
    Ok(Value::ok())
}
