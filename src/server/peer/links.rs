//! Established peer links: outgoing frame queues, and dispatch of incoming frames.
//!
//! A pair of nodes has one control link, owned by the control threads, and a few data links, each
//! owned by one shard thread and shared by all. A long queue slows down the node's clients
//! (`queue.rs`). A message is dropped only if there is no link or the peer is far behind. A
//! malformed frame or a checksum mismatch closes the link. A link to another site compresses what
//! it sends.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::{Buf, Bytes, BytesMut};
use peerage_core::causality::NodeId;
use peerage_core::cluster::Hello;
use peerage_core::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX};
use peerage_core::redis::pubsub::Publishing;
use peerage_core::shard::Charge;
use peerage_core::shard::{Input, Message, ShardId};
use peerage_core::time::Mono;
use peerage_core::wire::peer::{self, Bundler, Frame, Published};
use peerage_core::wire::{Discovery, SiteTraffic};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{Duration, sleep, timeout};

use super::delay::Delayed;
use super::publications::{self, Publications};
use super::queue::Queue;
use super::woken::when_woken;
use crate::metrics::Counter;
use crate::os::clock::Clock;
use crate::shared::Shared;
use crate::threads::control::ControlMail;
use crate::threads::shard::Mail;
use crate::tls::{Detached, Stream};
use crate::usage::PeerUsage;

/// The weight of a shard's mailbox at which data links pause. A control link goes on for longer.
const MAILBOX_BYTES: usize = INBOX_BYTES_MAX / 8;
/// The minimum weight of a message in an inbox, so that the byte limit also bounds the message
/// count.
const MESSAGE_WEIGHT_MIN: usize = INBOX_BYTES_MAX / INBOX_INPUTS_MAX;
/// The buffer space reserved before a read, in bytes.
const READ_BYTES: usize = 64 * 1024;
/// A read buffer that a large frame has grown beyond this many bytes is not used again.
const KEPT_READ_BYTES_MAX: usize = 4 * READ_BYTES;
/// Chunks of one vectored write.
const WRITE_PARTS_MAX: usize = 64;
/// The read timeout of a control link. Control planes send several messages a second, and after a
/// network partition heals, TCP's backoff could delay recovery for minutes.
const CONTROL_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How often a paused reader looks whether its shard has caught up.
const PAUSE: Duration = Duration::from_millis(1);
/// Reasons to close a link whose peer may still be running.
const SILENCE: &str = "silence";
const CUT: &str = "cut";
/// The errors with which the kernel gives up on a silent peer.
const UNANSWERED: [io::ErrorKind; 3] =
    [io::ErrorKind::TimedOut, io::ErrorKind::HostUnreachable, io::ErrorKind::NetworkUnreachable];

/// The sending side of a link.
#[derive(Debug)]
pub(crate) struct Link {
    /// Unique within the process.
    pub(crate) id: u64,
    /// The peer's id.
    pub(crate) node: NodeId,
    /// The peer's name.
    pub(crate) name: String,
    /// The peer's generation, which grows with each restart.
    pub(crate) generation: u32,
    /// Control or data lane.
    pub(crate) lane: peer::Link,
    /// The node that dialled the connection.
    pub(crate) dialer: NodeId,
    /// The bits of the conditions last sent to the peer, and last received from it.
    pub(crate) conditions_sent: AtomicU16,
    pub(crate) conditions_received: AtomicU16,
    pub(crate) usage: PeerUsage,
    /// The cluster secret that the peer proved in the handshake.
    pub(crate) secret: Option<peerage_core::cluster::Secret>,
    /// The counters of the peer's site, if that is not this node's.
    pub(crate) other_site: Option<Arc<SiteTraffic>>,
    /// Where the peer can dial this node without DNS, and where the peer says that it listens.
    pub(crate) own_location: Option<SocketAddr>,
    pub(crate) peer_location: OnceLock<SocketAddr>,
    queue: Mutex<Queue>,
    wakeup: Notify,
    closed: AtomicBool,
    closing: Notify,
}

/// A link with its socket, on the way to the thread that serves it.
#[derive(Debug)]
pub(crate) struct LinkSocket {
    pub(crate) link: Arc<Link>,
    pub(crate) stream: Detached,
    /// Bytes already read past the handshake.
    pub(crate) received: BytesMut,
}

