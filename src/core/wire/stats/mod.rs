//! Request statistics: how many commands were answered, with which outcome and how fast.
//!
//! Each thread that answers clients has its own [`RequestCounters`] and is their only writer, so
//! counting takes no lock and no atomic read-modify-write. Readers add up the threads.

mod command;
mod histogram;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::diagnostics::Activity;
pub(crate) use command::CommandId;
pub use histogram::{Distribution, Histogram};

/// A counter that one thread at a time changes, and any thread reads.
#[derive(Debug, Default)]
pub struct Tally(AtomicU64);

/// What a client was told about a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered {
    /// Success, which includes a missing key.
    Ok,
    /// An error; nothing was applied.
    Refused,
    /// An error; the write may have been applied.
    Unknown,
}

/// The commands that one thread has answered, and the traffic of its clients.
#[derive(Debug)]
pub struct RequestCounters {
    commands: Box<[CommandCounters]>,
    pub traffic: Traffic<Tally>,
    /// The samples of the node, and the random numbers that this thread has drawn for them.
    pub(super) activity: Arc<Activity>,
    pub(super) draws: Tally,
}

/// What the clients of a thread, or of the node, have done.
#[derive(Debug, Default)]
pub struct Traffic<T> {
    pub received_bytes: T,
    pub sent_bytes: T,
    /// Keys that were read and found, and those that were not found.
    pub(crate) hits: T,
    pub(crate) misses: T,
    /// The connections that wait in a blocking command now.
    pub blocked: T,
    /// The connections that track keys now.
    pub tracking: T,
}

#[derive(Debug, Default)]
struct CommandCounters {
    outcomes: [Tally; Answered::ALL.len()],
    latency: Histogram,
}

/// The statistics of one command, over all threads and protocols.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandStats {
    /// Answers by outcome, in the order of [`Answered::ALL`].
    pub outcomes: [u64; Answered::ALL.len()],
    /// The time from decoding a command to encoding its answer.
    pub latency: Distribution,
}

impl Tally {
    pub fn add(&self, count: u64) {
        self.0.store(self.get().wrapping_add(count), Ordering::Relaxed);
    }

    pub fn subtract(&self, count: u64) {
        self.add(count.wrapping_neg());
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Answered {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Refused, Self::Unknown];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
        }
    }

    /// The outcome that an encoded answer reports, in either protocol. Reading it from the bytes
    /// keeps the counters equal to what clients saw, whichever encoder wrote them.
    pub(super) fn of(answer: &[u8]) -> Self {
        match answer.first() {
            Some(b'-') if answer.starts_with(b"-UNKNOWN ") => Self::Unknown,
            Some(b'-') => Self::Refused,
            Some(b'{') if answer.starts_with(br#"{"ok":false"#) => {
                // Quotation marks inside strings are escaped, so only a field can match.
                let has = |field: &[u8]| answer.windows(field.len()).any(|part| part == field);
                if has(br#""outcome":"refused""#) {
                    Self::Refused
                } else if has(br#""outcome":"unknown""#) {
                    Self::Unknown
                } else {
                    Self::Ok
                }
            }
            Some(_) | None => Self::Ok,
        }
    }
}

impl Default for RequestCounters {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl RequestCounters {
    pub(super) fn new(activity: Arc<Activity>) -> Self {
        let commands = CommandId::all().map(|_| CommandCounters::default()).collect();
        Self { commands, traffic: Traffic::default(), activity, draws: Tally::default() }
    }

    /// Counts one answer.
    pub(super) fn count(&self, command: CommandId, answered: Answered, latency_us: u64) {
        let Some(counters) = self.commands.get(command.index()) else { return };
        let [ok, refused, unknown] = &counters.outcomes;
        match answered {
            Answered::Ok => ok.add(1),
            Answered::Refused => refused.add(1),
            Answered::Unknown => unknown.add(1),
        }
        counters.latency.observe(latency_us);
    }

    pub(super) fn count_reads(&self, (hits, misses): (u64, u64)) {
        self.traffic.hits.add(hits);
        self.traffic.misses.add(misses);
    }

    /// Adds these counters to `totals`, by command name. Unused commands are left out.
    pub(super) fn add_to(&self, totals: &mut BTreeMap<&'static str, CommandStats>) {
        for (command, counters) in CommandId::all().zip(&self.commands) {
            if counters.outcomes.iter().all(|tally| tally.get() == 0) {
                continue;
            }
            let stats = totals.entry(command.name()).or_default();
            for (total, tally) in stats.outcomes.iter_mut().zip(&counters.outcomes) {
                *total += tally.get();
            }
            stats.latency.add(&counters.latency);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outcome_is_read_from_the_answer_and_not_from_its_values() {
        for (answer, expected) in [
            ("+OK\r\n", Answered::Ok),
            ("$4\r\n-ERR\r\n", Answered::Ok),
            ("-ERR no\r\n", Answered::Refused),
            ("-UNKNOWN request id 1\r\n", Answered::Unknown),
            (r#"{"ok":true,"outcome":"unknown"}"#, Answered::Ok),
            (r#"{"ok":false,"error":"Key not found","code":"not_found"}"#, Answered::Ok),
            (r#"{"ok":false,"error":"x","outcome":"refused"}"#, Answered::Refused),
            (
                r#"{"ok":false,"error":"\"outcome\":\"refused\"","outcome":"unknown"}"#,
                Answered::Unknown,
            ),
        ] {
            assert_eq!(Answered::of(answer.as_bytes()), expected, "{answer}");
        }
    }

    #[test]
    fn threads_and_protocols_add_up_by_command_name() {
        let (one, other) = (RequestCounters::default(), RequestCounters::default());
        one.count(CommandId::of_json("GET"), Answered::Ok, 100);
        other.count(
            CommandId::of_resp(crate::redis::commands::find(b"get")),
            Answered::Refused,
            101,
        );
        other.count(CommandId::of_json("a key, not a command"), Answered::Refused, 0);
        let mut totals = BTreeMap::new();
        one.add_to(&mut totals);
        other.add_to(&mut totals);
        assert_eq!(totals.keys().copied().collect::<Vec<_>>(), ["get", "other"]);
        let get = totals.remove("get").unwrap();
        assert_eq!((get.outcomes, get.latency.sum_us), ([1, 1, 0], 201));
        let buckets: Vec<_> = get.latency.buckets().take(3).collect();
        assert_eq!(buckets, [(Some(100), 1), (Some(250), 1), (Some(500), 0)]);
    }
}
