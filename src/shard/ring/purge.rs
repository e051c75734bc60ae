//! Deletes the keys of partitions that this node no longer owns, a slice at a time.
//!
//! The log keeps a partition's clock for ever, and a clock without its keys says that they were
//! deleted. That is harmless only if every later source of the partition knows those events too.
//! So nothing is deleted until every current owner's clock covers the one stored here.
//!
//! This node's own events are exempt. The handover took its writes to a majority of the owners.
//! What it minted as a mere holder of the partition names no value, and may reach nobody.

use std::collections::{BTreeMap, BTreeSet};

use super::handover::ASKED_MAX;
use super::{Coverage, Ring, handover};
use crate::causality::{NodeId, Object, PartitionClock};
use crate::hash::{PartitionId, Token};
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::ownership::Ownership;
use crate::shard::{Context, HINT_BUCKET, Lookup, Record, Table};

/// Records that are read at a time.
const WINDOW: usize = 128;
/// Windows in one round, so that requests do not wait long.
const WINDOWS_MAX: usize = 32;

/// The partitions that a shard stores and does not own.
#[derive(Debug, Default)]
pub(super) struct Purges {
    leftovers: BTreeMap<PartitionId, Coverage>,
    /// Whether the table has been searched for leftovers in this ring epoch.
    is_listed: bool,
    current: Option<Purge>,
    /// Windows that may still be read in this round.
    budget: usize,
}

/// The deletion of one partition.
#[derive(Debug)]
struct Purge {
    partition: PartitionId,
    /// The next token to look at; `None` at the end of the partition.
    from: Option<Token>,
    /// Tokens whose records are being read, because a record alone knows its key.
    cold: BTreeSet<Token>,
}

impl Purges {
    pub(super) fn len(&self) -> usize {
        self.leftovers.len()
    }

    /// The owners may have changed, and this node may be one again.
    pub(super) fn restart(&mut self) {
        *self = Self::default();
    }

    pub(super) fn on_clock(&mut self, id: PartitionId, node: NodeId, clock: &PartitionClock) {
        if let Some(coverage) = self.leftovers.get_mut(&id) {
            coverage.on_clock(node, clock);
        }
    }
}

impl Ring {
    pub(super) fn advance_purges<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        ownership: &Ownership,
    ) {
        let Some(view) = cx.view.get() else { return };
        let Some(layout) = view.layout.as_deref().filter(|it| it.ring_epoch() > 0) else { return };
        if !std::mem::replace(&mut self.purges.is_listed, true) {
            for id in layout.partition_ids().filter(|&id| cx.partitions.belongs_here(id)) {
                let is_early = planted(Bug::DroppedTooEarly)
                    && cx.view.joint_replicas(id).is_some_and(|it| !it.contains(&view.me));
                let ((first, last), mut found) = (id.tokens(layout.partitions), Vec::new());
                if cx.partitions.owned(id).is_none() || is_early {
                    cx.table.page(first, last, 1, &mut found);
                }
                if !found.is_empty() {
                    let coverage =
                        Coverage::of(ownership.stored_clock(id).without_node(view.me.tag()));
                    self.purges.leftovers.insert(id, coverage);
                }
            }
        }
        let mut due = Vec::new();
        for (&id, coverage) in &mut self.purges.leftovers {
            if due.len() < ASKED_MAX {
                let nodes = coverage.take_due(cx.view.replicas(id), cx.now.mono);
                due.extend((!nodes.is_empty()).then_some((id, nodes)));
            }
        }
        for (id, nodes) in due {
            handover::ask_for_clocks(cx, id, nodes);
        }
        self.purges.budget = WINDOWS_MAX;
        self.continue_purge(cx);
    }

    /// A record is in memory during this step, perhaps one that is to be deleted.
    pub(in crate::shard) fn on_fetched<T: Table>(&mut self, cx: &mut Context<'_, T>, token: Token) {
        if self.purges.current.as_mut().is_some_and(|purge| purge.cold.remove(&token)) {
            self.delete_leftovers(cx, (token, token));
            self.continue_purge(cx);
        }
    }

    fn continue_purge<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        let Some(layout) = cx.view.get().and_then(|view| view.layout.clone()) else { return };
        loop {
            let purges = &mut self.purges;
            if purges.current.is_none() {
                let mut leftovers = purges.leftovers.iter();
                let covered =
                    leftovers.find(|(id, it)| it.covered_by.len() >= cx.view.replicas(**id).len());
                let Some((&partition, _)) = covered else { return };
                let from = Some(partition.tokens(layout.partitions).0);
                purges.current = Some(Purge { partition, from, cold: BTreeSet::new() });
            }
            let Some(purge) = purges.current.as_mut() else { return };
            let is_busy = cx.table.undurable_bytes() > UNDURABLE_BYTES_MAX / 2;
            if !purge.cold.is_empty() || purges.budget == 0 || is_busy {
                return self.touch();
            }
            let Some(from) = purge.from else {
                sometimes!("an old owner deleted a partition");
                purges.leftovers.remove(&purge.partition);
                purges.current = None;
                self.touch();
                continue;
            };
            purges.budget -= 1;
            let (_, last) = purge.partition.tokens(layout.partitions);
            let reached = self.delete_leftovers(cx, (from, last));
            if let Some(purge) = &mut self.purges.current {
                purge.from = reached.filter(|&token| token < last).map(|token| Token(token.0 + 1));
            }
        }
    }

    /// Deletes a window of the records in a range. Returns its last token if more remain.
    fn delete_leftovers<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        (from, to): (Token, Token),
    ) -> Option<Token> {
        let purge = self.purges.current.as_mut()?;
        let mut found = Vec::new();
        cx.table.page(from, to, WINDOW, &mut found);
        for entry in &found {
            match cx.table.read(entry).0 {
                Some((key, Lookup::Found(_))) if key.bucket != HINT_BUCKET => {
                    let record = Record::without_event(key, purge.partition, Object::default());
                    cx.partitions.store_local(cx.table, record);
                }
                Some((_, Lookup::Cold)) => {
                    purge.cold.insert(entry.token);
                }
                Some((_, Lookup::Found(_) | Lookup::Absent | Lookup::Unknown)) | None => {}
            }
        }
        found.last().map(|entry| entry.token)
    }
}
