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
//! # mod peerage { pub mod sim { pub use peerage_sim::*; } }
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

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

pub use crate::clients::application::{Answer, Application, Draws, End, Next, Question};
use crate::clients::application::{Driver, unmarked};
pub use crate::run::Outcome;
use crate::run::run_with;
use crate::scenario::Scenario;
pub use crate::scenario::options::Options;

/// Maximum operations per second of each application client.
const PACE: u64 = 1_000;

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

impl Trial {
    /// Whether the application's check passed and Peerage's invariants held. The application's
    /// check is ignored if disk faults destroyed every copy of some write.
    pub fn passed(&self) -> bool {
        let mut excuses = self.outcome.account.excuses.iter();
        let is_fair = !excuses.any(|(reason, ..)| reason.is_of_lost_data());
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
