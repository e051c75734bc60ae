//! The control thread: the control plane, the listeners, and the links to other nodes.
//!
//! It never waits for a shard, so a busy shard cannot delay a heartbeat. A control plane message is
//! sent only after the records it depends on are durable.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use bytes::BytesMut;
use peerage_core::api::BucketChange;
use peerage_core::api::search::Definition;
use peerage_core::causality::NodeId;
use peerage_core::cluster::message::CODE_REMOVED;
use peerage_core::cluster::{
    Claim, Cluster, Hello, Input, Message, Output, Phase, Refusal, RollbackStatus, Severity, View,
};
use peerage_core::hash::PartitionId;
use peerage_core::limits::KEEPALIVE_MS;
use peerage_core::shard::{Seq, ShardId};
use peerage_core::turn::HeldBack;
use peerage_core::wire::ControlRequest;
use peerage_core::wire::peer::{self, Frame};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Duration, interval, sleep};

use super::operator::{AnswerSender, PendingCommands};
use super::shard::Mail;
use crate::client::per_address::Origin;
use crate::client::reject::Rejections;
use crate::data_dir::restored;
use crate::os::notsent_lowat;
use crate::peer::links::{Link, Peers};
use crate::peer::pending::PendingPeers;
use crate::peer::{advertisements, handshake, locations, publications, seeds};
use crate::shared::{Shared, Stage};
use crate::tls::{Tls, renewal};
use crate::{Failure, StartError, health, logging, panic, usage};

/// The listen backlog.
const BACKLOG: u32 = 1_024;
/// The initial redial backoff in milliseconds; it doubles up to the maximum.
const REDIAL_MS_MIN: u64 = 50;
/// Longest wait between two dials of an address, in milliseconds.
const REDIAL_MS_MAX: u64 = 200;
/// How long a possible stray keeps its clients in the backlog. Members that miss it call within
/// the longest wait and its jitter, and two handshakes follow.
const STRAY_WAIT: Duration = Duration::from_millis(2 * REDIAL_MS_MAX);
/// Pause after a failed accept, in milliseconds: the usual cause is a lack of file descriptors.
const ACCEPT_PAUSE_MS: u64 = 100;

/// TCP keepalive, to detect clients that vanished without closing. Source: Redis.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_millis(KEEPALIVE_MS))
    .with_interval(Duration::from_millis(KEEPALIVE_MS / 3))
    .with_retries(3);

/// The poll interval while waiting for the last messages to be sent, in milliseconds.
const FLUSH_PAUSE_MS: u64 = 5;
/// The longest wait for the shards to hand their logs over at shutdown.
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest wait for the first fsync at startup. After it, clients can at least read.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a removed node stays, so that its last messages and replies are sent.
const REMOVED_GRACE: Duration = Duration::from_secs(1);

/// A message from another thread to the control thread.
#[derive(Debug)]
pub(crate) enum ControlMail {
    /// Messages from a peer's control plane.
    Messages(NodeId, Vec<Message>),
    /// A peer says at which addresses these nodes listen.
    Located(Vec<(NodeId, SocketAddr)>),
    /// A link closed.
    LinkClosed { link: Arc<Link>, reason: String },
    /// Control records up to this one are durable.
    Durable(Seq),
    /// A shard reports partition digests.
    Digests(Vec<(PartitionId, u64)>),
    /// Every record of the WAL up to this number is on stable storage.
    Stored(u64),
    /// A shard has stored a write.
    HasData,
    /// A shard has rebuilt its partitions after data loss.
    Rebuilt(ShardId, u32),
    /// A client's bucket change, with its timeout in milliseconds.
    Change(BucketChange, u32),
    /// The same with search settings.
    IndexChange(Definition, u32),
    /// A client asks for the state of the ring, or for a change of it.
    Operator(ControlRequest, AnswerSender),
    /// A shard reports its progress in ring changes and rebuilds.
    Report(peerage_core::cluster::ring::ShardReport),
}

/// The node's sockets, bound but not listening yet.
#[derive(Debug)]
pub(crate) struct Sockets {
    /// The client port, and the optional ports for Redis libraries.
    pub(crate) clients: Vec<(TcpSocket, SocketAddr)>,
    pub(crate) peers: TcpSocket,
}

