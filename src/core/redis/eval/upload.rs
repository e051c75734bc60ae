//! Builds a collection from parts under a hidden key, and moves it to its own key with the last.
//!
//! Each part renames the hidden key, whose name has the number of the part. So a part that is
//! repeated or out of order is noticed, and an abandoned upload is one key that expires.
//!
//! A restore writes large collections this way, so expiry and the page collector clean up after an
//! interruption.

use bytes::Bytes;

use super::{Cursor, Keyspace, Stop};
use crate::api::collection::paged::{Miss, Paged};
use crate::api::collection::sorted_set::{BY_NAME, BY_SCORE, Member};
use crate::api::collection::stream::{
    CONSUMERS, ENTRIES, GROUPS, METADATA, Metadata, PENDING, PENDING_BY_CONSUMER,
};
use crate::api::collection::{Kind, Pair, Tree, hash, list};
use crate::api::{Fault, Upload};
use crate::bounds::Bound;
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::redis::{Refusal, aborted};

/// Adds one part. After an error the keyspace must be dropped.
pub(crate) fn run(keyspace: &mut Keyspace<'_>, upload: &Upload) -> Result<(), Stop> {
    let result = add(keyspace, upload, 0).map_err(Refusal::into_fault);
    keyspace.end_command(super::keyspace::journal::STORE, None);
    keyspace.take_stop().map_or_else(|| Ok(result.and_then(|()| keyspace.check_size())?), Err)
}

/// The upload then waits for its next part for the usual time, and at least for `gap_ms`.
pub(super) fn add(
    keyspace: &mut Keyspace<'_>,
    upload: &Upload,
    gap_ms: u64,
) -> Result<(), Refusal> {
    let Upload { key, staging: [before, after], kind, payload, .. } = upload;
    if upload.is_cancelled {
        keyspace.delete(before);
        keyspace.delete(after);
        return Ok(());
    }
    if !keyspace.exists(after) {
        if let Some(stored) = keyspace.take(before) {
            keyspace.set(after, stored);
        } else if !upload.is_first {
            let reason = "the previous part of this upload is missing, or the upload has expired";
            return Err(aborted(String::from(reason)).into());
        }
        let mut part = Paged::open(*kind, payload.clone(), COLLECTION_PAGE_BYTES);
        let mut pairs =
            |tree| part.range(&mut |_| Err(Miss::Cold), tree, 0..usize::MAX).unwrap_or_default();
        keyspace.open(after, *kind, |cursor| {
            if *kind == Kind::Hash {
                return Ok(merge_fields(cursor, payload)?);
            }
            Ok(merge(cursor, *kind, &mut pairs)?)
        })?;
    }
    if let Some(expiry) = upload.finish
        && let Some(mut stored) = keyspace.take(after)
    {
        stored.expiry_ms = keyspace.new_expiry_ms(key, expiry);
        keyspace.set(key, stored);
    }
    keyspace.set_expiry(after, keyspace.unix_ms() + Bound::UploadIdleMs.get().max(gap_ms));
    Ok(())
}

fn merge_fields(hash: &mut Cursor<'_>, part: &Bytes) -> Result<(), Fault> {
    hash::fields(part).try_for_each(|(name, (value, expiry_ms))| {
        hash.set_field(&name, &value, expiry_ms).map(drop)
    })
}

fn merge(
    cursor: &mut Cursor<'_>,
    kind: Kind,
    part: &mut dyn FnMut(Tree) -> Vec<Pair>,
) -> Result<(), Fault> {
    for pair in part(Tree(0)) {
        if kind == Kind::List {
            cursor.insert_at(list::ELEMENTS, cursor.len(list::ELEMENTS), &pair)?;
            continue;
        }
        let old = cursor.insert(Tree(0), pair.0.clone(), pair.1.clone())?;
        if kind == Kind::SortedSet {
            let by_score = |score| Member::of(BY_NAME, &(pair.0.clone(), score)).pair(BY_SCORE).0;
            if let Some(score) = old {
                cursor.remove(BY_SCORE, &by_score(score))?;
            }
            cursor.insert(BY_SCORE, by_score(pair.1.clone()), Bytes::new())?;
        }
    }
    if kind == Kind::Stream { merge_stream_state(cursor, part) } else { Ok(()) }
}

fn merge_stream_state(
    cursor: &mut Cursor<'_>,
    part: &mut dyn FnMut(Tree) -> Vec<Pair>,
) -> Result<(), Fault> {
    // A group keeps its first position, which was read before its pending entries were.
    for (name, value) in part(GROUPS) {
        if cursor.get(GROUPS, &name)?.is_none() {
            cursor.insert(GROUPS, name, value)?;
        }
    }
    for tree in [CONSUMERS, PENDING, PENDING_BY_CONSUMER] {
        for (key, value) in part(tree) {
            if cursor.insert(tree, key, value)?.is_some() && tree == PENDING {
                return Err(aborted(String::from("the stream has a pending entry twice")));
            }
        }
    }
    let old = Metadata::decode(&cursor.get(METADATA, &[])?.unwrap_or_default());
    let new = Metadata::decode(&part(METADATA).into_iter().next().unwrap_or_default().1);
    let (key, value) = Metadata {
        last_id: old.last_id.max(new.last_id),
        max_deleted_id: old.max_deleted_id.max(new.max_deleted_id),
        entries_added: old.entries_added.max(new.entries_added).max(cursor.len(ENTRIES) as u64),
    }
    .encode();
    cursor.insert(METADATA, key, value).map(drop)
}
