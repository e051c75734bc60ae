//! Searches for a serial order of calls that respects real time and explains every result. Every
//! oracle that needs such an order uses this search, and supplies only a [`Model`].
//!
//! A call of unknown outcome takes effect once, at any time in its span, or never. `search` finds
//! the order, and `report` describes a history that has none.

mod report;
mod search;

use search::Search;

/// States that one search may visit. A history that needs more counts as a violation.
pub(crate) const STATES_MAX: usize = 2_000_000;

/// The first and the last instant at which a call may take effect, in microseconds.
pub(crate) type Span = (u64, u64);

/// The sequential specification of a store, with whatever it allows beyond one server.
pub(crate) trait Model {
    type Call;
    type Store: Clone + Default + Ord;

    /// Whether [`Model::step`] uses its last argument. If not, more of its results can be reused.
    const IS_TIMED: bool = false;

    /// When a call may take effect, which may depend on the other calls of its history.
    fn timing(&self, call: &Self::Call, history: &[Self::Call]) -> Timing;

    /// The stores after a call that fit its results. One of unknown outcome takes effect by
    /// `by_us`.
    fn step(&self, store: &Self::Store, call: &Self::Call, by_us: u64) -> Vec<Self::Store>;

    /// Whether a completed call wrote nothing, wherever it takes its place.
    fn is_passive(&self, call: &Self::Call) -> bool;

    /// Whether two calls of unknown outcome do the same, so that either can stand for the other.
    fn are_alike(&self, _one: &Self::Call, _other: &Self::Call) -> bool {
        false
    }

    /// Whether two calls may use the same key. A report leaves out unrelated calls.
    fn are_related(&self, _one: &Self::Call, _other: &Self::Call) -> bool {
        true
    }

    /// A call and its results, in one line.
    fn describe(&self, call: &Self::Call) -> String;

    /// The contents of a store in one line, if they are short enough for a report.
    fn describe_store(&self, _store: &Self::Store) -> Option<String> {
        None
    }
}

/// The constraints on the position of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) span: Span,
    /// Whether it is known to have taken effect.
    pub(crate) is_completed: bool,
    /// The index of a completed call that must come first, although the two overlap.
    pub(crate) after: Option<usize>,
}

/// Whether a search of at most so many states finds an order.
pub(crate) fn has_order<M: Model>(model: &M, calls: &[M::Call], states_max: usize) -> bool {
    Search::new(model, calls).run(&[], states_max).is_ok()
}

/// Describes the calls that no order explains, if there are any.
pub(crate) fn check<M: Model>(model: &M, calls: &[M::Call]) -> Result<(), String> {
    let mut search = Search::new(model, calls);
    search.run(&[], STATES_MAX).map_err(|failure| report::describe(&mut search, failure))
}
