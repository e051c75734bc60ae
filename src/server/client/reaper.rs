//! The connection reaper: each shard sweeps its connections a few times a second.
//!
//! It closes connections that have timed out. Under memory pressure it also frees what the largest
//! holders have, once they have been stalled for a second: it refuses their partial requests, and
//! closes them if they read no replies. Between sweeps, a node over its budget applies backpressure
//! and answers reads of large values with `overloaded`.
//!
//! # Client buffers
//!
//! Memory grows with the bytes received, never with a length that a client announces. All
//! connections share `client_bytes_max`; a pending reply counts as the size of its connection's
//! last replies. Connection state takes up to half of it (`wire/allowance.rs`), and the limits
//! below apply to the rest.
//!
//! * Above half of `client_bytes_max`, the node applies backpressure. It reads only from
//!   connections that hold at most 4 KiB, 4 KiB and one command at a time. A thread that is within
//!   its share of that half is exempt.
//! * Connections that hold more and have stalled for a second then lose that memory, largest first.
//!   A partial request is answered with `overloaded`, an open transaction fails at EXEC, and the
//!   connection stays open. A client that reads under 512 KiB a second is disconnected.
//! * A large write counts as twice its size until it is answered. Under backpressure, each thread
//!   lets one large request arrive at a time. The others wait their turn, and do not count as
//!   stalled while large writes keep arriving, at a megabyte in three seconds or faster.
//! * At the full limit, a reply over 4 KiB is refused with `overloaded` and its connection waits.
//!   Its other pending requests are refused too, so that no connection holds memory while waiting
//!   for more. So is a new command that reads or deletes more than 16 keys one by one.
//! * One request of a node at a time may take the buffers over the limit, so any request up to
//!   `client_bytes_max` gets through. A larger one gets an error that says so as soon as its
//!   lengths show that; nothing is applied, and the connection stays open. So does a read whose
//!   replies are larger together.
//!
//! # Long pipelines
//!
//! Some libraries write a whole pipeline before they read anything. When a client has read nothing
//! for a quarter to half a second, the node reads ahead and buffers for it, until the buffers of
//! all clients reach half of `client_bytes_max`. A pipeline needs about twice the size of its
//! requests or of its replies, whichever is smaller, and up to as much again in spare buffer
//! capacity.
//!
//! Beyond that the node discards the rest of the pipeline. The client gets the replies to the
//! commands that ran, then one `overloaded` error that names `client_bytes_max`, and the connection
//! is closed. No command after the last reply was applied. If memory is still short before the
//! client has read that far, the connection is closed at once.

use std::cmp::Reverse;
use std::rc::Rc;

use peerage_core::limits::{PRESSURE_READ_BYTES, SWEEP_MS};
use peerage_core::ordering::OrderBy;
use peerage_core::time::Mono;
use tokio::time::{Duration, sleep};

use super::socket::ClientSocket;
use super::timeouts::{Overdue, Timeouts};
use crate::threads::shard::Shell;

/// The sweep pauses after this many microseconds of work, because a client that was just answered
/// may be waiting for the same CPU.
const WORK_US: u64 = 50;
/// The length of that pause.
const REST: Duration = Duration::from_millis(1);
/// The last error of a connection whose memory can be freed in no other way.
const EVICTED: &str = "the node needs the memory of this incomplete request; nothing was applied";

/// Sweeps a shard's connections periodically, forever.
pub(crate) async fn sweep(shell: Rc<Shell>) {
    let clock = shell.shared.clock;
    let timeouts = Timeouts::of(&shell.shared.config);
    loop {
        sleep(Duration::from_millis(SWEEP_MS)).await;
        // Publish memory use: disconnects may have been the thread's last activity.
        shell.publish_client_memory();
        shell.review_status();
        crate::memory::release_unused();
        shell.publish_sentinel_news();
        let mut stalled_clients = Vec::new();
        let mut rested = clock.mono();
        for slot in 0..shell.slots() {
            let mut now = clock.mono();
            if now.0 - rested.0 > WORK_US {
                sleep(REST).await;
                now = clock.mono();
                rested = now;
            }
            let Some(socket) = shell.socket(slot) else { continue };
            check_timeouts(&shell, now, slot, &socket, timeouts);
            shell.charge_connection(&socket);
            if !shell.is_under_pressure() {
                shell.end_priority(slot);
                resume(&shell, slot, &socket);
            } else if is_evictable(&shell, slot, &socket, now) {
                stalled_clients.push((slot, socket));
            }
        }
        relieve_pressure(&shell, stalled_clients, timeouts);
        // Other threads may have freed memory.
        shell.wake_waiting();
    }
}

