//! Works out which entries a convergent write replaces and adds, from its leader's object.
//!
//! A write replaces only entries that its leader holds, so every concurrent one survives the merge.
//! An add makes a new entry even for a member that exists: that is what outlives a concurrent
//! removal. Entries of a hidden type go with the first write that sees them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::draft::Leader;
use crate::api::collection::{Kind, Pair};
use crate::api::convergent::Edit;
use crate::api::convergent::entries::{Part, by_name, kind_of, of_parts, shown_kind, sum};
use crate::api::convergent::runs::{Runs, record_resets};
use crate::api::{Expiry, Fault, OnlyIf, Rejection};
use crate::causality::{Dot, Entry, Object};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::{Refusal, error};

/// The change that one edit makes to an object.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The dots of the replaced entries, sorted.
    pub(super) replaced: Vec<Dot>,
    /// The shares that the new share continues. They are removed without a reset.
    pub(super) continued: Vec<Dot>,
    /// The new entries, each with its tag, path and payload, and their expiry.
    pub(super) added: Vec<(u8, Pair)>,
    pub(super) expiry_ms: u64,
    /// The new value of a counter, the number of names that came or went, or whether the expiry
    /// has changed. For a whole value, whether the key existed.
    pub(super) result: i64,
    pub(super) is_increment: bool,
}

type Named<'a> = BTreeMap<&'a [u8], Vec<&'a Entry>>;

impl Plan {
    /// The plan for an object that has not expired, and for the entries of its chunks that the
    /// edit names.
    pub(super) fn new(
        edit: &Edit,
        (held, in_chunks): (&Object, &[Entry]),
        leader: Leader,
    ) -> Result<Self, Refusal> {
        let mut plan = Self { expiry_ms: held.joint_expiry_ms(), ..Self::default() };
        let mut named = Named::new();
        if let Some(kind) = edit.needed_kind() {
            if shown_kind(held).is_some_and(|shown| shown != kind) {
                return Err(Fault::from(Rejection::WrongType).into());
            }
            plan.replaced.extend(
                held.values().filter(|entry| kind_of(entry) != kind).map(|entry| entry.dot),
            );
            named = by_name(held.entries.iter().chain(in_chunks), kind);
        }
        match edit {
            Edit::Increment(by) => plan.increment(&named, None, leader, *by)?,
            Edit::IncrementField(name, by) => plan.increment(&named, Some(name), leader, *by)?,
            Edit::Insert { kind, pairs, .. } => plan.insert(&named, *kind, pairs),
            Edit::Replace { kind, pairs } => {
                plan.insert(&named, *kind, pairs);
                plan = Self { added: plan.added, ..Self::deletion(held) };
            }
            Edit::Remove { names, .. } => {
                for entries in names.iter().filter_map(|name| named.remove(&name[..])) {
                    plan.replace(&entries);
                    plan.result += 1;
                }
            }
            Edit::Expire(expiry, only_if) => plan.expire(held, *expiry, *only_if, leader),
            Edit::Set(value, expiry) => {
                let expiry_ms = plan.resolve(*expiry, leader);
                let added = vec![(Kind::String.tag(), (Bytes::new(), value.clone()))];
                plan = Self { added, expiry_ms, ..Self::deletion(held) };
            }
            Edit::Delete => plan = Self::deletion(held),
            Edit::Read(_) => {}
            Edit::Block(_) => return Err(error("blocks cannot be nested")),
        }
        plan.replaced.sort_unstable();
        Ok(plan)
    }

    pub(super) fn deletion(held: &Object) -> Self {
        Self { replaced: held.dots().collect(), result: held.has_value().into(), ..Self::default() }
    }

    /// Removes from one record what the plan replaces, and adds these entries with an expiry.
    pub(super) fn apply(
        &self,
        entries: &mut Vec<Entry>,
        added: Vec<(u8, Pair)>,
        expiry_ms: u64,
        leader: &mut Leader,
    ) {
        entries.retain(|entry| !self.continued.contains(&entry.dot));
        let gone = entries
            .extract_if(.., |entry| self.replaced.binary_search(&entry.dot).is_ok())
            .collect();
        for (tag, (path, payload)) in added {
            let entry = Entry::register(leader.take_dot(), leader.hlc, payload);
            let mut entry = Entry { expiry_ms, tag, path, ..entry };
            if !entry.is_part() {
                entry.mark_as(leader.overwrite);
            }
            entries.push(entry);
        }
        record_resets(entries, gone, (leader.hlc, leader.unix_ms), || leader.take_dot());
    }

