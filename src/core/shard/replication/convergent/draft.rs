//! Carries out the edits of a convergent write on a copy of its leader's object.

use std::collections::{BTreeMap, BTreeSet};

use super::chunks::writing::Chunks;
use super::plan::Plan;
use crate::api::collection::Kind;
use crate::api::convergent::Edit;
use crate::api::convergent::chunks::chunk_key;
use crate::api::convergent::entries::kind_of;
use crate::api::convergent::spans::is_split;
use crate::api::{ConvergentWrite, Fault, Rejection};
use crate::causality::{Dot, Dots, Entry, Object, Overwrite, VersionVector};
use crate::hash::Key;
use crate::limits::{CONVERGENT_BLOCK_WORK_MAX, VALUE_BYTES_CEILING};
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::redis::{Refusal, aborted};
use crate::shard::replica::partition::write::stamp_of;
use crate::shard::replica::{Duty, Minted, Partition, Records, WriteEffect, WriteIdentity};
use crate::time::Hlc;

/// What a write takes from its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leader {
    /// The dot of the next new entry.
    pub(crate) next: Dot,
    pub(crate) hlc: Hlc,
    pub(crate) unix_ms: u64,
    /// The run of a counter that may absorb the older ones, by its first dot.
    pub(crate) fold_point: Option<Dot>,
    /// The losers that expire with a string.
    pub(crate) overwrite: Overwrite,
}

/// A write that is worked out, and not minted yet.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) object: Object,
    /// The chunks that the write names, each with the dots of its changes. The other dots are the
    /// head's.
    pub(crate) chunks: BTreeMap<u16, (Object, Dots)>,
    /// As in [`Chunks`].
    pub(super) is_rest_empty: bool,
    pub(super) head_bytes_max: usize,
    pub(crate) leader: Leader,
    /// For each edit, what it did; `None` for one in a block that was refused.
    pub(crate) outcomes: Vec<Option<Outcome>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    /// See [`Plan::result`].
    pub(crate) result: i64,
    /// Whether the key is absent afterwards.
    pub(crate) is_gone: bool,
}

impl Leader {
    pub(super) fn take_dot(&mut self) -> Dot {
        let after = Dot { seq: self.next.seq + 1, ..self.next };
        std::mem::replace(&mut self.next, after)
    }
}

impl Draft {
    pub(crate) fn new(
        write: &ConvergentWrite,
        held: &Object,
        chunks: &Chunks,
        leader: Leader,
    ) -> Result<Self, Refusal> {
        let mut draft = Self {
            object: held.clone(),
            chunks: chunks
                .named
                .iter()
                .map(|(&at, chunk)| (at, (chunk.clone(), Dots::new())))
                .collect_map(),
            is_rest_empty: chunks.is_rest_empty,
            head_bytes_max: chunks.head_bytes_max,
            leader,
            outcomes: Vec::new(),
        };
        draft.drop_expired();
        let has_expired = held.has_value() && !draft.object.has_value();
        sometimes!("a convergent write found its key expired", has_expired);
        let mut work = 0;
        for step in write.edit.steps() {
            if work > CONVERGENT_BLOCK_WORK_MAX {
                let text = "the MULTI has too many writes for a convergent key of this size; send \
                            them in several parts";
                return Err(aborted(String::from(text)).into());
            }
            work += draft.object.entries.len();
            let outcome = match draft.edit(step) {
                Ok(result) => {
                    draft.drop_expired();
                    Some(Outcome { result, is_gone: !draft.object.has_value() })
                }
                // The coordinator works out the replies, and might acknowledge this step.
                Err(Refusal::Fault(fault))
                    if matches!(write.edit, Edit::Block(_))
                        && fault == Rejection::WrongType.into()
                        && is_split(&draft.object)
                        && chunks.may_seem_empty(&write.edit) =>
                {
                    let text = "the MULTI writes another type to a convergent collection, and the \
                                replicas cannot tell yet whether that is empty; retry, or use DEL";
                    return Err(aborted(String::from(text)).into());
                }
                Err(_) if matches!(write.edit, Edit::Block(_)) => None,
                Err(refusal) => return Err(refusal),
            };
            draft.outcomes.push(outcome);
        }
        check_members(write)?;
        let chunks = chunks.named.values().zip(draft.chunks.values().map(|(chunk, _)| chunk));
        chunks.chain([(held, &draft.object)]).try_for_each(check_record)?;
        Ok(draft)
    }

