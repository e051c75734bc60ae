//! Carries out the edits of a convergent write on a copy of its leader's object.

use super::plan::Plan;
use crate::api::collection::Kind;
use crate::api::convergent::Edit;
use crate::api::convergent::entries::kind_of;
use crate::api::convergent::runs::record_resets;
use crate::api::{ConvergentWrite, Fault};
use crate::causality::{Dot, Entry, Object, VersionVector};
use crate::limits::{
    CONVERGENT_BLOCK_WORK_MAX, CONVERGENT_ENTRIES_MAX, CONVERGENT_RESTORED_ENTRIES_MAX,
};
use crate::marks::sometimes;
use crate::redis::{Refusal, aborted};
use crate::time::Hlc;

/// What a write takes from its leader.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Leader {
    /// The dot of the next new entry.
    pub(in crate::shard) next: Dot,
    pub(in crate::shard) hlc: Hlc,
    pub(in crate::shard) unix_ms: u64,
    pub(in crate::shard) has_level_4: bool,
}

/// A write that is worked out, and not minted yet.
#[derive(Debug)]
pub(in crate::shard) struct Draft {
    pub(in crate::shard) object: Object,
    pub(in crate::shard) leader: Leader,
    /// For each edit, what it did; `None` for one in a block that was refused.
    pub(in crate::shard) outcomes: Vec<Option<Outcome>>,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Outcome {
    /// See [`Plan::result`].
    pub(in crate::shard) result: i64,
    /// Whether the key is absent afterwards.
    pub(in crate::shard) is_gone: bool,
}

impl Leader {
    fn take_dot(&mut self) -> Dot {
        let after = Dot { seq: self.next.seq + 1, ..self.next };
        std::mem::replace(&mut self.next, after)
    }
}

impl Draft {
    pub(in crate::shard) fn new(
        write: &ConvergentWrite,
        held: &Object,
        leader: Leader,
    ) -> Result<Self, Refusal> {
        let mut draft = Self { object: held.clone(), leader, outcomes: Vec::new() };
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
            let outcome = match Plan::new(step, &draft.object, draft.leader) {
                Ok(plan) => {
                    let result = plan.result;
                    draft.apply(plan);
                    draft.drop_expired();
                    Some(Outcome { result, is_gone: !draft.object.has_value() })
                }
                Err(_) if matches!(write.edit, Edit::Block(_)) => None,
                Err(refusal) => return Err(refusal),
            };
            draft.outcomes.push(outcome);
        }
        check_size(write, held, &draft.object)?;
        Ok(draft)
    }

    /// The result of the first edit.
    pub(in crate::shard) fn result(&self) -> i64 {
        self.outcomes.first().copied().flatten().map_or(0, |outcome| outcome.result)
    }

    /// Deletes a value that has expired, and the expiry of one that is gone.
    fn drop_expired(&mut self) {
        if !self.object.has_parts() {
            self.object.hide_expired(self.leader.unix_ms);
        } else if !self.object.is_present(self.leader.unix_ms) {
            self.apply(Plan::deletion(&self.object));
        }
    }

    fn apply(&mut self, Plan { replaced, continued, added, expiry_ms, .. }: Plan) {
        let Self { object, leader, .. } = self;
        if added.is_empty() && !replaced.is_empty() && replaced.len() == object.entries.len() {
            object.delete_attempts(|_| true, &VersionVector::new());
        }
        let (entries, time) = (&mut object.entries, (leader.hlc, leader.unix_ms));
        entries.retain(|entry| !continued.contains(&entry.dot));
        let gone = entries.extract_if(.., |it| replaced.binary_search(&it.dot).is_ok()).collect();
        for (tag, (path, payload)) in added {
            let entry = Entry::register(leader.take_dot(), leader.hlc, payload);
            entries.push(Entry { expiry_ms, tag, path, ..entry });
        }
        record_resets(entries, gone, time, || leader.take_dot());
    }
}

/// Refuses growth beyond the limits. A merge may pass them, so a collection can always shrink.
fn check_size(write: &ConvergentWrite, before: &Object, after: &Object) -> Result<(), Fault> {
    let [(had_count, had_bytes), (count, bytes)] = [before, after].map(|object| {
        let members = object.values().filter(|entry| kind_of(entry) != Kind::String);
        let bytes: usize = members.clone().map(|it| it.path.len() + it.payload.len()).sum();
        (members.count(), bytes as u64)
    });
    if bytes > write.bytes_max.max(had_bytes) {
        return Err(Fault::ValueTooLarge { bytes, max: write.bytes_max });
    }
    let is_whole = matches!(write.edit.steps(), [Edit::Replace { .. }, ..]);
    let most = if is_whole { CONVERGENT_RESTORED_ENTRIES_MAX } else { CONVERGENT_ENTRIES_MAX };
    if count > most.max(had_count) {
        return Err(aborted(format!(
            "a convergent set or hash may have at most {most} members; spread them over several \
             keys"
        )));
    }
    Ok(())
}
