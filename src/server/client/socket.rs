//! Reads and writes the sockets of admitted clients, and accounts for the memory of their buffers.
//!
//! Each connection is a task on its shard's thread. It submits requests to the shard's inbox, and
//! the shard writes replies to the socket at once, with one system call for each connection.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use peerage_core::api::Reply;
use peerage_core::limits::PRESSURE_READ_BYTES;
use peerage_core::shard::Charge;
use peerage_core::time::{Mono, Now};
use peerage_core::turn::Worker;
use peerage_core::wire::{self, ClientsCall, ClientsFound, ControlAnswer, ControlCall, Discovery};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Notify, oneshot};

use super::admission::Permit;
use super::large_writes::QueueEntry;
use super::timeouts::TimeoutState;
use super::transport::Transport;
use super::{Client, Interest};
use crate::os::rcv_lowat::LowWaterMark;
use crate::panic;
use crate::shared::Stage;
use crate::threads::control::ControlMail;
use crate::threads::handoff::Source;
use crate::threads::local::LOCAL_SLOT;
use crate::threads::shard::Shell;

/// Bytes that one read of a socket takes at most.
pub(crate) const READ_BYTES: usize = 64 * 1024;

/// What the runtime allocates for a connection's task and socket, in bytes.
const TASK_BYTES: usize = 1_024;
/// About what TLS allocates for a session: its keys, and a buffer for one record.
const TLS_BYTES: usize = 24 * 1_024;

/// The number of reply buffers written to one connection before it yields to others.
const SETTLE_ROUNDS: u32 = 4;

/// With this many queued requests, a turn runs without waiting for every connection to be read. The
/// requests and their replies then still fit in the CPU cache.
const EARLY_TURN_INPUTS: usize = 64;

/// A client's socket and connection state.
pub(crate) struct ClientSocket {
    pub(crate) connection: u64,
    pub(super) opened: Mono,
    /// The client's address and the node's; `None` if the client had gone before they were read.
    pub(super) addrs: Option<(SocketAddr, SocketAddr)>,
    permit: Permit,
    pub(super) writer: OwnedWriteHalf,
    /// `None` if the node has no certificate.
    transport: Option<RefCell<Transport>>,
    pub(crate) client: RefCell<Client>,
    interest: Cell<Interest>,
    /// The timeout state.
    pub(crate) watch: RefCell<TimeoutState>,
    /// The memory held, as counted in the thread's total.
    pub(crate) kept: Cell<usize>,
    /// The memory that it takes even without a request, as of the last sweep.
    charge: RefCell<Charge>,
    /// Reading is paused because of memory pressure.
    pub(crate) is_held_back: Cell<bool>,
    pub(super) place: QueueEntry,
    low_water: LowWaterMark,
    /// The connection must close: its socket failed or it timed out.
    pub(crate) broken: Cell<bool>,
    /// The connection is already queued in `stalled` or `touched`.
    pub(crate) listed: Cell<bool>,
    /// The requests that other shards are working on.
    pub(crate) handed_off: Cell<u32>,
    /// Set while finished replies wait for those requests: when they are written anyway.
    pub(crate) gathers_until: Cell<Option<Mono>>,
    /// The answer that the control plane owes, until the connection's task takes it to wait for it.
    control_answer: Cell<Option<oneshot::Receiver<ControlAnswer>>>,
    /// The same for the result of a [survey](super::survey).
    survey_result: Cell<Option<oneshot::Receiver<ClientsFound>>>,
    /// It is counted among the blocked clients.
    is_blocked: Cell<bool>,
    pub(crate) wakeup: Notify,
}

