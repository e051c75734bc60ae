//! Throttles in front of a model server, in virtual time.

use std::collections::BTreeMap;

use bytes::BytesMut;

use super::*;
use crate::api::Command;
use crate::cluster::{Phase, RollbackStatus, View};
use crate::hash::{Key, PartitionId};
use crate::limits::{START_WAIT_MS_MAX, STARTED_BYTES_MAX};
use crate::wire::Connection;
use crate::wire::testing::{ME, VALUE_BYTES_MAX};

fn demand_of(command: &str) -> Option<Demand> {
    let (name, phase, recall) = (String::new(), Phase::Member, RollbackStatus::Whole);
    let members = BTreeMap::new();
    let view =
        View { me: ME, name, actor: None, phase, recall, layout: None, settled_at: None, members };
    let mut bytes = BytesMut::from(format!("{command}\n").as_bytes());
    let mut call = Connection::new(VALUE_BYTES_MAX.max(1 << 20)).decode(Mono(0), &mut bytes)?;
    Demand::of(&call.next_request().unwrap().1, &view)
}

fn get(key: &'static str) -> Op {
    Op::Get { key: Key::plain(key) }
}

// The model.

/// The requests for this partition time out.
const DEAD: PartitionId = PartitionId(1);

/// Nodes that all send to one server, which works on one request at a time.
#[derive(Default)]
struct Model {
    throttles: BTreeMap<u64, Throttle>,
    /// For throttles that stand for the shards of one node.
    overdrafts: Overdrafts,
    clients: BTreeMap<u64, Client>,
    cost_us: u64,
    distance_us: u64,
    /// How far each node's wall clock is ahead of the previous one's.
    skew_ms: u64,
    now: Mono,
    busy_until: u64,
    /// The replies by their time: the client, its permit and the start of the request.
    replies: BTreeMap<u64, Vec<(u64, Permit, Mono)>>,
    /// The longest time from the start of a request to its successful reply.
    slowest_ms: u64,
}

/// A light client has one request at a time, and a heavy one as many as it may.
struct Client {
    node: u64,
    demand: Demand,
    unsent: u64,
    in_flight: u64,
    done: u64,
}

impl Model {
    fn new(cost_us: u64, distance_us: u64) -> Self {
        Self { cost_us, distance_us, ..Self::default() }
    }

    fn add(&mut self, node: u64, class: Class, kind: Kind) -> &mut Client {
        let mut demand = demand_of("DEL k").unwrap();
        (demand.class, demand.kind) = (class, kind);
        self.throttles.entry(node).or_default();
        let client = Client { node, demand, unsent: 10_000_000, in_flight: 0, done: 0 };
        self.clients.entry(self.clients.len().try_into().unwrap()).or_insert(client)
    }

    fn with(mut self, nodes: u64, clients: u64, class: Class, kind: Kind) -> Self {
        for client in 0..clients {
            self.add(client % nodes, class, kind);
        }
        self
    }

    fn send(&mut self, sender: u64) {
        let client = self.clients.get_mut(&sender).unwrap();
        let throttle = self.throttles.get_mut(&client.node).unwrap();
        while client.unsent > 0 && (client.demand.kind == Kind::Heavy || client.in_flight == 0) {
            match throttle.ask(sender, Some(client.demand), &get("k"), self.now) {
                Verdict::Wait => return,
                Verdict::Refuse(_) if client.demand.kind == Kind::Light => return,
                Verdict::Refuse(_) => {}
                Verdict::Start(permit) => {
                    self.busy_until = self.busy_until.max(self.now.0) + self.cost_us;
                    let is_dead = client.demand.route.0 == Some(DEAD);
                    let at = self.busy_until + if is_dead { 2_000_000 } else { self.distance_us };
                    self.replies.entry(at).or_default().push((sender, permit, self.now));
                    client.in_flight += 1;
                }
            }
            client.unsent -= 1;
        }
    }

    fn answer(&mut self, (sender, permit, started): (u64, Permit, Mono)) {
        let client = self.clients.get_mut(&sender).unwrap();
        let mut reply = Reply::Fault(Fault::TimedOut);
        if client.demand.route.0 != Some(DEAD) {
            reply = Reply::BatchWritten { count: 0, isolated: false, events: Vec::new() };
            self.slowest_ms = self.slowest_ms.max(self.now.ms_since(started));
            client.done += 1;
        }
        client.in_flight -= 1;
        self.throttles.get_mut(&client.node).unwrap().finish(permit, self.now, &reply);
        self.send(sender);
    }