/// The state of the control thread; its tasks share it.
pub(crate) struct Control {
    pub(crate) shared: Arc<Shared>,
    cluster: RefCell<Cluster>,
    output: RefCell<Output>,
    commands: RefCell<PendingCommands>,
    held: RefCell<HeldBack<(NodeId, Message)>>,
    durable: Cell<Seq>,
    dials: RefCell<BTreeMap<String, JoinHandle<()>>>,
    pub(crate) dialling: locations::Dialling,
    random: RefCell<Xoshiro256PlusPlus>,
    links_made: Cell<u64>,
    /// Notified when a link is added or removed.
    pub(crate) links_changed: Notify,
    /// Notified when a step may have changed the deadline.
    stepped: Notify,
}

/// The control thread's startup arguments.
pub(crate) struct ControlArguments {
    pub(crate) cluster: Cluster,
    pub(crate) sockets: Sockets,
    /// Whether the node could be a member that was started without its data and seeds.
    pub(crate) may_be_stray: bool,
    /// Seed of the jitter between dials.
    pub(crate) seed: u64,
    /// Receives once whether the node started listening.
    pub(crate) started: Sender<Result<(), StartError>>,
    /// Receives a signal once the peers have been told of the shutdown.
    pub(crate) announced: Sender<()>,
}

/// Runs the control plane until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, plane: ControlArguments) -> io::Result<()> {
    let ControlArguments { cluster, sockets, may_be_stray, seed, started, announced } = plane;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let control = Rc::new(Control {
        shared: Arc::clone(shared),
        cluster: RefCell::new(cluster),
        output: RefCell::default(),
        commands: RefCell::default(),
        held: RefCell::default(),
        durable: Cell::new(Seq(0)),
        dials: RefCell::default(),
        dialling: locations::Dialling::default(),
        random: RefCell::new(Xoshiro256PlusPlus::seed_from_u64(seed)),
        links_made: Cell::new(0),
        links_changed: Notify::new(),
        stepped: Notify::new(),
    });
    LocalSet::new().block_on(&runtime, async {
        let listeners = sockets.listen(shared);
        let (clients, peers) = match listeners {
            Ok(listeners) => listeners,
            Err(error) => {
                let _ = started.send(Err(error));
                return;
            }
        };
        control.step(Input::Tick);
        panic::spawn(shared, "stopping", stop(Rc::clone(&control), announced));
        panic::spawn(shared, "the control plane", read_mail(Rc::clone(&control)));
        panic::spawn(shared, "the control plane", run_timers(Rc::clone(&control)));
        wait_for_epoch_if_alone(shared).await;
        panic::spawn(shared, "pausing", super::pause::obey(Arc::clone(shared)));
        panic::spawn(shared, "the warning task", warn_each_minute(Arc::clone(shared)));
        panic::spawn(shared, "the health watch", health::watch(Arc::clone(shared)));
        panic::spawn(shared, "the room report", crate::room::watch(Rc::clone(&control)));
        panic::spawn(shared, "the usage report", usage::serve(Arc::clone(shared)));
        panic::spawn(shared, "the advertisements", advertisements::announce(Arc::clone(shared)));
        panic::spawn(shared, "the locations", locations::announce(Arc::clone(shared)));
        panic::spawn(shared, "the publications", publications::announce(Arc::clone(shared)));
        if let Some(tls) = shared.security.tls.clone() {
            panic::spawn(shared, "the certificates", renewal::watch(tls, Arc::clone(shared)));
        }
        for name in shared.config.seeds.iter().filter(|seed| seeds::is_name(seed)) {
            panic::spawn(shared, "a seed", seeds::resolve(Rc::clone(&control), name.clone()));
        }
        panic::spawn(shared, "the seeds", seeds::find_client_ports(Rc::clone(&control)));
        panic::spawn(shared, "the peer listener", accept_peers(control, peers));
        if may_be_stray {
            sleep(STRAY_WAIT).await;
        }
        let _ = started.send(Ok(()));
        let last_id = Rc::default();
        for listener in clients {
            let accepting = accept_clients(Arc::clone(shared), listener, Rc::clone(&last_id));
            panic::spawn(shared, "a client listener", accepting);
        }
        shared.stage_reached(Stage::Ended).await;
    });
    // A lookup that hangs must not hold up the end.
    runtime.shutdown_background();
    Ok(())
}