impl Shell {
    /// Gives a new connection a slab slot and a task.
    pub(crate) fn accept(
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
        let plain = |addr: SocketAddr| SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let addrs = stream.peer_addr().map(plain).ok().zip(stream.local_addr().map(plain).ok());
        let port = stream.local_addr().map_or(0, |local| local.port());
        let (reader, writer) = stream.into_split();
        let (slot, first_request) = self.slots.borrow_mut().take(connection);
        let tokens = self.shared.security.tokens();
        let mut client = Client::new(self.shared.config.value_bytes_max, tokens, first_request);
        client.set_counters(Arc::clone(&self.requests));
        client.codec.set_port(Discovery::of(&self.shared.stats.gauges).port_with(port));
        client.codec.set_state_meter(self.shared.memory.connection_state.clone());
        client.set_remote(addrs.map(|(remote, _)| remote));
        let socket = Rc::new(ClientSocket {
            connection,
            opened: self.shared.clock.mono(),
            addrs,
            permit,
            writer,
            transport: self.shared.security.tls.clone().map(Transport::new).map(RefCell::new),
            interest: Cell::new(client.interest()),
            client: RefCell::new(client),
            watch: RefCell::new(TimeoutState::new(self.shared.clock.mono())),
            kept: Cell::new(0),
            charge: RefCell::default(),
            is_held_back: Cell::new(false),
            place: QueueEntry::default(),
            low_water: LowWaterMark::default(),
            broken: Cell::new(false),
            listed: Cell::new(false),
            handed_off: Cell::new(0),
            gathers_until: Cell::new(None),
            control_answer: Cell::new(None),
            survey_result: Cell::new(None),
            is_blocked: Cell::new(false),
            wakeup: Notify::new(),
        });
        self.shared.stats.gauges.add_connection();
        self.slots.borrow_mut().put(slot, Rc::clone(&socket));
        let task = serve(Rc::clone(self), slot, socket, reader);
        panic::spawn(&self.shared, "a client connection", task);
    }

    fn release_permit(&self, permit: Permit) {
        self.shared.admission.leave(permit);
        self.shared.load(self.id).fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn reply(
        &self,
        now: Mono,
        source: Source,
        reply: Box<Reply>,
        touched: &mut Vec<u32>,
    ) {
        let Source { slot, number, .. } = source;
        let socket = self.socket(slot);
        let held = socket.as_ref().and_then(|socket| socket.client.borrow().permit(number));
        self.return_permit(now, source, held, &reply);
        if slot == LOCAL_SLOT {
            return self.local.borrow_mut().answer(number, reply);
        }
        let Some(socket) = socket else { return };
        let bytes = wire::reply_bytes(&reply);
        let mut client = socket.client.borrow_mut();
        client.pipeline.set_now(now);
        let large_bytes = client.large.kept_bytes();
        // The expected reply size is already counted.
        let more = bytes.saturating_sub(client.expected_bytes());
        // Never refuse a write's reply: the write was applied, and the value it replaced is gone.
        let is_read = !matches!(
            reply.unmarked(),
            Reply::Written(_) | Reply::Unchanged { .. } | Reply::Evaluated { .. }
        );
        if is_read
            && bytes > PRESSURE_READ_BYTES
            && self.is_full(more)
            && !client.keeps_only_length(number, &reply)
        {
            client.on_out_of_memory(number, bytes);
        } else {
            client.on_reply(number, reply);
        }
        if client.large.kept_bytes() < large_bytes {
            self.on_large_write_done();
        }
        drop(client);
        self.update_client_memory(&socket);
        socket.mark_touched(slot, touched);
    }

    /// Whether client buffers are under memory pressure: above half of what connection state
    /// leaves them. The other half is for replies in flight.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.would_exceed(2, 0)
    }

    /// Whether `more` additional bytes would exceed the client budget.
    pub(super) fn is_full(&self, more: usize) -> bool {
        self.would_exceed(1, more)
    }

    /// Whether the clients of all threads would fill more than 1/`share` of the memory for buffers
    /// with `more` bytes. A thread within its own part is exempt, and reads no other's counters.
    fn would_exceed(&self, share: usize, more: usize) -> bool {
        self.kept.get() + more > self.kept_part.get()
            && self.publish_client_memory() + more > self.shared.memory.buffer_bytes_max() / share
    }

    /// Publishes the buffers of this thread's clients, and returns the total of all threads.
    pub(crate) fn publish_client_memory(&self) -> usize {
        self.shared.memory.set_clients(self.id, self.kept.get());
        self.shared.memory.buffers()
    }

