//! The oracle for lost wake-ups, on the healed cluster at the end of a run.
//!
//! - M6: a push of one job for each blocked consumer wakes them all within [`WAKE_UP_US`] of its
//!   acknowledgement, and each then gets a job.
//!
//! The bound is below the renewal of a wait, which would otherwise hide a lost wake-up. A woken
//! consumer may need longer than that for its pages, so the shards are asked who is still asleep.
//! On disks so slow that any request may time out, the pop of a woken consumer may too.

use peerage_core::limits::BLOCKED_RENEWAL_MS;
use rand::RngExt as _;

use super::FINAL_READ_US;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, TIMEOUT_US, words};
use crate::machines::Process;
use crate::scenario::Place;
use crate::scenario::hardware::SLOW_DISK_US;
use crate::world::{POLL_US, World};

const WOKEN: &str = "M6 a push wakes blocked consumers";

const WAKE_UP_US: u64 = 1_000_000;
const _: () = assert!(WAKE_UP_US < BLOCKED_RENEWAL_MS as u64 * 1_000 / 2);

pub(super) fn check(world: &mut World) {
    let clients: Vec<usize> = world.clients.checkers().collect();
    world.wait_long(TIMEOUT_US, |world| clients.iter().all(|&it| world.clients.json[it].is_idle()));
    let end_us = world.env.now_us + FINAL_READ_US;
    let mut is_judged = false;
    while !is_judged && world.env.now_us < end_us {
        reset(world, &clients);
        is_judged = attempt(world, &clients).is_some();
        world.run_until(world.env.now_us + POLL_US);
    }
    reset(world, &clients);
    if !is_judged {
        let text = format!("blocked consumers never get their jobs: {}", world.hosts.states());
        world.truth.violate(WOKEN, text);
    }
}

/// Blocks the clients but one on a new list through random nodes, and pushes a job for each.
/// `None` = a command failed, so nothing is known.
fn attempt(world: &mut World, clients: &[usize]) -> Option<()> {
    let (&producer, consumers) = clients.split_first()?;
    let list = format!("log:{{queue}}idle{}", world.env.now_us);
    let nodes = world.hosts.len();
    let places: Vec<Place> =
        clients.iter().map(|_| world.env.rng.checker.random_range(0..nodes)).collect();
    // The consumers of an earlier attempt sleep until their renewal.
    world.wait_long(TIMEOUT_US, |world| sleepers(world) == 0).then_some(())?;
    for (&consumer, &via) in consumers.iter().zip(&places[1..]) {
        send(world, (consumer, via), &format!("BLPOP {list} 0"))?;
    }
    world.wait_long(TIMEOUT_US, |world| sleepers(world) == consumers.len()).then_some(())?;
    ask(world, (producer, places[0]), &format!("RPUSH {list}{}", " job".repeat(consumers.len())))?;
    if !world.wait_long(WAKE_UP_US, |world| sleepers(world) == 0) {
        let (count, ms) = (sleepers(world), WAKE_UP_US / 1_000);
        let text = format!("{count} consumers still sleep {ms} ms after a push to {list}");
        world.truth.violate(WOKEN, text);
        return Some(());
    }
    let mut blocked = consumers.to_vec();
    while !are_served(world, &mut blocked)? {
        world.run_until(world.env.now_us + POLL_US);
    }
    Some(())
}

fn sleepers(world: &World) -> usize {
    world.hosts.processes().map(Process::sleeping_clients).sum()
}

/// Removes the consumers that have got a job, and returns whether that was all of them.
fn are_served(world: &mut World, blocked: &mut Vec<usize>) -> Option<bool> {
    let is_slow = world.env.options.disk_us >= SLOW_DISK_US;
    for consumer in std::mem::take(blocked) {
        match world.with_clients(|_, io| io.poll_resp(consumer)) {
            Poll::Waiting => blocked.push(consumer),
            Poll::Answered(replies) if matches!(replies[..], [_, Reply::Array(_)]) => {}
            Poll::Answered(replies) if is_slow && is_timeout(&replies) => {}
            Poll::Answered(_) | Poll::Lost => return None,
        }
    }
    Some(blocked.is_empty())
}

fn is_timeout(replies: &[Reply]) -> bool {
    let codes = ["UNKNOWN", "UNAVAILABLE", "ERR the request timed out"];
    matches!(replies, [_, Reply::Error(text)] if codes.iter().any(|code| text.starts_with(code)))
}

/// Sends a command to database 1, where a list that a failed attempt leaves disturbs no key count.
fn send(world: &mut World, (client, via): (usize, Place), line: &str) -> Option<()> {
    world
        .with_clients(|_, io| io.send_resp(client, via, &[words("SELECT 1"), words(line)]))
        .then_some(())
}

/// Sends a command and waits for the number that it returns.
fn ask(world: &mut World, (client, via): (usize, Place), line: &str) -> Option<u64> {
    send(world, (client, via), line)?;
    loop {
        match world.with_clients(|_, io| io.poll_resp(client)) {
            Poll::Waiting => world.run_until(world.env.now_us + POLL_US),
            Poll::Answered(replies) => return replies.get(1)?.number(),
            Poll::Lost => return None,
        }
    }
}

/// Closes the connections, which other checks use for newline-JSON.
fn reset(world: &mut World, clients: &[usize]) {
    for &client in clients {
        world.with_clients(|_, io| {
            io.hang_up(client);
            io.connections[client].inbox = None;
        });
    }
}
