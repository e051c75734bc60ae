//! The linearizability oracle of the newline-JSON clients, whose typed requests act on registers.
//!
//! It knows only what clients sent and were told. An operation with an unknown outcome may take
//! effect at any time after it began, or never. Keys that share a batch are checked together.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::hash::Key;

use super::History;
use super::clocks::Clocks;
use super::order::{self, Model, Timing};
use crate::trace::reasons::{COPY_VOTED, MISJUDGED_EXPIRY};

/// A search that fails is slow, so one that only decides whether an excuse is needed ends early.
const STRICT_STATES_PER_CALL: usize = 50;
/// Stands for every value that no call has seen.
const UNOBSERVED: &[u8] = b"an unobserved value";
/// Stands for the contents of a key about which nothing is known.
const ANYTHING: &[u8] = b"any value or none";

/// One operation of a client, with all its attempts.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) began_us: u64,
    /// When its result came, and the result for each of its steps. `None` = unknown.
    pub(crate) ended: Option<(u64, Vec<Observed>)>,
    /// What it does to each key, atomically.
    pub(crate) steps: Vec<(Key, Action)>,
}

/// What an operation does to one key. An expiry is the earliest time at which the value may expire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Read,
    /// Stores the value, or deletes the key, if the guard holds.
    Write {
        value: Option<Bytes>,
        expiry: Option<u64>,
        guard: Guard,
    },
    Increment,
    /// Changes the expiry of an existing value. `only_if` says whether it must have one already.
    Expire {
        expiry: Option<u64>,
        only_if: Option<bool>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Guard {
    Always,
    /// The key holds this value, or none.
    Holds(Option<Bytes>),
}

/// What a result says. Each part is `None` where it says nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Observed {
    /// Whether it wrote.
    pub(crate) wrote: Option<bool>,
    /// Whether there was a value before.
    pub(crate) existed: Option<bool>,
    /// The value before; after an increment, the new value.
    pub(crate) value: Option<Bytes>,
    /// Whether the value before had an expiry.
    pub(crate) had_expiry: Option<bool>,
}

/// A value with its expiry, or nothing.
type Cell = Option<(Bytes, Option<u64>)>;

/// The specification for the calls on one group of keys.
struct Registers<'a> {
    /// The values that calls have returned or compared with.
    seen: BTreeSet<&'a Bytes>,
    /// `None` if no clock counts as wrong.
    clocks: Option<&'a Clocks>,
}

/// The keys whose calls have no valid order, each with a description. After a clock fault, a value
/// may expire early by the error, and the next operation may see it again. The calls before
/// and after the period of a copied disk must each have an order.
pub(crate) fn check(calls: &[Call], clocks: &Clocks, history: &mut History) -> Vec<(Key, String)> {
    let mut groups: Vec<(BTreeSet<&Key>, Vec<&Call>)> = Vec::new();
    for call in calls {
        let mut keys: BTreeSet<&Key> = call.steps.iter().map(|(key, _)| key).collect();
        let mut members = Vec::new();
        let joined: Vec<_> =
            groups.extract_if(.., |(other, _)| !other.is_disjoint(&keys)).collect();
        for (other, mut calls) in joined {
            keys.extend(other);
            calls.append(&mut members);
            members = calls;
        }
        members.push(call);
        groups.push((keys, members));
    }
    let failure = |(keys, calls): (BTreeSet<&Key>, Vec<&Call>)| {
        let key = *keys.first()?;
        let mut text = find_disorder(key, &calls, clocks, history)?;
        let copies = keys.iter().filter_map(|key| history.rollbacks.disorder(key, history.now_us));
        if let Some(copy) = copies.max_by_key(|copy| copy.until_us) {
            history.excuse(COPY_VOTED, key, Some(copy));
            let parts = [before(&calls, copy.from_us), after(&calls, &keys, copy.until_us)];
            text = parts.iter().find_map(|part| {
                find_disorder(key, &part.iter().collect::<Vec<_>>(), clocks, history)
            })?;
        }
        Some((key.clone(), text))
    };
    groups.into_iter().filter_map(failure).collect()
}

fn find_disorder(
    key: &Key,
    calls: &[&Call],
    clocks: &Clocks,
    history: &mut History,
) -> Option<String> {
    let strict = Registers::new(calls, None);
    let from_us = calls.iter().map(|call| call.began_us).min()?;
    let exact = strict.generalised(calls.iter().map(|&call| call.clone()));
    let Some(cause) = clocks.wrong_during(from_us..=history.now_us) else {
        return order::check(&strict, &exact).err();
    };
    if order::has_order(&strict, &exact, STRICT_STATES_PER_CALL * calls.len()) {
        return None;
    }
    let skewed = strict.generalised(calls.iter().map(|call| call.by_wrong_clocks(clocks)));
    let text = order::check(&Registers::new(calls, Some(clocks)), &skewed).err();
    history.excuse(MISJUDGED_EXPIRY, key, text.is_none().then_some(cause));
    text
}