    /// Updates the accounting of a client's memory.
    pub(super) fn update_client_memory(&self, socket: &ClientSocket) {
        let kept = socket.client.borrow().kept_bytes();
        self.kept.set(self.kept.get() - socket.kept.replace(kept) + kept);
    }

    /// Charges the memory that a connection takes even without a request.
    pub(super) fn charge_connection(&self, socket: &ClientSocket) {
        let fixed = TASK_BYTES + if socket.transport.is_some() { TLS_BYTES } else { 0 };
        let bytes = size_of::<ClientSocket>() + fixed + socket.client.borrow_mut().sweep_room();
        socket.charge.borrow_mut().set(&self.shared.memory.parts.connections, bytes);
    }

    /// Removes a closing client's memory from the accounting.
    pub(crate) fn release_client_memory(&self, socket: &ClientSocket) {
        self.kept.set(self.kept.get() - socket.kept.take());
    }

    /// The number of slab slots, including free ones.
    pub(crate) fn slots(&self) -> u32 {
        self.slots.borrow().count()
    }

    /// The client in a slab slot.
    pub(crate) fn socket(&self, slot: u32) -> Option<Rc<ClientSocket>> {
        self.slots.borrow().socket(slot)
    }

    /// How many bytes may be read from a client now, and whether that takes the right of way.
    /// 0 = paused by memory pressure.
    fn read_bytes(&self, slot: u32, socket: &ClientSocket) -> (usize, bool) {
        if !self.is_under_pressure() {
            (READ_BYTES, false)
        } else if socket.kept.get() <= PRESSURE_READ_BYTES {
            (PRESSURE_READ_BYTES, false)
        } else if self.may_take_priority(slot, socket) {
            (READ_BYTES, true)
        } else {
            socket.is_held_back.set(true);
            (0, false)
        }
    }

    pub(crate) fn settle_all(&self, now: Now, slots: impl IntoIterator<Item = u32>) {
        for slot in slots {
            let Some(socket) = self.socket(slot) else { continue };
            socket.listed.set(false);
            let before = socket.interest.get();
            self.settle(now, slot, &socket);
            if socket.interest.get() != before || socket.broken.get() {
                socket.wakeup.notify_one();
            }
        }
    }

    /// Resumes connections that were waiting for inbox space or had yielded.
    pub(crate) fn resume(&self, now: Now) {
        if self.has_room() {
            let stalled = self.stalled.take();
            self.settle_all(now, stalled);
        }
    }

    /// Advances a connection as far as possible, and flushes its output to the socket.
    pub(crate) fn settle(&self, now: Now, slot: u32, socket: &ClientSocket) {
        self.settle_rounds(now, slot, socket);
        self.record_subscriptions(slot, &mut socket.client.borrow_mut());
        if let Some(request) =
            socket.client.borrow_mut().control_call().and_then(ControlCall::take_request)
        {
            let (sender, receiver) = oneshot::channel();
            self.shared.control.post(ControlMail::Operator(request, sender), 0);
            socket.control_answer.set(Some(receiver));
            socket.wakeup.notify_one();
        }
        let mut client = socket.client.borrow_mut();
        if let Some(events) = client.codec.take_mode_events() {
            self.on_mode_events(self.address(slot, socket), events);
        }
        if let Some(query) = client.clients_call().and_then(ClientsCall::take_query) {
            socket.survey_result.set(Some(self.begin_survey(query, socket.connection)));
            socket.wakeup.notify_one();
        }
        if !client.may_block() {
            self.end_wait(slot, client.stop_waiting(false));
            client.abandon_search(now.mono);
        }
        self.count_blocked(socket, client.is_blocked());
        drop(client);
        self.update_client_memory(socket);
        self.review_priority(slot, socket, now.mono);
    }

    /// Keeps the number of blocked clients up to date.
    pub(super) fn count_blocked(&self, socket: &ClientSocket, is_blocked: bool) {
        match (socket.is_blocked.replace(is_blocked), is_blocked) {
            (false, true) => self.requests.traffic.blocked.add(1),
            (true, false) => self.requests.traffic.blocked.subtract(1),
            (false, false) | (true, true) => {}
        }
    }

