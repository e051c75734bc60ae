//! The search itself. It fails only if no order exists, or if it runs out of states.
//!
//! Four things keep it fast when many outcomes are unknown. Such calls are tried only where the
//! completed ones get no further, the furthest point first. Calls that are alike form a class, of
//! which only the number used matters. A state is dropped if it was reached with fewer of them.
//! And the model runs each call on each store only once.
//!
//! Source: the search of Wing and Gong, 1993, with the memo of Lowe, "Testing for Linearizability",
//! 2017.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use peerage_core::ordering::OrderBy;

use super::{Model, Timing};

/// The searches of one history. Calls are named by their index in it, and stores by a number.
pub(super) struct Search<'a, M: Model> {
    pub(super) model: &'a M,
    pub(super) calls: &'a [M::Call],
    pub(super) timings: Vec<Timing>,
    pub(super) stores: Vec<Rc<M::Store>>,
    numbers: BTreeMap<Rc<M::Store>, usize>,
    /// The stores after a call, by the store before it, the call and the time.
    steps: BTreeMap<(usize, usize, u64), Rc<[usize]>>,
    /// The states that all searches so far have visited.
    pub(super) visits: usize,
}

/// The furthest point of a search that found no order.
#[derive(Debug)]
pub(super) struct Failure {
    /// The call that had to come next at the latest.
    pub(super) stuck: usize,
    /// The calls up to that point, and the store after them.
    pub(super) order: Vec<usize>,
    pub(super) store: usize,
    pub(super) gave_up: bool,
}

/// The calls that one search must order. Each list is in the order of their beginning.
struct Plan {
    completed: Vec<Slot>,
    classes: Vec<Vec<Slot>>,
    /// The last instants of the unknown calls that have one.
    deadlines_us: Vec<u64>,
}

#[derive(Clone, Copy)]
struct Slot {
    call: usize,
    began_us: u64,
    ended_us: u64,
    /// The position among the completed calls of the one that must come first.
    after: Option<usize>,
    is_passive: bool,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    store: usize,
    /// Every completed call before this position has its place in the order.
    next: usize,
    /// The later positions that have, in ascending order.
    placed: Vec<usize>,
}

/// A state, and how the search reached it.
#[derive(Clone)]
struct Point {
    state: State,
    /// The number of calls that each class has in the order.
    used: Rc<[usize]>,
    /// The last call of the order, and the entry of the trail that has the call before it.
    last: Option<(usize, usize)>,
}

impl<'a, M: Model> Search<'a, M> {
    pub(super) fn new(model: &'a M, calls: &'a [M::Call]) -> Self {
        let empty = Rc::new(M::Store::default());
        Self {
            model,
            calls,
            timings: calls.iter().map(|call| model.timing(call, calls)).collect(),
            stores: vec![Rc::clone(&empty)],
            numbers: BTreeMap::from([(empty, 0)]),
            steps: BTreeMap::new(),
            visits: 0,
        }
    }

    /// Searches for an order of all calls but those that are `left_out`.
    pub(super) fn run(&mut self, left_out: &[usize], states_max: usize) -> Result<(), Failure> {
        let plan = self.plan(left_out);
        let used = vec![0; plan.classes.len()].into();
        let mut stack = vec![Point { state: State::default(), used, last: None }];
        let mut visited: BTreeMap<State, Vec<Rc<[usize]>>> = BTreeMap::new();
        // The points at which unknown calls have yet to be tried, by their horizon.
        let mut later: BTreeMap<u64, Vec<(Point, usize)>> = BTreeMap::new();
        let mut trail = Vec::new();
        let mut furthest = None;
        while trail.len() <= states_max {
            let Some(point) = stack.pop() else {
                let Some((horizon_us, points)) = later.pop_last() else { break };
                for (point, entry) in points {
                    self.place_unknown(&plan, &point, entry, horizon_us, &mut stack);
                }
                continue;
            };
            let Some((horizon_us, due)) = plan.horizon(&point.state) else { return Ok(()) };
            // A state that was reached with fewer unknown calls can do all that this one can.
            let before = visited.entry(point.state.clone()).or_default();
            if before.iter().any(|other| other.iter().zip(&*point.used).all(|(a, b)| a <= b)) {
                continue;
            }
            before.push(Rc::clone(&point.used));
            let entry = trail.len();
            trail.push(point.last);
            self.visits += 1;
            let thrift = Reverse(point.used.iter().sum::<usize>());
            let length = point.state.next + point.state.placed.len();
            furthest =
                furthest.max(Some((horizon_us, due, thrift, length, entry, point.state.store)));
            let is_forced = self.place_completed(&plan, &point, entry, horizon_us, &mut stack);
            if !is_forced && !plan.classes.is_empty() {
                later.entry(horizon_us).or_default().push((point, entry));
            }
        }
        let (_, due, _, _, entry, store) = furthest.expect("the first state was visited");
        let steps = std::iter::successors(trail[entry], |&(_, before)| trail[before]);
        let mut order: Vec<usize> = steps.map(|(call, _)| call).collect();
        order.reverse();
        let gave_up = trail.len() > states_max;
        Err(Failure { stuck: plan.completed[due].call, order, store, gave_up })
    }

