//! The clients that send a rehearsal's Redis commands.
//!
//! They act like a Redis library with retries turned off, behind a load balancer. A request is sent
//! once, to a node that accepts connections, and a new connection gets the state of the old one.

pub(crate) mod losses;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use peerage_core::api::PlacedBucket;
use peerage_core::hash::{BucketId, Key};
use peerage_core::ordering::OrderBy;
use peerage_core::shard::Record;
use serde_json::Value;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::TIMEOUT_US;
use crate::clients::{LEVEL_ADVICE, SCENARIO};
use crate::machines::SimEvent;
use crate::machines::clock::UNIX_MS_START;
use crate::scenario::Place;
use crate::scenario::redis::reply::{self, Verdict};
use crate::scenario::redis::traffic;
use crate::scenario::redis::words::{self, Words};
use crate::scenario::redis::workload::{Origin, Request, Workload};
use crate::trace::Lane;
use crate::trace::journal::{Exchange, NO_NODE, NO_REPLY};
use crate::trace::payload::{Details, Facts, Told};
use losses::Writes;

/// A ticket has 12 bits for its connection.
pub(crate) const CONNECTIONS_MAX: usize = 4_096;
/// The most connections of one pool.
const POOL_MAX: usize = 512;
/// Time between two looks for connections that have broken or timed out.
const SWEEP_US: u64 = 10_000;
/// The commands whose effect a new connection must have too.
const LASTING: &str = "HELLO SELECT KV.BUCKET KV.CONSISTENCY";

#[derive(Debug, Default)]
pub(crate) struct RedisClients {
    workload: Arc<Workload>,
    /// The operator's connection, whose wake-ups are the timer. The clients have those after it.
    pub(crate) first: usize,
    /// What that connection has received.
    pub(crate) operator_inbox: Vec<u8>,
    pub(crate) single_partition: BTreeSet<BucketId>,
    /// The requests that are not due yet, the next one last.
    future: Vec<usize>,
    senders: Vec<Sender>,
    /// The senders that wait for a free connection number.
    starved: BTreeSet<usize>,
    open: BTreeMap<usize, Connection>,
    free: Vec<usize>,
    swept_us: u64,
    /// The requests that have not ended.
    pub(crate) left: usize,
    /// The blocking commands that still waited at the end.
    pub(crate) abandoned: usize,
    /// The longest time by which a request was sent late.
    pub(crate) backlog_us: u64,
    /// The lines of the steps that have got an unexpected reply.
    failed_steps: BTreeSet<usize>,
    acknowledged: usize,
    writes: Writes,
}

#[derive(Debug, Default)]
struct Sender {
    due: VecDeque<usize>,
    idle: Vec<usize>,
    busy: usize,
    left: usize,
    /// Picks the node that it tries first.
    turn: usize,
    lasting: Vec<Words>,
}

#[derive(Debug, Default)]
struct Connection {
    setup: Vec<Words>,
    has_subscribed: bool,
    pending: Option<Pending>,
}

#[derive(Debug)]
struct Pending {
    request: usize,
    exchange: Exchange,
    /// The replies to come first, which belong to the setup of the connection.
    skipped: usize,
    replies: Vec<Value>,
}

impl RedisClients {
    pub(crate) fn new(workload: &Arc<Workload>, first: usize) -> Self {
        let sender = |turn| Sender { turn, ..Sender::default() };
        let mut senders: Vec<_> = (0..workload.senders.len()).map(sender).collect();
        for request in &workload.requests {
            senders[request.origin.sender].left += 1;
        }
        let mut future: Vec<_> = (0..workload.requests.len()).collect();
        future.order_by_key(|&index| std::cmp::Reverse((workload.requests[index].at_us, index)));
        let (free, left) = ((first + 1..CONNECTIONS_MAX).rev().collect(), future.len());
        Self {
            workload: Arc::clone(workload),
            first,
            future,
            senders,
            free,
            left,
            ..Self::default()
        }
    }

    /// Changes to another workload, while no connection is open.
    pub(crate) fn begin_workload(&mut self, workload: &Arc<Workload>) {
        let Self { first, single_partition, writes, .. } = std::mem::take(self);
        *self = Self { single_partition, writes, ..Self::new(workload, first) };
    }

    /// Sends nothing more.
    pub(crate) fn close(&mut self, io: &mut Io<'_>) {
        for number in std::mem::take(&mut self.open).into_keys() {
            io.hang_up(number);
        }
        self.left = 0;
    }

