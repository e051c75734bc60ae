//! Searches for a serial order of calls that respects real time and explains every result. The
//! checkers of linearizability supply only their sequential specifications.
//!
//! Source: the search of Wing and Gong, 1993, with the memo of Lowe, "Testing for Linearizability",
//! 2017.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::ordering::OrderBy;

/// States that one search may visit. A history that needs more counts as a violation.
const STATES_MAX: usize = 2_000_000;

/// The first and the last instant at which a call may take effect, in microseconds.
pub(crate) type Span = (u64, u64);

/// What the calls of a history do. They are numbered as in [`Timing`].
pub(crate) trait Specification {
    type Store: Clone + Default + Ord;

    /// The stores after a completed call that fit its results.
    fn after_completed(&self, store: &Self::Store, index: usize) -> Vec<Self::Store>;

    /// The stores after a call of unknown outcome that takes effect by this time.
    fn after_unknown(&self, store: &Self::Store, class: usize, by_us: u64) -> Vec<Self::Store>;

    /// Whether a completed call wrote nothing, wherever it takes its place.
    fn is_passive(&self, index: usize) -> bool;

    /// A completed call that has no place, and the calls around it.
    fn describe(&self, index: usize) -> String;
}

/// When the calls of a history happened. Each list is in the order of their beginning.
pub(crate) struct Timing {
    pub(crate) completed: Vec<Span>,
    /// Calls that may also never take effect, in classes of interchangeable ones.
    pub(crate) unknown: Vec<Vec<Span>>,
}

/// A point of the search.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State<S> {
    /// Every completed call before this one has its place in the order.
    next: usize,
    /// The later ones that have.
    placed: BTreeSet<usize>,
    store: S,
}

impl Timing {
    /// Describes the calls that no order explains, if there are any. Calls of unknown outcome are
    /// tried only where the others get no further.
    pub(crate) fn search<S: Specification>(&self, calls: &S) -> Result<(), String> {
        self.search_up_to(calls, STATES_MAX)
    }

    /// The same, but it gives up after so many states.
    pub(crate) fn search_up_to<S: Specification>(
        &self,
        calls: &S,
        states_max: usize,
    ) -> Result<(), String> {
        let mut stack = vec![(State::<S::Store>::default(), vec![0_usize; self.unknown.len()])];
        let mut visited: BTreeMap<_, Vec<Vec<usize>>> = BTreeMap::new();
        let (mut later, mut furthest, mut count) = (Vec::new(), (0, 0), 0);
        while let Some((state, used)) = stack.pop() {
            let Some((horizon_us, due)) = self.horizon(&state) else { return Ok(()) };
            // A state that was reached with fewer unknown calls can do all that this one can.
            let before = visited.entry(state.clone()).or_default();
            if before.iter().all(|other| other.iter().zip(&used).any(|(other, own)| other > own)) {
                before.push(used.clone());
                (furthest, count) = (furthest.max((horizon_us, due)), count + 1);
                if count > states_max {
                    return Err(format!("the search gave up near {}", calls.describe(furthest.1)));
                }
                let placed = self.place_completed(calls, &state, horizon_us);
                stack.extend(placed.into_iter().rev().map(|it| (it, used.clone())));
                for class in self.timely_classes(&state, &used, horizon_us) {
                    for store in calls.after_unknown(&state.store, class, horizon_us) {
                        let mut used = used.clone();
                        used[class] += 1;
                        later.push((horizon_us, (State { store, ..state.clone() }, used)));
                    }
                }
            }
            if stack.is_empty() {
                // Those that got furthest come first.
                later.order_by_key(|it| it.0);
                let cut = later.last().map_or(0, |it| it.0);
                stack.extend(later.drain(later.partition_point(|it| it.0 < cut)..).map(|it| it.1));
            }
        }
        Err(format!("no order explains {}", calls.describe(furthest.1)))
    }

    fn unplaced<S>(&self, state: &State<S>) -> impl Iterator<Item = (usize, Span)> {
        let calls = self.completed.iter().copied().enumerate().skip(state.next);
        calls.filter(|(index, _)| !state.placed.contains(index))
    }

    /// The earliest end of a call without a place, and that call. What began later is not next.
    fn horizon<S>(&self, state: &State<S>) -> Option<(u64, usize)> {
        let mut calls = self.unplaced(state);
        let mut horizon = calls.next().map(|(index, span)| (span.1, index))?;
        for (index, (began_us, ended_us)) in calls {
            if began_us > horizon.0 {
                break;
            }
            horizon = horizon.min((ended_us, index));
        }
        Some(horizon)
    }

    fn place_completed<S: Specification>(
        &self,
        calls: &S,
        state: &State<S::Store>,
        horizon_us: u64,
    ) -> Vec<State<S::Store>> {
        let mut next = Vec::new();
        for (index, _) in self.unplaced(state).take_while(|(_, span)| span.0 <= horizon_us) {
            for store in calls.after_completed(&state.store, index) {
                let is_passive = store == state.store && calls.is_passive(index);
                let mut after = State { next: state.next, placed: state.placed.clone(), store };
                after.placed.insert(index);
                while after.placed.remove(&after.next) {
                    after.next += 1;
                }
                // It gains nothing by waiting, unless it shuts out a call of unknown outcome.
                let passed_us = self.reached_us(state)..self.reached_us(&after);
                if is_passive && !self.unknown.iter().flatten().any(|it| passed_us.contains(&it.1))
                {
                    return vec![after];
                }
                next.push(after);
            }
        }
        next
    }

    /// The latest beginning of a completed call that has its place.
    fn reached_us<S>(&self, state: &State<S>) -> u64 {
        let last = state.placed.last().copied().or(state.next.checked_sub(1));
        last.map_or(0, |index| self.completed[index].0)
    }

    /// The classes whose next call may take effect now.
    fn timely_classes<S>(&self, state: &State<S>, used: &[usize], horizon_us: u64) -> Vec<usize> {
        let taken = self.unknown.iter().zip(used).filter_map(|(spans, &used)| spans[..used].last());
        let now_us = taken.map(|span| span.0).fold(self.reached_us(state), u64::max);
        let is_timely = |span: &Span| span.0 <= horizon_us && span.1 >= now_us;
        (0..used.len())
            .filter(|&class| self.unknown[class].get(used[class]).is_some_and(is_timely))
            .collect()
    }
}
