//! Reads and writes the sockets of admitted clients, and accounts for the memory of their buffers.
//!
//! Each connection is a task on its shard's thread. It submits requests to the shard's inbox, and
//! the shard writes replies to the socket at once, with one system call for each connection.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;

use super::admission::Permit;
use super::timeouts::Watch;
use super::{Client, Interest};
use crate::api::Reply;
use crate::cluster::View;
use crate::limits::PRESSED_READ_BYTES;
use crate::server::os::rcv_lowat::Unheard;
use crate::server::panic;
use crate::server::shared::Stage;
use crate::server::threads::shard::Shell;
use crate::shard::Ticket;
use crate::time::Now;
use crate::turn::Worker;
use crate::wire::{self, Facts};

/// Bytes that one read of a socket takes at most.
pub(in crate::server) const READ_BYTES: usize = 64 * 1024;

/// Buffers full of answers that one connection is given before others have their turn.
const SETTLE_ROUNDS: u32 = 4;

/// Requests for which a turn does not wait until every connection has been read: so many, and what
/// they are answered, fit the cache of a processor.
const SOON_INPUTS: usize = 64;

/// One client.
pub(in crate::server) struct ClientSocket {
    connection: u64,
    permit: Permit,
    writer: OwnedWriteHalf,
    pub(in crate::server) client: RefCell<Client>,
    interest: Cell<Interest>,
    /// What is remembered of it from look to look.
    pub(in crate::server) watch: RefCell<Watch>,
    /// Bytes that it keeps, of those of the thread.
    pub(in crate::server) kept: Cell<usize>,
    /// It was not read from because memory was short.
    pub(in crate::server) is_held_back: Cell<bool>,
    unheard: Unheard,
    /// Nothing can be told to it any more: its socket failed, or it took too long.
    pub(in crate::server) broken: Cell<bool>,
    /// It is on a list of those to be settled.
    listed: Cell<bool>,
    pub(in crate::server) bell: Notify,
}

