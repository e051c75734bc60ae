//! Judges the history of a workload whose values expire by the clocks of the nodes.

use peerage_core::hash::Key;

use crate::machines::Env;
use crate::oracle::clocks::Clocks;
use crate::oracle::order::{self, Model, STATES_MAX};
use crate::trace::reasons::MISJUDGED_EXPIRY;

/// Describes the calls that have no order even by the real clocks. If they have one only by wrong
/// clocks, `key` is excused. `model` gives the model for some clocks.
pub(super) fn judge<'a, M: Model>(
    env: &mut Env,
    clocks: &'a Clocks,
    key: &Key,
    calls: &[M::Call],
    model: impl Fn(&'a Clocks) -> M,
) -> Result<(), String> {
    static RIGHT: Clocks = Clocks::RIGHT;
    let strict = model(&RIGHT);
    if !order::has_order(&strict, calls, STATES_MAX) {
        order::check(&model(clocks), calls)?;
        let from_us = calls.iter().map(|call| strict.timing(call, &[]).span.0).min().unwrap_or(0);
        env.books.excuse(MISJUDGED_EXPIRY, key, clocks.wrong_during(from_us..=env.now_us));
    }
    Ok(())
}
