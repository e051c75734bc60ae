//! The index thread of a simulated node: it works late, sometimes stalls, may have a tiny queue,
//! and may fail once in its life.

use peerage_core::search::naive::{NaiveIndex, embed};
use peerage_core::search::protocol::IndexAnswer;
use peerage_core::search::{Checkpoint, Inbox, Indexer, Job, Outgoing};
use peerage_core::shard::{Message, SearchMessage};
use peerage_core::time::Mono;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

/// One step in this many is delayed by a stall.
const STALLS_ONE_IN: u32 = 150;

/// The index of one process.
#[derive(Debug)]
pub(crate) struct IndexHost {
    inbox: Inbox,
    indexer: Indexer<NaiveIndex>,
    random: Xoshiro256PlusPlus,
    /// When the thread next looks at its queue.
    works_at: Option<Mono>,
}

impl IndexHost {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let inbox = Inbox::new([2_000, 20_000, 1 << 20][random.random_range(0..3)]);
        let mut indexer = Indexer::new(NaiveIndex::default(), Checkpoint::default());
        indexer.index().fails_after = random.random_bool(0.3).then(|| random.random_range(0..60));
        Self { inbox, indexer, random, works_at: None }
    }

    pub(crate) fn push(&mut self, now: Mono, jobs: Vec<Job>) {
        for job in jobs {
            self.inbox.push(job);
        }
        self.plan(now);
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.works_at.or_else(|| self.indexer.deadline())
    }

    /// Works if that is due, and returns the messages for the shards of this node.
    pub(crate) fn on_wake(&mut self, now: Mono) -> Vec<Message> {
        if self.deadline().is_none_or(|deadline| deadline > now) {
            return Vec::new();
        }
        let mut outgoing = Vec::new();
        self.indexer.step(now, self.inbox.take(), &mut outgoing);
        self.works_at = None;
        self.plan(now);
        let message = |next| match next {
            Outgoing::Inquiry(inquiry) => {
                SearchMessage::answer(inquiry.asker, inquiry.run(|find| find()).0)
            }
            Outgoing::Answer(asker, answer) => SearchMessage::answer(asker, answer),
            Outgoing::Page(request) => SearchMessage::page(request),
            Outgoing::Text(partition, key) => SearchMessage::text(partition, key),
            Outgoing::Embed(asker, _, text) => {
                SearchMessage::answer(asker, IndexAnswer::Embedded(Ok(embed(&text))))
            }
        };
        outgoing.into_iter().map(message).collect()
    }

    fn plan(&mut self, now: Mono) {
        if self.works_at.is_none() && !self.inbox.is_empty() {
            let stalls = self.random.random_range(0..STALLS_ONE_IN) == 0;
            let delay_us = if stalls { 100_000..1_200_000 } else { 100..10_000 };
            self.works_at = Some(Mono(now.0 + self.random.random_range(delay_us)));
        }
    }
}
