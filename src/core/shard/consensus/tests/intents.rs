//! The steps of two-phase commit, sent one by one in the orders that lost messages can cause.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::*;
use crate::api::collection::Kind;
use crate::api::transaction::Arrival;
use crate::api::{Fault, Known};
use crate::causality::Actor;
use crate::limits::{INTENT_PATIENCE_MS, INTENTS_MAX};
use crate::shard::calls::log_requests::submit_step;
use crate::shard::calls::{self, Context, Next, Operation};
use crate::shard::protocol::ledger::Ledger;
use crate::shard::protocol::owners::Owner;
use crate::shard::protocol::steps::{
    Action, AttemptId, Change, Fetched, Home, KeyUse, KeyValue, Part, Permit, RequestName,
    Resolution, Step, StepReply, Wanted,
};
use crate::shard::protocol::{Copies, LEDGER_BUCKET, Origin, Output, Ticket};
use crate::shard::replica::Table;
use crate::shard::tests::harness::world::{Open, delete};
use crate::time::{Hlc, Mono};

const COORDINATOR: usize = 2;
const TIMEOUT_MS: u32 = 5_000;

/// An attempt that has read the counter and a key of the other partition, its home.
struct Attempt {
    id: AttemptId,
    at_home: Fetched,
    at_counter: Fetched,
    request: Option<RequestName>,
}

impl Attempt {
    fn read(world: &mut World, id: AttemptId) -> Self {
        let [at_home, at_counter] = [home_key(), counter()].map(|key| {
            let reply = run(world, &key, step(id, &key, read()));
            let StepReply::Fetched(fetched) = reply else { panic!("{reply:?}") };
            fetched
        });
        Self { id, at_home, at_counter, request: None }
    }

    fn prepare_step(&self, part: Part) -> Step {
        let home = Home { partition: partition(&home_key()), log: self.at_home.log };
        let action = Action::Prepare { permit: self.at_counter.permit, home, part };
        Step { request: self.request, ..step(self.id, &counter(), action) }
    }

    /// Prepares to set the counter, unless it has changed.
    fn prepare(&self, world: &mut World, value: &str) -> bool {
        let mut part = blind_set(value);
        part.uses[0].version = Some(self.at_counter.keys[0].0.clone());
        is_done(&run(world, &counter(), self.prepare_step(part)))
    }

    fn commit(&self, world: &mut World) -> StepReply {
        let action = Action::Commit {
            permit: self.at_home.permit,
            part: Some(blind_set("home")),
            others: vec![partition(&counter())],
            result: Reply::Count(7).to_stored(),
        };
        run(
            world,
            &home_key(),
            Step { request: self.request, ..step(self.id, &home_key(), action) },
        )
    }

    fn resolve(&self, world: &mut World, resolution: Resolution) {
        assert!(is_done(&run(world, &counter(), Step::new(self.id, Action::Resolve(resolution)))));
    }
}

fn two_logs() -> World {
    settled_world_of(1, 2)
}

fn partition(key: &Key) -> PartitionId {
    key.token.partition(2)
}

fn key_where(is_chosen: impl Fn(PartitionId) -> bool) -> Key {
    (0..99).map(|n| Key::plain(format!("k{n}"))).find(|key| is_chosen(partition(key))).unwrap()
}

fn home_key() -> Key {
    key_where(|it| it != partition(&counter()))
}

pub(super) fn born(time: u64) -> AttemptId {
    AttemptId { age: Arrival { time: Hlc(time), serial: 0 }, number: 0 }
}

/// A coordinator that keeps running, and sends nothing by itself.
#[derive(Debug)]
struct IdleOwner;

impl Operation for IdleOwner {
    type Owner = ();

    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(self: Box<Self>, _: &mut Context<'_>, (): &mut (), _: calls::Event) -> Next<Self> {
        Some(self)
    }
}

/// An attempt whose owner is never found to be gone.
pub(super) fn with_owner(world: &mut World) -> AttemptId {
    let operations = &mut world.nodes[COORDINATOR].units[0].shard.shared.operations;
    let id = operations.open();
    operations.wait(id, IdleOwner.wake(), Box::new(IdleOwner));
    let serial = Owner::serial_for(operations.call(id, 0));
    AttemptId { age: Arrival { time: Hlc(1), serial }, number: 0 }
}

pub(super) fn read() -> Action {
    Action::Read { wanted: Wanted::Values, is_read_only: false }
}

pub(super) fn step(id: AttemptId, key: &Key, action: Action) -> Step {
    Step { keys: vec![key.clone()], patience_ms: INTENT_PATIENCE_MS, ..Step::new(id, action) }
}

pub(super) fn blind_set(value: &str) -> Part {
    let payload = Bytes::from(value.to_owned());
    let value = KeyValue { kind: Kind::String, payload, expiry_ms: 0 };
    let change = Some(Change::Store { value, keeps_value: false });
    Part { uses: vec![KeyUse { version: None, change }], ..Part::default() }
}