impl Shell {
    /// Gives a new connection a seat and a task.
    pub(in crate::server) fn accept(
        self: &Rc<Self>,
        stream: std::net::TcpStream,
        connection: u64,
        permit: Permit,
    ) {
        let stream = match TcpStream::from_std(stream) {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "a client disconnected while being handed to a shard");
                self.release_permit(permit);
                return;
            }
        };
        let (reader, writer) = stream.into_split();
        let (slot, first_request) = self.slots.borrow_mut().take();
        let tokens = self.shared.security.tokens.clone();
        let client = Client::new(self.shared.config.value_bytes_max, tokens, first_request);
        let socket = Rc::new(ClientSocket {
            connection,
            permit,
            writer,
            interest: Cell::new(client.interest()),
            client: RefCell::new(client),
            watch: RefCell::new(Watch::new(self.shared.clock.mono())),
            kept: Cell::new(0),
            is_held_back: Cell::new(false),
            unheard: Unheard::default(),
            broken: Cell::new(false),
            listed: Cell::new(false),
            bell: Notify::new(),
        });
        self.slots.borrow_mut().put(slot, Rc::clone(&socket));
        let task = serve(Rc::clone(self), slot, socket, reader);
        panic::spawn(&self.shared, "a client connection", task);
    }

    fn release_permit(&self, permit: Permit) {
        self.shared.admission.leave(permit);
        self.shared.load(self.id).fetch_sub(1, Ordering::Relaxed);
    }

    pub(in crate::server) fn reply(
        &self,
        ticket: Ticket,
        reply: Box<Reply>,
        touched: &mut Vec<u32>,
    ) {
        let slot = u32::try_from(ticket.0 >> 32).expect("half of 64 bits is 32 bits");
        let number = u32::try_from(ticket.0 & u64::from(u32::MAX)).expect("masked to 32 bits");
        let Some(socket) = self.socket(slot) else { return };
        let bytes = wire::reply_bytes(&reply);
        let mut client = socket.client.borrow_mut();
        // What was expected of it is counted already.
        let more = bytes.saturating_sub(client.expected_bytes());
        // What a write has replaced is nowhere else any more, and a refusal would be a lie.
        let is_read = !matches!(*reply, Reply::Written(_) | Reply::Unchanged { .. });
        if is_read && bytes > PRESSED_READ_BYTES && self.is_full(more) {
            client.on_out_of_memory(number, bytes);
        } else {
            client.on_reply(number, reply);
        }
        drop(client);
        self.count_kept(&socket);
        if !socket.listed.replace(true) {
            touched.push(slot);
        }
    }

    /// Whether memory for what clients keep is short: half of it is for answers on their way.
    pub(in crate::server) fn is_pressed(&self) -> bool {
        self.keep_more_than(self.shared.memory.budget.clients / 2, 0)
    }

    /// Whether all of it is taken once clients of this thread keep so many more bytes.
    fn is_full(&self, more: usize) -> bool {
        self.keep_more_than(self.shared.memory.budget.clients, more)
    }

    /// Whether the clients of all threads keep more than `most` bytes, those to come included.
    /// Where this thread has no more than its part, the greed of others costs it nothing, no look.
    fn keep_more_than(&self, most: usize, more: usize) -> bool {
        self.kept.get() + more > self.kept_part && self.tell_kept() + more > most
    }

    /// Says what the clients of this thread keep; returns what those of all threads do.
    pub(in crate::server) fn tell_kept(&self) -> usize {
        self.shared.memory.set_clients(self.id, self.kept.get());
        self.shared.memory.clients()
    }

    /// Brings the count of what a client keeps up to date.
    fn count_kept(&self, socket: &ClientSocket) {
        let kept = socket.client.borrow().kept_bytes();
        self.kept.set(self.kept.get() - socket.kept.replace(kept) + kept);
    }

    /// A client is about to go, and what it keeps with it.
    pub(in crate::server) fn forget_kept(&self, socket: &ClientSocket) {
        self.kept.set(self.kept.get() - socket.kept.take());
    }

    /// Seats of this thread, free ones too.
    pub(in crate::server) fn slots(&self) -> u32 {
        self.slots.borrow().count()
    }

    /// The client in a seat.
    pub(in crate::server) fn socket(&self, slot: u32) -> Option<Rc<ClientSocket>> {
        self.slots.borrow().socket(slot)
    }

    /// Bytes that may be read from a client now; 0 = it waits until memory is free.
    fn read_bytes(&self, socket: &ClientSocket) -> usize {
        let is_pressed = self.is_pressed();
        let is_held_back = is_pressed && socket.kept.get() > PRESSED_READ_BYTES;
        if is_held_back {
            socket.is_held_back.set(true);
        }
        match (is_pressed, is_held_back) {
            (false, _) => READ_BYTES,
            (true, false) => PRESSED_READ_BYTES,
            (true, true) => 0,
        }
    }

    pub(in crate::server) fn settle_all(&self, now: Now, slots: impl IntoIterator<Item = u32>) {
        for slot in slots {
            let Some(socket) = self.socket(slot) else { continue };
            socket.listed.set(false);
            let before = socket.interest.get();
            self.settle(now, slot, &socket);
            if socket.interest.get() != before || socket.broken.get() {
                socket.bell.notify_one();
            }
        }
    }

    /// Lets connections go on that wait for room or for their turn.
    pub(in crate::server) fn resume(&self, now: Now) {
        if self.has_room() {
            let stalled = self.stalled.take();
            self.settle_all(now, stalled);
        }
    }

    /// Moves a connection on as far as it goes, up to its socket.
    pub(in crate::server) fn settle(&self, now: Now, slot: u32, socket: &ClientSocket) {
        self.settle_rounds(now, slot, socket);
        self.count_kept(socket);
    }

    fn settle_rounds(&self, now: Now, slot: u32, socket: &ClientSocket) {
        let view = self.view.borrow();
        let facts = self.facts(now, &view, socket.connection);
        let mut client = socket.client.borrow_mut();
        let shared = &self.shared;
        if shared.security.tokens.is_some() {
            client.deny_for(shared.security.failures.denied_ms(socket.permit.origin, now.mono));
        }
        client.press(self.is_pressed(), self.is_full(0));
        if client.waits_for_memory() {
            socket.is_held_back.set(true);
        }
        for round in 1.. {
            let submit = |number, request| self.submit(now.mono, slot, number, request);
            client.advance(now.mono, &facts, submit);
            let failures = client.take_failures();
            if failures > 0 {
                shared.security.failures.add(socket.permit.origin, failures, now.mono);
            }
            if client.flush(|bytes| socket.writer.try_write(bytes)).is_err() {
                socket.broken.set(true);
                return;
            }
            if !client.can_resume() {
                break;
            }
            // Others come first: those whose requests fill the inbox, and those who wait while a
            // client reads as fast as its answers are written.
            if round == SETTLE_ROUNDS || !self.has_room() {
                if !socket.listed.replace(true) {
                    self.stalled.borrow_mut().push(slot);
                    self.shared.shards[usize::from(self.id.0)].ring();
                }
                break;
            }
        }
        socket.interest.set(client.interest());
    }

    fn facts<'a>(&'a self, now: Now, view: &'a View, connection: u64) -> Facts<'a> {
        let shared = &self.shared;
        Facts {
            now,
            view,
            config: &shared.config,
            host: &shared.host,
            port: shared.advertised_port,
            cluster_port: shared.advertised_cluster_port,
            started_unix_ms: shared.started_unix_ms,
            connection,
            connections: shared.admission.count(),
            shards: shared.shard_count(),
            detours: shared.stats.metrics.detours.count(),
            debug_writes: &shared.debug_writes,
            write_seq: &shared.write_seq,
            gauges: &shared.stats.gauges,
        }
    }

    /// Reads once; `None` when the connection broke.
    async fn read(&self, reader: &mut OwnedReadHalf, socket: &ClientSocket) -> Option<()> {
        poll_fn(|context| {
            let bytes = self.read_bytes(socket);
            if bytes == 0 {
                // Its bell rings when there is room.
                return Poll::Pending;
            }
            let mut scratch = self.scratch.borrow_mut();
            let mut buffer = ReadBuf::new(&mut scratch[..bytes]);
            match Pin::new(&mut *reader).poll_read(context, &mut buffer) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Err(_)) => Poll::Ready(None),
                Poll::Ready(Ok(())) => {
                    let mut client = socket.client.borrow_mut();
                    if buffer.filled().is_empty() {
                        client.on_end();
                    } else {
                        client.on_bytes(buffer.filled());
                    }
                    Poll::Ready(Some(()))
                }
            }
        })
        .await
    }
}

