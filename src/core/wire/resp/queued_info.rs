//! INFO inside MULTI. It describes the node of the connection, which need not be the one that runs
//! the transaction. So a PING takes its place, and the text is added to the reply.

use bytes::Bytes;

use super::admin::info::put_info;
use super::writer::Writer;
use crate::api::audience::Audience;
use crate::hash::BucketId;
use crate::redis::Value;
use crate::wire::Facts;

/// The most INFO commands in one transaction, which bounds the reply.
pub(super) const QUEUED_INFO_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct QueuedInfo {
    /// The position of each INFO among the commands, and its sections.
    pub(super) commands: Vec<(usize, Vec<Bytes>)>,
    pub(super) bucket: BucketId,
    pub(super) audience: Audience,
}

impl QueuedInfo {
    /// Writes the result of the transaction.
    pub(super) fn put(&self, writer: &mut Writer<'_>, result: &Value, facts: &Facts<'_>) {
        let Value::Array(results) = result else { return writer.value(result) };
        let mut commands = self.commands.iter().peekable();
        writer.array(results.len());
        for (index, result) in results.iter().enumerate() {
            match commands.next_if(|(position, _)| *position == index) {
                Some((_, sections)) => {
                    put_info(writer, (sections, self.bucket), &[], self.audience, facts);
                }
                None => writer.value(result),
            }
        }
    }
}