    fn resolve(&self, expiry: Expiry, leader: Leader) -> u64 {
        if expiry == Expiry::Kept { self.expiry_ms } else { expiry.at_leader(leader.unix_ms, None) }
    }

    /// Replaces the expiries and leaves the value alone, so that it revives nothing.
    fn expire(&mut self, held: &Object, expiry: Expiry, only_if: OnlyIf, leader: Leader) {
        let (expiry_ms, tag) = (self.resolve(expiry, leader), Part::Expiry.tag());
        if !held.has_value() || !only_if.allows(self.expiry_ms, expiry_ms) {
            return;
        }
        self.replaced
            .extend(held.entries.iter().filter(|entry| entry.tag == tag).map(|entry| entry.dot));
        self.added.push((tag, (Bytes::new(), held.expiry_payload())));
        if planted(Bug::ExpireRewritesParts) {
            self.replaced = held.dots().collect();
            self.added.extend(
                held.values().map(|entry| (entry.tag, (entry.path.clone(), entry.payload.clone()))),
            );
        }
        (self.expiry_ms, self.result) = (expiry_ms, 1);
    }

    /// Replaces the share of the leader's node, and no other.
    fn increment(
        &mut self,
        named: &Named<'_>,
        field: Option<&Bytes>,
        leader: Leader,
        by: i64,
    ) -> Result<(), Refusal> {
        let (name, actor) = (field.cloned().unwrap_or_default(), leader.next.actor);
        let entries = named.get(&name[..]).map_or(&[][..], Vec::as_slice);
        // A merge may have left a sum beyond 64 bits, which an increment can bring back.
        let fits = |sum: i128| i64::try_from(sum).is_ok();
        let before =
            sum(entries).filter(|&total| fits(total) || fits(total.wrapping_add(by.into())));
        let before = before.ok_or_else(|| match field {
            Some(_) => error("hash value is not an integer"),
            None => Fault::from(Rejection::NotAnInteger).into(),
        })?;
        let after = i64::try_from(before.wrapping_add(by.into())).ok();
        self.result = after.ok_or(Fault::from(Rejection::Overflow))?;

        let part = if field.is_some() { Part::FieldRuns } else { Part::Runs };
        let is_own = |entry: &&Entry| entry.dot.actor.tag() == actor.tag();
        let mut own: Vec<&Entry> = of_parts(entries, [part]).filter(is_own).collect();
        if planted(Bug::CounterTakesAllShares) {
            own = of_parts(entries, [part]).collect();
        }
        self.continued = own.iter().map(|entry| entry.dot).collect();
        let is_restarted = own.iter().any(|entry| entry.dot.actor != actor);
        sometimes!("a counter went on from the share of an earlier actor", is_restarted);
        let mut taken = 0;
        if planted(Bug::CounterTakesAllShares) {
            taken = sum(&own).unwrap_or(0);
            own.clear();
        }
        if planted(Bug::RestartForgetsShare) && is_restarted {
            own.clear();
        }
        let mut runs = Runs::of(own.into_iter());
        let resets = Runs::of(of_parts(entries, [Part::Reset]));
        if let Some(dot) = leader.fold_point {
            runs.fold_into(dot, &resets);
        }
        runs.add(leader.next, taken + i128::from(by), &resets);
        self.added.push((part.tag(), (name, runs.encode())));
        self.is_increment = true;
        Ok(())
    }

    fn insert(&mut self, named: &Named<'_>, kind: Kind, pairs: &[Pair]) {
        let part = if kind == Kind::Set { Part::Member } else { Part::Field };
        // Of the values of a field that is named twice, the last one counts.
        let mut distinct = BTreeMap::new();
        distinct.extend(pairs.iter().cloned());
        for (name, value) in distinct {
            match named.get(&name[..]) {
                Some(_) if planted(Bug::AddKeepsOldDot) && kind == Kind::Set => continue,
                Some(entries) => self.replace(entries),
                None => self.result += 1,
            }
            self.added.push((part.tag(), (name, value)));
        }
    }

    fn replace(&mut self, entries: &[&Entry]) {
        self.replaced.extend(entries.iter().map(|entry| entry.dot));
    }
}
