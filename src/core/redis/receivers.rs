//! What PUBLISH returns to a script.
//!
//! Only the shard of a connection knows its subscriptions, and a script cannot wait for other
//! shards. So a run that uses the result of a PUBLISH is dropped, with a fault that names the
//! channels. The coordinator counts their subscribers, and sends the script again with the counts.
//! A script that discards the result runs once.
//!
//! If a run names other channels than the one before, they may be random or come from TIME. The
//! coordinator then fixes both for all further runs. A script that still finds new channels is
//! refused after [`ROUNDS_MAX`] rounds.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::api::transaction::Receivers;
use crate::api::{Fault, Rerun};

/// A script may name other channels in each run. After so many rounds, it is refused.
const ROUNDS_MAX: u8 = 8;
/// The most bytes of channel names that one round counts.
const NAME_BYTES_MAX: usize = 256 * 1024;

/// The counts that one run has, and those that it lacks.
#[derive(Debug, Default)]
pub(super) struct Audience {
    known: Receivers,
    uncounted: BTreeSet<Bytes>,
    name_bytes: usize,
}

impl Audience {
    pub(super) fn new(known: &Receivers) -> Self {
        Self { known: known.clone(), ..Self::default() }
    }

    pub(super) fn count(&mut self, channel: &Bytes) -> i64 {
        if let Some(&count) = self.known.counts.get(channel) {
            return count;
        }
        if self.name_bytes < NAME_BYTES_MAX && self.uncounted.insert(channel.clone()) {
            self.name_bytes += channel.len();
        }
        // A script is more likely to go on, and to show its other channels, if somebody listens.
        1
    }

    /// What TIME returns to the first command, in microseconds, if that is fixed.
    pub(super) fn fixed_time_us(&self) -> Option<u64> {
        self.known.fixed.map(|(time_us, _)| time_us)
    }

    /// Fails if the run has used a count that it did not have.
    pub(super) fn check(&self) -> Result<(), Fault> {
        if self.uncounted.is_empty() {
            return Ok(());
        }
        if self.known.rounds >= ROUNDS_MAX {
            return Err(super::aborted(String::from(
                "the script uses the result of PUBLISH, and its channels keep changing; pass them \
                 in ARGV",
            )));
        }
        Err(Rerun::UncountedSubscribers(self.uncounted.iter().cloned().collect()).into_fault())
    }
}

/// The channels that a run wants counted, if that is why it has ended. Such a fault must not be
/// stored as the result of a request.
pub(crate) fn uncounted(fault: &Fault) -> Option<Vec<Bytes>> {
    let Rerun::UncountedSubscribers(channels) = Rerun::of(fault)? else { return None };
    Some(channels.clone())
}