pub(super) fn is_done(reply: &StepReply) -> bool {
    matches!(reply, StepReply::Done(_))
}

/// Sends a step to the partition of a key. The reply comes as if a client had asked.
fn send(world: &mut World, key: &Key, step: Step) -> Ticket {
    let ticket = Ticket(u64::MAX - (world.open.len() + world.replies.len()) as u64);
    let (due, visible) = (world.now.mono.plus_ms(TIMEOUT_MS.into()), BTreeSet::new());
    world.open.insert(ticket, Open { node: COORDINATOR, request: increment(), due, visible });
    let (unit, mut out) = (&mut world.nodes[COORDINATOR].units[0], Output::default());
    let cx = &mut unit.shard.shared.context(world.now, &mut unit.table, &mut out);
    submit_step(cx, Origin::Client(ticket), partition(key), TIMEOUT_MS, step, Copies::Any(1));
    world.step(COORDINATOR, 0, Input::Tick);
    ticket
}

pub(super) fn reply_to(world: &mut World, ticket: Ticket) -> Reply {
    while !world.replies.contains_key(&ticket) {
        assert!(world.step_once());
    }
    world.replies[&ticket].clone()
}

pub(super) fn run(world: &mut World, key: &Key, step: Step) -> StepReply {
    let ticket = send(world, key, step);
    StepReply::from_reply(reply_to(world, ticket)).unwrap()
}

fn ledger(world: &mut World, key: &Key) -> Ledger {
    let key = Ledger::key(partition(key).tokens(2));
    Ledger::of(&world.table(1, &key).holds(&key)).unwrap()
}

#[test]
fn replicas_finish_what_a_silent_coordinator_has_left_even_after_a_restart() {
    let long = "9".repeat(5_000);
    for (commits, restarts, new) in
        [(false, false, "5"), (true, false, "5"), (false, true, &*long), (true, true, &*long)]
    {
        let world = &mut two_logs();
        let attempt = Attempt::read(world, born(1));
        assert!(attempt.prepare(world, new));
        assert!(!commits || is_done(&attempt.commit(world)));
        if restarts {
            (0..3).for_each(|node| world.crash(node));
            world.heal();
        }
        pass(world, if restarts { 5_000 } else { 1_250 });
        assert_eq!(ledger(world, &counter()), Ledger::default());
        assert_eq!(value(world, 1).unwrap(), if commits { new } else { "1" });
        pass(world, 10_000);
        assert_eq!(ledger(world, &home_key()), Ledger::default());
        assert_eq!(world.table(1, &counter()).count(partition(&counter()), LEDGER_BUCKET), 1);
        assert_eq!(attempt.commit(world), StepReply::Conflict, "it is too late to commit");
    }
}

#[test]
fn late_copies_of_the_steps_apply_nothing_again() {
    let world = &mut two_logs();
    let attempt = Attempt::read(world, born(1));
    let prepare = attempt.prepare_step(blind_set("10"));
    assert!((0..2).all(|_| is_done(&run(world, &counter(), prepare.clone()))));
    assert!((0..2).all(|_| is_done(&attempt.commit(world))));
    attempt.resolve(world, Resolution::Commit);
    assert_eq!(count(&world.call(0, increment())), 11);

    Attempt::read(world, born(1));
    assert_eq!(run(world, &counter(), prepare), StepReply::Conflict);
    attempt.resolve(world, Resolution::Commit);
    assert_eq!(count(&world.call(0, increment())), 12);
}

/// The first copy could arrive after the commit, and prepare the same writes again.
#[test]
fn a_prepare_without_a_read_succeeds_unless_it_was_sent_twice() {
    for is_first_lost in [false, true] {
        let world = &mut two_logs();
        world.call(COORDINATOR, increment());
        let home = Home { partition: partition(&home_key()), log: Actor(0) };
        let action = Action::Prepare { permit: Permit::UNREAD, home, part: blind_set("10") };
        if is_first_lost {
            world.cut.extend([(0, COORDINATOR), (1, COORDINATOR)]);
        }
        let ticket = send(world, &counter(), step(born(1), &counter(), action));
        pass(world, 50);
        world.cut.clear();
        let reply = StepReply::from_reply(reply_to(world, ticket));
        assert_eq!(reply.as_ref().is_ok_and(is_done), !is_first_lost, "{reply:?}");
    }
}