/// The history as it was known at a time.
fn before(calls: &[&Call], at_us: u64) -> Vec<Call> {
    let begun = calls.iter().filter(|call| call.began_us < at_us);
    begun.map(|call| call.with_result_if(call.ended_us() < at_us)).collect()
}

/// The history from a time at which the keys may have held anything.
fn after(calls: &[&Call], keys: &BTreeSet<&Key>, at_us: u64) -> Vec<Call> {
    let value = Some(Bytes::from_static(ANYTHING));
    let forget = Action::Write { value, expiry: None, guard: Guard::Always };
    let steps = keys.iter().map(|&key| (key.clone(), forget.clone())).collect();
    let ended = Some((0, vec![Observed::default(); keys.len()]));
    let open = calls.iter().filter(|call| call.ended_us() > at_us);
    let open = open.map(|call| call.with_result_if(call.began_us > at_us));
    open.chain([Call { began_us: 0, ended, steps }]).collect()
}

impl Call {
    fn ended_us(&self) -> u64 {
        self.ended.as_ref().map_or(u64::MAX, |ended| ended.0)
    }

    fn with_result_if(&self, is_kept: bool) -> Self {
        Self { ended: self.ended.clone().filter(|_| is_kept), ..self.clone() }
    }

    /// The same call, whose values expire as early as these clocks may have made them.
    fn by_wrong_clocks(&self, clocks: &Clocks) -> Self {
        let mut call = self.clone();
        let span = (self.began_us, self.ended_us());
        for (_, action) in &mut call.steps {
            if let Action::Write { expiry: Some(at_us), .. }
            | Action::Expire { expiry: Some(at_us), .. } = action
            {
                *at_us = clocks.expiry(span, at_us.saturating_sub(span.0)).0.min(*at_us);
            }
        }
        call
    }
}

impl<'a> Registers<'a> {
    /// Whether a value that is due at one time, and was found expired by another, may show again.
    fn may_revive(&self, due_us: u64, found_us: u64) -> bool {
        self.clocks.is_some_and(|clocks| {
            clocks.error_us(due_us..=found_us) > 0 || clocks.passed_by_all_us(found_us) > found_us
        })
    }

    fn new(calls: &[&'a Call], clocks: Option<&'a Clocks>) -> Self {
        let results = calls.iter().flat_map(|&call| &call.ended).flat_map(|(_, all)| all);
        let guards = calls.iter().flat_map(|&call| &call.steps).filter_map(|(_, action)| {
            let Action::Write { guard: Guard::Holds(value), .. } = action else { return None };
            value.as_ref()
        });
        let seen: BTreeSet<&Bytes> =
            results.filter_map(|result| result.value.as_ref()).chain(guards).collect();
        Self { seen, clocks }
    }

    /// The same calls, of which those with an unknown outcome are as much alike as possible.
    fn generalised(&self, calls: impl Iterator<Item = Call>) -> Vec<Call> {
        let mut calls: Vec<Call> = calls.collect();
        let unknown = calls.iter_mut().filter(|call| call.ended.is_none());
        for (_, action) in unknown.flat_map(|call| &mut call.steps) {
            *action = generalise(action, &self.seen);
        }
        calls
    }

    /// The contents that a cell may stand for, as far as any call could tell them apart.
    fn instances(&self, cell: Cell) -> Vec<Cell> {
        if cell.as_ref().is_none_or(|(value, _)| value[..] != *ANYTHING) {
            return vec![cell];
        }
        let seen = self.seen.iter().copied();
        let lower = seen.clone().filter_map(number).map(|sum| Bytes::from((sum - 1).to_string()));
        let values = seen.cloned().chain(lower).chain([Bytes::from_static(UNOBSERVED)]);
        let cells = values.flat_map(|value| [Some((value.clone(), None)), Some((value, Some(0)))]);
        cells.chain([None]).collect()
    }

    /// The states after a call that fit its results. It may have seen each key expired or not.
    fn outcomes(
        &self,
        cells: &BTreeMap<Key, Cell>,
        steps: &[(Key, Action)],
        ended_us: u64,
        results: Option<&[Observed]>,
    ) -> Vec<BTreeMap<Key, Cell>> {
        let mut outcomes = vec![cells.clone()];
        for (index, (key, action)) in steps.iter().enumerate() {
            let mut afterwards = BTreeSet::new();
            for cell in self.instances(cells.get(key).cloned().flatten()) {
                let due_us =
                    cell.as_ref().and_then(|cell| cell.1).filter(|&at_us| at_us <= ended_us);
                let may_revive = due_us.is_some_and(|due_us| self.may_revive(due_us, ended_us));
                for seen in [cell.clone()].into_iter().chain(due_us.map(|_| None)) {
                    let (written, observed) = apply(&seen, action);
                    // A node hides an expired value from a reader by its own clock, after the read.
                    let is_permanent = !may_revive && *action != Action::Read;
                    let unchanged = if is_permanent { seen } else { cell.clone() };
                    if results.is_none_or(|results| results[index].fits(&observed)) {
                        afterwards.insert(written.unwrap_or(unchanged));
                    }
                }
            }
            let with = |cells: &BTreeMap<Key, Cell>, cell: &Cell| {
                let mut cells = cells.clone();
                cells.insert(key.clone(), cell.clone());
                cells.retain(|_, cell| cell.is_some());
                cells
            };
            let all = outcomes.iter().flat_map(|it| afterwards.iter().map(|cell| with(it, cell)));
            outcomes = all.collect();
        }
        outcomes
    }
}

impl Model for Registers<'_> {
    type Call = Call;
    type Store = BTreeMap<Key, Cell>;