/// The links to every node that is connected now.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    links: Mutex<BTreeMap<NodeId, PeerLinks>>,
    /// The messages that shards have sent to other nodes.
    pub(crate) messages: Counter,
    /// The consensus messages that needed no message of their own, because they shared a bundle.
    pub(crate) bundled: Counter,
    /// Whether some queue may be long, and the clock of the times in the queues.
    has_long_queue: AtomicBool,
    clock: OnceLock<Clock>,
    pub(super) publications: Publications,
}

/// The links to one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerLinks {
    pub(crate) control: Option<Arc<Link>>,
    pub(crate) data: BTreeMap<u8, Option<Arc<Link>>>,
}

/// The messages of one turn for other nodes, encoded.
#[derive(Debug)]
pub(crate) struct Outgoing {
    bundler: Bundler,
    chunks: BTreeMap<NodeId, Chunk>,
    has_publications: bool,
}

#[derive(Debug, Default)]
struct Chunk {
    frames: BytesMut,
    messages: u64,
    publications: u64,
}

impl Outgoing {
    pub(crate) fn new(has_publications: bool) -> Self {
        Self { bundler: Bundler::new(), chunks: BTreeMap::new(), has_publications }
    }

    /// Adds a message for `to`.
    pub(crate) fn add(&mut self, to: NodeId, message: Message) {
        if self.bundler.takes(&message) {
            return self.bundler.add(to, message);
        }
        let chunk = self.chunks.entry(to).or_default();
        let is_publication = self.has_publications && message.is_publication();
        match peer::encode(&Frame::Shard(message), &mut chunk.frames) {
            Ok(()) => {
                chunk.messages += 1;
                chunk.publications += u64::from(is_publication);
            }
            // Request limits should keep every message below the frame limit.
            Err(error) => tracing::error!(%error, "a message was dropped"),
        }
    }
}

impl Peers {
    /// Queues the messages of one turn of a shard.
    pub(crate) fn send(
        &self,
        shared: &Shared,
        shard: ShardId,
        outgoing: Outgoing,
        published: &Publishing,
    ) {
        let (Outgoing { bundler, chunks, .. }, now) = (outgoing, shared.clock.mono());
        for (node, Chunk { frames, messages, publications }) in chunks {
            let link = self.with(node, |links| links.lane_of(shard)).flatten();
            let count = (publications > 0).then(|| {
                self.publications
                    .before((shard, node), now, published, publications)
                    .frame(now, shard, true)
            });
            self.messages.add(messages);
            if !link.is_some_and(|link| link.push_data(shared, now, count, frames.freeze())) {
                shared.stats.metrics.messages_dropped.add(messages);
            }
        }
        bundler.finish(|node, frame| match frame {
            Ok(frame) => {
                self.messages.increment();
                self.bundled.add(peer::bundle_len(&frame).map_or(0, |it| u64::from(it) - 1));
                let link = self.with(node, |links| links.lane_of(shard)).flatten();
                if !link.is_some_and(|link| link.push_data(shared, now, None, frame)) {
                    shared.stats.metrics.messages_dropped.increment();
                }
            }
            Err(error) => tracing::error!(%error, "a message was dropped"),
        });
        if published.count > 0 {
            self.publications.add_own(shard, now, published);
        }
    }

    /// Whether new writes should wait for a link. Nothing announces the end of that.
    #[inline]
    pub(crate) fn is_backed_up(&self) -> bool {
        self.has_long_queue.load(Ordering::Relaxed) && self.review_queues()
    }

    #[cold]
    fn review_queues(&self) -> bool {
        let Some(now) = self.clock.get().map(|clock| clock.mono()) else { return false };
        let pushes_back = self.change(|peers| {
            peers.values().flat_map(PeerLinks::all).any(|link| link.queue().pushes_back(now))
        });
        // If this overwrites the flag of a concurrent push, the next push sets it again.
        self.has_long_queue.store(pushes_back, Ordering::Relaxed);
        pushes_back
    }

    /// The control link to a node.
    pub(crate) fn control(&self, node: NodeId) -> Option<Arc<Link>> {
        self.with(node, |links| links.control.clone()).flatten()
    }

    /// Whether every control link has handed all that was queued to its socket.
    pub(crate) fn are_flushed(&self) -> bool {
        self.change(|peers| {
            peers.values().filter_map(|links| links.control.as_ref()).all(|link| link.is_flushed())
        })
    }

