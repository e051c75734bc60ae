//! Works out which entries a convergent write replaces and adds, from its leader's object.
//!
//! A write replaces only entries that its leader holds, so every concurrent one survives the merge.
//! An add makes a new entry even for a member that exists: that is what outlives a concurrent
//! removal. Entries of a hidden type go with the first write that sees them.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::collection::{Kind, Pair};
use crate::api::convergent::Edit;
use crate::api::convergent::entries::{Part, Share, by_name, kind_of, shown_kind, sum};
use crate::api::{ConvergentWrite, Fault, Rejection};
use crate::causality::{Actor, Dot, Entry, Object};
use crate::limits::{CONVERGENT_ENTRIES_MAX, CONVERGENT_RESTORED_ENTRIES_MAX};
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::redis::{Refusal, aborted, error};

/// The change to one object.
#[derive(Debug, Default)]
pub(in crate::shard) struct Plan {
    /// Sorted.
    pub(in crate::shard) replaced: Vec<Dot>,
    /// The new entries, each with its path and payload.
    pub(in crate::shard) added: Vec<(Part, Pair)>,
    /// The new value of a counter, or the number of names that came or went. For a whole
    /// collection, whether the key existed.
    pub(in crate::shard) result: i64,
}

type Named<'a> = BTreeMap<&'a [u8], Vec<&'a Entry>>;

impl Plan {
    /// The plan of a write that `actor` leads.
    pub(in crate::shard) fn new(
        write: &ConvergentWrite,
        held: &Object,
        actor: Actor,
    ) -> Result<Self, Refusal> {
        let (kind, replaces_all) = (write.edit.kind(), matches!(write.edit, Edit::Replace { .. }));
        if !replaces_all && shown_kind(held).is_some_and(|shown| shown != kind) {
            return Err(Fault::from(Rejection::WrongType).into());
        }
        let is_hidden = |entry: &&Entry| replaces_all || kind_of(entry) != kind;
        let replaced: Vec<Dot> = held.entries.iter().filter(is_hidden).map(|it| it.dot).collect();
        let mut plan = Self { replaced, ..Self::default() };
        let mut named = if replaces_all { Named::new() } else { by_name(held, kind) };
        match &write.edit {
            Edit::Increment(by) => {
                plan.increment(&named, (Part::Share, Bytes::new()), actor, *by)?;
            }
            Edit::IncrementField(name, by) => {
                plan.increment(&named, (Part::FieldShare, name.clone()), actor, *by)?;
            }
            Edit::Insert { pairs, .. } => plan.insert(&named, kind, pairs),
            Edit::Replace { pairs, .. } => {
                plan.insert(&named, kind, pairs);
                plan.result = (!held.entries.is_empty()).into();
            }
            Edit::Remove { names, .. } => {
                for entries in names.iter().filter_map(|name| named.remove(&name[..])) {
                    plan.replace(&entries);
                    plan.result += 1;
                }
            }
        }
        plan.replaced.sort_unstable();
        if kind != Kind::String {
            plan.check_size(write, held)?;
        }
        Ok(plan)
    }

    /// Replaces the share of the leader's node, and no other.
    fn increment(
        &mut self,
        named: &Named<'_>,
        (part, name): (Part, Bytes),
        actor: Actor,
        by: i64,
    ) -> Result<(), Refusal> {
        let entries = named.get(&name[..]).map_or(&[][..], Vec::as_slice);
        // A merge may have left a sum beyond 64 bits, which an increment can bring back.
        let fits = |sum: i128| i64::try_from(sum).is_ok();
        let before = sum(entries).filter(|&it| fits(it) || fits(it.wrapping_add(by.into())));
        let before = before.ok_or_else(|| match part {
            Part::FieldShare => error("hash value is not an integer"),
            Part::Share | Part::Member | Part::Field => Fault::from(Rejection::NotAnInteger).into(),
        })?;
        let after = i64::try_from(before.wrapping_add(by.into())).ok();
        self.result = after.ok_or(Fault::from(Rejection::Overflow))?;

        let shares = entries.iter().copied().filter(|entry| Part::is_share(entry));
        let takes_all = planted(ExtraBug::CounterTakesAllShares);
        let own: Vec<&Entry> =
            shares.filter(|entry| takes_all || entry.dot.actor.tag() == actor.tag()).collect();
        let is_restarted = own.iter().any(|entry| entry.dot.actor != actor);
        sometimes!("a counter went on from the share of an earlier actor", is_restarted);
        let share = if takes_all {
            Share::with_total(sum(&own).unwrap_or(0) + i128::from(by))
        } else if is_restarted && planted(ExtraBug::RestartForgetsShare) {
            Share::with_total(by.into())
        } else {
            Share::after(&own, actor, by)
        };
        self.replace(&own);
        self.added.push((part, (name, share.encode())));
        Ok(())
    }

    fn insert(&mut self, named: &Named<'_>, kind: Kind, pairs: &[Pair]) {
        let part = if kind == Kind::Set { Part::Member } else { Part::Field };
        // Of the values of a field that is named twice, the last one counts.
        let mut distinct = BTreeMap::new();
        distinct.extend(pairs.iter().cloned());
        for (name, value) in distinct {
            match named.get(&name[..]) {
                Some(_) if kind == Kind::Set && planted(ExtraBug::AddKeepsOldDot) => continue,
                Some(entries) => self.replace(entries),
                None => self.result += 1,
            }
            self.added.push((part, (name, value)));
        }
    }

    fn replace(&mut self, entries: &[&Entry]) {
        self.replaced.extend(entries.iter().map(|entry| entry.dot));
    }

    /// Refuses growth beyond the limits. A merge may pass them, so a collection can always shrink.
    fn check_size(&self, write: &ConvergentWrite, held: &Object) -> Result<(), Fault> {
        let size = |name: &Bytes, value: &Bytes| (name.len() + value.len()) as u64;
        let sizes = |is_counted: &dyn Fn(&Entry) -> bool| -> u64 {
            let counted = held.entries.iter().filter(|entry| is_counted(entry));
            counted.map(|entry| size(&entry.path, &entry.payload)).sum()
        };
        let kept = sizes(&|entry| self.replaced.binary_search(&entry.dot).is_err());
        let added: u64 = self.added.iter().map(|(_, (name, value))| size(name, value)).sum();
        if kept + added > write.bytes_max.max(sizes(&|_| true)) {
            return Err(Fault::ValueTooLarge { bytes: kept + added, max: write.bytes_max });
        }
        let is_whole = matches!(write.edit, Edit::Replace { .. });
        let most = if is_whole { CONVERGENT_RESTORED_ENTRIES_MAX } else { CONVERGENT_ENTRIES_MAX };
        let count = held.entries.len() - self.replaced.len() + self.added.len();
        if count > most.max(held.entries.len()) {
            return Err(aborted(format!(
                "a convergent set or hash may have at most {most} members; spread them over \
                 several keys"
            )));
        }
        Ok(())
    }
}