    /// Returns [`Plan::result`].
    fn edit(&mut self, edit: &Edit) -> Result<i64, Refusal> {
        if !self.chunks.is_empty() {
            if let Edit::Replace { kind, ref pairs } = *edit {
                let existed = self.apply(Plan::deletion(&self.object));
                let insert = Edit::Insert { kind, pairs: pairs.clone(), is_counted: false };
                return self.edit_members(&insert, kind).map(|_| existed);
            } else if let Some(kind @ (Kind::Set | Kind::Hash)) = edit.needed_kind() {
                return self.edit_members(edit, kind);
            }
        }
        Ok(self.apply(Plan::new(edit, (&self.object, &[]), self.leader)?))
    }

    /// The result of the first edit.
    pub(crate) fn result(&self) -> i64 {
        self.outcomes.first().copied().flatten().map_or(0, |outcome| outcome.result)
    }

    /// Deletes a value that has expired or lost its last member, and a deleted value's expiry.
    fn drop_expired(&mut self) {
        if !self.object.has_parts() {
            self.object.hide_expired(self.leader.unix_ms);
        } else if !self.object.is_present(self.leader.unix_ms) || self.is_emptied() {
            self.apply(Plan::deletion(&self.object));
        }
    }

    fn apply(&mut self, mut plan: Plan) -> i64 {
        let (object, added) = (&mut self.object, std::mem::take(&mut plan.added));
        if added.is_empty()
            && !object.entries.is_empty()
            && plan.replaced.len() == object.entries.len()
        {
            object.delete_attempts(|_| true, &VersionVector::new());
        }
        plan.apply(&mut object.entries, added, plan.expiry_ms, &mut self.leader);
        plan.result
    }
}

fn check_members(write: &ConvergentWrite) -> Result<(), Fault> {
    let longest = |step: &Edit| {
        if let Edit::Insert { pairs, .. } | Edit::Replace { pairs, .. } = step {
            pairs.iter().map(|(name, value)| name.len().max(value.len())).max()
        } else {
            matches!(step, Edit::IncrementField(..)).then(|| step.bytes())
        }
    };
    let bytes = write.edit.steps().iter().filter_map(longest).max().unwrap_or(0) as u64;
    if bytes > write.bytes_max {
        Err(Fault::ValueTooLarge { bytes, max: write.bytes_max })
    } else {
        Ok(())
    }
}

/// Refuses to let several members grow one record beyond the longest value.
fn check_record((before, after): (&Object, &Object)) -> Result<(), Fault> {
    let [had, bytes] = [before, after].map(|object| {
        let members = object.values().filter(|entry| kind_of(entry) != Kind::String);
        members.map(Entry::bytes).sum::<usize>()
    });
    if bytes > VALUE_BYTES_CEILING.max(had) && after.values().nth(1).is_some() {
        return Err(Fault::ValueTooLarge { bytes: bytes as u64, max: VALUE_BYTES_CEILING as u64 });
    }
    Ok(())
}

/// Mints a draft that was made from `stored` and `chunks` in this step. The clock contains its
/// dots on return, so its record and those of its chunks must be put in the same step.
pub(crate) fn mint_parts(
    owned: &mut Partition,
    (key, stored, chunks): (Key, &Object, &Chunks),
    draft: Draft,
    identity: Option<WriteIdentity>,
) -> (Minted, Records) {
    assert!(owned.may(Duty::ServeReads), "only a Ready replica leads a write");
    let existed = draft.result() != 0;
    let Draft { object, chunks: drafted, leader, .. } = draft;
    let of_chunks: BTreeSet<Dot> = drafted.values().flat_map(|(_, dots)| dots).copied().collect();
    let all = (owned.peek_dot().seq..leader.next.seq).map(|_| owned.next_dot());
    let mut dots: Dots = all.filter(|dot| !of_chunks.contains(dot)).collect();
    // A removal needs a dot even if it removes nothing, because an earlier removal may not have
    // reached a quorum.
    if dots.last() <= of_chunks.last() {
        dots.push(owned.next_dot());
    }
    let dot = *dots.last().expect("a write has a dot");

    let changed = drafted.into_iter().filter(|(_, (_, dots))| !dots.is_empty());
    let record = |(number, (chunk, dots))| {
        owned.led_record(chunk_key(&key, number), &chunks.named[&number], chunk, dots)
    };
    let (chunks, siblings) = (changed.map(record).collect(), usize::from(object.has_value()));
    let mut record = owned.led_record(key, stored, object, dots);
    record.stamp = identity.map(|identity| stamp_of(identity, dot, existed, leader.unix_ms));
    (Minted::plain(WriteEffect::Change(record), dot, existed, siblings), chunks)
}