    /// Removes a closed link; removing a control link closes all links to its node. Returns whether
    /// it was the current control link.
    pub(crate) fn remove(&self, link: &Link) -> bool {
        self.change(|peers| {
            let Some(links) = peers.get_mut(&link.node) else { return false };
            if links.control.as_ref().is_some_and(|control| control.id == link.id) {
                links.all().for_each(|link| link.close());
                peers.remove(&link.node);
                return true;
            }
            for data in links.data.values_mut() {
                data.take_if(|data| data.id == link.id);
            }
            false
        })
    }

    /// Runs `change` on the links of all nodes, under the lock.
    pub(crate) fn change<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<NodeId, PeerLinks>) -> T,
    ) -> T {
        change(&mut self.links.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn with<T>(&self, node: NodeId, look: impl FnOnce(&PeerLinks) -> T) -> Option<T> {
        self.change(|peers| peers.get(&node).map(look))
    }
}

impl PeerLinks {
    /// The link for the messages of a shard: always the same one while the set of links is the
    /// same. Without a data link the control link carries them.
    pub(super) fn lane_of(&self, shard: ShardId) -> Option<Arc<Link>> {
        let up = self.data.values().flatten();
        let count = up.clone().count();
        if count == 0 {
            return self.control.clone();
        }
        up.into_iter().nth(usize::from(shard.0) % count).cloned()
    }

    /// Every link of the node.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.control.iter().chain(self.data.values().flatten())
    }
}

impl Link {
    /// A link that is not served yet.
    pub(crate) fn new(id: u64, hello: &Hello, lane: peer::Link, dialer: NodeId) -> Self {
        Self {
            id,
            node: hello.node,
            name: hello.name.clone(),
            generation: hello.generation,
            lane,
            dialer,
            conditions_sent: AtomicU16::new(0),
            conditions_received: AtomicU16::new(0),
            usage: PeerUsage::default(),
            secret: None,
            other_site: None,
            own_location: None,
            peer_location: OnceLock::new(),
            queue: Mutex::default(),
            wakeup: Notify::new(),
            closed: AtomicBool::new(false),
            closing: Notify::new(),
        }
    }

    /// Queues whole control frames, ahead of all data. Returns whether they were queued.
    pub(crate) fn push(&self, frames: Bytes) -> bool {
        let is_queued = !self.is_closed() && self.queue().push_control(frames);
        self.wakeup.notify_one();
        is_queued
    }