    const IS_TIMED: bool = true;

    fn timing(&self, call: &Call, _history: &[Call]) -> Timing {
        let span = (call.began_us, call.ended_us());
        Timing { span, is_completed: call.ended.is_some(), after: None }
    }

    fn step(&self, cells: &Self::Store, call: &Call, by_us: u64) -> Vec<Self::Store> {
        match &call.ended {
            Some((ended_us, results)) => {
                self.outcomes(cells, &call.steps, *ended_us, Some(results))
            }
            None => self.outcomes(cells, &call.steps, by_us, None),
        }
    }

    fn is_passive(&self, call: &Call) -> bool {
        let results = call.ended.iter().flat_map(|(_, results)| results);
        call.steps
            .iter()
            .zip(results)
            .all(|((_, action), result)| *action == Action::Read || result.wrote == Some(false))
    }

    fn are_alike(&self, one: &Call, other: &Call) -> bool {
        one.steps == other.steps
    }

    fn describe(&self, call: &Call) -> String {
        let steps =
            call.steps.iter().map(|(key, it)| format!("{} {it:?}", key.bytes.escape_ascii()));
        let steps = steps.collect::<Vec<_>>().join(", ");
        let results =
            call.ended.as_ref().map_or_else(|| "unknown".into(), |it| format!("{:?}", it.1));
        format!("{steps} -> {results}").replace("........", "")
    }
}

impl Observed {
    /// Whether everything that this result says is true of the model's result.
    fn fits(&self, model: &Self) -> bool {
        self.wrote.is_none_or(|it| Some(it) == model.wrote)
            && self.existed.is_none_or(|it| Some(it) == model.existed)
            && self.value.as_ref().is_none_or(|it| Some(it) == model.value.as_ref())
            && self.had_expiry.is_none_or(|it| Some(it) == model.had_expiry)
    }
}

/// The specification: what an action writes to a cell, if anything, and what it returns.
fn apply(cell: &Cell, action: &Action) -> (Option<Cell>, Observed) {
    let mut value = cell.as_ref().map(|(value, _)| value.clone());
    let old_expiry = cell.as_ref().and_then(|(_, expiry)| *expiry);
    let written = match action {
        Action::Read => None,
        Action::Write { value: new, expiry, guard } => {
            let holds = !matches!(guard, Guard::Holds(wanted) if *wanted != value);
            holds.then(|| new.clone().map(|new| (new, *expiry)))
        }
        Action::Increment => value.as_ref().map_or(Some(0), number).map(|old| {
            value = Some(Bytes::from((old + 1).to_string()));
            value.clone().map(|sum| (sum, old_expiry))
        }),
        Action::Expire { expiry, only_if } => {
            let holds = only_if.is_none_or(|has_one| has_one == old_expiry.is_some());
            value.clone().filter(|_| holds).map(|value| Some((value, *expiry)))
        }
    };
    let (wrote, existed) = (Some(written.is_some()), Some(cell.is_some()));
    (written, Observed { wrote, existed, value, had_expiry: Some(old_expiry.is_some()) })
}