fn check_timeouts(shell: &Shell, now: Mono, slot: u32, socket: &ClientSocket, timeouts: Timeouts) {
    if !shell.apply_tokens(socket, shell.shared.security.tokens().as_ref()) {
        return;
    }
    if socket.client.borrow_mut().on_sweep() {
        settle(shell, slot, socket);
    }
    let mut activity = socket.client.borrow().activity();
    // A TLS handshake has as long as a request.
    activity.is_partial |= socket.is_handshaking();
    let Some(overdue) = socket.watch.borrow_mut().check_timeouts(now, activity, timeouts) else {
        return socket.raise_low_water();
    };
    if overdue == Overdue::Request
        && (socket.reset_low_water() || shell.waits_its_turn(socket, now))
    {
        // Bytes that the node has left unread count as progress, so the next sweep decides.
        return;
    }
    shell.shared.stats.metrics.connections_overdue.increment();
    match overdue {
        Overdue::FirstRequest | Overdue::Token | Overdue::Request => {
            if socket.client.borrow_mut().dismiss(overdue.text()) {
                // Send the error if the socket accepts it, without waiting.
                shell.settle(shell.shared.clock.now(), slot, socket);
            }
            end(socket);
        }
        // The client is not reading, so an error would only queue behind the unread replies.
        Overdue::Answers => end(socket),
    }
}

/// Resumes a client that was paused by memory pressure.
fn resume(shell: &Shell, slot: u32, socket: &ClientSocket) {
    if socket.is_held_back.take() {
        settle(shell, slot, socket);
    }
}

/// Lets a connection go on after its limits have changed.
fn settle(shell: &Shell, slot: u32, socket: &ClientSocket) {
    shell.settle(shell.shared.clock.now(), slot, socket);
    socket.wakeup.notify_one();
}

/// Whether a client is stalled while holding significant memory. Closing one that holds almost none
/// would not help.
fn is_evictable(shell: &Shell, slot: u32, socket: &ClientSocket, now: Mono) -> bool {
    socket.pinned_bytes() > PRESSURE_READ_BYTES
        && socket.watch.borrow().is_stalled(now)
        && !shell.waits_its_turn(socket, now)
        && !shell.uses_its_turn(slot, now)
}

/// Frees the memory of connections that are still stalled, largest first, until the pressure ends.
/// Each first loses only a backlog that was read ahead or a partial request, and is told so.
fn relieve_pressure(
    shell: &Shell,
    mut stalled_clients: Vec<(u32, Rc<ClientSocket>)>,
    timeouts: Timeouts,
) {
    stalled_clients.order_by_key(|(_, socket)| Reverse(socket.pinned_bytes()));
    let now = shell.shared.clock.mono();
    for (slot, socket) in stalled_clients {
        if !shell.is_under_pressure() {
            break;
        }
        // A timeout ignored here is detected again by the next sweep.
        let activity = socket.client.borrow().activity();
        socket.watch.borrow_mut().check_timeouts(now, activity, timeouts);
        // The sweep may have paused, and another connection may have the slot by now.
        let is_open = shell.socket(slot).is_some_and(|open| Rc::ptr_eq(&open, &socket));
        if !is_open || !is_evictable(shell, slot, &socket, now) {
            continue;
        }
        if socket.client.borrow_mut().drop_backlog(&shell.view.borrow()) {
            settle(shell, slot, &socket);
        } else if socket.client.borrow_mut().drop_request() {
            shell.shared.stats.requests_dropped.increment();
            shell.end_priority(slot);
            settle(shell, slot, &socket);
        } else {
            if socket.client.borrow_mut().dismiss(EVICTED) {
                shell.settle(shell.shared.clock.now(), slot, &socket);
            }
            shell.shared.stats.metrics.connections_pressed_out.increment();
            socket.client.borrow_mut().outgoing.abandon();
            shell.release_client_memory(&socket);
            end(&socket);
        }
    }
}

fn end(socket: &ClientSocket) {
    socket.broken.set(true);
    socket.wakeup.notify_one();
}