    /// The same for data, and for the `count` of the publications before it.
    pub(super) fn push_data(
        &self,
        shared: &Shared,
        now: Mono,
        count: Option<Bytes>,
        frames: Bytes,
    ) -> bool {
        if frames.is_empty() || self.is_closed() {
            return false;
        }
        let mut queue = self.queue();
        queue.count_in(&shared.memory.links);
        if !queue.has_room(now, shared.memory.budget().total) {
            return false;
        }
        let was_idle = queue.bytes() == 0;
        if let Some(count) = count {
            queue.push_data(now, count);
        }
        queue.push_data(now, frames);
        if queue.is_long() {
            shared.peers.clock.get_or_init(|| shared.clock);
            shared.peers.has_long_queue.store(true, Ordering::Relaxed);
        }
        drop(queue);
        if was_idle {
            self.wakeup.notify_one();
        }
        true
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether everything queued was handed to the socket.
    pub(crate) fn is_flushed(&self) -> bool {
        self.queue().bytes() == 0
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Closes the link, which stops the task that serves it.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.closing.notify_one();
    }
}

/// Serves a link until it breaks, is closed, or is cut by a simulated partition. Runs on the thread
/// that owns the link.
pub(crate) async fn serve(shared: Arc<Shared>, seat: LinkSocket) {
    let LinkSocket { link, stream, received } = seat;
    let reason = match stream.attach() {
        Err(error) => error.to_string(),
        Ok(Stream::Plain(stream)) => {
            pump_frames(&shared, &link, stream.into_split(), received).await
        }
        Ok(Stream::Tls(stream)) => {
            pump_frames(&shared, &link, tokio::io::split(stream), received).await
        }
    };
    if link.lane == peer::Link::Control {
        let current = shared.peers.control(link.node);
        let has_restarted = current.is_some_and(|it| it.generation > link.generation);
        let is_silent = has_restarted || [SILENCE, CUT].contains(&&*reason);
        if shared.peers.publications.on_link_lost(link.node, is_silent) {
            publications::report_gap(&shared, 0);
        }
    }
    link.close();
    shared.control.post(ControlMail::LinkClosed { link, reason }, 0);
}

/// Moves frames both ways, and returns why that ended.
async fn pump_frames(
    shared: &Shared,
    link: &Link,
    (reader, writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    received: BytesMut,
) -> String {
    let reader = Delayed::new(reader, shared.links.delay(&shared.name, &link.name));
    let writing = shared.links.unless_cut(&shared.name, &link.name, write(link, writer));
    tokio::select! {
        biased;
        () = when_woken(link.closing.notified()) => String::from("replaced by another link"),
        () = when_woken(cut(shared, link)) => String::from(CUT),
        error = when_woken(writing) => error.to_string(),
        // Last, or a peer that sends without pause would keep its acknowledgements from leaving.
        reason = read(shared, link, reader, received) => reason,
    }
}

/// Waits until a simulated partition cuts the link.
async fn cut(shared: &Shared, link: &Link) {
    let mut groups = shared.links.watch();
    // The sender lives as long as the node, so the wait cannot fail.
    let _ = groups.wait_for(|groups| !groups.connects(&shared.name, &link.name)).await;
}

async fn write(link: &Link, mut writer: impl AsyncWrite + Unpin) -> io::Error {
    let mut chunks = Vec::new();
    loop {
        link.queue().take(&mut chunks);
        if chunks.is_empty() {
            link.wakeup.notified().await;
            continue;
        }
        if let Some(traffic) = &link.other_site {
            let bytes: usize = chunks.iter().map(Bytes::len).sum();
            chunks = peer::compress(&chunks);
            traffic.add(bytes as u64, chunks.iter().map(|chunk| chunk.len() as u64).sum());
        }
        for chunks in chunks.chunks_mut(WRITE_PARTS_MAX) {
            if let Err(error) = write_all(&mut writer, chunks).await {
                return error;
            }
        }
    }
}

/// Writes all chunks, with one system call where the socket takes them.
async fn write_all(writer: &mut (impl AsyncWrite + Unpin), chunks: &mut [Bytes]) -> io::Result<()> {
    let mut first = 0;
    while first < chunks.len() {
        let slices: Vec<IoSlice<'_>> =
            chunks[first..].iter().map(|chunk| IoSlice::new(chunk)).collect();
        let mut written = writer.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(chunk) = chunks.get_mut(first)
            && chunk.len() <= written
        {
            written -= chunk.len();
            first += 1;
        }
        if let Some(chunk) = chunks.get_mut(first) {
            chunk.advance(written);
        }
    }
    // TLS may hold back ciphertext that the socket did not take.
    writer.flush().await
}

async fn read(
    shared: &Shared,
    link: &Link,
    mut reader: impl AsyncRead + Unpin,
    mut received: BytesMut,
) -> String {
    let (mut post, mut charge) = (FramesByThread::new(shared, link), Charge::default());
    loop {
        let has_grown = received.len() > KEPT_READ_BYTES_MAX;
        if let Err(reason) = post.take_all(&mut received).await {
            // The publications before the bad frame are counted as received.
            post.deliver().await;
            return reason;
        }
        if has_grown && received.len() < READ_BYTES {
            received = BytesMut::from(&received[..]);
        }
        if received.capacity() - received.len() < READ_BYTES / 4 {
            received.reserve(READ_BYTES);
        }
        charge.set(&shared.memory.parts.connections, received.capacity().max(READ_BYTES));
        let read = reader.read_buf(&mut received);
        let read = match link.lane {
            peer::Link::Control => timeout(CONTROL_SILENCE_MAX, read).await,
            peer::Link::Data(_) => Ok(read.await),
        };
        match read {
            Ok(Ok(0)) => return String::from("closed by the peer"),
            // Links end without the closing alert of TLS; every frame has its own length.
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return String::from("closed by the peer");
            }
            Ok(Err(error)) if UNANSWERED.contains(&error.kind()) => return String::from(SILENCE),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return error.to_string(),
            Err(_) => return String::from(SILENCE),
        }
    }
}

/// The frames of one read, grouped by destination thread.
struct FramesByThread<'a> {
    shared: &'a Shared,
    link: &'a Link,
    control: Vec<peerage_core::cluster::Message>,
    shards: Vec<(Vec<Input>, usize)>,
    /// The number of the last publication on this link.
    published: Option<Published>,
}