/// The only member of a cluster has no peers to ask, so it could serve reads at once, but it can
/// write only when the epoch of this start is durable. Its clients wait in the backlog until then,
/// and while it upgrades its layout.
async fn wait_for_epoch_if_alone(shared: &Shared) {
    let awaits_epoch = |view: &View| {
        let is_alone = view.layout.as_ref().is_some_and(|layout| layout.roles.len() == 1);
        let upgrades_alone = matches!(view.phase, Phase::Upgrading(_)) && view.members.is_empty();
        upgrades_alone || is_alone && view.actor.is_none() && view.recall != RollbackStatus::Asking
    };
    let mut views = shared.view.subscribe();
    tokio::select! {
        _ = views.wait_for(|view| !awaits_epoch(view)) => {}
        () = shared.stage_reached(Stage::Ended) => {}
        () = sleep(EPOCH_TIMEOUT) => {}
    }
}

impl Sockets {
    fn listen(self, shared: &Shared) -> Result<(Vec<TcpListener>, TcpListener), StartError> {
        let clients = self.clients.into_iter().map(|(socket, addr)| {
            socket.listen(BACKLOG).map_err(|source| StartError::Listen {
                whom: "clients",
                addr,
                source,
            })
        });
        let clients = clients.collect::<Result<_, _>>()?;
        let peers = self.peers.listen(BACKLOG).map_err(|source| StartError::Listen {
            whom: "other nodes",
            addr: shared.cluster_addr,
            source,
        })?;
        Ok((clients, peers))
    }
}

async fn read_mail(control: Rc<Control>) {
    let mut queued = Vec::new();
    loop {
        control.shared.control.take(&mut queued);
        for item in queued.drain(..) {
            match item {
                ControlMail::Messages(from, messages) => {
                    for message in messages {
                        control.step(Input::Peer { from, message });
                    }
                }
                ControlMail::LinkClosed { link, reason } => control.on_link_closed(&link, &reason),
                ControlMail::Located(located) => locations::on_located(&control, located),
                ControlMail::Durable(upto) => control.on_durable(upto),
                ControlMail::Digests(digests) => control.step(Input::Digests(digests)),
                ControlMail::Stored(records) => control.step(Input::Stored { records }),
                ControlMail::HasData => control.update(|cluster| cluster.set_empty(false)),
                ControlMail::Rebuilt(shard, since) => {
                    control.step(Input::Rebuilt { shard: shard.0, since });
                }
                ControlMail::Report(report) => control.update(|it| it.on_shard_report(report)),
                ControlMail::Operator(ControlRequest::Usage, sender) => {
                    let answer = answer_with_usage(Rc::clone(&control), sender);
                    panic::spawn(&control.shared, "a request for usage", answer);
                }
                ControlMail::Operator(request, sender) => on_operator(&control, request, sender),
                ControlMail::IndexChange(definition, left_ms) => {
                    let until = control.shared.clock.mono().plus_ms(u64::from(left_ms));
                    control.update(|cluster| cluster.define(definition, until));
                }
                ControlMail::Change(change, left_ms) => {
                    control.step(Input::Change { change, left_ms });
                }
            }
        }
        control.shared.control.woken().await;
    }
}

fn on_operator(control: &Rc<Control>, request: ControlRequest, sender: AnswerSender) {
    control.shared.stats.gauges.set_log_lines_dropped(logging::dropped_lines());
    control.update(|cluster| control.commands.borrow_mut().on_request(cluster, request, sender));
}

async fn answer_with_usage(control: Rc<Control>, sender: AnswerSender) {
    let found = usage::of_members(&control.shared).await;
    *control.shared.stats.gauges.member_usage() = found;
    on_operator(&control, ControlRequest::Usage, sender);
}

async fn run_timers(control: Rc<Control>) {
    let clock = control.shared.clock;
    let mut timer = pin!(sleep(Duration::ZERO));
    loop {
        let deadline = control.cluster.borrow().deadline();
        if let Some(at) = deadline.map(|at| clock.instant(at)).filter(|at| *at != timer.deadline())
        {
            timer.as_mut().reset(at);
        }
        tokio::select! {
            biased;
            () = &mut timer, if deadline.is_some() => {
                control.step(Input::Tick);
                // After a slow tick the next one is already due, and must not starve the links.
                tokio::task::yield_now().await;
            }
            () = control.stepped.notified() => {}
        }
    }
}

/// When the node starts shutting down, lets the shards hand their logs over and then tells the
/// peers.
async fn stop(control: Rc<Control>, announced: Sender<()>) {
    control.shared.stage_reached(Stage::Draining).await;
    let (waiting, mut shards) = tokio::sync::mpsc::channel(1);
    for mailbox in &control.shared.shards {
        mailbox.post(Mail::Stop(waiting.clone()), 0);
    }
    drop(waiting);
    // After a timeout, coordinators retry with new leaders instead.
    let _ = tokio::time::timeout(HANDOFF_TIMEOUT, shards.recv()).await;
    control.step(Input::Stop);
    while !control.shared.peers.are_flushed() {
        sleep(Duration::from_millis(FLUSH_PAUSE_MS)).await;
    }
    // The receiver is gone if its wait timed out.
    let _ = announced.send(());
}