    fn plan(&self, left_out: &[usize]) -> Plan {
        let timings = &self.timings;
        let mut calls: Vec<usize> =
            (0..timings.len()).filter(|it| !left_out.contains(it)).collect();
        calls.order_by_key(|&call| (timings[call].span.0, call));
        let (completed, unknown): (Vec<usize>, Vec<usize>) =
            calls.into_iter().partition(|&call| timings[call].is_completed);
        let slot = |call: usize| {
            let Timing { span: (began_us, ended_us), is_completed, after } = timings[call];
            let mut earlier = std::iter::successors(after, |&it| timings[it].after);
            let after = earlier.find_map(|it| completed.iter().position(|&other| other == it));
            let is_passive = is_completed && self.model.is_passive(&self.calls[call]);
            Slot { call, began_us, ended_us, after, is_passive }
        };
        let mut classes: Vec<Vec<Slot>> = Vec::new();
        for slot in unknown.into_iter().map(slot) {
            let is_alike = |other: &Slot| {
                (other.ended_us, other.after) == (slot.ended_us, slot.after)
                    && self.model.are_alike(&self.calls[other.call], &self.calls[slot.call])
            };
            match classes.iter_mut().find(|class| is_alike(&class[0])) {
                Some(class) => class.push(slot),
                None => classes.push(vec![slot]),
            }
        }
        let ends_us = classes.iter().map(|class| class[0].ended_us);
        let deadlines_us = ends_us.filter(|&at_us| at_us < u64::MAX).collect();
        Plan { completed: completed.iter().copied().map(slot).collect(), classes, deadlines_us }
    }

    /// Adds the points after each completed call that may come next. Returns whether one of them
    /// is as good as any other continuation.
    fn place_completed(
        &mut self,
        plan: &Plan,
        point: &Point,
        entry: usize,
        horizon_us: u64,
        stack: &mut Vec<Point>,
    ) -> bool {
        let (state, height) = (&point.state, stack.len());
        let begun = plan.unplaced(state).take_while(|(_, slot)| slot.began_us <= horizon_us);
        for (position, slot) in begun.filter(|(_, slot)| state.admits(slot)) {
            for &store in &*self.step(state.store, slot.call, 0) {
                let after = state.with(position, store);
                // It gains nothing by waiting, unless it shuts out a call of unknown outcome.
                let passed_us = plan.reached_us(state)..plan.reached_us(&after);
                let is_forced = slot.is_passive
                    && store == state.store
                    && !plan.deadlines_us.iter().any(|at_us| passed_us.contains(at_us));
                if is_forced {
                    stack.truncate(height);
                }
                let last = Some((slot.call, entry));
                stack.push(Point { state: after, used: Rc::clone(&point.used), last });
                if is_forced {
                    return true;
                }
            }
        }
        stack[height..].reverse();
        false
    }

    /// Adds the points after each unknown call that may take effect now, and changes something.
    fn place_unknown(
        &mut self,
        plan: &Plan,
        point: &Point,
        entry: usize,
        horizon_us: u64,
        stack: &mut Vec<Point>,
    ) {
        let Point { state, used, .. } = point;
        let classes = plan.classes.iter().zip(used.iter());
        let taken = classes.clone().filter_map(|(class, &used)| class[..used].last());
        let now_us = taken.map(|slot| slot.began_us).fold(plan.reached_us(state), u64::max);
        for (index, (class, &count)) in classes.enumerate() {
            let Some(slot) = class.get(count) else { continue };
            if slot.began_us > horizon_us || slot.ended_us < now_us || !state.admits(slot) {
                continue;
            }
            let stores = self.step(state.store, slot.call, horizon_us);
            for &store in stores.iter().filter(|&&store| store != state.store) {
                let mut used = used.to_vec();
                used[index] += 1;
                let state = State { store, ..state.clone() };
                stack.push(Point { state, used: used.into(), last: Some((slot.call, entry)) });
            }
        }
    }

    fn step(&mut self, store: usize, call: usize, by_us: u64) -> Rc<[usize]> {
        let Self { model, calls, stores, numbers, steps, .. } = self;
        let by_us = if M::IS_TIMED { by_us } else { 0 };
        let known = steps.entry((store, call, by_us)).or_insert_with(|| {
            let after = model.step(&stores[store], &calls[call], by_us).into_iter();
            let number = |store| {
                *numbers.entry(Rc::new(store)).or_insert_with_key(|store| {
                    stores.push(Rc::clone(store));
                    stores.len() - 1
                })
            };
            after.map(number).collect()
        });
        Rc::clone(known)
    }
}

impl Plan {
    fn unplaced(&self, state: &State) -> impl Iterator<Item = (usize, &Slot)> {
        let slots = self.completed.iter().enumerate().skip(state.next);
        slots.filter(|(position, _)| !state.placed.contains(position))
    }

    /// The earliest end of a call without a place, and its position. What began later is not next.
    fn horizon(&self, state: &State) -> Option<(u64, usize)> {
        let mut slots = self.unplaced(state);
        let mut horizon = slots.next().map(|(position, slot)| (slot.ended_us, position))?;
        for (position, slot) in slots {
            if slot.began_us > horizon.0 {
                break;
            }
            horizon = horizon.min((slot.ended_us, position));
        }
        Some(horizon)
    }

    /// The latest beginning of a completed call that has its place.
    fn reached_us(&self, state: &State) -> u64 {
        let last = state.placed.last().copied().or(state.next.checked_sub(1));
        last.map_or(0, |position| self.completed[position].began_us)
    }
}

impl State {
    /// Whether the call that must precede this one has its place.
    fn admits(&self, slot: &Slot) -> bool {
        slot.after.is_none_or(|position| position < self.next || self.placed.contains(&position))
    }

    /// The state after the completed call at a position.
    fn with(&self, position: usize, store: usize) -> Self {
        let mut after = Self { store, ..self.clone() };
        after.placed.insert(self.placed.partition_point(|&it| it < position), position);
        while after.placed.first() == Some(&after.next) {
            after.placed.remove(0);
            after.next += 1;
        }
        after
    }
}