impl<'a> FramesByThread<'a> {
    fn new(shared: &'a Shared, link: &'a Link) -> Self {
        let shards = shared.shards.iter().map(|_| (Vec::new(), 0)).collect();
        Self { shared, link, control: Vec::new(), shards, published: None }
    }

    /// Delivers every complete frame in `received`. An error is the reason to close the link.
    async fn take_all(&mut self, received: &mut BytesMut) -> Result<(), String> {
        loop {
            self.sort_plain(received)?;
            let Some(mut frames) =
                peer::take_compressed(received).map_err(|it| self.damage(&it))?
            else {
                break;
            };
            self.sort_plain(&mut frames)?;
            if !frames.is_empty() {
                return Err(self.damage(&"a compressed frame holds another one"));
            }
            // A few bytes can expand a lot, so backpressure must apply before the next frame.
            self.deliver().await;
        }
        self.deliver().await;
        Ok(())
    }

    /// Sorts frames until the next one is incomplete or compressed.
    fn sort_plain(&mut self, received: &mut BytesMut) -> Result<(), String> {
        while self.reach_plain_frame(received).map_err(|error| self.damage(&error))? {
            let before = received.len();
            let Some(frame) = peer::decode(received).map_err(|it| self.damage(&it))? else { break };
            self.sort(frame, before - received.len())?;
        }
        Ok(())
    }

    /// Handles the bundles and the frames for the shell at the start of `received`. Returns `false`
    /// if a compressed frame follows them.
    fn reach_plain_frame(&mut self, received: &mut BytesMut) -> Result<bool, peer::FrameError> {
        loop {
            let before = received.len();
            if let Some(messages) = peer::take_bundle(received)? {
                let bytes = (before - received.len()) / messages.len();
                let share = messages.len() / self.shards.len();
                for (queued, _) in &mut self.shards {
                    queued.reserve(share);
                }
                messages.for_each(|message| self.enqueue(message, bytes));
            } else if let Some(conditions) = peer::take_conditions(received)? {
                self.link.conditions_received.store(conditions.0, Ordering::Relaxed);
            } else if let Some(locations) = peer::take_locations(received)? {
                self.on_locations(&locations);
            } else if let Some(advertisement) = peer::take_advertisement(received)? {
                Discovery::of(&self.shared.stats.gauges)
                    .peers
                    .insert(self.link.node, advertisement);
            } else if let Some(usage) = peer::take_usage(received)? {
                self.link.usage.on_frame(self.shared, &usage);
            } else if let Some(published) = peer::take_published(received)? {
                self.on_published(published);
            } else {
                return Ok(!peer::is_compressed(received));
            }
        }
    }

    fn on_published(&mut self, published: Published) {
        if self.advance(published) {
            publications::report_gap(self.shared, published.age_ms);
        }
    }

    /// Records a count. Returns whether it is beyond what had arrived before.
    fn advance(&mut self, published: Published) -> bool {
        if published.is_in_order {
            self.published = Some(published);
        }
        self.shared.peers.publications.advance((self.link.node, self.link.generation), published)
    }

    fn on_locations(&self, locations: &[peer::Location]) {
        let parsed = locations.iter().filter_map(|(node, addr)| Some((*node, addr.parse().ok()?)));
        let located: Vec<(NodeId, SocketAddr)> = parsed.collect();
        if let Some(&(_, addr)) = located.iter().find(|(node, _)| *node == self.link.node) {
            self.link.peer_location.get_or_init(|| addr);
        }
        self.shared.control.post(ControlMail::Located(located), 0);
    }

    /// Counts a malformed frame, and returns the reason to close the link.
    fn damage(&self, error: &impl ToString) -> String {
        self.shared.stats.metrics.links_damaged.increment();
        error.to_string()
    }