    fn on_timer(&mut self, io: &mut Io<'_>) {
        let now_us = io.env.elapsed_us();
        if now_us >= self.swept_us + SWEEP_US {
            self.swept_us = now_us;
            self.sweep(io);
        }
        let workload = Arc::clone(&self.workload);
        while let Some(index) = self.future.pop_if(|it| workload.requests[*it].at_us <= now_us) {
            let sender = workload.requests[index].origin.sender;
            self.senders[sender].due.push_back(index);
            self.send_due(io, sender);
        }
        let next_us =
            self.future.last().map_or(SWEEP_US, |&it| workload.requests[it].at_us - now_us);
        io.env.trace.resume(None);
        io.env.schedule(next_us.min(SWEEP_US), SimEvent::Client { client: self.first });
    }

    fn sweep(&mut self, io: &mut Io<'_>) {
        let is_over = |(&number, connection): (&usize, &Connection)| {
            let Exchange { sent_us, blocks, .. } = connection.pending.as_ref()?.exchange;
            let since_us = if blocks { sent_us.max(io.env.options.duration_us) } else { sent_us };
            (!io.is_connected(number) || io.env.elapsed_us() >= since_us + TIMEOUT_US)
                .then_some(number)
        };
        for number in self.open.iter().filter_map(is_over).collect::<Vec<_>>() {
            self.finish(io, number);
        }
        while !self.free.is_empty()
            && let Some(sender) = self.starved.pop_first()
        {
            self.send_due(io, sender);
        }
    }

    /// Sends as many of a sender's requests as it has connections for.
    fn send_due(&mut self, io: &mut Io<'_>, index: usize) {
        let workload = Arc::clone(&self.workload);
        let is_pool = workload.senders[index].is_pool;
        let width = if is_pool { POOL_MAX } else { 1 };
        while self.senders[index].busy < width
            && let Some(&next) = self.senders[index].due.front()
        {
            let (sender, via) = (&mut self.senders[index], &workload.requests[next].origin.via);
            sender.turn += usize::from(is_pool);
            let mut places =
                via.iter().copied().cycle().skip(sender.turn % via.len()).take(via.len());
            let current = sender.idle.first().and_then(|&it| io.node(it));
            let current = current.filter(|it| !is_pool && via.contains(it) && accepts(io, *it));
            let place = current.or_else(|| places.find(|&it| accepts(io, it)));
            let idle = sender.idle.iter().rposition(|&it| io.node(it) == place);
            let may_grow = sender.busy + sender.idle.len() < width;
            let number = idle.map(|it| sender.idle.swap_remove(it));
            let number =
                number.or_else(|| self.free.pop_if(|_| may_grow)).or_else(|| sender.idle.pop());
            let Some(number) = number else {
                self.starved.insert(index);
                return;
            };
            sender.due.pop_front();
            sender.busy += 1;
            let home = via[if is_pool { sender.turn } else { index } % via.len()];
            let mut pending = self.begin(io, (number, place.unwrap_or(home)), next);
            pending.exchange.home = home;
            if place.is_some() {
                self.send(io, pending);
            } else {
                io.hang_up(number);
                self.record(io, pending, (Verdict::Refused, reply::failure(NO_NODE)));
                self.release(io, index, number);
            }
        }
    }

    fn begin(&mut self, io: &mut Io<'_>, (number, place): (usize, Place), index: usize) -> Pending {
        let Request { at_us, commands, label, origin } = &self.workload.requests[index];
        let bucket = bucket_after(self.senders[origin.sender].lasting.iter().chain(&origin.setup));
        let bucket = PlacedBucket::new(bucket, self.single_partition.contains(&bucket));
        let keys = commands.iter().flat_map(|it| words::keys(it));
        let mut keys: Vec<Key> = keys.map(|key| bucket.key(key.clone())).collect();
        keys.shrink_to_fit();
        let exchange = Exchange {
            client: self.workload.senders[origin.sender].name.clone(),
            place,
            command: label.clone(),
            text: words::shown(commands),
            sent_us: io.env.elapsed_us(),
            connection: number,
            keys,
            writes: commands.iter().any(|it| words::writes(it)),
            line: Some(origin.line),
            blocks: words::blocks(&commands[0]),
            ..Exchange::default()
        };
        self.backlog_us = self.backlog_us.max(exchange.sent_us - at_us);
        io.env.tally.operations += 1;
        io.env.trace.resume(None);
        io.env.keep(Lane::Client(number), "ask", || Details {
            text: exchange.text.clone(),
            keys: exchange.keys.clone(),
            facts: Facts::Asked { place, verdict: false },
        });
        Pending { request: index, exchange, skipped: 0, replies: Vec::new() }
    }

