//! Carries out one edit on the head and the chunks of a collection.
//!
//! A member stays in the record that has it, because repair may deliver one record of a write
//! without the other. A new member goes to its chunk once the head is full or has a span.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::progress::chunks_of;
use crate::api::collection::{Kind, Pair};
use crate::api::convergent::chunks::chunk_of;
use crate::api::convergent::entries::{by_name, pairs};
use crate::api::convergent::runs::with_history;
use crate::api::convergent::spans::{Size, Spans, is_span, is_split, is_tally};
use crate::api::convergent::{Edit, spans};
use crate::causality::{Dot, Entry};
use crate::marks::sometimes;
use crate::redis::Refusal;
use crate::shard::replication::convergent::draft::{Draft, Leader};
use crate::shard::replication::convergent::plan::Plan;

/// The new entries of each chunk.
type Added = BTreeMap<u16, Vec<(u8, Pair)>>;

impl Draft {
    /// Returns [`Plan::result`]. The draft must have the chunks of the members that `edit` names.
    pub(crate) fn edit_members(&mut self, edit: &Edit, kind: Kind) -> Result<i64, Refusal> {
        let names: BTreeSet<&Bytes> = edit.names().into_iter().collect();
        let numbers = chunks_of(names.iter().copied());
        self.sweep(&numbers);
        let before = self.entries_of(&numbers, &names);
        // A share names the dot of its increment, which must lie in the span.
        let span = self.leader.next;
        let mut plan = Plan::new(edit, (&self.object, &before), self.leader)?;
        self.leader.take_dot();
        let mut added = self.route(&mut plan, &before, kind);
        if !is_split(&self.object) {
            self.object.entries.retain(|entry| !is_tally(entry));
        }
        let (has_added, in_head) = (!added.is_empty(), std::mem::take(&mut plan.added));
        plan.apply(&mut self.object.entries, in_head, plan.expiry_ms, &mut self.leader);
        for &number in &numbers {
            let added = added.remove(&number).unwrap_or_default();
            self.change_chunk(number, |entries, leader| {
                plan.apply(entries, added, 0, leader);
                // An edit that removes nothing still needs a dot, as it does in a head.
                edit.is_removal()
            });
        }
        let last = self.leader.take_dot();
        let entry = |dot| Entry::register(dot, self.leader.hlc, Bytes::new());
        if has_added {
            sometimes!("a convergent write added to chunks");
            let span = Entry { expiry_ms: plan.expiry_ms, ..entry(span) };
            spans::extend_span(&mut self.object.entries, span, kind, last);
        }
        let size = |entries: &[Entry]| Size::of(&pairs(entries.iter(), kind));
        let change = size(&self.entries_of(&numbers, &names)).minus(size(&before));
        if is_split(&self.object) && change != Size::default() {
            spans::add_to_tally(&mut self.object.entries, entry(last), change);
        }
        Ok(plan.result)
    }

    /// Whether the key has spans, and is certain to have no member.
    pub(crate) fn is_emptied(&self) -> bool {
        self.is_rest_empty && self.object.values().all(is_span) && {
            let spans = Spans::of(&self.object);
            self.chunks
                .values()
                .flat_map(|(chunk, _)| chunk.values())
                .all(|entry| !spans.is_live(entry.dot))
        }
    }

    fn sweep(&mut self, numbers: &[u16]) {
        let spans = Spans::of(&self.object);
        for &number in numbers {
            self.change_chunk(number, |entries, leader| {
                spans.sweep(entries, (leader.hlc, leader.unix_ms), || leader.take_dot());
                false
            });
        }
    }

    fn entries_of(&self, numbers: &[u16], names: &BTreeSet<&Bytes>) -> Vec<Entry> {
        let entries = numbers.iter().flat_map(|number| &self.chunks[number].0.entries);
        entries.filter(|entry| names.contains(&entry.path)).cloned().collect()
    }

    /// Takes from a plan the entries that belong in chunks, which have the entries `stored` so far.
    fn route(&self, plan: &mut Plan, stored: &[Entry], kind: Kind) -> Added {
        let head = &self.object;
        let (in_head, in_chunks) =
            (by_name(head.entries.iter(), kind), by_name(stored.iter(), kind));
        let new = plan.added.iter().map(|(_, (name, value))| Entry::part_bytes(name, value));
        let is_full = is_split(head)
            || head.entries.iter().map(Entry::bytes).chain(new).sum::<usize>()
                > self.head_bytes_max;
        let former = stored.iter().rfind(|entry| plan.continued.contains(&entry.dot));
        let (continues, mut added) = (!plan.continued.is_empty(), Added::new());
        plan.added.retain(|(tag, (name, payload))| {
            let [to_head, to_chunk] =
                match [&in_head, &in_chunks].map(|members| members.contains_key(&name[..])) {
                    _ if continues => [former.is_none(), former.is_some()],
                    [false, false] => [!is_full, is_full],
                    // An increment replaces nothing, and must not be in two records.
                    [true, true] => [true, !plan.is_increment],
                    places => places,
                };
            if to_chunk {
                let payload =
                    former.map_or_else(|| payload.clone(), |former| with_history(payload, former));
                added.entry(chunk_of(name)).or_default().push((*tag, (name.clone(), payload)));
            }
            to_head
        });
        added
    }

    /// Applies `change` to a chunk, which gets the dots that `change` takes. A chunk that has no
    /// new dot yet still gets one if an entry was removed or `change` returns `true`.
    fn change_chunk(
        &mut self,
        number: u16,
        change: impl FnOnce(&mut Vec<Entry>, &mut Leader) -> bool,
    ) {
        let (chunk, dots) = self.chunks.get_mut(&number).expect("every named chunk is loaded");
        let (first, length) = (self.leader.next, chunk.entries.len());
        let is_changed =
            change(&mut chunk.entries, &mut self.leader) || chunk.entries.len() < length;
        if is_changed && self.leader.next == first && dots.is_empty() {
            self.leader.take_dot();
        }
        (first.seq..self.leader.next.seq).for_each(|seq| dots.push(Dot { seq, ..first }));
    }
}
