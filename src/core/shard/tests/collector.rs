//! The collector against a plain model, and the orders and timeouts that it is used with.

use std::sync::Arc;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::harness::world::{Faults, World, node_id};
use crate::api::Consistency;
use crate::api::deadline::Deadline;
use crate::fuzz::scaled;
use crate::shard::calls::{
    CallState, Collector, Context, Patience, Remedy, Responder, Stragglers, order,
};
use crate::shard::protocol::{Nack, Output};
use crate::shard::view::{Demand, Quorum, ShardView};
use crate::time::Mono;

const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 300, sync_us: 300, cold: 0 };
const NODES: usize = 5;

/// Runs a test on the first node of a cluster.
fn with_context(test: impl FnOnce(&mut Context<'_>)) {
    let mut world = World::new(1, NODES, 1, 3, 4, FAULTS);
    let unit = &mut world.nodes[0].units[0];
    test(&mut unit.shard.shared.context(world.now, &mut unit.table, &mut Output::default()));
}

/// Everything that has happened to one node since it was called.
#[derive(Default)]
struct History {
    /// `None` is a refusal.
    responses: Vec<Option<u32>>,
    was_unreachable: bool,
}

fn compare(collector: &Collector<u32>, model: &[History], view: &ShardView) {
    let (mut answers, mut waiting, mut problems) = (Vec::new(), Vec::new(), Vec::new());
    for (index, history) in model.iter().enumerate() {
        let (node, name) = (node_id(index), view.name(node_id(index)));
        match history.responses.first() {
            Some(Some(answer)) => answers.push(answer),
            Some(None) => problems.push(format!("{name} has a full disk")),
            None if history.was_unreachable => problems.push(format!("{name} cannot be reached")),
            None => {
                waiting.push((index, node));
                problems.push(format!("{name} did not answer in time"));
            }
        }
        let has_answered = matches!(history.responses[..], [Some(_), ..]);
        assert_eq!(collector.has_answered(node), has_answered);
        assert_eq!(collector.counts_on(node), has_answered || waiting.contains(&(index, node)));
    }
    assert_eq!(collector.answers().collect::<Vec<_>>(), answers);
    assert_eq!(collector.waiting().collect::<Vec<_>>(), waiting);
    assert_eq!(collector.problems(view), problems);
    assert_eq!(collector.has_candidates(), model.len() < NODES);
}

#[test]
fn only_the_first_response_of_the_called_node_counts() {
    let (world, mut view) = (World::new(1, NODES, 1, 3, 4, FAULTS), ShardView::default());
    for seed in 0..scaled(20, 200) {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut collector =
            Collector::new((0..NODES).map(node_id).collect(), Deadline::after(Mono(1), 0_u32));
        let mut model: Vec<History> = Vec::new();
        for step in 0..60 {
            let index = random.random_range(0..NODES);
            match (random.random_range(0..6), model.get_mut(index)) {
                (0, _) => {
                    let next = (model.len() < NODES).then_some(model.len());
                    assert_eq!(collector.call_next(Mono(0)), next);
                    model.extend(next.map(|_| History::default()));
                }
                (1, Some(history)) if index > 0 => {
                    let mut cluster = world.view(0);
                    cluster.members.remove(&node_id(index));
                    view.replace(&Arc::new(cluster));
                    collector.lose_unreachable(&view);
                    history.was_unreachable = true;
                }
                (2, Some(history)) => {
                    collector[index].repeat(Mono(0));
                    *history = History::default();
                }
                (_, history) => {
                    let [is_stray, refuses] = [(); 2].map(|()| random.random_bool(0.3));
                    let from = node_id(index + usize::from(is_stray));
                    let response = CallState::of(refuses.then_some(Nack::DiskFull), step);
                    let counts = history.filter(|_| !is_stray).is_some_and(|history| {
                        history.responses.push((!refuses).then_some(step));
                        history.responses.len() == 1
                    });
                    let by = Responder { request_index: index, from };
                    assert_eq!(collector.record(by, response), counts, "seed {seed}");
                }
            }
            compare(&collector, &model, &view);
        }
    }
}

#[test]
fn a_read_hedges_once_and_then_fails_over_until_the_circuit_opens() {
    for (reads, first) in [(19, Remedy::Wait), (40, Remedy::Hedge)] {
        with_context(|cx| {
            (0..reads).for_each(|_| cx.latency.earn_hedge());
            let (nodes, now) = ([1, 2].map(node_id), cx.now.mono);
            let mut read = Collector::<()>::new(nodes.to_vec(), Deadline::after(now, 15_u32));
            read.call_next(now);
            read.plan_hedge(cx);
            assert_eq!(read.wake(), now.plus_ms(10));
            assert_eq!(read.on_read_overdue(cx), first);
            for _ in 0..3 {
                assert_eq!(order::for_read(cx, Quorum::one(&nodes), None), nodes);
                assert_eq!(read.on_read_overdue(cx), Remedy::FailOver);
            }
            assert_eq!(order::for_read(cx, Quorum::one(&nodes), None), [2, 1].map(node_id));
            read.wait(cx, Patience::Read(nodes[1]));
            assert_eq!(read.wake(), read.deadline().at());
        });
    }
}

#[test]
fn later_operations_avoid_a_straggler_unless_it_is_this_node() {
    with_context(|cx| {
        let (nodes, mut silent) = ([1, 0, 2].map(node_id), Stragglers::known(cx));
        let quorum = Quorum::majority(&nodes);
        assert_eq!(silent.order(cx.view, quorum), [0, 1, 2].map(node_id));
        silent.add(cx, &Collector::<()>::of_all([0, 1].map(node_id), Mono(0), Deadline::NEVER));
        assert_eq!(silent.order(cx.view, quorum), [2, 0, 1].map(node_id));
        assert_eq!(order::for_chunks(cx, quorum), [0, 2, 1].map(node_id));
    });
}

#[test]
fn a_timeout_allows_for_the_distance_of_the_nodes_that_may_answer() {
    with_context(|cx| {
        let nodes @ [near, far] = [1, 2].map(node_id);
        // A round trip of 80 ms is allowed 100.
        cx.latency.round_trips = [(far, 80)].into_iter().collect();
        for (patience, ms) in [
            (Patience::Read(near), 20),
            (Patience::Write(far), 200),
            (Patience::Page(near), 200),
            (Patience::Page(far), 300),
            (Patience::AnyReplica(Demand::at(Consistency::Local)), 200),
            (Patience::AnyReplica(Demand::ONE), 300),
            (Patience::AllOf(&nodes), 300),
            (
                Patience::Relays {
                    holders: &nodes,
                    deadline: Deadline::after(cx.now.mono, 500_u32),
                },
                250,
            ),
        ] {
            assert_eq!(patience.ms(cx), ms, "{patience:?}");
        }
    });
}
