//! Scenarios: the cluster options, faults, client requests and expectations of a run.
//!
//! A random run starts with no steps and records every request and fault. That record is itself a
//! scenario, which replays the run. So a failing run can be minimised by dropping steps, and saved
//! as a file.

pub(crate) mod absent_witness;
pub(crate) mod bounds;
mod failures;
pub(crate) mod faults;
pub(crate) mod file;
mod growth;
pub(crate) mod hardware;
pub(crate) mod keyspace;
pub(crate) mod options;
pub(crate) mod ordered;
pub(crate) mod outage;
pub(crate) mod pin;
mod random;
pub(crate) mod redis;
pub(crate) mod rehearsal;
pub(crate) mod ring_failure;
pub(crate) mod sites;
pub(crate) mod strict;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::{Fingerprint, Key};

use faults::Fault;
use file::ParseError;
use options::Options;
use ordered::Conditional;
use redis::workload::Workload;
use rehearsal::{Cluster, Lines, Traffic, Warning};

/// The complete input of a run: equal scenarios produce identical runs, event by event.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The scenario's name.
    pub name: String,
    /// Nodes, links and disks, and the random load and faults added to the steps.
    pub options: Options,
    /// Client names; steps refer to clients by their index here.
    pub clients: Vec<String>,
    /// The scripted steps, in time order.
    pub steps: Vec<Step>,
    /// Final expectations, in addition to the invariants that are always checked.
    pub expects: Vec<Expectation>,
    /// The recordings that the file names.
    pub traffic: Traffic,
    /// Whether the run is a rehearsal, in which clients send the Redis commands of `workload`.
    pub(crate) uses_redis: bool,
    pub(crate) cluster: Cluster,
    /// The Redis commands, with those that stand for the typed requests of `steps`.
    pub(crate) workload: Arc<Workload>,
    /// What in the file cannot be combined with Redis commands.
    pub(crate) obstacles: Vec<ParseError>,
    pub(crate) lines: Lines,
    /// The warnings about the text of the file.
    pub(crate) warnings: Vec<Warning>,
}

/// Compares only what decides the run, so that a scenario equals its copy in a file.
impl PartialEq for Scenario {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
            && self.options == other.options
            && self.clients == other.clients
            && self.steps == other.steps
            && self.expects == other.expects
            && self.uses_redis == other.uses_redis
            && (!self.uses_redis
                || self.cluster == other.cluster && self.workload == other.workload)
    }
}

/// A scheduled action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Microseconds since cluster bootstrap.
    pub at_us: u64,
    /// The action to perform.
    pub action: Action,
}

/// The action of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A fault, or the recovery from one.
    Fault(Fault),
    /// A client request.
    Ask(Operation),
}

/// One request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Index of the client in [`Scenario::clients`]. If the client has a request in flight, this
    /// one is sent after it.
    pub client: usize,
    /// The node to send it to; `None` means the connected node, or else the first.
    pub via: Option<Place>,
    /// The request.
    pub request: Request,
    /// The consistency level.
    pub level: Consistency,
    /// The expected reply; `None` accepts any reply that violates no invariant.
    pub expect: Option<Answered>,
}

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads a key: either the winning value, or all siblings with a causal context.
    Get {
        /// The key to read.
        key: Key,
        /// Whether to return all siblings.
        siblings: bool,
    },
    /// Writes a value, which must be unique among the scenario's writes of the key.
    Set {
        /// The key to write.
        key: Key,
        /// The value.
        value: Bytes,
        /// The causal context to send.
        context: Context,
        /// The TTL in microseconds, a whole number of milliseconds; 0 means no expiry.
        ttl_us: u64,
    },
    /// Deletes the values that the context covers.
    Delete {
        /// The key to delete.
        key: Key,
        /// The causal context to send.
        context: Context,
    },
    /// Changes the expiry of the current value.
    Expire {
        /// The key to change.
        key: Key,
        /// The new TTL, as in [`Request::Set`]; 0 means no expiry.
        ttl_us: u64,
        /// The condition on the current expiry, one of [`ONLY_IF`].
        only_if: &'static str,
    },
    /// Writes an atomic batch.
    Bulk {
        /// Distinct keys and their values.
        items: Vec<(Key, Bytes)>,
        /// Whether to require isolation, which is refused if no node owns all of the keys.
        isolated: bool,
        /// The TTL, as in [`Request::Set`].
        ttl_us: u64,
    },
    /// Scans all keys, requesting each page from the next node.
    Scan {
        /// Maximum keys per page.
        limit: u32,
    },
    /// Counts the keys.
    Count,
    /// Asks every replica for its versions of a key.
    Explain {
        /// The key to explain.
        key: Key,
    },
    /// A request that needs the Paxos log.
    Conditional(Conditional),
}

/// The conditions of [`Request::Expire`], named as in Redis; empty means unconditional.
pub const ONLY_IF: [&str; 6] = ["", "nx", "xx", "gt", "lt", "xx lt"];

/// The causal context that a writer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// No context: the rule for plain writes applies.
    Absent,
    /// An empty context: the writer has seen nothing.
    Empty,
    /// The context from the client's last read of the key with siblings, however old, or
    /// [`Context::Absent`] if there was none. It is stale if others have written since, and reused
    /// if the client itself has.
    LastRead,
    /// A token that no reply gave for this key.
    Forged(Forgery),
}