    /// Returns the percentage of the time that the server spent on successful requests.
    fn run(&mut self, ms: u64) -> u64 {
        self.slowest_ms = 0;
        for sender in 0..self.clients.len().try_into().unwrap() {
            self.clients.get_mut(&sender).unwrap().done = 0;
            self.send(sender);
        }
        for _ in 0..ms {
            self.now = self.now.plus_ms(1);
            while let Some(due) = self.replies.first_entry().filter(|it| *it.key() <= self.now.0) {
                due.remove().into_iter().for_each(|reply| self.answer(reply));
            }
            for node in 0..self.throttles.len().try_into().unwrap() {
                let now = Now { mono: self.now, unix_ms: self.now.0 / 1_000 + node * self.skew_ms };
                while let Some(sender) = self.next_turn(node, now) {
                    self.send(sender);
                }
            }
        }
        self.done().iter().sum::<u64>() * self.cost_us / (10 * ms)
    }

    fn next_turn(&mut self, node: u64, now: Now) -> Option<u64> {
        let throttle = self.throttles.get_mut(&node).unwrap();
        if throttle.needs_overdrafts(now.mono) {
            throttle.update_claims(
                &mut self.overdrafts,
                ShardId(node.try_into().unwrap()),
                now.mono,
            );
        }
        throttle.next_turn(now)
    }

    /// Makes it one node, each of whose shards has a client that sends large values.
    fn with_large_writers(mut self, shards: u8) -> Self {
        let demand = large_set().unwrap();
        for shard in 0..shards.into() {
            self.throttles.insert(shard, Throttle::new(shards.into()));
            self.add(shard, Class::Write, Kind::Heavy).demand = demand;
        }
        self
    }

    fn done(&self) -> Vec<u64> {
        self.clients.values().map(|client| client.done).collect()
    }

    #[track_caller]
    fn expect(&mut self, ms: u64, busy_percent_min: u64, slowest_ms_max: u64) {
        let (busy, slowest) = (self.run(ms), self.slowest_ms);
        assert!(busy >= busy_percent_min && slowest <= slowest_ms_max, "{busy} %, {slowest} ms");
    }
}

#[test]
fn overload_keeps_the_server_busy_and_its_queue_short() {
    for (clients, kind) in [(1, Kind::Heavy), (32, Kind::Heavy), (5_000, Kind::Light)] {
        Model::new(100, 2_000).with(1, clients, Class::Log, kind).expect(10_000, 97, 80);
    }
}

#[test]
fn a_bulk_load_hardly_delays_a_light_client_of_another_node() {
    let mut model = Model::new(100, 2_000).with(1, 1, Class::Write, Kind::Heavy);
    model.add(1, Class::Log, Kind::Light);
    model.run(1_000);
    model.expect(5_000, 95, 40);
}

#[test]
fn a_constant_latency_does_not_limit_throughput() {
    let mut model = Model::new(100, 150_000).with(1, 4, Class::Log, Kind::Heavy);
    model.run(1_000);
    model.expect(16_000, 85, 600);
}

#[test]
fn the_window_follows_a_latency_that_comes_and_goes() {
    let mut model = Model::new(100, 1_000).with(1, 4, Class::Log, Kind::Heavy);
    model.run(1_000);
    for (distance_us, slowest_ms) in [(100_000, 400), (1_000, 80)] {
        model.distance_us = distance_us;
        model.run(9_000);
        model.expect(4_000, 85, slowest_ms);
    }
}

#[test]
fn nodes_that_share_a_leader_do_not_take_each_other_for_distance() {
    for (skew_ms, slowest_ms) in [(1, 120), (700, 1_800)] {
        let mut model = Model::new(200, 1_000).with(5, 10, Class::Log, Kind::Heavy);
        model.skew_ms = skew_ms;
        model.expect(20_000, 95, 1_800);
        model.expect(20_000, 95, slowest_ms);
    }
}

#[test]
fn expensive_scripts_start_a_few_at_a_time() {
    Model::new(100_000, 1_000).with(3, 60, Class::Script, Kind::Light).expect(20_000, 90, 1_800);
}

#[test]
fn a_light_client_does_not_wait_for_heavy_ones_which_share_the_rest() {
    let mut model = Model::new(100, 1_000).with(1, 200, Class::Log, Kind::Heavy);
    model.add(0, Class::Log, Kind::Light);
    model.run(100);
    model.run(10_000);
    let mut done = model.done();
    assert!(done.pop().unwrap() >= 10_000 / model.slowest_ms);
    assert!(done.iter().min().unwrap() * 2 > *done.iter().max().unwrap(), "{done:?}");
}

