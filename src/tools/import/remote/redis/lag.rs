//! The lag of `--follow`: how long ago a primary was first seen beyond the offset that is stored.
//!
//! The offsets are polled on connections of their own, so the lag also counts changes that have not
//! arrived yet, and keeps growing while the copying thread is held up.

use std::collections::VecDeque;
use std::time::Duration;

use super::changes::{Changes, State};
use super::replica::Context;
use super::server::Server;
use crate::tools::host::Progress;
use crate::tools::text::counted;

/// How often an offset is polled, and the lag shown.
const PERIOD: Duration = Duration::from_millis(100);
/// Most samples of one primary: about two hours of them.
const SAMPLES_MAX: usize = 65_536;

/// The offsets of a primary that are not stored yet, each with the time at which it was first seen.
#[derive(Debug, Default)]
pub(super) struct Samples(VecDeque<(u64, Duration)>);

impl Samples {
    fn add(&mut self, offset: u64, now: Duration) {
        let is_full = self.0.len() == SAMPLES_MAX;
        match self.0.back_mut() {
            Some((last, _)) if is_full || *last == offset => *last = offset,
            Some(_) | None => self.0.push_back((offset, now)),
        }
    }

    /// Since when, and by how many bytes, the primary is ahead of this offset.
    fn ahead_of(&mut self, stored: u64) -> Option<(Duration, u64)> {
        self.0.drain(..self.0.partition_point(|&(offset, _)| offset <= stored));
        Some((self.0.front()?.1, self.0.back()?.0.saturating_sub(stored)))
    }
}

/// Polls the offset of a primary until the import ends. The other connections report its failures.
pub(super) fn poll(mut server: Server, context: Context<'_>) {
    let Context { primary, changes, progress, .. } = context;
    while !changes.lock().is_over {
        match server.offset() {
            Ok(offset) => {
                changes.lock().samples.entry(primary).or_default().add(offset, progress.elapsed());
            }
            Err(_) => drop(server.reconnect()),
        }
        progress.clock.pause(PERIOD);
    }
}

/// Shows the lag until the import ends.
pub(super) fn report(changes: &Changes, progress: &Progress) {
    while !changes.lock().is_over {
        let status = status(&mut changes.lock(), progress.elapsed());
        progress.set_status(status);
        progress.advance(0, 0);
        progress.clock.pause(PERIOD);
    }
}

fn status(state: &mut State, now: Duration) -> String {
    let (mut since, mut bytes) = (state.storing.0.or(state.waiting.since).unwrap_or(now), 0);
    for (primary, samples) in &mut state.samples {
        let stored = state.stored.get(primary).or(state.started.get(primary));
        if let Some((at, more)) = stored.and_then(|&offset| samples.ahead_of(offset)) {
            (since, bytes) = (since.min(at), more.saturating_add(bytes));
        }
    }
    format!(
        "lag {:.2} s, {} waiting, {} behind",
        now.saturating_sub(since).as_secs_f64(),
        counted(state.storing.1 + state.waiting.key_count(), "changed key"),
        counted(bytes, "byte")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_counts_changes_that_have_not_arrived() {
        let mut state = State::default();
        for (offset, second) in [(100, 1), (150, 2), (150, 3), (400, 7)] {
            state.samples.entry(0).or_default().add(offset, Duration::from_secs(second));
        }
        for (stored, lag, bytes) in [(100, 8, 300), (150, 3, 250), (400, 0, 0)] {
            state.stored.insert(0, stored);
            let expected = format!("lag {lag}.00 s, 0 changed keys waiting, {bytes} bytes behind");
            assert_eq!(status(&mut state, Duration::from_secs(10)), expected);
        }
    }
}
