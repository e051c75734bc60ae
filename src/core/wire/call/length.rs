//! STRLEN keeps only the length of a large value while its answer waits for earlier ones.

use bytes::Bytes;

use super::{Call, Many, Work};
use crate::api::Reply;
use crate::api::collection::Kind;
use crate::limits::PRESSURE_READ_BYTES;
use crate::redis::Arguments;

impl Call {
    /// Whether it would drop the value in this reply at once.
    pub(in crate::wire) fn keeps_only_length(&self, reply: &Reply) -> bool {
        matches!(&self.work, Work::Many(many) if many.keeps_only_length(reply))
    }
}

impl Many {
    /// Drops a value of which only the length is needed, and returns the bytes that this frees.
    /// Its version stays, for the session and because it may yet expire.
    pub(super) fn reduce_to_length(&mut self, reply: &mut Reply) -> usize {
        if self.keeps_only_length(reply)
            && let Reply::Read(read) = reply
            && let Some(entry) = read.siblings.first_mut()
        {
            let length = std::mem::take(&mut entry.payload).len();
            // These may share a buffer with the value.
            entry.path = Bytes::copy_from_slice(&entry.path);
            read.context = Bytes::copy_from_slice(&read.context);
            self.length = Some(length);
            return length;
        }
        0
    }

    fn keeps_only_length(&self, reply: &Reply) -> bool {
        let (Some(transaction), Reply::Read(read)) = (&self.transaction, reply) else {
            return false;
        };
        // With siblings, the answer depends on which of them are live when it is written.
        let ([statement], [entry]) = (&transaction.statements[..], &read.siblings[..]) else {
            return false;
        };
        entry.payload.len() > PRESSURE_READ_BYTES
            && Kind::of(entry) == Kind::String
            && read.merge.is_none()
            && !transaction.is_block
            && Arguments::of(statement, transaction.bucket).is(0, "strlen")
    }
}