/// Logs security warnings and refused peer connections, at startup and every minute.
async fn warn_each_minute(shared: Arc<Shared>) {
    let mut minutes = interval(Duration::from_mins(1));
    let (mut announced, mut told_pushed_out) = (0, 0);
    loop {
        minutes.tick().await;
        let tls = shared.security.tls.as_deref().inspect(|tls| tls.forget_failures());
        for warning in shared.security.exposure.warnings(tls.is_some_and(Tls::is_required)) {
            tracing::warn!(node = %shared.name, "{warning}");
        }
        let strangers = shared.stats.metrics.strangers.count();
        if strangers > announced {
            let count = strangers - announced;
            tracing::warn!(node = %shared.name,
                "connections to the cluster port that failed authentication: {count}"
            );
            announced = strangers;
        }
        let evicted = shared.stats.metrics.strangers_pushed_out.count();
        if evicted > told_pushed_out {
            let count = evicted - told_pushed_out;
            tracing::warn!(node = %shared.name,
                "unauthenticated connections to the cluster port closed because too many were \
                 pending: {count}"
            );
            told_pushed_out = evicted;
        }
    }
}

async fn accept_clients(shared: Arc<Shared>, listener: TcpListener, last_id: Rc<Cell<u64>>) {
    let rejections = Rejections::default();
    let stopping = shared.stage_reached(Stage::Draining);
    let accepting = async {
        loop {
            let (stream, addr) = accept(&listener).await;
            let permit = match shared.admission.enter(Origin::of(addr.ip())) {
                Ok(permit) => permit,
                Err(reason) => {
                    shared.stats.metrics.connections_refused.increment();
                    shared.stats.gauges.add_connection_refused();
                    if let Some(refusal) = rejections.refusal(stream, reason) {
                        panic::spawn(&shared, "a refusal", refusal);
                    }
                    continue;
                }
            };
            let ready = stream.into_std().and_then(|stream| {
                notsent_lowat::bound(&stream)?;
                SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
                Ok(stream)
            });
            match ready {
                Ok(stream) => {
                    let connection = last_id.get() + 1;
                    last_id.set(connection);
                    shared.stats.metrics.connections.increment();
                    let mailbox = &shared.shards[usize::from(shared.lightest().0)];
                    mailbox.post(Mail::Client { stream, connection, permit }, 0);
                }
                Err(_) => shared.admission.leave(permit),
            }
        }
    };
    tokio::select! {
        biased;
        () = stopping => {}
        () = accepting => {}
    }
}

async fn accept_peers(control: Rc<Control>, listener: TcpListener) {
    let strangers = Rc::new(PendingPeers::default());
    loop {
        let (stream, addr) = accept(&listener).await;
        let (stranger, has_pushed) = strangers.enter(Origin::of(addr.ip()));
        if has_pushed {
            control.shared.stats.metrics.strangers_pushed_out.increment();
        }
        let handshake = handshake::answer(Rc::clone(&control), stream, addr.ip());
        panic::spawn(&control.shared, "a greeting", async move {
            tokio::select! {
                biased;
                () = stranger.evicted() => {}
                () = handshake => {}
            }
        });
    }
}

/// Waits for a connection, through any errors.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, addr)) => {
                if stream.set_nodelay(true).is_ok() {
                    return (stream, addr);
                }
            }
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(ACCEPT_PAUSE_MS)).await;
            }
        }
    }
}

/// Whether an error of accept(2) belongs to the new connection, so that the next one may be fine.
fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    let lost = [Kind::ConnectionAborted, Kind::ConnectionReset];
    let unreachable = [Kind::HostUnreachable, Kind::NetworkUnreachable, Kind::NetworkDown];
    lost.contains(&error.kind()) || unreachable.contains(&error.kind())
}