fn number(value: &Bytes) -> Option<i64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// Leaves out what tells one call with an unknown outcome from another, unless somebody saw it.
fn generalise(action: &Action, seen: &BTreeSet<&Bytes>) -> Action {
    let mut action = action.clone();
    if let Action::Write { value: Some(value), .. } = &mut action
        && !seen.contains(value)
        && number(value).is_none()
    {
        *value = Bytes::from_static(UNOBSERVED);
    }
    if let Action::Write { expiry: Some(at_us), .. } | Action::Expire { expiry: Some(at_us), .. } =
        &mut action
    {
        *at_us = 0;
    }
    action
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(span: (u64, Option<u64>), steps: &[(&'static str, Action, Observed)]) -> Call {
        Call {
            began_us: span.0,
            ended: span.1.map(|at| (at, steps.iter().map(|step| step.2.clone()).collect())),
            steps: steps
                .iter()
                .map(|(key, action, _)| (Key::plain(*key), action.clone()))
                .collect(),
        }
    }

    fn set(key: &'static str, value: &'static str) -> (&'static str, Action, Observed) {
        let action =
            Action::Write { value: Some(value.into()), expiry: None, guard: Guard::Always };
        (key, action, Observed::default())
    }

    fn read(key: &'static str, value: Option<&'static str>) -> (&'static str, Action, Observed) {
        let (existed, value) = (Some(value.is_some()), value.map(Bytes::from));
        (key, Action::Read, Observed { existed, value, ..Observed::default() })
    }

    fn increment(to: &'static str) -> (&'static str, Action, Observed) {
        ("n", Action::Increment, Observed { value: Some(to.into()), ..Observed::default() })
    }

    fn holds(calls: &[Call]) -> bool {
        check(calls, &Clocks::default(), &mut History::default()).is_empty()
    }

    #[test]
    fn a_read_may_not_go_back_even_while_the_write_is_in_flight() {
        let write = call((0, Some(100)), &[set("k", "a")]);
        let (new, old) = ([read("k", Some("a"))], [read("k", None)]);
        assert!(holds(&[write.clone(), call((1, Some(2)), &old), call((3, Some(4)), &new)]));
        assert!(!holds(&[write.clone(), call((1, Some(2)), &new), call((3, Some(4)), &old)]));
        assert!(!holds(&[write, call((101, Some(102)), &old)]));
    }

    #[test]
    fn an_unknown_increment_counts_at_most_once_and_not_before_it_began() {
        let unknown = call((10, None), &[increment("")]);
        let then = |at, to| holds(&[unknown.clone(), call((at, Some(at + 1)), &[increment(to)])]);
        assert!(then(20, "1") && then(20, "2"));
        assert!(!then(20, "3") && !then(0, "2"));
        let twice = call((0, Some(9)), &[increment("1")]);
        assert!(!holds(&[twice.clone(), twice]));
    }

    #[test]
    fn a_lock_has_one_holder_until_it_may_have_expired() {
        let lock = |value: &'static str, at| {
            let (value, guard) = (Some(value.into()), Guard::Holds(None));
            let won = Observed { wrote: Some(true), ..Observed::default() };
            call(
                (at, Some(at + 1)),
                &[("k", Action::Write { value, expiry: Some(at + 50), guard }, won)],
            )
        };
        assert!(!holds(&[lock("a", 0), lock("b", 10)]));
        assert!(holds(&[lock("a", 0), lock("b", 60)]));
    }

    #[test]
    fn a_history_has_an_order_before_and_after_an_excused_period() {
        let parts_hold = |sums: [&'static str; 5]| {
            let calls = (1..)
                .zip(sums)
                .map(|(at, sum)| call((at * 10, Some(at * 10 + 1)), &[increment(sum)]));
            let (calls, key) = (calls.collect::<Vec<_>>(), Key::plain("n"));
            let calls: Vec<&Call> = calls.iter().collect();
            [holds(&before(&calls, 25)), holds(&after(&calls, &[&key].into(), 35))]
        };
        assert_eq!(parts_hold(["1", "2", "1", "7", "8"]), [true, true]);
        assert_eq!(parts_hold(["1", "1", "1", "7", "7"]), [false, false]);
    }

    #[test]
    fn a_partial_batch_is_never_seen() {
        let batch = call((0, None), &[set("x", "1"), set("y", "1")]);
        let sees =
            |y| holds(&[batch.clone(), call((5, Some(6)), &[read("x", Some("1")), read("y", y)])]);
        assert!(sees(Some("1")) && !sees(None));
    }
}
