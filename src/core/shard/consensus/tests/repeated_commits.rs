//! What a coordinator concludes from the answers to two copies of a commit.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::*;
use crate::api::Fault;
use crate::api::transaction::Arrival;
use crate::shard::calls::log_requests::submit_step;
use crate::shard::protocol::consensus::Done;
use crate::shard::protocol::steps::{Action, AttemptId, Permit, Step, StepReply};
use crate::shard::protocol::{Copies, Origin, Output, Ticket};
use crate::shard::tests::harness::world::Open;
use crate::time::Hlc;

const TIMEOUT_MS: u32 = 2_000;

/// Node 2 sends a commit twice. Returns its result, if it then hears only these answers.
fn outcome(answers: [(usize, Done); 2]) -> Reply {
    let (mut world, partition, ticket) = (settled_world(1), PartitionId(0), Ticket(u64::MAX));
    world.call(2, increment());
    pass(&mut world, 100);
    world.cut.extend([(0, 2), (1, 2)]);
    let (due, visible) = (world.now.mono.plus_ms(TIMEOUT_MS.into()), BTreeSet::new());
    world.open.insert(ticket, Open { node: 2, request: increment(), due, visible });
    let id = AttemptId { age: Arrival { time: Hlc(1), serial: 0 }, number: 0 };
    let (permit, result) = (Permit::default(), Bytes::new());
    let step = Step::new(id, Action::Commit { permit, part: None, others: Vec::new(), result });
    let (unit, mut out) = (&mut world.nodes[2].units[0], Output::default());
    let cx = &mut unit.shard.shared.context(world.now, &mut unit.table, &mut out);
    submit_step(cx, Origin::Client(ticket), partition, TIMEOUT_MS, step, Copies::Any(1));
    let calls = [0, 1].map(|attempt| cx.operations.call(cx.submitted[0].id, attempt));
    world.step(2, 0, Input::Tick);
    pass(&mut world, 1_200);
    for (attempt, result) in answers {
        let body = Body::Done { call: calls[attempt], result };
        let message = Message::Consensus(Box::new(Envelope { partition, body }));
        world.step(2, 0, Input::Peer { from: node_id(0), message });
    }
    world.run_until(due);
    world.replies[&ticket].clone()
}

/// After a refusal or a conflict the coordinator would abort the other partitions.
#[test]
fn a_commit_that_was_sent_twice_succeeds_if_either_copy_does() {
    let done = |reply: StepReply| Done::Reply(Box::new(reply.into_reply()));
    let replayed = StepReply::FirstResult(Box::new(Reply::Count(7)));
    let failures = [Done::Refused(Fault::TimedOut), Done::Elsewhere(None), Done::Unknown];
    let mut cases = Vec::new();
    for success in [StepReply::Done(Vec::new()), replayed].map(done) {
        for failure in &failures {
            for (good, bad) in [(0, 1), (1, 0)] {
                let (good, bad) = ((good, success.clone()), (bad, failure.clone()));
                cases.push(([good.clone(), bad.clone()], success.clone()));
                cases.push(([bad, good], success.clone()));
            }
        }
        // The first copy ran last, when the decision was forgotten.
        cases.push(([(0, done(StepReply::Conflict)), (1, success.clone())], success));
    }
    for (answers, expected) in cases {
        assert_eq!(Done::Reply(Box::new(outcome(answers.clone()))), expected, "{answers:?}");
    }
}