impl Control {
    /// Steps the control plane and carries out its output.
    pub(crate) fn step(self: &Rc<Self>, input: Input) {
        let mut output = self.output.borrow_mut();
        let now = self.shared.clock.now();
        let old_mark = self.cluster.borrow().restored();
        self.cluster.borrow_mut().step(now, input, &mut output);
        let mark = self.cluster.borrow().restored();
        if mark != old_mark
            && let Err(error) = restored::store(&self.shared.config.data_dir, mark)
        {
            tracing::warn!("{error}; add --restored to the next start of this node");
        }
        if !output.records.is_empty() {
            self.shared.wal.put_control(std::mem::take(&mut output.records));
        }
        let mut ready = Vec::new();
        for (seq, node, message) in output.messages.drain(..) {
            self.held.borrow_mut().add(seq, self.durable.get(), (node, message), &mut ready);
        }
        self.send(ready);
        for (severity, text) in output.notices.drain(..) {
            match severity {
                Severity::Info => tracing::info!(node = %self.shared.name, "{text}"),
                Severity::Warning => tracing::warn!(node = %self.shared.name, "{text}"),
            }
        }
        for node in output.reset.drain(..) {
            if let Some(link) = self.shared.peers.control(node) {
                link.close();
            }
        }
        if let Some(addrs) = output.dial.take() {
            self.dial(addrs);
        }
        self.publish_clocks();
        if self.cluster.borrow_mut().take_content_recheck() {
            for mailbox in &self.shared.shards {
                mailbox.post(Mail::RecheckContents, 0);
            }
        }
        if let Some(view) = output.view.take() {
            if let Phase::Refused(text) = &view.phase {
                self.end(text);
            }
            let refused = self.cluster.borrow().refused_requests();
            for mailbox in &self.shared.shards {
                mailbox.post(Mail::View(Arc::clone(&view)), 0);
                if let Some(requests) = refused {
                    mailbox.post(Mail::Refuse(requests), 0);
                }
            }
            self.shared.set_view(view);
        }
        for (node, digests) in output.digests.drain(..) {
            for mailbox in &self.shared.shards {
                mailbox.post(Mail::Digests(node, Arc::clone(&digests)), 0);
            }
        }
        drop(output);
        self.commands.borrow_mut().answer_decided(&mut self.cluster.borrow_mut());
        self.stepped.notify_one();
    }

    /// Passes what the control plane knows about clocks to the shards and the gauges.
    fn publish_clocks(&self) {
        let mut cluster = self.cluster.borrow_mut();
        // The check may allow purges, which must then go by the new range.
        if let Some(range) = cluster.take_clock_range() {
            self.shared.stats.gauges.set_clock_range(range);
            for mailbox in &self.shared.shards {
                mailbox.post(Mail::ClockRange(range), 0);
            }
        }
        if let Some(check) = cluster.take_clock_check() {
            for mailbox in &self.shared.shards {
                mailbox.post(Mail::Clock(check), 0);
            }
        }
        if let Some(round_trips) = cluster.take_round_trips() {
            for mailbox in &self.shared.shards {
                mailbox.post(Mail::RoundTrips(round_trips.clone()), 0);
            }
        }
        if let Some(report) = cluster.take_clock_report() {
            self.shared.stats.gauges.set_clocks(report);
        }
    }

    /// Ends a node that cannot go on. A member that has finished leaving ends with exit code 0, a
    /// moment later, so that its last messages are still sent.
    fn end(&self, text: &str) {
        let before = Arc::clone(&self.shared.view.borrow());
        let was_leaving = before.layout.as_ref().is_some_and(|layout| layout.is_leaving(before.me));
        let is_removed = was_leaving && text.split(':').next() == Some(CODE_REMOVED);
        let text = text.to_owned();
        match before.phase {
            Phase::Refused(_) => {}
            Phase::Member if is_removed => {
                let shared = Arc::clone(&self.shared);
                panic::spawn(&self.shared, "leaving the cluster", async move {
                    sleep(REMOVED_GRACE).await;
                    shared.fail(Failure { text, exit_code: 0 });
                });
            }
            Phase::Member | Phase::Unborn(_) | Phase::Upgrading(_) => {
                self.shared.fail(Failure { text, exit_code: 1 });
            }
        }
    }

    /// Tells the control plane something that is no input, and lets it draw the conclusions.
    pub(crate) fn update(self: &Rc<Self>, tell: impl FnOnce(&mut Cluster)) {
        tell(&mut self.cluster.borrow_mut());
        self.step(Input::Tick);
    }

    /// Asks the control plane something.
    pub(crate) fn inspect<T>(&self, ask: impl FnOnce(&Cluster) -> T) -> T {
        ask(&self.cluster.borrow())
    }

    /// This node's handshake message.
    pub(crate) fn hello(&self) -> Hello {
        self.cluster.borrow().hello()
    }

