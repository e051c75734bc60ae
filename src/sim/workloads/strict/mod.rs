//! Redis clients that choose nothing, and expect the answers of one Redis server or an error.
//!
//! - SS1: all their commands are strictly serializable, and those of a pipeline take effect in the
//!   order sent. A retry returns the first result. Nothing excuses a violation.
//! - SS2: enough of them succeed while every partition has a healthy majority, unless the network
//!   loses too much.
//!
//! A write of unknown outcome may take effect once, at any later time, or never. A key with a TTL
//! may expire at any moment, because clocks are wrong, but then stays away.
//!
//! The clients start together in bursts, on the same few keys and through any node. `workload`
//! draws each `operation`, and `history` judges the replies. `scenario/strict.rs` has the settings,
//! and the seeds of the profile that consists of these clients.

mod history;
mod operation;
mod workload;

use std::collections::VecDeque;
use std::ops::Range;

use peerage_core::hash::PartitionId;
use rand::RngExt as _;

use super::buckets::create_bucket_with;
use super::final_reads::finish_reads;
use super::model::{Call, Role};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::pace;
use crate::clients::resp::TIMEOUT_US;
use crate::clients::resp::replies::{self, Reply};
use crate::machines::{Env, SimEvent};
use crate::oracle::Fate;
use crate::scenario::Place;
use crate::scenario::strict::CommandKind;
use crate::world::World;
use history::{History, SERIALIZABLE};
use operation::{Database, Operation, Outcome};
use workload::Workload;

/// Attempts of a write that has a request id.
const ATTEMPTS: usize = 3;
/// The pause of a client after a failure, because one more refusal shows nothing new.
const BACKOFF_US: u64 = 150_000;

#[derive(Debug)]
pub(crate) struct StrictClients {
    connections: Range<usize>,
    each: Vec<Client>,
    workload: Workload,
    history: History,
    /// After the workload: the final reads that have not succeeded and are not under way.
    last_reads: Option<Vec<Operation>>,
    acknowledged: usize,
}

#[derive(Debug, Default)]
struct Client {
    queue: VecDeque<Operation>,
    /// When the queue is due, or when a client that has backed off may have a new one.
    start_us: u64,
    sent: Option<Sent>,
    /// The keys of its last `WATCH`.
    watched: String,
}

/// An operation that is under way.
#[derive(Debug)]
struct Sent {
    operation: Operation,
    began_us: u64,
    /// The node of each attempt.
    nodes: Vec<Place>,
    /// What all attempts so far say about each request, and since when.
    outcomes: Vec<(Outcome, u64)>,
    attempt: Attempt,
}

#[derive(Debug, Default)]
struct Attempt {
    /// Each reply, and when it came.
    replies: Vec<(Reply, u64)>,
    /// The index of the reply that is the result of each request.
    results: Vec<usize>,
    /// When the client hangs up.
    deadline_us: u64,
}

impl StrictClients {
    pub(crate) fn new(connections: Range<usize>, env: &Env) -> Self {
        Self {
            each: connections.clone().map(|_| Client::default()).collect(),
            connections,
            workload: Workload::new(env.rng.stream("strict clients"), env.options.strict),
            history: History::default(),
            last_reads: None,
            acknowledged: 0,
        }
    }

    fn advance_all(&mut self, io: &mut Io<'_>) {
        (0..self.each.len()).for_each(|index| self.advance(io, index));
    }