    fn settle_rounds(&self, now: Now, slot: u32, socket: &ClientSocket) {
        let view = self.view.borrow();
        let facts = self.shared.facts(now, &view, socket.connection);
        let shared = &self.shared;
        let tokens = shared.security.tokens();
        if !self.apply_tokens(socket, tokens.as_ref()) {
            return;
        }
        let mut client = socket.client.borrow_mut();
        if tokens.is_some() {
            client.deny_for(shared.security.failures.denied_ms(socket.permit.origin, now.mono));
        }
        client.codec.set_bytes_max(shared.memory.budget().clients);
        client.set_pressure(self.is_under_pressure(), self.is_full(0));
        if client.waits_for_memory() {
            socket.is_held_back.set(true);
        }
        self.serve_directly(&mut client, slot, &facts);
        for round in 1.. {
            let submit = |number, request| self.submit(now.mono, (socket, slot), number, request);
            client.advance(&facts, (&mut self.throttle.borrow_mut(), slot.into()), submit);
            if client.is_throttled() {
                self.request_turn();
            }
            client.refuse_if_oversized();
            if let Some(digests) = client.codec.take_wrong_tokens() {
                shared.security.failures.add_tokens(socket.permit.origin, &digests, now.mono);
            }
            if let Some(events) = client.codec.take_audit_events() {
                crate::audit::write(&events, &facts);
            }
            if !self.flush(socket, &mut client) {
                return;
            }
            if !client.can_resume() {
                break;
            }
            // Yield for fairness if the inbox is full, or if this client reads replies as fast as
            // they are written and would starve the others.
            if round == SETTLE_ROUNDS || !self.has_room() {
                if !socket.listed.replace(true) {
                    self.stalled.borrow_mut().push(slot);
                    self.shared.shards[usize::from(self.id.0)].ring();
                }
                break;
            }
        }
        let mut interest = client.interest();
        interest.write |= socket.transport.as_ref().is_some_and(|it| it.borrow().wants_write());
        socket.interest.set(interest);
    }

    /// Writes what the socket takes. Returns `false` if it has broken.
    pub(super) fn flush(&self, socket: &ClientSocket, client: &mut Client) -> bool {
        let sent_bytes = client.sent_bytes;
        let is_intact = socket.flush(client).is_ok();
        self.requests.traffic.sent_bytes.add(client.sent_bytes - sent_bytes);
        socket.broken.update(|is_broken| is_broken || !is_intact);
        is_intact
    }

    /// Reads once; `None` when the connection broke.
    async fn read(
        &self,
        reader: &mut OwnedReadHalf,
        slot: u32,
        socket: &ClientSocket,
    ) -> Option<()> {
        poll_fn(|context| {
            let (bytes, goes_first) = self.read_bytes(slot, socket);
            if bytes == 0 {
                // The connection's bell wakes it when memory is available.
                return Poll::Pending;
            }
            let mut scratch = self.scratch.borrow_mut();
            let mut buffer = ReadBuf::new(&mut scratch[..bytes]);
            match Pin::new(&mut *reader).poll_read(context, &mut buffer) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Err(_)) => Poll::Ready(None),
                Poll::Ready(Ok(())) => {
                    if goes_first {
                        self.grant_priority(slot, buffer.filled().len());
                    }
                    let mut client = socket.client.borrow_mut();
                    let before = client.received_bytes;
                    let received = socket.receive(buffer.filled(), &mut client);
                    self.requests.traffic.received_bytes.add(client.received_bytes - before);
                    Poll::Ready(received.ok())
                }
            }
        })
        .await
    }
}