/// A token that a client made up, or took from elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// A token from another cluster, which names events that never existed here.
    OtherCluster,
    /// A token that names future events of a member. That member refuses it when it coordinates the
    /// write. Through other nodes, this key may lose the covered values, but no other key may.
    Future,
    /// The token of the client's last read of another key.
    OtherKey,
    /// The token of the client's last read of the key, with one character changed.
    Damaged,
}

impl Context {
    /// Every context, with its name in scenario files and a description.
    pub const ALL: [(&'static str, Self, &'static str); 7] = [
        ("absent", Self::Absent, "sends no context, so the rule for plain writes applies"),
        ("empty", Self::Empty, "sends an empty context"),
        ("last_read", Self::LastRead, "reuses the token of its last read, even if it is stale"),
        (
            "other_cluster",
            Self::Forged(Forgery::OtherCluster),
            "forges a token with unknown events, as if from another cluster",
        ),
        ("future", Self::Forged(Forgery::Future), "forges a token with future events of a member"),
        ("other_key", Self::Forged(Forgery::OtherKey), "uses a token that it read for another key"),
        (
            "damaged",
            Self::Forged(Forgery::Damaged),
            "changes one character of the token that it read",
        ),
    ];
}

/// The expected reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answered {
    /// The request succeeds.
    Ok,
    /// The request is refused, and nothing was applied.
    Refused,
    /// The outcome is unknown: there is no reply, or the reply says so.
    Unknown,
    /// A read returns exactly these values, in any order; empty means that the key is absent.
    Values(Vec<Bytes>),
}

/// A condition that must hold once all faults are healed and all requests are answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// The replicas of every key converge within this many microseconds of healing.
    Converged(u64),
    /// A key has exactly these values, in any order; empty means that it is absent.
    Values(Key, Vec<Bytes>),
}

/// The index of a simulated node, from 0.
pub type Place = usize;

impl Scenario {
    /// The random scenario of a seed. It draws a mode, a few features and about half of the faults.
    pub fn random(seed: u64) -> Self {
        Self::random_in(seed, None, false)
    }

    /// A scenario without steps, with only the random load and faults of its options.
    pub fn of(name: impl Into<String>, options: Options) -> Self {
        Self {
            name: name.into(),
            options,
            clients: Vec::new(),
            steps: Vec::new(),
            expects: Vec::new(),
            traffic: Traffic::default(),
            uses_redis: false,
            cluster: Cluster::default(),
            workload: Arc::default(),
            obstacles: Vec::new(),
            lines: Lines::default(),
            warnings: Vec::new(),
        }
    }

    /// Number of fault steps.
    pub fn faults(&self) -> usize {
        self.steps.iter().filter(|step| matches!(step.action, Action::Fault(_))).count()
    }

    /// Number of request steps.
    pub fn operations(&self) -> usize {
        self.steps.len() - self.faults()
    }

    /// The same scenario with its random load and faults replaced by these recorded steps.
    pub(crate) fn with_steps(&self, steps: Vec<Step>) -> Self {
        let mut clients = self.clients.clone();
        clients.extend((1..=self.options.clients).map(|number| format!("c{number}")));
        let options = self.options.clone().without_draws();
        Self { clients, steps, expects: self.expects.clone(), ..Self::of(&self.name, options) }
    }
}

impl Request {
    /// The keys that the request names.
    pub fn keys(&self) -> Vec<&Key> {
        match self {
            Self::Get { key, .. }
            | Self::Set { key, .. }
            | Self::Delete { key, .. }
            | Self::Expire { key, .. }
            | Self::Explain { key } => vec![key],
            Self::Conditional(request) => request.keys.iter().collect(),
            Self::Bulk { items, .. } => items.iter().map(|(key, _)| key).collect(),
            Self::Scan { .. } | Self::Count => Vec::new(),
        }
    }

    /// A fingerprint of this request alone, so that decisions based on it stay the same when the
    /// shrinker drops other steps.
    pub(crate) fn mark(&self) -> u64 {
        let mut print = Fingerprint::default();
        for key in self.keys() {
            print.add(&key.bytes);
        }
        match self {
            Self::Set { value, .. } | Self::Conditional(Conditional { value, .. }) => {
                print.add(value);
            }
            Self::Bulk { items, .. } => items.iter().for_each(|(_, value)| print.add(value)),
            Self::Get { .. }
            | Self::Delete { .. }
            | Self::Expire { .. }
            | Self::Scan { .. }
            | Self::Count
            | Self::Explain { .. } => {}
        }
        print.finish()
    }

    /// Number of writes in the request; each gets its own id in the history.
    pub(crate) fn writes(&self) -> u64 {
        match self {
            Self::Set { .. } | Self::Delete { .. } | Self::Expire { .. } | Self::Conditional(_) => {
                1
            }
            Self::Bulk { items, .. } => items.len() as u64,
            Self::Get { .. } | Self::Scan { .. } | Self::Count | Self::Explain { .. } => 0,
        }
    }
}

impl fmt::Display for Answered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => f.write_str("ok"),
            Self::Refused => f.write_str("refused"),
            Self::Unknown => f.write_str("unknown"),
            Self::Values(values) if values.is_empty() => f.write_str("no such key"),
            Self::Values(values) => {
                let values: Vec<_> = values.iter().map(|v| v.escape_ascii().to_string()).collect();
                write!(f, "exactly {}", values.join(", "))
            }
        }
    }
}
