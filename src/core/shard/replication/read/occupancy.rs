//! COUNT and VERIFY with `"occupied":true`: lists the partitions that may hold something, so that
//! `backup` and `verify` can leave out the others.
//!
//! COUNT looks for the keys of its bucket at its level, and VERIFY for any record on any replica. A
//! partition is left out only if those replicas have nothing, and have seen equally many events:
//! one that is catching up may hold a part of a transaction. Whatever is uncertain is listed.

use std::ops::Range;

use super::survey::{Question, Survey};
use crate::api::Reply;
use crate::api::deadline::Deadline;
use crate::shard::calls::{Context, Event, Next, Operation, Stragglers};
use crate::shard::protocol::{Origin, Seq};
use crate::time::Mono;

/// A list of occupied partitions that is waiting for its survey.
#[derive(Debug)]
pub(crate) struct OccupancyOp {
    origin: Origin,
    partitions: Range<u32>,
    survey: Survey,
}

impl Operation for OccupancyOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.survey.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        let mut silent = Stragglers::known(cx);
        if !self.survey.step(cx, event, &mut silent) {
            return Some(self);
        }
        let reply = listing(self.partitions.clone().filter(|&number| {
            self.survey.quorum(cx.view, number).is_none_or(|reports| {
                reports
                    .iter()
                    .any(|report| !report.is_empty() || report.events != reports[0].events)
            })
        }));
        cx.finish(self.origin, reply)
    }
}

impl OccupancyOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        question: Question,
        deadline: Deadline,
    ) {
        let (id, partitions) = (cx.operations.open(), question.partitions.clone());
        match Survey::begin(cx, id, question, deadline) {
            Some(survey) => cx.wait(id, Some(Box::new(Self { origin, partitions, survey }))),
            None => cx.answer(origin, Seq(0), listing(partitions)),
        }
    }
}

fn listing(partitions: impl Iterator<Item = u32>) -> Reply {
    Reply::Occupied(partitions.collect())
}
