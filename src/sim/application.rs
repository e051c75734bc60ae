//! Tests your own application against a simulated Peerage cluster, with fault injection.
//!
//! A program that is correct on one machine may lose data on a store with siblings: two clients
//! read, both write, and one update is lost. An ordinary test rarely hits that race, but the
//! simulator finds it in seconds. Five simulated nodes run the production code for thirty virtual
//! seconds, with message loss and delay, power loss, disk failures and clock jumps, while your
//! application's clients send requests over the production protocol.
//!
//! # Usage
//!
//! Implement [`Application`] for a value that holds the state of all clients, indexed by number:
//!
//! * [`Application::next`] returns the next action of client 0, 1, ...: [`Next::Ask`] a
//!   [`Question`], [`Next::Wait`], or [`Next::Stop`]. It is called again once the reply has
//!   arrived. All randomness must come from the [`Draws`] argument, so that a seed produces the
//!   same history on every machine.
//! * [`Application::answered`] delivers each [`Answer`]. Every request gets exactly one, possibly
//!   [`Answer::Unknown`].
//! * [`Application::judge`] checks the final state, after all faults are healed and the replicas
//!   have converged, and describes anything that is wrong with it.
//!
//! Then run it over some seeds with [`first_failure`]. The result names the failing seed;
//! [`try_once`] with [`Options::swarm`] of that seed replays the same history.
//!
//! ```
//! # mod peerage { pub use peerage_sim as sim; }
//! use peerage::sim::application::{Answer, Application, Draws, End, Next, Question, first_failure};
//!
//! /// Each client writes one key of its own, once, and remembers whether that was acknowledged.
//! struct Notes([Option<Answer>; 2]);
//!
//! impl Application for Notes {
//!     fn clients(&self) -> usize {
//!         self.0.len()
//!     }
//!
//!     fn next(&mut self, client: usize, _: &mut Draws<'_>) -> Next {
//!         match self.0[client] {
//!             None => Next::Ask(Question::set(format!("note-{client}"), "milk")),
//!             Some(_) => Next::Stop,
//!         }
//!     }
//!
//!     fn answered(&mut self, client: usize, answer: Answer) {
//!         self.0[client] = Some(answer);
//!     }
//!
//!     fn judge(&self, end: &End) -> Result<(), String> {
//!         let lost = |client: &usize| {
//!             let found = end.values(&format!("note-{client}"));
//!             self.0[*client] == Some(Answer::Done) && found.is_empty()
//!         };
//!         match (0..self.0.len()).find(lost) {
//!             Some(client) => Err(format!("the note of client {client} is gone")),
//!             None => Ok(()),
//!         }
//!     }
//! }
//!
//! assert!(first_failure(1..3, || Notes([None, None])).is_none());
//! ```
//!
//! `examples/lost_update.rs` is a complete example: a shopping cart that loses items, and the
//! one-line fix.
//!
//! # Notes
//!
//! * Times are virtual microseconds, so waiting is free. A seed takes about a tenth of a second.
//! * Keys and values are text. Two writes of the same value remain distinct: the simulator adds a
//!   unique suffix to each value on its way to the store and strips it on the way back.
//! * A client has one request in flight and is connected to one node. It switches to another node
//!   when that one dies, and occasionally at random, like a client behind a load balancer.
//! * [`Answer::Refused`] means that the write was not applied and never will be. After
//!   [`Answer::Unknown`] it may or may not have been applied, and your check must allow both.
//! * Peerage's own invariants are checked in the same runs. If one is violated, the [`Trial`]
//!   reports it; that is a bug in Peerage, not in your application.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use peerage_core::api::Level;
use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::run::{Outcome, run_with};
use super::scenario::options::Options;
use super::scenario::{Context, Request, Scenario};

/// Separates an application's value from the suffix that makes it unique.
const MARK: char = '~';
/// Maximum operations per second of each application client.
const PACE: u64 = 1_000;

/// The system under test: the clients of a program that uses Peerage.
pub trait Application {
    /// The number of clients, 1 to 64. They are numbered from 0.
    fn clients(&self) -> usize {
        4
    }

    /// The next action of a client that has no request in flight.
    fn next(&mut self, client: usize, draws: &mut Draws<'_>) -> Next;

    /// Delivers the reply to a client's last request.
    fn answered(&mut self, client: usize, answer: Answer);

    /// Checks the final state.
    ///
    /// # Errors
    ///
    /// A description of what is wrong with it.
    fn judge(&self, end: &End) -> Result<(), String>;
}

/// A client's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send a request; the client is called again after the reply.
    Ask(Question),
    /// Sleep for this many virtual microseconds.
    Wait(u64),
    /// Stop this client.
    Stop,
}

/// A request to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub(super) request: Request,
    pub(super) level: Level,
}

/// The store's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The key's values: the winner that a plain read returns, then its siblings. Empty if the key
    /// does not exist.
    Values(Vec<String>),
    /// The write is durable on as many replicas as its consistency level requires.
    Done,
    /// The request was not applied; the string is the error code (see docs/errors.md).
    Refused(String),
    /// The outcome is unknown: a write may or may not have been applied. For a read it is harmless.
    Unknown,
}

/// The final value of every key, as read from all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct End {
    values: BTreeMap<Key, Vec<String>>,
}

/// The seeded random source; an application must use no other.
#[derive(Debug)]
pub struct Draws<'a>(&'a mut Xoshiro256PlusPlus);