    /// Makes an attempt through any node, or after a `WATCH` on the connection of that.
    fn send(&mut self, io: &mut Io<'_>, index: usize, mut sent: Sent) {
        let (client, random) = (self.connections.start + index, &mut self.workload.random);
        let Operation { database, requests, id } = &sent.operation;
        let must_stay = matches!(requests[0].role, Role::Commit(_));
        let stays =
            must_stay || io.is_connected(client) && sent.nodes.is_empty() && random.random();
        let via =
            if stays { io.node(client) } else { Some(random.random_range(0..io.hosts.len())) };
        let is_ready = |&via: &Place| {
            !database.is_linearizable || io.hosts[via].has_bucket(&database.bucket())
        };
        let (pipeline, results) = sent.operation.pipeline(sent.nodes.is_empty());
        let Some(via) = via.filter(is_ready).filter(|&via| io.send_resp(client, via, &pipeline))
        else {
            return self.finish(io, index, sent);
        };
        // Few wait as long as a node may take, or one stalled node would soon hold up all clients.
        // Some retry so soon that their attempts overlap.
        let patience_us = match random.random_range(0..8) {
            _ if self.last_reads.is_some() => TIMEOUT_US,
            0 | 1 => TIMEOUT_US / 2,
            2 | 3 if id.is_some() && sent.nodes.len() + 1 < ATTEMPTS => {
                random.random_range(0..=3 * step_us(io.env))
            }
            _ => 500_000 + 20 * step_us(io.env),
        };
        if patience_us < BACKOFF_US {
            io.env.schedule(patience_us, SimEvent::Client { client });
        }
        let deadline_us = io.env.now_us + patience_us;
        sent.attempt = Attempt { replies: Vec::new(), results, deadline_us };
        sent.nodes.push(via);
        self.each[index].sent = Some(sent);
    }

    /// Adds the requests of an operation to the history, except those that have no result and
    /// cannot have had an effect.
    fn finish(&mut self, io: &mut Io<'_>, index: usize, sent: Sent) {
        let has_succeeded = sent.outcomes.iter().all(|it| it.0.is_result());
        if self.last_reads.is_none() && !sent.nodes.is_empty() {
            self.count(io, &sent);
        }
        let (client, mut after) = (&mut self.each[index], None);
        let calls = self.history.calls.entry(sent.operation.database).or_default();
        for (position, request) in sent.operation.requests.iter().enumerate() {
            let (began_us, label) = (sent.began_us, sent.label(index, position));
            let (commands, role) = (request.commands.clone(), request.role);
            let (outcome, ended_us) = sent.outcomes[position].clone();
            let call = Call { commands, replies: None, began_us, ended_us, after, role, label };
            let judges_aborts = io.env.options.strict.commands.has(CommandKind::Abort);
            let call = match (outcome, role) {
                (Outcome::Done(replies), _) => Call { replies: Some(replies), ..call },
                (Outcome::Unknown, _) if !request.is_read() => Call { ended_us: u64::MAX, ..call },
                (Outcome::Aborted, Role::Commit(number)) if judges_aborts => {
                    let commands = vec![format!("UN{}", client.watched)];
                    Call { commands, replies: Some(Vec::new()), role: Role::Abort(number), ..call }
                }
                (Outcome::Unknown | Outcome::Aborted | Outcome::Refused, _) => continue,
            };
            if let Role::Watch(_) = role {
                client.watched.clone_from(&call.commands[0]);
            }
            if call.replies.is_some() {
                after = Some(calls.len());
                self.acknowledged += usize::from(call.role == role && !call.is_read());
            }
            calls.push(call);
        }
        if !has_succeeded {
            // The connection may still watch a key, or hold a request id.
            io.hang_up(self.connections.start + index);
            client.queue.clear();
            client.start_us = io.env.now_us + if sent.nodes.is_empty() { 0 } else { BACKOFF_US };
            if let Some(last_reads) = &mut self.last_reads {
                last_reads.insert(0, sent.operation);
            }
        }
    }

    fn count(&mut self, io: &mut Io<'_>, sent: &Sent) {
        let Operation { requests, id, .. } = &sent.operation;
        for (position, (request, (outcome, _))) in requests.iter().zip(&sent.outcomes).enumerate() {
            let (fate, verdict) = match outcome {
                Outcome::Done(_) => (Fate::Acknowledged, "SS1 a request succeeded"),
                Outcome::Aborted => (Fate::Refused, "SS1 a transaction was aborted"),
                Outcome::Refused => (Fate::Refused, "SS1 a request was refused"),
                Outcome::Unknown => (Fate::Open, "SS1 a request had an unknown outcome"),
            };
            io.env.tally.operations += 1;
            io.count_reply(fate);
            io.env.books.judge(verdict);
            let ways =
                [(position > 0).then_some(CommandKind::Pipeline), id.map(|_| CommandKind::Retry)];
            let kinds = ways.into_iter().flatten().chain([request.kind]);
            self.history.count(kinds, sent.began_us, outcome.is_result());
        }
    }
}

