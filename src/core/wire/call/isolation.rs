//! Makes the requests of a command on several keys see one instant, where they must.
//! `shard/view/plan/calls.rs` decides where that is.

use super::collect::Purpose;
use super::{Call, FollowUp, Many, One, Work};
use crate::api::{Command, Consistency, Op, Request};
use crate::cluster::Layout;
use crate::limits::WRITE_TIMEOUT_MS;
use crate::shard::{Isolation, Order, plan_isolation, plan_order, resolve_read};

impl Call {
    /// Makes its requests one atomic request, where the layout allows that and asks for it.
    pub(in crate::wire) fn fit_to(&mut self, layout: &Layout) {
        if let [Request { op: Op::Explain { key }, .. }] = self.requests() {
            self.explain = FollowUp::of(layout, key);
        }
        let Work::Many(many) = &mut self.work else { return };
        many.partitions = layout.partitions;
        match plan_isolation(many.requests.as_slice(), many.transaction.as_ref(), layout) {
            Isolation::None => {}
            Isolation::Transaction => self.send_transaction(),
            Isolation::StrictRead => many.make_strict(layout),
            Isolation::DoubleCollect => self.collect_twice(Purpose::Command),
            Isolation::OneRequest => {
                self.read_at_one_instant();
                self.delete_as_batch();
            }
        }
    }

    /// How it is ordered with the other calls of its connection.
    #[inline]
    pub(in crate::wire) fn order(&self, layout: &Layout) -> Order {
        let first = self.requests().first().filter(|_| !self.waives_order && !self.is_exclusive());
        first.map_or(Order::ByKey, |first| plan_order(first, self.shared_keys(), layout))
    }

    /// Makes its reads of several keys one request.
    pub(in crate::wire) fn read_at_one_instant(&mut self) {
        let Work::Many(many) = &mut self.work else { return };
        let requests @ [first, _, ..] = many.requests.as_slice() else { return };
        let key = |it: &Request| it.op.key().filter(|_| matches!(it.op, Op::Get { .. })).cloned();
        if let Some(keys) = requests.iter().map(key).collect() {
            let op = Op::Conditional(Box::new(Command::GetMany { keys }));
            many.requests = vec![Request { op, ..first.clone() }].into_iter();
            (many.is_snapshot, many.collects) = (true, None);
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
    /// A transaction that reads one key needs no log. At `quorum` it still must not show a write
    /// that a later read misses.
    fn make_strict(&mut self, layout: &Layout) {
        if let [read] = self.requests.as_mut_slice()
            && resolve_read(layout, read)
            && (read.level, read.r) == (Consistency::Quorum, None)
        {
            read.level = Consistency::Strict;
        }
    }
}
