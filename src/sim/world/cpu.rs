//! The virtual processor time that shards pay for their work.
//!
//! Each shard has a core of its own. A turn takes effect at once and then occupies that core, so
//! later inputs and timers wait. The control plane, the log and commands that run straight from a
//! connection's buffer are free. So is all work before and after the workload, because the time
//! limits of bootstrap and of the final checks assume fast nodes.

use peerage_core::limits::TURN_INPUTS_MAX;
use peerage_core::wire::peer;

use super::process::Effect;

/// The inputs of a turn that has a cost. This bounds the work whose output leaves too early.
const CHARGED_INPUTS_MAX: usize = 32;

/// The processor time of a shard's work, in microseconds; 0 by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "names end with their unit")]
pub(crate) struct Costs {
    /// For each request or message that it takes.
    pub(crate) input_us: u64,
    /// For each message that it sends to another node, alone or in a bundle.
    pub(crate) message_us: u64,
    /// For each KiB that it sends or stores.
    pub(crate) kib_us: u64,
}

impl Costs {
    /// The most inputs that one turn takes.
    pub(crate) fn inputs_max(self) -> usize {
        if self == Self::default() { TURN_INPUTS_MAX } else { CHARGED_INPUTS_MAX }
    }

    /// The cost of a turn with so many inputs and these effects.
    pub(crate) fn of_turn_us(self, inputs: usize, effects: &[Effect]) -> u64 {
        if self == Self::default() {
            return 0;
        }
        let messages: u64 = effects.iter().map(messages_of).sum();
        let bytes: usize = effects.iter().map(bytes_of).sum();
        inputs as u64 * self.input_us
            + messages * self.message_us
            + bytes as u64 * self.kib_us / 1024
    }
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