    /// Whether this node may start a handshake now.
    pub(crate) fn may_send_hello(&self) -> bool {
        self.cluster.borrow().may_send_hello()
    }

    /// The identity that this node claims during authentication.
    pub(crate) fn claim(&self) -> Claim {
        let hello = self.hello();
        Claim { node: hello.node, cluster: hello.cluster }
    }

    /// Whether the control plane admits the peer that sent `hello`.
    pub(crate) fn admit(&self, hello: &Hello) -> Result<(), Refusal> {
        self.cluster.borrow().admit(hello)
    }

    /// The number of a new link.
    pub(crate) fn next_link(&self) -> u64 {
        self.links_made.replace(self.links_made.get() + 1)
    }

    fn on_durable(self: &Rc<Self>, upto: Seq) {
        self.durable.set(upto);
        let mut ready = Vec::new();
        self.held.borrow_mut().release(upto, &mut ready);
        self.send(ready);
        self.step(Input::Durable { upto });
    }

    fn send(&self, messages: Vec<(NodeId, Message)>) {
        for (node, message) in messages {
            let mut bytes = BytesMut::new();
            let sent = match peer::encode(&Frame::Cluster(message), &mut bytes) {
                Ok(()) => {
                    let link = self.shared.peers.control(node);
                    link.is_some_and(|link| link.push(bytes.freeze()))
                }
                Err(error) => {
                    tracing::error!(%error, "a control plane message was dropped");
                    false
                }
            };
            if !sent {
                self.shared.stats.metrics.messages_dropped.increment();
            }
        }
    }

    fn on_link_closed(self: &Rc<Self>, link: &Arc<Link>, reason: &str) {
        let was_control = self.shared.peers.remove(link);
        self.links_changed.notify_waiters();
        if was_control {
            tracing::info!(node = %self.shared.name, peer = %link.name, reason, "peer link is down"
            );
            self.step(Input::LinkDown { node: link.node });
        }
    }

    fn dial(self: &Rc<Self>, addrs: BTreeSet<String>) {
        let mut dials = self.dials.borrow_mut();
        dials.retain(|addr, task| {
            let wanted = addrs.contains(addr);
            if !wanted {
                task.abort();
            }
            wanted
        });
        for addr in addrs {
            dials.entry(addr.clone()).or_insert_with(|| {
                panic::spawn(&self.shared, "a dial", redial(Rc::clone(self), addr))
            });
        }
    }
}

/// Keeps a control link to `addr` up, redialling with exponential backoff.
async fn redial(control: Rc<Control>, addr: String) {
    let mut wait_ms = REDIAL_MS_MIN;
    let mut known = None;
    loop {
        if let Some(node) = known {
            control.until_unlinked(node).await;
        }
        match handshake::dial(&control, &addr).await {
            Ok(node) => {
                known = Some(node);
                wait_ms = REDIAL_MS_MIN;
            }
            Err(reason) => control.step(Input::DialFailed { addr: addr.clone(), reason }),
        }
        // The new link of a node without a cluster may come from this seed, under another name.
        let awaits_seed = known.is_none() && control.shared.view.borrow().layout.is_none();
        tokio::select! {
            () = control.pause(wait_ms) => {}
            () = control.links_changed.notified(), if awaits_seed => control.pause_briefly().await,
        }
        wait_ms = (wait_ms * 2).min(REDIAL_MS_MAX);
    }
}

impl Control {
    /// Waits until there is no control link to a node.
    async fn until_unlinked(&self, node: NodeId) {
        self.until_links(|peers| peers.control(node).is_none()).await;
    }

    /// Waits until a link is closed.
    pub(crate) async fn until_closed(&self, link: &Link) {
        self.until_links(|_| link.is_closed()).await;
    }

    /// The pause before the first redial.
    pub(crate) async fn pause_briefly(&self) {
        self.pause(REDIAL_MS_MIN).await;
    }

    /// Sleeps for 0.5 to 1.5 times `ms`. The jitter keeps nodes that were disconnected together
    /// from redialling together.
    async fn pause(&self, ms: u64) {
        let jitter = self.random.borrow_mut().random_range(0..=ms);
        sleep(Duration::from_millis(ms / 2 + jitter)).await;
    }

    async fn until_links(&self, are: impl Fn(&Peers) -> bool) {
        loop {
            let mut changed = pin!(self.links_changed.notified());
            changed.as_mut().enable();
            if are(&self.shared.peers) {
                return;
            }
            changed.await;
        }
    }
}