impl Attempt {
    fn is_answered(&self) -> bool {
        self.results.last().is_some_and(|&last| last < self.replies.len())
    }
}

impl Sent {
    fn new(operation: Operation, began_us: u64) -> Self {
        let outcomes = vec![(Outcome::Refused, began_us); operation.requests.len()];
        Self { operation, began_us, nodes: Vec::new(), outcomes, attempt: Attempt::default() }
    }

    /// Takes the replies of an attempt that has ended.
    fn end_attempt(&mut self, io: &mut Io<'_>) {
        let Attempt { replies, results, .. } = std::mem::take(&mut self.attempt);
        let requests = self.operation.requests.iter().zip(&mut self.outcomes);
        for ((request, (known, since_us)), index) in requests.zip(results) {
            let outcome = request.outcome(replies.get(index).map(|it| &it.0));
            if !known.is_result() && outcome != Outcome::Refused {
                *known = outcome;
                *since_us = replies.get(index).map_or(io.env.now_us, |it| it.1);
            } else if outcome.is_result() && outcome != *known {
                let (commands, bucket) =
                    (request.commands.join(", "), self.operation.database.bucket());
                let text = format!(
                    "in {bucket}, {commands} was {known:?} at {since_us} us, but {outcome:?} in a \
                     retry under the same id"
                );
                io.truth.violate(SERIALIZABLE, text);
            }
        }
    }

    /// Some writes are repeated although they succeeded, as if the reply had been lost.
    fn is_repeated(&self, is_lost: bool) -> bool {
        self.operation.id.is_some()
            && self.nodes.len() < ATTEMPTS
            && match self.outcomes[0].0 {
                Outcome::Unknown => true,
                Outcome::Done(_) => is_lost,
                Outcome::Refused | Outcome::Aborted => false,
            }
    }