    fn send(&mut self, io: &mut Io<'_>, mut pending: Pending) {
        let Request { commands, origin, .. } = &self.workload.requests[pending.request];
        let Exchange { connection: number, place, .. } = pending.exchange;
        let (connection, mut bytes) = (self.open.entry(number).or_default(), Vec::new());
        if io.node(number) != Some(place) || connection.setup != origin.setup {
            io.hang_up(number);
            io.connect(number, Some(place));
            *connection = Connection { setup: origin.setup.clone(), ..Connection::default() };
            for command in self.senders[origin.sender].lasting.iter().chain(&origin.setup) {
                words::encode(command, &mut bytes);
                pending.skipped += 1;
            }
        }
        let start_ms = UNIX_MS_START + io.env.bootstrapped_us / 1_000;
        for mut command in commands.iter().cloned() {
            if let Some(by_ms) = origin.recorded_ms.and_then(|it| start_ms.checked_signed_diff(it))
            {
                traffic::shift_expiries(&mut command, by_ms);
            }
            connection.has_subscribed |= words::name(&command).ends_with("SUBSCRIBE");
            words::encode(&command, &mut bytes);
        }
        io.send(number, bytes.into());
        connection.pending = Some(pending);
    }

    /// Ends the request of a connection, with or without its replies.
    fn finish(&mut self, io: &mut Io<'_>, number: usize) {
        let Some(pending) = self.open.get_mut(&number).and_then(|it| it.pending.take()) else {
            return;
        };
        let request = &self.workload.requests[pending.request];
        let (sender, result) = (request.origin.sender, pending.result(request));
        let still_waits = pending.exchange.blocks && io.is_connected(number);
        if result.is_none() || words::is(&request.commands[0], "QUIT RESET") {
            io.hang_up(number);
            self.senders[sender].turn += 1;
        }
        match result {
            Some(result) => self.record(io, pending, result),
            None if still_waits && request.origin.expected.is_empty() => self.abandoned += 1,
            None => self.record(io, pending, (Verdict::Unknown, reply::failure(NO_REPLY))),
        }
        self.release(io, sender, number);
        self.send_due(io, sender);
    }

    fn release(&mut self, io: &mut Io<'_>, sender: usize, number: usize) {
        let sender = &mut self.senders[sender];
        (sender.busy, sender.left, self.left) = (sender.busy - 1, sender.left - 1, self.left - 1);
        sender.idle.push(number);
        // A subscriber stays, for PUBLISH to count it.
        let listens = self.open.get(&number).is_some_and(|it| it.has_subscribed);
        if sender.left == 0 && !listens || self.free.is_empty() {
            for number in sender.idle.drain(..) {
                io.hang_up(number);
                self.open.remove(&number);
                self.free.push(number);
            }
        }
    }

    fn record(&mut self, io: &mut Io<'_>, pending: Pending, (verdict, value): (Verdict, Value)) {
        let Pending { request, mut exchange, replies, .. } = pending;
        let Request { commands, origin, .. } = &self.workload.requests[request];
        let explained =
            words::is(&commands[0], "KV.EXPLAIN").then(|| reply::explained(&value)).flatten();
        (exchange.verdict, exchange.reply) =
            (verdict, explained.unwrap_or_else(|| reply::shown(&value)));
        exchange.latency_us = io.env.elapsed_us() - exchange.sent_us;
        self.acknowledged += usize::from(exchange.writes && verdict == Verdict::Ok);
        let (lasting, first) = (&mut self.senders[origin.sender].lasting, &commands[0]);
        if words::is(first, "RESET") {
            lasting.clear();
        } else if words::is(first, LASTING) && first.len() > 1 && verdict != Verdict::Error {
            lasting.retain(|earlier| !words::is(earlier, &exchange.command));
            lasting.push(first.clone());
        }
        let (trace, number) = (&mut io.env.trace, exchange.connection);
        trace.note(
            io.env.now_us,
            Lane::Client(number),
            "answer",
            exchange.reply.as_bytes(),
            String::new,
        );
        trace.explain(|| answered(number, verdict, &value));
        let journal = &mut trace.journal;
        for (index, command) in commands.iter().enumerate() {
            if let Some(name) = reply::unsupported(command, replies.get(index)) {
                *journal.unsupported.entry(name).or_default() += 1;
            }
        }
        let is_met = origin.expected.iter().any(|it| it.is_met(verdict, &value));
        if !is_met && !origin.expected.is_empty() && self.failed_steps.insert(origin.line) {
            let key = exchange.keys.first().cloned().unwrap_or_else(|| Key::plain(""));
            io.truth.history.violate(SCENARIO, &key, mismatch(origin, &exchange));
            journal.unexpected.push(journal.exchanges.len() + 1);
            if !io.truth.ordered.has_primary
                && reply::error(&value).is_some_and(|text| text.starts_with("UNAVAILABLE"))
            {
                io.env.books.warn(None, LEVEL_ADVICE.into());
            }
        }
        journal.exchanges.push(exchange);
        match verdict {
            Verdict::Ok => io.env.tally.ok += 1,
            Verdict::Unknown => io.env.tally.unknown += 1,
            Verdict::Refused | Verdict::Error | Verdict::Aborted => io.env.tally.refused += 1,
        }
    }
}