#[test]
fn a_late_prepare_does_not_recreate_the_intent_that_its_home_has_committed() {
    let (world, key) = (&mut two_logs(), &counter());
    let Attempt { id, at_counter: Fetched { permit, log, .. }, .. } = Attempt::read(world, born(1));
    let home = Home { partition: partition(key), log };
    let prepare = step(id, key, Action::Prepare { permit, home, part: blind_set("10") });
    assert!(is_done(&run(world, key, prepare.clone())));
    let (others, result) = (vec![partition(&home_key())], Reply::Count(7).to_stored());
    let commit = step(id, key, Action::Commit { permit, part: None, others, result });
    assert!(is_done(&run(world, key, commit)));
    assert_eq!(count(&world.call(0, increment())), 11);
    assert_eq!(run(world, key, prepare), StepReply::Conflict);
    assert_eq!(count(&world.call(0, increment())), 12);
}

#[test]
fn a_command_waits_for_an_intent_in_its_place_while_others_pass() {
    let world = &mut two_logs();
    let attempt = Attempt::read(world, born(1));
    assert!(attempt.prepare(world, "10"));
    let waiting = world.ask(1, 0, increment());
    let key = key_where(|it| it == partition(&counter()));
    let other = Op::Conditional(Box::new(Command::Increment { key, by: 3 }));
    assert_eq!(count(&world.call(1, Request::new(other))), 3);
    pass(world, 600);
    assert!(!world.replies.contains_key(&waiting));

    let younger = send(world, &counter(), step(born(u64::MAX - 1), &counter(), read()));
    assert!(is_done(&attempt.commit(world)));
    attempt.resolve(world, Resolution::Commit);
    assert_eq!(count(&reply_to(world, waiting)), 11);
    let reply = StepReply::from_reply(reply_to(world, younger));
    let Ok(StepReply::Fetched(fetched)) = reply else { panic!("{reply:?}") };
    assert_eq!(fetched.keys[0].1.as_ref().unwrap().payload, "11");
}

#[test]
fn the_older_transaction_wins_and_the_loser_stays_ahead_of_younger_ones() {
    let world = &mut two_logs();
    let (loser, winner) = (Attempt::read(world, born(2)), Attempt::read(world, born(1)));
    assert!(!loser.prepare(world, "20") && winner.prepare(world, "10"));
    loser.resolve(world, Resolution::Retry);
    assert!(is_done(&winner.commit(world)));
    winner.resolve(world, Resolution::Commit);
    assert_eq!(run(world, &counter(), step(born(3), &counter(), read())), StepReply::Queued(None));

    let retry = Attempt::read(world, AttemptId { number: 1, ..loser.id });
    assert!(retry.prepare(world, "20"));
    loser.resolve(world, Resolution::Abort);
    assert!(is_done(&retry.commit(world)));
    retry.resolve(world, Resolution::Commit);
    assert_eq!(count(&world.call(0, increment())), 21, "the reservation of the third has lapsed");
}

/// The write meets every stage of a prepare, with three replicas, which offer, and with five.
#[test]
fn a_plain_write_is_never_acknowledged_beside_a_prepare_that_has_missed_it() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..120_usize {
        let (nodes, faults) =
            (3 + seed % 2 * 2, Faults { delay_us: 900, sync_us: 100, ..Faults::default() });
        let world = &mut World::new(seed as u64, nodes, 1, nodes, 2, faults);
        world.call(0, increment());
        pass(world, 4_000);
        let attempt = Attempt::read(world, born(1));
        let mut part = blind_set("10");
        part.uses[0].version = Some(attempt.at_counter.keys[0].0.clone());
        let prepare = send(world, &counter(), attempt.prepare_step(part));
        (0..seed / 4).for_each(|_| _ = world.step_once());
        let write = world.ask(1, 0, put(&counter(), "20", WriteContext::Known));
        let is_prepared = is_done(&StepReply::from_reply(reply_to(world, prepare)).unwrap());
        pass(world, 100);
        assert!(!is_prepared || !world.replies.contains_key(&write), "seed {seed}");
        outcomes.insert(is_prepared);

        attempt.resolve(world, if is_prepared { Resolution::Commit } else { Resolution::Abort });
        assert!(reply_to(world, write).has_written());
        assert_eq!(count(&world.call(0, increment())), 21, "seed {seed}");
    }
    assert_eq!(outcomes.len(), 2);
}

/// If neither has, the replicas see the same as if the transaction had begun after the delete.
#[test]
fn a_delete_at_one_outlasts_an_intent_if_either_has_heard_of_the_other() {
    for (hears_intent, hears_delete) in [(true, false), (false, true), (false, false)] {
        let (world, links) = (&mut two_logs(), [(0, 1), (1, 2)]);
        let attempt = Attempt::read(world, born(1));
        world.cut.extend(links.into_iter().filter(|_| !hears_intent));
        assert!(attempt.prepare(world, "10"));
        pass(world, 5);
        world.cut = links.into_iter().filter(|_| !hears_delete).collect();
        let mut request = delete(&counter());
        request.set_consistency(Consistency::One);
        let ticket = world.ask(1, 0, request);
        assert!(reply_to(world, ticket).has_written());
        let has_marker = world.table(1, &counter()).holds(&counter()).ctx.has_retry_markers();
        pass(world, 5);
        assert_eq!((has_marker, value(world, 0).is_none()), (hears_intent, hears_delete));

        attempt.resolve(world, Resolution::Commit);
        world.cut.clear();
        pass(world, 10_000);
        let expected = (!hears_intent && !hears_delete).then_some("10");
        for node in 0..3 {
            assert_eq!(value(world, node).as_deref(), expected, "{hears_intent} {hears_delete}");
        }
    }
}