    fn sort(&mut self, frame: Frame, bytes: usize) -> Result<(), String> {
        match frame {
            Frame::Cluster(message) => self.control.push(message),
            Frame::Shard(message) => {
                if let Some(last) = self.published.filter(|_| message.is_publication()) {
                    self.advance(Published { count: last.count.saturating_add(1), ..last });
                }
                self.enqueue(message, bytes);
            }
            Frame::Refusal(refusal) => return Err(format!("{}: {}", refusal.code, refusal.text)),
            Frame::Hello(_) | Frame::HelloAck(_) => {
                return Err(String::from("unexpected handshake on an established link"));
            }
        }
        Ok(())
    }

    #[inline]
    fn enqueue(&mut self, message: Message, bytes: usize) {
        let (queued, weight) = &mut self.shards[self.shared.shard_of(&message)];
        queued.push(Input::Peer { from: self.link.node, message });
        *weight += bytes.max(MESSAGE_WEIGHT_MIN);
    }

    /// Delivers the frames, and then waits while one of their shards is behind. That fills the
    /// peer's send queue, which slows down its clients. The link may end during the wait, so no
    /// frame is kept until after it.
    async fn deliver(&mut self) {
        if !self.control.is_empty() {
            let messages = std::mem::take(&mut self.control);
            self.shared.control.post(ControlMail::Messages(self.link.node, messages), 0);
        }
        for (mailbox, (queued, weight)) in self.shared.shards.iter().zip(&mut self.shards) {
            if !queued.is_empty() {
                // Preallocate: the next read will bring about as many.
                let queued = std::mem::replace(queued, Vec::with_capacity(queued.len()));
                mailbox.post(Mail::Messages(queued), *weight);
            }
        }
        let is_data = self.link.lane != peer::Link::Control;
        for (mailbox, (_, weight)) in self.shared.shards.iter().zip(&mut self.shards) {
            if std::mem::take(weight) > 0 {
                mailbox.room(if is_data { MAILBOX_BYTES } else { INBOX_BYTES_MAX }).await;
                while is_data && mailbox.is_paused(self.shared.clock) {
                    sleep(PAUSE).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    fn link(lane: peer::Link) -> Link {
        let hello = Hello {
            node: NodeId([2; 16]),
            public_key: [0; 32],
            name: String::from("peer"),
            zone: String::new(),
            generation: 1,
            cluster_addr: String::new(),
            client_addr: String::new(),
            cluster: None,
            layout_epoch: 0,
            layout_hash: peerage_core::cluster::LayoutHash::default(),
            partitions: 16,
            replicas: 3,
        };
        Link::new(7, &hello, lane, NodeId([1; 16]))
    }

    #[test]
    fn a_link_queues_nothing_once_it_is_closed() {
        let link = link(peer::Link::Control);
        assert!(link.is_flushed());
        assert!(link.push("x".into()));
        assert!(!link.is_flushed());
        link.close();
        assert!(!link.push("x".into()));
    }

    #[test]
    fn shards_share_the_data_links_and_fall_back_on_the_control_link() {
        let control = Arc::new(link(peer::Link::Control));
        let mut links = PeerLinks { control: Some(Arc::clone(&control)), ..PeerLinks::default() };
        let lane_of = |links: &PeerLinks, shard| links.lane_of(ShardId(shard)).unwrap().lane;
        assert_eq!(lane_of(&links, 0), peer::Link::Control);
        for number in [0, 1] {
            links.data.insert(number, Some(Arc::new(link(peer::Link::Data(number)))));
        }
        assert_eq!(
            [0, 1, 2, 3].map(|shard| lane_of(&links, shard)),
            [0, 1, 0, 1].map(peer::Link::Data)
        );
        links.data.insert(0, None);
        assert_eq!([0, 1].map(|shard| lane_of(&links, shard)), [1, 1].map(peer::Link::Data));
    }

    #[test]
    fn chunks_are_written_whole_and_in_order() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut other, _) = listener.accept().await.unwrap();
            let (_reader, mut writer) = stream.into_split();
            // The total is more than a socket accepts in one write.
            let mut chunks: Vec<Bytes> =
                (0..60).map(|index| Bytes::from(vec![index; 200_000])).collect();
            let expected = chunks.concat();
            let mut received = Vec::new();
            let write = async {
                write_all(&mut writer, &mut chunks).await.unwrap();
                drop(writer);
            };
            let ((), read) = tokio::join!(write, other.read_to_end(&mut received));
            read.unwrap();
            assert!(received == expected, "the bytes differ");
        });
    }
}