/// Serves one client until it is gone.
async fn serve(shell: Rc<Shell>, slot: u32, socket: Rc<ClientSocket>, mut reader: OwnedReadHalf) {
    let (mut control_answer, mut survey_result) = (None, None);
    loop {
        survey_result = socket.survey_result.take().or(survey_result);
        control_answer = socket.control_answer.take().or(control_answer);
        let interest = socket.interest.get();
        if interest.done || socket.broken.get() {
            break;
        }
        if interest.read && socket.low_water.end(socket.writer.as_ref()).is_err() {
            break;
        }
        tokio::select! {
            biased;
            () = socket.wakeup.notified() => continue,
            Some(answer) = async { Some(control_answer.as_mut()?.await) } => {
                control_answer = None;
                // The control thread drops a request only when the node ends.
                let Ok(answer) = answer else { break };
                let mut client = socket.client.borrow_mut();
                client.control_call().expect("the call waits for this answer").on_answer(answer);
            }
            Some(found) = async { survey_result.as_mut()?.await.ok() } => {
                survey_result = None;
                let mut client = socket.client.borrow_mut();
                client.clients_call().expect("the call waits for this result").on_found(found);
            }
            read = shell.read(&mut reader, slot, &socket), if interest.read => {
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
        if shell.inbox.borrow().len() >= EARLY_TURN_INPUTS {
            // The first queued request already woke the event loop, so a full turn follows.
            shell.turn(Worker::step_ahead);
        }
    }
    if let Some(transport) = &socket.transport {
        transport.borrow_mut().close(socket.writer.as_ref());
    }
    shell.end_wait(slot, socket.client.borrow_mut().stop_waiting(false));
    shell.count_blocked(&socket, false);
    let next_request = socket.client.borrow().next_request();
    shell.end_subscriptions(slot);
    shell.end_tracking(slot);
    shell.release_client_memory(&socket);
    shell.end_priority(slot);
    shell.leave_throttle(slot, &socket.client.borrow());
    shell.slots.borrow_mut().leave(socket.connection, next_request);
    shell.release_permit(socket.permit);
}

/// Stops reading from clients once the node starts draining, and ends their blocking commands.
pub(crate) async fn drain(shell: Rc<Shell>) {
    shell.shared.stage_reached(Stage::Draining).await;
    for slot in 0..shell.slots() {
        let Some(socket) = shell.socket(slot) else { continue };
        socket.client.borrow_mut().close();
        shell.end_wait(slot, socket.client.borrow_mut().stop_waiting(false));
        socket.interest.set(socket.client.borrow().interest());
        socket.wakeup.notify_one();
    }
}

impl ClientSocket {
    /// Hands the result of one read to the client; no bytes mean the end of its input.
    fn receive(&self, bytes: &[u8], client: &mut Client) -> io::Result<()> {
        match &self.transport {
            _ if bytes.is_empty() => client.on_end(),
            None => client.on_bytes(bytes),
            Some(transport) => {
                transport.borrow_mut().receive(bytes, client, self.writer.as_ref())?;
            }
        }
        Ok(())
    }

    /// Writes as much of the client's output as the socket takes.
    fn flush(&self, client: &mut Client) -> io::Result<()> {
        match &self.transport {
            None => client.flush(|bytes| self.writer.try_write(bytes)),
            Some(transport) => transport.borrow_mut().flush(client, self.writer.as_ref()),
        }
    }

    /// Adds the connection to those that are settled after this turn, unless it is listed already.
    pub(super) fn mark_touched(&self, slot: u32, touched: &mut Vec<u32>) {
        if !self.listed.replace(true) {
            touched.push(slot);
        }
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.transport.as_ref().is_some_and(|transport| transport.borrow().is_handshaking())
    }

    /// Raises the socket's low-water mark to the bytes needed for progress.
    pub(crate) fn raise_low_water(&self) {
        // With TLS, some of those bytes may already wait in an incomplete record.
        if self.transport.as_ref().is_none_or(|transport| transport.borrow().is_plain()) {
            self.low_water
                .raise_low_water(self.writer.as_ref(), self.client.borrow().awaited_bytes());
        }
    }

    /// Resets the low-water mark so that buffered bytes are read. Returns whether it was raised.
    pub(crate) fn reset_low_water(&self) -> bool {
        self.low_water.is_raised() && self.low_water.end(self.writer.as_ref()).is_ok()
    }
}