#[test]
fn many_light_clients_leave_a_share_to_a_heavy_one() {
    let mut model = Model::new(100, 1_000).with(1, 2_000, Class::Log, Kind::Light);
    model.add(0, Class::Log, Kind::Heavy);
    model.run(2_000);
    assert!(model.done().pop().unwrap() > 2_000);
}

#[test]
fn requests_for_a_dead_partition_do_not_starve_others() {
    let mut model = Model::new(100, 1_000);
    for kind in [Kind::Light, Kind::Heavy].repeat(200) {
        let client = model.add(0, Class::Log, kind);
        (client.demand.route.0, client.unsent) = (Some(DEAD), 1_000);
    }
    model.with(1, 1, Class::Log, Kind::Heavy).expect(5_000, 60, 100);
}

#[test]
fn a_very_slow_server_is_not_taken_for_many_dead_partitions() {
    let mut model = Model::new(10_000, 1_000);
    for partition in 2..300 {
        model.add(0, Class::Log, Kind::Light).demand.route.0 = Some(PartitionId(partition));
    }
    model.run(1_000);
    model.busy_until += 3_000_000;
    model.run(3_000);
    let in_flight: usize = model.throttles.values().map(Throttle::in_flight).sum();
    assert!(in_flight < 50, "{in_flight}");
}

#[test]
fn a_long_pipeline_is_refused_once_its_first_commands_have_timed_out() {
    let mut model = Model::new(100, 1_000);
    let client = model.add(0, Class::Log, Kind::Heavy);
    (client.demand.route.0, client.unsent) = (Some(DEAD), 100_000);
    model.run(4_500);
    assert!(model.clients.values().all(|it| (it.unsent, it.in_flight) == (0, 0)));
    assert!(model.throttles.values().all(|it| it.counts().refusals > 99_000));
}

#[test]
fn the_shards_of_a_slow_node_take_turns_with_large_writes() {
    for (shards, cost_us) in [(4, 200_000), (8, 100_000), (16, 200_000)] {
        let mut model = Model::new(cost_us, 1_000).with_large_writers(shards);
        model.expect(20_000, 90, 1_000);
        assert!(model.done().iter().all(|&done| done > 1), "{:?}", model.done());
    }
}

#[test]
fn large_writes_that_take_most_of_their_timeout_do_not_overlap() {
    for shards in [1, 8] {
        let mut model = Model::new(1_500_000, 1_000).with_large_writers(shards);
        for partition in 2..6 {
            let mut demand = large_set().unwrap();
            demand.route.0 = Some(PartitionId(partition));
            model.add(0, Class::Write, Kind::Heavy).demand = demand;
        }
        model.expect(20_000, 90, 1_600);
    }
}

#[test]
fn large_writes_overlap_on_a_node_that_keeps_up() {
    let mut model = Model::new(2_000, 20_000).with_large_writers(8);
    model.run(500);
    model.expect(8_000, 90, 200);
}

#[test]
fn a_stuck_write_does_not_keep_the_overdraft() {
    let mut model = Model::new(2_000, 1_000).with_large_writers(2);
    model.clients.get_mut(&0).unwrap().demand.route.0 = Some(DEAD);
    assert_eq!(model.run(overdraft::LEASE_MS), 0);
    model.expect(500, 90, 100);
}

#[test]
fn scripts_that_wait_long_for_a_hot_key_get_no_others_refused() {
    for wait_us in [4_000_000, 30_000_000] {
        let mut model = Model::new(100, wait_us).with(1, 7, Class::Script, Kind::Light);
        model.run(40_000);
        assert!(model.throttles.values().all(|it| it.counts().refusals == 0));
    }
}

// Single decisions.

/// Starts requests until their sender must wait.
fn fill(throttle: &mut Throttle, sender: u64, demand: Option<Demand>, now: Mono) -> Vec<Permit> {
    let next = || match throttle.ask(sender, demand, &get("k"), now) {
        Verdict::Start(permit) => Some(permit),
        Verdict::Wait | Verdict::Refuse(_) => None,
    };
    std::iter::from_fn(next).collect()
}