impl Pending {
    /// The last reply or the first error, once all have come.
    fn result(&self, request: &Request) -> Option<(Verdict, Value)> {
        let last = self.replies.get(request.commands.len() - 1)?;
        let value = self.replies.iter().find(|it| reply::error(it).is_some()).unwrap_or(last);
        let is_aborted = value.is_null() && words::is(request.commands.last()?, "EXEC");
        Some((if is_aborted { Verdict::Aborted } else { reply::verdict(value) }, value.clone()))
    }
}

impl ClientFamily for RedisClients {
    fn connections(&self) -> Range<usize> {
        self.first..if self.first == 0 { 0 } else { CONNECTIONS_MAX }
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let pending = self.open.get(&(self.first + index)).and_then(|it| it.pending.as_ref());
        if index == 0 && self.left > 0 {
            self.on_timer(io);
        } else if pending
            .is_some_and(|it| it.replies.len() >= self.workload.requests[it.request].commands.len())
        {
            self.finish(io, self.first + index);
        }
    }

    fn receive(&mut self, io: &mut Io<'_>, client: usize, mut bytes: &[u8]) -> bool {
        if client == self.first {
            self.operator_inbox.extend_from_slice(bytes);
        } else if let Some(Connection { pending: Some(pending), has_subscribed, .. }) =
            self.open.get_mut(&client)
        {
            let request = &self.workload.requests[pending.request];
            while let Some(awaited) = request.commands.get(pending.replies.len())
                && let Some(value) = reply::take(&mut bytes)
            {
                if pending.skipped > 0 {
                    pending.skipped -= 1;
                } else if !*has_subscribed || !reply::is_push(&value, awaited) {
                    pending.replies.push(value);
                }
                if let Some((verdict, value)) = pending.result(request) {
                    let node = Lane::Node(pending.exchange.place);
                    io.env.keep(node, "reply", || answered(client, verdict, &value));
                    io.env.schedule(io.env.wire_us(client), SimEvent::Client { client });
                }
            }
        }
        client >= self.first
    }

    fn observe(&mut self, record: &Record, now_us: u64) {
        self.writes.observe(record, now_us);
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    fn awaits(&self, place: Place) -> bool {
        let mut pending = self.open.values().filter_map(|it| it.pending.as_ref());
        pending.any(|it| it.exchange.place == place && !it.exchange.blocks)
    }
}

fn accepts(io: &Io<'_>, place: Place) -> bool {
    io.hosts[place].process.as_ref().is_some_and(|it| it.view().is_some() && !it.is_stopping)
}

/// The bucket of a connection that has sent these commands.
fn bucket_after<'a>(commands: impl Iterator<Item = &'a Words>) -> BucketId {
    commands.fold(BucketId::default(), |bucket, command| {
        match &*String::from_utf8_lossy(&command[1]) {
            name if words::is(command, "KV.BUCKET") => BucketId::named(name),
            _ if !words::is(command, "SELECT") => bucket,
            "0" => BucketId::default(),
            number => BucketId::named(&format!("db{number}")),
        }
    })
}

fn answered(client: usize, verdict: Verdict, value: &Value) -> Details {
    let outcome = match verdict {
        Verdict::Ok => Told::Ok,
        Verdict::Unknown => Told::Unknown,
        Verdict::Refused | Verdict::Error | Verdict::Aborted => Told::Refused,
    };
    let facts = Facts::Answered { client, outcome, values: Vec::new() };
    Details { facts, ..Details::text(reply::shown(value)) }
}

fn mismatch(origin: &Origin, exchange: &Exchange) -> String {
    let expected: Vec<String> = origin.expected.iter().map(ToString::to_string).collect();
    exchange.mismatch(&expected.join(" or "), &exchange.verdict.describe(&exchange.reply))
}