/// Serves one client until it is gone.
async fn serve(shell: Rc<Shell>, slot: u32, socket: Rc<ClientSocket>, mut reader: OwnedReadHalf) {
    loop {
        let interest = socket.interest.get();
        if interest.done || socket.broken.get() {
            break;
        }
        if interest.read && socket.unheard.end(socket.writer.as_ref()).is_err() {
            break;
        }
        tokio::select! {
            biased;
            () = socket.bell.notified() => continue,
            read = shell.read(&mut reader, &socket), if interest.read => {
                if read.is_none() {
                    break;
                }
            }
            ready = socket.writer.writable(), if interest.write => {
                if ready.is_err() {
                    break;
                }
            }
        }
        shell.settle(shell.shared.clock.now(), slot, &socket);
        if shell.inbox.borrow().len() >= SOON_INPUTS {
            // The bell has rung for the first of them, so a turn follows.
            shell.turn(Worker::step_ahead);
        }
    }
    let next_request = socket.client.borrow().next_request();
    shell.forget_kept(&socket);
    shell.slots.borrow_mut().leave(slot, next_request);
    shell.release_permit(socket.permit);
}

/// Asks nothing more of the clients once the node is stopping.
pub(in crate::server) async fn drain(shell: Rc<Shell>) {
    shell.shared.stage_reached(Stage::Draining).await;
    for socket in (0..shell.slots()).filter_map(|slot| shell.socket(slot)) {
        socket.client.borrow_mut().close();
        socket.interest.set(socket.client.borrow().interest());
        socket.bell.notify_one();
    }
}

impl ClientSocket {
    /// Lets bytes gather that there is nothing to do for yet.
    pub(in crate::server) fn gather(&self) {
        self.unheard.gather(self.writer.as_ref(), self.client.borrow().awaited_bytes());
    }

    /// Has what has gathered read soon. Returns whether bytes did gather.
    pub(in crate::server) fn hear(&self) -> bool {
        self.unheard.gathers() && self.unheard.end(self.writer.as_ref()).is_ok()
    }
}