    /// Names the client, its nodes and the way in which a request was sent.
    fn label(&self, index: usize, position: usize) -> String {
        let Operation { requests, id, .. } = &self.operation;
        let nodes: Vec<String> = self.nodes.iter().map(|place| format!("n{}", place + 1)).collect();
        let parts = [
            Some(format!("c{} via {}", index + 1, nodes.join(" then "))),
            id.map(|_| String::from("with an id")),
            (requests.len() > 1).then(|| format!("pipelined {}/{}", position + 1, requests.len())),
            requests[position].is_transaction().then(|| String::from("MULTI")),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

impl ClientFamily for StrictClients {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Takes the replies of a client, and sends its next operation.
    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let (client, now_us) = (self.connections.start + index, io.env.now_us);
        let has_ended = |Sent { attempt, .. }: &mut Sent| {
            attempt.is_answered() || attempt.deadline_us <= now_us || !io.is_connected(client)
        };
        if let Some(mut sent) = self.each[index].sent.take_if(has_ended) {
            if !sent.attempt.is_answered() {
                io.hang_up(client);
            }
            sent.end_attempt(io);
            if sent.is_repeated(self.workload.random.random_ratio(1, 4)) {
                io.hang_up(client);
                self.send(io, index, sent);
            } else {
                self.finish(io, index, sent);
            }
        }
        let Client { queue, start_us, sent, .. } = &mut self.each[index];
        if sent.is_none()
            && *start_us <= now_us
            && let Some(operation) = queue.pop_front().or_else(|| self.last_reads.as_mut()?.pop())
        {
            self.send(io, index, Sent::new(operation, now_us));
        }
    }

    /// Starts a burst of the clients that are idle.
    fn tick(&mut self, io: &mut Io<'_>) {
        self.history.sample(io.env.now_us, could_serve(io));
        self.advance_all(io);
        if pace::is_resting(io.env) {
            return;
        }
        let Self { each, workload, connections, .. } = self;
        for (state, client) in each.iter_mut().zip(connections.clone()) {
            if state.sent.is_none() && state.queue.is_empty() && state.start_us <= io.env.now_us {
                for _ in 0..workload.random.random_range(1..=3) {
                    state.queue.extend(workload.draw(io.env));
                }
                let delay_us = workload.random.random_range(0..=2 * step_us(io.env));
                state.start_us = io.env.now_us + delay_us;
                io.env.schedule(delay_us, SimEvent::Client { client });
            }
        }
    }

    fn end(&mut self, io: &mut Io<'_>) {
        for index in 0..self.each.len() {
            if let Some(mut sent) = self.each[index].sent.take() {
                sent.end_attempt(io);
                self.finish(io, index, sent);
            }
            self.each[index] = Client::default();
        }
        self.last_reads = Some(Vec::new());
    }

    /// Notes when each reply comes, because the commands of a pipeline end at different times.
    fn receive(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        let state = client.checked_sub(self.connections.start).and_then(|it| self.each.get_mut(it));
        let Some(Sent { attempt, .. }) = state.and_then(|it| it.sent.as_mut()) else {
            return false;
        };
        attempt.replies.extend(replies::parse(bytes).into_iter().map(|it| (it, io.env.now_us)));
        if attempt.is_answered() {
            io.env.schedule(io.env.wire_us(client), SimEvent::Client { client });
        }
        true
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged
    }
}

/// Whether some node reaches a healthy majority of every partition.
fn could_serve(io: &Io<'_>) -> bool {
    let (Some(layout), topology) = (&io.truth.ring.newest, &io.truth.health.topology) else {
        return false;
    };
    let serves = |via, id| topology.majority(io.hosts, layout, PartitionId(id), via).is_some();
    (0..io.hosts.len()).any(|via| (0..layout.partitions).all(|id| serves(via, id)))
}

/// The longest time for a message and a disk operation, without faults.
fn step_us(env: &Env) -> u64 {
    env.options.network.delay_max_us + env.options.disk_us
}

/// Creates the linearizable buckets, if the scenario asks for them.
pub(crate) fn create_buckets(world: &mut World) {
    let client = world.clients.family::<StrictClients>().connections().next();
    if let Some(client) = client.filter(|_| world.env.options.strict.is_linearizable) {
        for database in Database::all(true) {
            create_bucket_with(world, client, (&database.bucket(), r#""linearizable":true"#));
        }
    }
}

/// Reads the keys of every database on the healed cluster.
pub(crate) fn read_final_state(world: &mut World) {
    let StrictClients { history, workload, last_reads, .. } = world.clients.family_mut();
    *last_reads = Some(history.calls.keys().map(|&it| workload.last_read(it)).collect());
    finish_reads(world, |clients: &mut StrictClients, io| {
        clients.advance_all(io);
        let sent = clients.each.iter().find_map(|client| Some(&client.sent.as_ref()?.operation));
        sent.or(clients.last_reads.as_ref()?.last()).map(|read| read.database.bucket())
    });
}

/// Judges the history, even if the cluster has not recovered for the final reads.
pub(crate) fn check_history(world: &mut World) {
    if world.env.options.strict.clients > 0 {
        let history = std::mem::take(&mut world.clients.family_mut::<StrictClients>().history);
        history.judge(&mut world.truth, &world.env.options);
        world.env.books.check("SS1 SS2");
    }
}

#[cfg(test)]
mod tests {
    use crate::run::{Outcome, run};
    use crate::scenario::Scenario;

    fn run_with(settings: &str) -> Outcome {
        let text =
            format!("name = 'strict'\nduration = '3s'\nrandom.strict_clients = 4\n{settings}");
        run(Scenario::from_toml(&text).unwrap(), false)
    }

    /// With a primary one log orders everything, so this tests the model against the server.
    #[test]
    fn the_model_agrees_with_a_primary() {
        let outcome = run_with(
            "cluster.mode = 'primary-secondary'\nrandom.strict_commands = ['get', 'set', 'del', \
             'incr', 'conditional', 'mget', 'mset', 'mdel', 'rename', 'pipeline', 'multi', \
             'watch', 'retry']",
        );
        assert_eq!(outcome.violations, []);
        assert!(outcome.acknowledged > 100, "{}", outcome.acknowledged);
    }
}