#[test]
fn a_validation_notices_a_key_that_came_and_went() {
    let (world, key) = (&mut two_logs(), home_key());
    let version = Attempt::read(world, born(1)).at_home.keys.remove(0).0;
    let validate = step(born(1), &key, Action::Validate(vec![version]));
    assert!(is_done(&run(world, &key, validate.clone())));
    let delete = Command::DeleteMany { keys: vec![key.clone()] };
    for command in [Command::Increment { key: key.clone(), by: 1 }, delete] {
        assert!(world.call(0, Request::new(Op::Conditional(Box::new(command)))).has_written());
    }
    assert_eq!(run(world, &key, validate), StepReply::Conflict);
}

#[test]
fn a_request_id_takes_effect_once_and_has_its_outcome_under_every_key() {
    let world = &mut two_logs();
    let id = RequestId::of_time(world.now.unix_ms, 7);
    let request =
        Some(RequestName { id, token: home_key().token, fingerprint: 1, is_retry: false });
    let first = Attempt { request, ..Attempt::read(world, born(1)) };
    assert!(first.prepare(world, "10") && is_done(&first.commit(world)));
    for key in [counter(), home_key()] {
        let reply =
            world.call(0, Request { left_ms: TIMEOUT_MS, ..Request::new(Op::Outcome { id, key }) });
        assert!(matches!(&reply, Reply::Outcome(it) if it.known == Known::Applied), "{reply:?}");
    }
    let retry = Attempt { request, ..Attempt::read(world, born(2)) };
    assert_eq!(retry.commit(world), StepReply::FirstResult(Box::new(Reply::Count(7))));
}

#[test]
fn an_intent_whose_home_log_was_lost_frees_its_keys_and_leaves_a_trace() {
    let world = &mut two_logs();
    let mut attempt = Attempt::read(world, born(1));
    attempt.at_home.log = Actor(attempt.at_home.log.0 - 1);
    assert!(attempt.prepare(world, "10"));
    assert_eq!(count(&world.call(0, increment())), 2);
    pass(world, 100);
    assert_eq!(ledger(world, &counter()).lost[0].keys, [counter()]);
}

#[test]
fn a_full_disk_refuses_a_prepare_but_applies_a_committed_intent() {
    let world = &mut two_logs();
    let attempt = Attempt::read(world, born(1));
    assert!(attempt.prepare(world, "10") && is_done(&attempt.commit(world)));
    (0..3).for_each(|node| world.table(node, &counter()).full = true);
    attempt.resolve(world, Resolution::Commit);
    let prepare = Attempt::read(world, born(2)).prepare_step(blind_set("20"));
    let ticket = send(world, &counter(), prepare);
    assert_eq!(reply_to(world, ticket), Reply::Fault(Fault::DiskFull));
    assert_eq!(value(world, 0).unwrap(), "10");
}

#[test]
fn a_partition_records_a_bounded_number_of_transactions() {
    let world = &mut two_logs();
    let ids = (0..=INTENTS_MAX as u64).map(born);
    let reads: Vec<_> =
        ids.map(|id| (id, send(world, &counter(), Step::new(id, read())))).collect();
    let mut commits = Vec::new();
    for (id, ticket) in reads {
        let reply = StepReply::from_reply(reply_to(world, ticket));
        let Ok(StepReply::Fetched(Fetched { permit, .. })) = reply else { panic!("{reply:?}") };
        let (part, others, result) = (Some(Part::default()), Vec::new(), Bytes::new());
        let commit = Step::new(id, Action::Commit { permit, part, others, result });
        commits.push(send(world, &counter(), commit));
    }
    commits.retain(|&it| matches!(reply_to(world, it), Reply::Fault(Fault::Overloaded { .. })));
    assert_eq!(commits.len(), 1);
}

#[test]
fn a_long_reservation_lasts_only_while_its_owner_runs() {
    for runs in [true, false] {
        let mut world = two_logs();
        let id = if runs { with_owner(&mut world) } else { born(1) };
        run(&mut world, &counter(), Step { patience_ms: 20_000, ..step(id, &counter(), read()) });
        assert_eq!(world.call(0, increment()).has_written(), !runs);
    }
}
