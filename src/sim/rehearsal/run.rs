//! The phases of a run with Redis commands: setup, the workload under its faults, and healing.

use std::sync::Arc;

use peerage_core::cluster::{SITE_DEFAULT, qualified_zone};
use peerage_core::marks;
use peerage_core::ordering::OrderBy;

use super::admin;
use crate::checks::purges::await_purges;
use crate::checks::ring_changes::finish_ring_changes;
use crate::checks::{converged, intents};
use crate::clients::io::Connection;
use crate::machines::SimEvent;
use crate::run;
use crate::scenario::Place;
use crate::scenario::Scenario;
use crate::scenario::file::ParseError;
use crate::scenario::redis::keys::{KeyShape, filling, usage};
use crate::scenario::redis::reply::Verdict;
use crate::scenario::redis::workload::Workload;
use crate::text::span;
use crate::workloads::rehearsed::{CONNECTIONS_MAX, RedisClients, losses};
use crate::world::World;

/// Time in which a new cluster measures its round trips and its clocks.
const WARM_UP_US: u64 = 3_000_000;
/// How long clients that have fallen behind may go on after the end.
const BACKLOG_US_MAX: u64 = 3_600_000_000;

pub(super) fn run_phases(world: &mut World, scenario: &Scenario) -> Result<(), ParseError> {
    marks::take();
    prepare(world, scenario);
    run::disturb_bootstrap(world);
    let founders: Vec<Place> = (0..world.env.options.founders()).collect();
    if world.wait(|world| world.hosts.is_one_cluster(&founders)) {
        world.run_until(world.env.now_us + WARM_UP_US);
        admin::set_up(world, &scenario.cluster)?;
        create_keys(world, &scenario.workload, &founders);
        work(world);
        world.heal();
        let healed_us = world.env.now_us;
        drain(world);
        check_final_state(world, healed_us);
    } else {
        world.truth.violate("V1 a cluster bootstraps", world.hosts.states());
    }
    world.note_violations();
    Ok(())
}

fn prepare(world: &mut World, Scenario { cluster, workload, .. }: &Scenario) {
    world.truth.ordered.has_user_keys = true;
    world.env.options.is_rehearsal = true;
    *world.clients.family_mut() = RedisClients::new(workload, world.connections.len());
    world.connections.resize_with(CONNECTIONS_MAX, Connection::default);
    world.env.trace.journal.notes.clone_from(&workload.notes);
    world.env.trace.journal.notes.extend(usage::warning(workload));
    let sites = world.truth.sites;
    for (zone, places) in &cluster.zones {
        for &place in places {
            let site = if sites.is_empty() { SITE_DEFAULT } else { sites.name(sites.of(place)) };
            world.hosts[place].settings.zone = qualified_zone(site, zone);
        }
    }
}

/// Writes the keys and libraries that exist at the start. No report counts these requests.
fn create_keys(world: &mut World, workload: &Arc<Workload>, via: &[Place]) {
    if workload.libraries.is_empty() && !workload.keys.iter().any(KeyShape::exists) {
        return;
    }
    let mut filling = filling::workload(&workload.keys, via);
    filling::add_libraries(&mut filling, &workload.libraries, via);
    let filling = Arc::new(filling);
    world.clients.family_mut::<RedisClients>().begin_workload(&filling);
    start_clients(world);
    world.wait_long(BACKLOG_US_MAX, |world| world.clients.family::<RedisClients>().left == 0);
    world.with_family(|redis: &mut RedisClients, io| redis.close(io));
    world.run_until(world.env.now_us + WARM_UP_US);
    world.clients.family_mut::<RedisClients>().begin_workload(workload);
    let journal = &mut world.env.trace.journal;
    journal.notes.extend_from_slice(&filling.notes);
    journal.unsupported.clear();
    let (done, failed): (Vec<_>, Vec<_>) =
        journal.exchanges.drain(..).partition(|it| it.verdict == Verdict::Ok);
    let missing = filling.requests.len() - done.len();
    if missing > 0 {
        let why = failed.first().map_or("the time ran out", |it| it.reply.as_str());
        journal.notes.push(format!("warning: writes of those keys that failed: {missing} ({why})"));
    }
}

fn start_clients(world: &mut World) {
    let client = world.clients.family::<RedisClients>().first;
    world.env.schedule(0, SimEvent::Client { client });
}

fn work(world: &mut World) {
    run::schedule_work(world);
    start_clients(world);
    let born_us = world.env.bootstrapped_us;
    if let Some(mut audit) = world.env.trace.journal.audit.take() {
        world.run_until(born_us + audit.at_us);
        for (_, places, lost) in &mut audit.groups {
            *lost = losses::count(world, places);
        }
        world.env.trace.journal.audit = Some(audit);
    }
    world.run_until(born_us + world.env.options.duration_us);
    world.env.recorded.order_by_key(|step| step.at_us);
}

/// Lets the clients finish, and notes what they could not do on time.
fn drain(world: &mut World) {
    world.wait_long(BACKLOG_US_MAX, |world| world.clients.family::<RedisClients>().left == 0);
    let RedisClients { left, abandoned, backlog_us, .. } = *world.clients.family();
    world.with_family(|redis: &mut RedisClients, io| redis.close(io));
    let notes = &mut world.env.trace.journal.notes;
    if backlog_us >= 1_000_000 {
        notes
            .push(format!("a client that waited for its replies fell {} behind", span(backlog_us)));
    }
    if abandoned > 0 {
        notes.push(format!(
            "blocking commands that still waited at the end, not counted: {abandoned}"
        ));
    }
    if left > 0 {
        let text =
            format!("{left} requests were still left an hour after the end; use more clients");
        world.truth.violate("the workload completes", text);
    }
}

fn check_final_state(world: &mut World, healed_us: u64) {
    finish_ring_changes(world);
    let all: Vec<Place> = (0..world.hosts.len()).collect();
    if !world.wait(|world| world.hosts.is_one_cluster(&all)) {
        return world.truth.violate("V1 a healed cluster is live", world.hosts.states());
    }
    converged::await_expected_convergence(world, healed_us);
    run::await_requests_and_hints(world);
    converged::await_rebuilds(world);
    converged::await_convergence(world);
    intents::await_resolution(world);
    await_purges(world);
    admin::read_final_values(world);
    run::check_expected_values(world);
    world.env.trace.journal.lost = Some(losses::count(world, &[]));
    world.env.books.check("C1 V1");
}