fn large_set() -> Option<Demand> {
    demand_of(&format!(r#"{{"cmd":"SET","key":"k","value":"{}"}}"#, "v".repeat(1 << 20)))
}

#[test]
fn started_bytes_are_bounded_however_fast_the_replies_come() {
    let (mut throttle, demand, mut started) = (Throttle::default(), large_set(), 0);
    let reply = Reply::BatchWritten { count: 0, isolated: false, events: Vec::new() };
    for _ in 0..10 {
        let permits = fill(&mut throttle, 0, demand, Mono(0));
        started = u64::try_from(permits.len()).unwrap();
        for permit in permits {
            throttle.finish(permit, Mono(0), &reply);
        }
        throttle.forget(0);
    }
    assert_eq!(started << 20, STARTED_BYTES_MAX);
}

#[test]
fn commands_that_may_rewrite_large_values_start_a_few_at_a_time() {
    for command in ["APPEND k x", "EXPIRE k 9"] {
        assert_eq!(fill(&mut Throttle::default(), 0, demand_of(command), Mono(0)).len(), 4);
    }
}

#[test]
fn congestion_holds_back_only_heavy_writers() {
    let mut throttle = Throttle::default();
    throttle.set_congested(true);
    assert!(matches!(throttle.ask(0, large_set(), &get("k"), Mono(0)), Verdict::Wait));
    for command in ["SET k v", "GET k"] {
        assert!(matches!(
            throttle.ask(1, demand_of(command), &get("k"), Mono(0)),
            Verdict::Start(_)
        ));
    }
    assert_eq!(throttle.next_turn(Now::default()), None);
    throttle.set_congested(false);
    assert_eq!(throttle.next_turn(Now::default()), Some(0));
}

#[test]
fn a_sender_that_gets_no_turn_is_refused() {
    let (mut throttle, demand) = (Throttle::default(), demand_of("SET k v"));
    fill(&mut throttle, 0, demand, Mono(0));
    let at = |ms: u32| Now { mono: Mono(0).plus_ms(ms.into()), unix_ms: 0 };
    assert_eq!(throttle.next_turn(at(START_WAIT_MS_MAX - 100)), None);
    assert_eq!(throttle.next_turn(at(START_WAIT_MS_MAX)), Some(0));
    let verdict = throttle.ask(0, demand, &get("k"), at(START_WAIT_MS_MAX).mono);
    let Verdict::Refuse(reply) = verdict else { panic!("{verdict:?}") };
    assert!(matches!(*reply, Reply::Fault(Fault::Overloaded { .. })));
    assert_eq!(throttle.deadline(), None);
}

#[test]
fn blocking_commands_and_administration_are_not_throttled() {
    let class = |command| demand_of(command).map(|it| it.class);
    assert_eq!([class("BLPOP k 0"), class("SCRIPT FLUSH")], [None, None]);
    assert_eq!([class("LPOP k"), class("PUBLISH c m")], [Some(Class::Log), Some(Class::Publish)]);
}

/// Asks to start a transaction on a key of the sender's own and a `shared` one.
fn transact(throttle: &mut Throttle, sender: u64, shared: &'static str) -> Option<Permit> {
    let mut demand = demand_of("DEL k").unwrap();
    (demand.class, demand.locks_keys) = (Class::Spanning, true);
    let keys = vec![Key::plain(sender.to_string()), Key::plain(shared)];
    let op = Op::Conditional(Box::new(Command::DeleteMany { keys }));
    match throttle.ask(sender, Some(demand), &op, Mono(0)) {
        Verdict::Start(permit) => Some(permit),
        Verdict::Wait | Verdict::Refuse(_) => None,
    }
}

#[test]
fn requests_in_line_for_a_key_take_no_room_from_other_keys() {
    let mut throttle = Throttle::default();
    let started = (0..1_000).filter_map(|sender| transact(&mut throttle, sender, "k")).count();
    assert!((256..300).contains(&started), "{started}");
    for (sender, command) in (1_000..).zip(["GET k", "SET k v", "INCR k"]) {
        fill(&mut throttle, sender, demand_of(command), Mono(0));
        let verdict = throttle.ask(2_000, demand_of(command), &get("other"), Mono(0));
        assert!(matches!(verdict, Verdict::Start(_)), "{command}");
    }
    // A short line moves on while the long one stands still.
    let first = transact(&mut throttle, 2_000, "other").unwrap();
    assert_eq!(transact(&mut throttle, 2_001, "other"), None);
    throttle.finish(first, Mono(0), &Reply::Count(2));
    assert_eq!(throttle.next_turn(Now { mono: Mono(0), unix_ms: 0 }), Some(2_001));
    assert!(transact(&mut throttle, 2_001, "other").is_some());
}
