//! The look that a shard takes at all of its connections a few times a second.
//!
//! It ends those that took too long, and, where what connections keep is more than the memory for
//! it, those that keep most and have not moved for a second. Between two looks a node that is over
//! its budget reads little, and answers reads of large values with `overloaded`.

use std::cmp::Reverse;
use std::rc::Rc;

use tokio::time::{Duration, sleep};

use super::socket::ClientSocket;
use super::timeouts::{Overdue, Timeouts};
use crate::limits::{PRESSED_READ_BYTES, SWEEP_MS};
use crate::server::threads::shard::Shell;
use crate::time::Mono;

/// After so much work in one go, in microseconds, the look rests: whoever was just answered may
/// wait for this very processor.
const WORK_US: u64 = 50;
/// For so long.
const REST: Duration = Duration::from_millis(1);

/// Looks at the connections of a shard for ever.
pub(in crate::server) async fn sweep(shell: Rc<Shell>) {
    let clock = shell.shared.clock;
    let timeouts = Timeouts::of(&shell.shared.config);
    loop {
        sleep(Duration::from_millis(SWEEP_MS)).await;
        // Those who left may have been the last to do anything here.
        shell.tell_kept();
        let mut idling = Vec::new();
        let mut rested = clock.mono();
        for slot in 0..shell.slots() {
            let mut now = clock.mono();
            if now.0 - rested.0 > WORK_US {
                sleep(REST).await;
                now = clock.mono();
                rested = now;
            }
            let Some(socket) = shell.socket(slot) else { continue };
            look(&shell, now, slot, &socket, timeouts);
            if !shell.is_pressed() {
                resume(&shell, slot, &socket);
            } else if is_a_burden(&socket, now) {
                idling.push(socket);
            }
        }
        relieve(&shell, idling, timeouts);
    }
}

fn look(shell: &Shell, now: Mono, slot: u32, socket: &ClientSocket, timeouts: Timeouts) {
    let activity = socket.client.borrow().activity();
    let Some(overdue) = socket.watch.borrow_mut().look(now, activity, timeouts) else {
        return socket.gather();
    };
    if overdue == Overdue::Request && socket.hear() {
        // What has gathered gains it time too: the next look decides.
        return;
    }
    shell.shared.stats.metrics.connections_overdue.increment();
    match overdue {
        Overdue::FirstRequest | Overdue::Token | Overdue::Request => {
            if socket.client.borrow_mut().dismiss(overdue.text()) {
                // Told, if its socket takes it; once told there is nothing to wait for.
                shell.settle(shell.shared.clock.now(), slot, socket);
            }
            end(socket);
        }
        // It reads nothing: whatever it were told would wait behind the rest.
        Overdue::Answers => end(socket),
    }
}

/// Lets a client go on if it waited for memory: there is some.
fn resume(shell: &Shell, slot: u32, socket: &ClientSocket) {
    if socket.is_held_back.take() {
        shell.settle(shell.shared.clock.now(), slot, socket);
        socket.bell.notify_one();
    }
}

/// Whether a client keeps much, and does not move. The end of those that keep next to nothing helps
/// nobody.
fn is_a_burden(socket: &ClientSocket, now: Mono) -> bool {
    socket.kept.get() > PRESSED_READ_BYTES && socket.watch.borrow().is_idling(now)
}

/// Ends connections that still are a burden, those first that keep most, until memory is not short
/// any more.
fn relieve(shell: &Shell, mut idling: Vec<Rc<ClientSocket>>, timeouts: Timeouts) {
    idling.sort_by_key(|socket| Reverse(socket.kept.get()));
    let now = shell.shared.clock.mono();
    for socket in idling {
        if !shell.is_pressed() {
            break;
        }
        // What it took too long for, if it did, is found again at the next look.
        let activity = socket.client.borrow().activity();
        socket.watch.borrow_mut().look(now, activity, timeouts);
        if is_a_burden(&socket, now) {
            shell.shared.stats.metrics.connections_pressed_out.increment();
            shell.forget_kept(&socket);
            end(&socket);
        }
    }
}

fn end(socket: &ClientSocket) {
    socket.broken.set(true);
    socket.bell.notify_one();
}
