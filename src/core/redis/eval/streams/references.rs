//! Deleting entries with regard to the groups that still refer to them: XDELEX, XACKDEL, and the
//! options `KEEPREF`, `DELREF` and `ACKED` that they share with trimming.

use std::ops::Range;

use super::ids;
use super::stream::{Stream, open};
use crate::api::Fault;
use crate::api::collection::stream::{Group, Id};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The replies for an id that was not found, was deleted, or is still needed.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// What becomes of an entry that a group has pending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum References {
    /// It is deleted, and stays pending.
    #[default]
    Keep,
    /// It is deleted, and no longer pending.
    Delete,
    /// It stays, as does one that some group has not read.
    Respect,
}

impl References {
    /// The option in an argument, if it is one.
    pub(super) fn at(arguments: Arguments<'_>, index: usize) -> Option<Self> {
        let options = [("keepref", Self::Keep), ("delref", Self::Delete), ("acked", Self::Respect)];
        options.into_iter().find(|(name, _)| arguments.is(index, name)).map(|(_, option)| option)
    }

    /// The groups that matter to [`Self::release`].
    pub(super) fn groups(self, stream: &mut Stream<'_, '_>) -> Result<Vec<Group>, Fault> {
        if self == Self::Keep { Ok(Vec::new()) } else { stream.groups() }
    }

    /// Prepares the deletion of an entry. Returns `false` if it must stay.
    pub(super) fn release(
        self,
        stream: &mut Stream<'_, '_>,
        groups: &[Group],
        id: Id,
    ) -> Result<bool, Fault> {
        for group in groups {
            if self == Self::Delete {
                stream.remove_pending(group, id)?;
            } else if group.last_delivered_id < id || stream.pending(group, id)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// XDELEX, and XACKDEL, which deletes only what its group has pending.
pub(super) fn delete(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let acknowledges = arguments.is(0, "xackdel");
    let (replies, has_deleted) = open(keyspace, &arguments.key(1)?, |stream| {
        let (references, indexes) = parse(arguments, 2 + usize::from(acknowledges))?;
        let own = if acknowledges { stream.group(arguments.bytes(2))? } else { None };
        if !stream.exists() || acknowledges && own.is_none() {
            return Ok((indexes.map(|_| NOT_FOUND).collect(), false));
        }
        let ids: Result<Vec<Id>, _> =
            indexes.map(|index| ids::exact(arguments.at(index))).collect();
        let (groups, length, mut replies) = (references.groups(stream)?, stream.len(), Vec::new());
        for id in ids? {
            let is_taken =
                own.as_ref().map(|group| stream.remove_pending(group, id)).transpose()?;
            replies.push(if is_taken == Some(false) {
                NOT_FOUND
            } else if !references.release(stream, &groups, id)? {
                STILL_NEEDED
            } else if stream.delete(id)? || acknowledges {
                DELETED
            } else {
                NOT_FOUND
            });
        }
        Ok((replies, stream.len() < length))
    })?;
    keyspace.name_events([has_deleted.then_some("xdel"), None]);
    Ok(Value::Array(replies.into_iter().map(Value::Integer).collect()))
}

/// Reads the options from `index` on, and returns them with the indexes of the ids.
fn parse(
    arguments: Arguments<'_>,
    mut index: usize,
) -> Result<(References, Range<usize>), Refusal> {
    let (mut references, mut indexes) = (None, None);
    while index < arguments.len() {
        if let Some(option) = References::at(arguments, index).filter(|_| references.is_none()) {
            references = Some(option);
            index += 1;
        } else if arguments.is(index, "ids") && index + 1 < arguments.len() {
            let count = arguments.number::<usize>(index + 1).filter(|&count| count > 0);
            let count = count.ok_or_else(|| error("Number of IDs must be a positive integer"))?;
            let first = index + 2;
            index = first.saturating_add(count);
            if index > arguments.len() {
                return Err(error("The `numids` parameter must match the number of arguments"));
            }
            indexes = Some(first..index);
        } else {
            return Err(syntax_error());
        }
    }
    Ok((references.unwrap_or_default(), indexes.ok_or_else(|| error("IDS option is required"))?))
}
