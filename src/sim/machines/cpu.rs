//! The virtual processor time that shards pay for their work.
//!
//! Each shard has a core of its own. A turn takes effect at once and then occupies that core, so
//! later inputs and timers wait. The control plane, the log and commands that run straight from a
//! connection's buffer are free. So is all work before and after the workload, because the time
//! limits of bootstrap and of the final checks assume fast nodes.

use peerage_core::limits::TURN_INPUTS_MAX;
use peerage_core::wire::peer;

use super::process::Effect;
use crate::scenario::hardware::Costs;

/// The inputs of a turn that has a cost. This bounds the work whose output leaves too early.
const CHARGED_INPUTS_MAX: usize = 32;

/// The most inputs that one turn takes.
pub(crate) fn inputs_max(costs: Costs) -> usize {
    if costs == Costs::default() { TURN_INPUTS_MAX } else { CHARGED_INPUTS_MAX }
}

/// The cost of a turn with so many inputs and these effects.
pub(crate) fn turn_us(costs: Costs, inputs: usize, effects: &[Effect]) -> u64 {
    if costs == Costs::default() {
        return 0;
    }
    let messages: u64 = effects.iter().map(messages_of).sum();
    let bytes: usize = effects.iter().map(bytes_of).sum();
    inputs as u64 * costs.input_us
        + messages * costs.message_us
        + bytes as u64 * costs.kib_us / 1024
}

fn messages_of(effect: &Effect) -> u64 {
    let Effect::Send(_, frame) = effect else { return 0 };
    peer::bundle_len(frame).map_or(1, u64::from)
}

fn bytes_of(effect: &Effect) -> usize {
    if let Effect::Send(_, bytes) | Effect::Answer(_, bytes) = effect {
        bytes.len()
    } else if let Effect::Put(_, _, batch) = effect {
        let entries = batch.records.iter().flat_map(|record| &record.object.entries);
        entries.map(|entry| entry.payload.len()).sum()
    } else {
        0
    }
}