/// One run of an application.
#[derive(Debug)]
pub struct Trial {
    /// The seed of the run.
    pub seed: u64,
    /// The application's verdict on the final state.
    pub verdict: Result<(), String>,
    /// The run, including any violations of Peerage's own invariants.
    pub outcome: Outcome,
}

/// Runs an application under the random faults of each seed in turn, and returns the first failing
/// run, or `None` if all pass.
pub fn first_failure<A>(seeds: Range<u64>, application: impl Fn() -> A) -> Option<Trial>
where
    A: Application + 'static,
{
    seeds.map(|seed| try_once(Options::swarm(seed), application())).find(|trial| !trial.passed())
}

/// Runs an application once with these options. Its clients replace those of the options.
///
/// # Panics
///
/// When the application has no clients, or more than 64.
pub fn try_once(options: Options, application: impl Application + 'static) -> Trial {
    let clients = application.clients();
    assert!((1..=64).contains(&clients), "an application has 1 to 64 clients, not {clients}");
    let seed = options.seed;
    let options = Options { clients, ops_per_s: PACE * clients as u64, ..options };
    let scenario = Scenario::of(format!("application, seed {seed}"), options);
    let (outcome, driver, values) = run_with(scenario, Driver(Box::new(application)));
    let plain = |values: Vec<Bytes>| values.iter().map(unmarked).collect();
    let values = values.into_iter().map(|(key, values)| (key, plain(values))).collect();
    Trial { seed, verdict: driver.0.judge(&End { values }), outcome }
}

impl Question {
    /// Reads a key with all its siblings. The reply's causal context is kept for the client's next
    /// write of the key.
    pub fn get(key: impl Into<String>) -> Self {
        Self::of(Request::Get { key: named(key), siblings: true })
    }

    /// Reads only the winning value, like a client that is unaware of siblings.
    pub fn plain_get(key: impl Into<String>) -> Self {
        Self::of(Request::Get { key: named(key), siblings: false })
    }

    /// Writes a key, superseding the values that the client's last [`Question::get`] of it
    /// returned. Without such a read it is a plain write, which supersedes the value last read on
    /// the connection, or else everything that the coordinating replica holds.
    pub fn set(key: impl Into<String>, value: impl Into<String>) -> Self {
        let value = Bytes::from(value.into());
        let context = Context::LastRead;
        Self::of(Request::Set { key: named(key), value, context, ttl_us: 0 })
    }

    /// Deletes the values that the client's last [`Question::get`] of the key returned.
    pub fn delete(key: impl Into<String>) -> Self {
        Self::of(Request::Delete { key: named(key), context: Context::LastRead })
    }

    /// Sets the causal context of a write.
    #[must_use]
    pub fn with_context(mut self, seen: Context) -> Self {
        if let Request::Set { context, .. } | Request::Delete { context, .. } = &mut self.request {
            *context = seen;
        }
        self
    }

    /// Sets the TTL of a write, in virtual microseconds (at least 1,000).
    #[must_use]
    pub fn with_ttl(mut self, us: u64) -> Self {
        if let Request::Set { ttl_us, .. } = &mut self.request {
            *ttl_us = us.max(1_000) / 1_000 * 1_000;
        }
        self
    }

    /// Sets the consistency level; the default is `quorum`.
    #[must_use]
    pub fn at(mut self, level: Level) -> Self {
        self.level = level;
        self
    }

    fn of(request: Request) -> Self {
        Self { request, level: Level::Quorum }
    }
}

impl End {
    /// The values of a key, winner first; empty if the key does not exist.
    pub fn values(&self, key: &str) -> &[String] {
        self.values.get(&named(key)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Every key that was written or read, whether or not it still has a value.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.values.keys().map(|key| key.bytes.as_ref())
    }
}

impl Draws<'_> {
    /// A uniformly random number in `0..end`.
    ///
    /// # Panics
    ///
    /// When `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0.random_range(0..end)
    }
}

impl Trial {
    /// Whether the application's check passed and Peerage's invariants held. The application's
    /// check is ignored if disk faults destroyed every copy of some write.
    pub fn passed(&self) -> bool {
        let is_fair = self.outcome.tally.excused_keys == 0;
        self.outcome.violations.is_empty() && (self.verdict.is_ok() || !is_fair)
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: ", self.seed)?;
        match &self.verdict {
            Ok(()) => f.write_str("the application's check passed")?,
            Err(text) => write!(f, "the application's check failed: {text}")?,
        }
        let violations = self.outcome.violations.iter();
        violations.take(5).try_for_each(|violation| write!(f, "\n  Peerage violated {violation}"))
    }
}

/// The application that drives a simulation's clients.
pub(super) struct Driver(pub(super) Box<dyn Application>);

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an application")
    }
}

impl Driver {
    /// A client's next action. A value gets the number of its `write` as a suffix.
    pub(super) fn next(&mut self, client: usize, rng: &mut Xoshiro256PlusPlus, write: u64) -> Next {
        let mut next = self.0.next(client, &mut Draws(rng));
        if let Next::Ask(Question { request: Request::Set { value, .. }, .. }) = &mut next {
            *value = Bytes::from(format!("{}{MARK}{write}", String::from_utf8_lossy(value)));
        }
        next
    }
}

/// Strips the unique suffix from a value.
pub(super) fn unmarked(value: impl AsRef<[u8]>) -> String {
    let text = String::from_utf8_lossy(value.as_ref());
    text.rsplit_once(MARK).map_or_else(|| text.to_string(), |(plain, _)| String::from(plain))
}

fn named(key: impl Into<String>) -> Key {
    Key::plain(key.into())
}
