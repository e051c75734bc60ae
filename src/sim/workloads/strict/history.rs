//! What the strict clients were told, and the verdicts on it.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::hash::Key;

use super::operation::Database;
use super::workload::VALUE_STEP;
use crate::oracle::{GroundTruth, order};
use crate::scenario::options::Options;
use crate::scenario::strict::CommandKind;
use crate::workloads::model::{Call, Redis, Role, UNSEEN};

pub(super) const SERIALIZABLE: &str = "SS1 commands are strictly serializable";
const SERVED: &str = "SS2 enough commands succeed";
/// A run must have so many successful requests for each second in which its cluster could serve.
const SUCCESSES_PER_S_MIN: u64 = 2;
/// A kind of command that was sent so often must have succeeded.
const FAILURES_MAX: u64 = 40;
/// The time that a cluster has to notice that its majorities are back.
const RECOVERY_US: u64 = 1_000_000;
/// A search that fails is slow, so a run reports only so many databases.
const VIOLATIONS_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) calls: BTreeMap<Database, Vec<Call>>,
    /// The requests of the workload that have succeeded and that have failed.
    successes: u64,
    failures: u64,
    /// The same for each kind.
    by_kind: BTreeMap<CommandKind, (u64, u64)>,
    /// For how long, and since when, every partition has had a healthy majority.
    serving_us: u64,
    serving_since_us: Option<u64>,
    sampled_us: u64,
}

impl History {
    pub(super) fn sample(&mut self, now_us: u64, could_serve: bool) {
        let since_us = self.serving_since_us.unwrap_or(now_us);
        self.serving_since_us = could_serve.then_some(since_us);
        // Clients send nothing during an outage, which may last for hours.
        let elapsed_us = (now_us - self.sampled_us).min(RECOVERY_US);
        self.serving_us += if self.is_serving(now_us) { elapsed_us } else { 0 };
        self.sampled_us = now_us;
    }

    fn is_serving(&self, at_us: u64) -> bool {
        self.serving_since_us.is_some_and(|since_us| since_us + RECOVERY_US <= at_us)
    }

    /// Counts a request of the workload, which belongs to all of these kinds.
    pub(super) fn count(
        &mut self,
        kinds: impl Iterator<Item = CommandKind>,
        began_us: u64,
        has_succeeded: bool,
    ) {
        let has_failed = !has_succeeded && self.is_serving(began_us);
        let (success, failure) = (u64::from(has_succeeded), u64::from(has_failed));
        self.successes += success;
        self.failures += failure;
        for kind in kinds {
            let (successes, failures) = self.by_kind.entry(kind).or_default();
            *successes += success;
            *failures += failure;
        }
    }

    pub(super) fn judge(self, truth: &mut GroundTruth, options: &Options) {
        for text in self.shortfalls().into_iter().filter(|_| options.network.allows_progress()) {
            truth.violate(SERVED, text);
        }
        let disorders = self.calls.into_iter().filter_map(|(database, calls)| {
            let text = order::check(&Redis::STRICT, &simplified(calls)).err()?;
            Some((database, text))
        });
        for (database, text) in disorders.take(VIOLATIONS_MAX) {
            let text = format!("in {}, {text}", database.bucket());
            truth.history.violate(SERIALIZABLE, &Key::plain(database.key("a")), text);
        }
    }

    fn shortfalls(&self) -> Vec<String> {
        let Self { successes, failures, .. } = self;
        let is_short = *successes < SUCCESSES_PER_S_MIN * self.serving_us / 1_000_000;
        let all = is_short.then(|| format!("{successes} succeeded, and {failures} failed"));
        let kinds = self.by_kind.iter().filter(|(_, counts)| matches!(counts, (0, FAILURES_MAX..)));
        let kinds =
            kinds.map(|(kind, (_, all))| format!("all {all} of the kind `{}` failed", kind.name()));
        all.into_iter().chain(kinds).collect()
    }
}

/// A history that has an order if and only if this one has, but is faster to search.
///
/// A write of unknown outcome has taken effect by the time that a reply shows its value. If none
/// does, its value does not matter. Nor does the length of its TTL, or a `WATCH` without an `EXEC`.
fn simplified(mut calls: Vec<Call>) -> Vec<Call> {
    let mut seen_us: BTreeMap<u64, u64> = BTreeMap::new();
    let mut ended_watches = BTreeSet::new();
    for call in &calls {
        let words = call.replies.iter().flatten().flat_map(|it| it.split([' ', '[', ']']));
        for number in words.filter_map(|word| word.parse::<u64>().ok()) {
            let first_us = seen_us.entry(number - number % VALUE_STEP).or_insert(u64::MAX);
            *first_us = call.ended_us.min(*first_us);
        }
        if let Role::Commit(number) | Role::Abort(number) = call.role {
            ended_watches.insert(number);
        }
    }
    for Call { commands, replies, ended_us, role, .. } in &mut calls {
        if matches!(role, Role::Watch(number) if !ended_watches.contains(number)) {
            *role = Role::Atomic;
        }
        for line in commands.iter_mut().filter(|_| replies.is_none()) {
            let mut words: Vec<&str> = line.split(' ').collect();
            for index in 1..words.len() {
                let Ok(number) = words[index].parse::<u64>() else { continue };
                if words[0].ends_with("PEXPIRE") || words[index - 1] == "PX" {
                    words[index] = "1";
                } else if let Some(&at_us) = seen_us.get(&number) {
                    *ended_us = at_us.min(*ended_us);
                } else {
                    words[index] = UNSEEN;
                }
            }
            *line = words.join(" ");
        }
    }
    calls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_must_succeed_while_the_cluster_could_serve() {
        for (could_serve, shortfalls) in [(true, 2), (false, 0)] {
            let mut history = History::default();
            for now_us in (0..100).map(|tick| tick * 100_000) {
                history.sample(now_us, could_serve);
                history.count([CommandKind::Get].into_iter(), now_us, false);
            }
            assert_eq!(history.shortfalls().len(), shortfalls);
        }
    }

    #[test]
    fn an_unknown_write_keeps_only_the_values_that_a_reply_has_shown() {
        let unknown = |line: &str| Call {
            commands: vec![line.into()],
            ended_us: u64::MAX,
            ..Call::default()
        };
        let read =
            Call { replies: Some(vec!["[2003 nil]".into()]), ended_us: 9, ..unknown("MGET a b") };
        let calls =
            simplified(vec![unknown("MSET a 2000 b 3000"), unknown("SET a 4000 PX 2000"), read]);
        let lines: Vec<_> = calls.iter().map(|it| (it.commands[0].as_str(), it.ended_us)).collect();
        let expected =
            [("MSET a 2000 b unseen", 9), ("SET a unseen PX 1", u64::MAX), ("MGET a b", 9)];
        assert_eq!(lines, expected);
    }
}
