//! Turns the requests of a command on several keys into one, where they must see one instant.
//!
//! | command | is one request |
//! | --- | --- |
//! | `MGET`, `DEL`, `EXISTS`, `TOUCH` | with a primary, or in a linearizable bucket |
//! | a `MULTI` that reads one partition | always |
//! | any other read of several keys | there too, and wherever its level asks a majority |
//!
//! Below feature level 5 the keys must share a log, and only a `MULTI` is isolated in an ordinary
//! bucket. A convergent bucket has no log.

use super::{Call, FollowUp, Many, One, Work};
use crate::api::{Capability, Command, Consistency, Mode, Op, Request};
use crate::cluster::{Layout, LayoutExt};
use crate::hash::{Key, PartitionId};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::shard::{Demand, resolve_level};

impl Call {
    /// Makes its requests one atomic request, where the layout allows that and asks for it.
    pub(in crate::wire) fn fit_to(&mut self, layout: &Layout) {
        if let [Request { op: Op::Explain { key }, .. }] = self.requests() {
            self.explain = FollowUp::of(layout, key);
        }
        let Work::Many(many) = &mut self.work else { return };
        many.partitions = layout.partitions;
        let mut keys = many.requests.as_slice().iter().filter_map(|request| request.op.key());
        let Some(first) = keys.next().filter(|key| !layout.is_convergent(key.bucket)) else {
            return;
        };
        let partition = |key: &Key| key.token.partition(layout.partitions);
        let spans = keys.any(|key| partition(key) != partition(first));
        let has_one_order = layout.mode() == Mode::PrimarySecondary
            || layout.is_single_partition(first.bucket)
            || layout.supports(Capability::SpanningTransactions)
                && layout.is_linearizable(first.bucket);
        if !(has_one_order || many.is_block() && !spans || many.combines_values(layout)) {
            return;
        }
        if spans && many.transaction.is_some() {
            return self.send_transaction();
        }
        many.make_strict(layout);
        let is_local = many.requests.as_slice().iter().any(|it| it.level == Consistency::One);
        if !is_local || many.is_block() || layout.mode() == Mode::Masterless {
            self.read_at_one_instant();
        }
        self.delete_as_batch();
    }

    /// Whether it takes effect after all earlier such calls of its connection, on any keys.
    pub(in crate::wire) fn is_ordered(&self, layout: &Layout) -> bool {
        let bucket = self.requests().first().and_then(|request| request.op.bucket());
        bucket.is_some_and(|it| layout.is_linearizable(it))
            && layout.supports(Capability::OrderedPipelines)
            && !self.waives_order
            && !self.is_exclusive()
    }

    /// Makes its reads of several keys one request.
    pub(in crate::wire) fn read_at_one_instant(&mut self) {
        let Work::Many(many) = &mut self.work else { return };
        let requests @ [first, _, ..] = many.requests.as_slice() else { return };
        let key = |it: &Request| it.op.key().filter(|_| matches!(it.op, Op::Get { .. })).cloned();
        if let Some(keys) = requests.iter().map(key).collect() {
            let op = Op::Conditional(Box::new(Command::GetMany { keys }));
            many.requests = vec![Request { op, ..first.clone() }].into_iter();
            many.is_snapshot = true;
        }
    }

    /// Makes its deletes of several keys one request.
    fn delete_as_batch(&mut self) {
        let requests @ [first, _, ..] = self.requests() else { return };
        let key = |request: &Request| {
            request.op.key().filter(|_| matches!(request.op, Op::Delete { .. })).cloned()
        };
        if let Some(keys) = requests.iter().map(key).collect() {
            let op = Op::Conditional(Box::new(Command::DeleteMany { keys }));
            self.work = Work::One(One::Asks(Box::new(Request { op, ..first.clone() })));
        }
    }

    /// Sends its transaction in place of its reads, so that pages are read at the same instant.
    fn send_transaction(&mut self) {
        if let Work::Many(many) = &mut self.work
            && let Some(transaction) = many.transaction.take()
            && let Some(read) = many.requests.next()
        {
            let op = Op::Conditional(Box::new(Command::Transaction(transaction)));
            // It may have to wait for writers, as they do for each other.
            let request = Request { op, left_ms: WRITE_TIMEOUT_MS, variation: None, ..read };
            self.work = Work::One(One::Asks(Box::new(request)));
            self.asked.iter_mut().for_each(Vec::clear);
        }
    }
}

impl Many {
    fn is_block(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_block)
    }

    /// Whether it computes its answer from the values of several keys, and asks a majority anyway.
    fn combines_values(&self, layout: &Layout) -> bool {
        let ([read, _, ..], Some(_)) = (self.requests.as_slice(), &self.transaction) else {
            return false;
        };
        let (mut read, replicas) = (read.clone(), layout.replica_set(PartitionId(0)).len());
        layout.supports(Capability::SpanningTransactions)
            && read.variation.is_none()
            && resolve(layout, &mut read)
            && Demand::of_read(&read).needs_majority(replicas)
    }

    /// A transaction that reads one key needs no log. At `quorum` it still must not show a write
    /// that a later read misses.
    fn make_strict(&mut self, layout: &Layout) {
        if self.is_block()
            && let [read] = self.requests.as_mut_slice()
            && resolve(layout, read)
            && (read.level, read.r) == (Consistency::Quorum, None)
        {
            read.level = Consistency::Strict;
        }
    }
}

/// Gives a read the level that its shard would. Returns `false` if its bucket refuses it.
fn resolve(layout: &Layout, read: &mut Request) -> bool {
    layout.buckets.apply_policy(read).map(|()| resolve_level(layout, read)).is_ok()
}
