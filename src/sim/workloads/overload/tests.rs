//! The cost of work, the oracle, and the bound on messages per command, in virtual time.

use peerage_core::api::{BucketChange, Consistency};
use peerage_core::cluster::Input;
use peerage_core::limits::CHANGE_TIMEOUT_MS;

use super::{Flooders, Kind, oracle};
use crate::run;
use crate::scenario::Scenario;
use crate::scenario::faults::Fault;
use crate::world::World;

const FLOODERS: usize = 6;
/// The commands of each flooder in one measurement.
const COMMANDS: usize = 150;
const STEP_US: u64 = 5_000;
const COSTS: &str = "input_cost = '400us'\nmessage_cost = '400us'\nkib_cost = '50us'";

/// Three nodes that have been healthy for a while, whose flooders send only what a test offers.
fn cluster(costs: &str) -> World {
    let text = format!(
        "name = 'floods'\nduration = '600s'\n[random]\nflooders = {FLOODERS}\n\
         [cluster]\ncache_bytes = 64000000\nsegment_bytes = 4194304\n{costs}"
    );
    let mut world = World::new(Scenario::from_toml(&text).unwrap(), false);
    assert!(world.wait(|world| world.hosts.is_one_cluster(&[0, 1, 2])));
    run::schedule_work(&mut world);
    world.run_until(world.env.now_us + 8_000_000);
    world
}

/// Spreads the commands evenly over `span_us`, and requires all to succeed. Returns the time until
/// the last reply, and the messages between the nodes.
fn offer(world: &mut World, kind: Kind, span_us: u64) -> (u64, u64) {
    if kind == Kind::Delete {
        offer(world, Kind::Set, 1);
    }
    let (began_us, messages) = (world.env.now_us, world.env.tally.messages);
    world.clients.family_mut::<Flooders>().completed = 0;
    let mut sent = 0;
    while sent < COMMANDS || world.clients.family::<Flooders>().each.iter().any(|it| it.awaited > 0)
    {
        let due = (world.env.now_us - began_us) * COMMANDS as u64 / span_us;
        let due = usize::try_from(due).unwrap().min(COMMANDS);
        for index in 0..FLOODERS {
            world.with_family(|all: &mut Flooders, io| all.send(io, (index, 0), kind, sent..due));
        }
        sent = due;
        world.run_until(world.env.now_us + STEP_US);
        assert!(world.env.is_working(), "{kind:?} does not end");
    }
    assert_eq!(world.truth.history.violations(), [], "{kind:?}");
    assert_eq!(
        world.clients.family::<Flooders>().completed,
        (FLOODERS * COMMANDS) as u64,
        "{kind:?}"
    );
    (world.env.now_us - began_us, world.env.tally.messages - messages)
}

#[test]
fn ten_times_the_peak_takes_at_most_a_fifth_more_messages_than_half_of_it() {
    for kind in Kind::ALL {
        let mut world = cluster(COSTS);
        let (peak_us, _) = offer(&mut world, kind, 1);
        let (_, usual) = offer(&mut world, kind, peak_us * 2);
        let (_, overloaded) = offer(&mut world, kind, peak_us / 10);
        assert!(overloaded * 5 <= usual * 6, "{kind:?}: {overloaded} against {usual}");
    }
}

#[test]
fn each_cost_limits_the_rate_of_a_node() {
    // At `quorum`, where pipelined SETs are not combined, each is at least one input and one
    // message. A large one sends at least 8 KiB.
    let cluster = |costs| {
        let (mut world, level) = (cluster(costs), Some(Consistency::Quorum));
        let change = BucketChange { name: String::from("db1"), level, ..BucketChange::default() };
        world.control(0, Input::Change { change, left_ms: CHANGE_TIMEOUT_MS });
        world.run_until(world.env.now_us + 2_000_000);
        world
    };
    let least_us = (FLOODERS * COMMANDS) as u64 * 500;
    let time_us = |costs| offer(&mut cluster(costs), Kind::Set, 1).0;
    assert!(time_us("") < least_us);
    for costs in ["input_cost = '500us'", "message_cost = '500us'"] {
        assert!(time_us(costs) >= least_us, "{costs}");
    }
    assert!(offer(&mut cluster("kib_cost = '63us'"), Kind::Large, 1).0 >= least_us);
}

#[test]
fn an_unknown_outcome_is_a_violation_only_in_a_healthy_cluster() {
    for (reply, has_crash, violations) in [
        ("+OK\r\n-UNKNOWN too late\r\n", false, 1),
        (r#"{"ok":false,"code":"outcome_unknown"}"#, false, 1),
        ("-UNKNOWN an earlier attempt was applied, and its reply is gone\r\n", false, 0),
        ("-OVERLOADED try again\r\n", false, 0),
        ("-UNKNOWN too late\r\n", true, 0),
    ] {
        let mut world = cluster("");
        if has_crash {
            world.on_fault(Fault::Crash(1));
        }
        world.with_clients(|_, io| oracle::check_replies(io, 0, reply.as_bytes()));
        assert_eq!(world.truth.history.violations().len(), violations, "{reply}");
    }
}
