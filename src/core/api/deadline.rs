//! A request's deadline: how much time it gets, and how that time is counted.
//!
//! 1. The time starts when a shard gets the request. A timeout that the client chose is taken as it
//!    is. A default grows with the distance between sites and with the size of the request.
//! 2. Every wait uses up that time, whether for a lock, the disk, a queue or another attempt.
//!    Whoever holds a request keeps its [`Deadline`], and passes on only what is left. Nodes share
//!    no monotonic clock, so a message carries the remaining milliseconds.
//! 3. A stage may end earlier, to leave time for a fallback or for its refusal to return.
//! 4. Four kinds of work get more time: [each round](Deadline::for_next_round) of a transaction
//!    across partitions, a [large script, listing or read](Deadline::for_large_script),
//!    [each page](Deadline::for_next_page) of a split collection, and a strict read that must
//!    delete an expired value, which gets the default time of a write.
//! 5. A flush has no deadline as a whole. Each of its cuts, scans and deletes has one.
//! 6. A default timeout does not run out while a cut waits for a flush that makes progress. A
//!    strict write that waits for the transaction of a cut has up to four seconds in all.
//!
//! When to ask another replica within this time is decided in `shard/calls/patience.rs`.

use super::size::Size;
use super::{Op, Request};
use crate::limits::{
    DISTANT_TIMEOUT_MS_MAX, LARGE_SCRIPT_TIMEOUT_MS, PAGE_READ_TIMEOUT_MS, PRE_READ_TIMEOUT_MS,
    READ_TIMEOUT_MS, SCAN_TIMEOUT_MS, SEARCH_TIMEOUT_MS, WRITE_TIMEOUT_MS,
};
use crate::time::Mono;

/// The round trips that a default timeout allows. A delete through the log alone takes up to six.
const TIMEOUT_ROUND_TRIPS: u64 = 10;

/// The instant by which a request, or one of its stages, must be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline(Mono);

impl Deadline {
    pub(crate) const NEVER: Self = Self(Mono(u64::MAX));

    /// The deadline of a request that had `left_ms` at `start`.
    #[inline]
    pub(crate) fn after(start: Mono, left_ms: impl Into<u64>) -> Self {
        Self(start.plus_ms(left_ms.into()))
    }

    /// The instant, for a timer.
    #[inline]
    pub(crate) fn at(self) -> Mono {
        self.0
    }

    /// When an operation must wake up, if it has this other timer too.
    #[inline]
    pub(crate) fn wake(self, timer: Option<Mono>) -> Mono {
        timer.map_or(self.0, |at| at.min(self.0))
    }

    /// Whether the time is up. The instant itself is too late.
    #[inline]
    pub(crate) fn has_passed(self, now: Mono) -> bool {
        self.0 <= now
    }

    /// Whether the time is up `ms` from now.
    #[inline]
    pub(crate) fn is_within(self, now: Mono, ms: u64) -> bool {
        self.has_passed(now.plus_ms(ms))
    }

    /// Whether a call has used less than half of the time that was left when it was `sent`. The
    /// second half is kept for another node.
    pub(crate) fn is_in_first_half(self, sent: Mono, now: Mono) -> bool {
        now.ms_since(sent) < self.0.ms_since(now)
    }

    /// The remaining time, rounded down, for work that must not outlast this deadline.
    #[inline]
    pub(crate) fn left_ms(self, now: Mono) -> u32 {
        u32::try_from(self.0.ms_since(now)).unwrap_or(u32::MAX)
    }

    /// The remaining time, rounded up, for work that must not give up before this deadline.
    #[inline]
    pub(crate) fn left_ms_ceil(self, now: Mono) -> u32 {
        let left_us = self.0.0.saturating_sub(now.0);
        u32::try_from(left_us.div_ceil(1_000)).unwrap_or(u32::MAX)
    }

    /// The deadline of a round that begins now. A default timeout applies to each round again, plus
    /// `extra_ms`; a chosen one covers all rounds together.
    pub(crate) fn for_next_round(self, request: &Request, now: Mono, extra_ms: u64) -> Self {
        if request.is_timeout_chosen {
            self
        } else {
            Self::after(now, u64::from(request.left_ms) + extra_ms)
        }
    }

    /// The deadline of a script that has turned out to be large, even if its client chose one.
    pub(crate) fn for_large_script(self) -> Self {
        Self::after(self.0, LARGE_SCRIPT_TIMEOUT_MS)
    }

    /// The deadline of a read that goes on to another page, even if its client chose one.
    pub(crate) fn for_next_page(self, now: Mono) -> Self {
        self.max(Self::after(now, PAGE_READ_TIMEOUT_MS))
    }
}

/// The default timeout of a small request within one site.
#[inline]
pub(super) fn default_timeout_ms(op: &Op) -> u32 {
    // Messages may have to wait for a silent sequencer, and then for the next one.
    if op.is_write() || super::Broadcast::of(op).is_some_and(super::Broadcast::has_messages) {
        WRITE_TIMEOUT_MS
    } else if matches!(op, Op::Search(_)) {
        SEARCH_TIMEOUT_MS
    } else if matches!(op, Op::Scan(_) | Op::Count { .. }) {
        SCAN_TIMEOUT_MS
    } else {
        READ_TIMEOUT_MS
    }
}

/// Whether the timeout of a new request is a default that grows with the distance between sites.
fn is_default_timeout(ms: u32) -> bool {
    ms == READ_TIMEOUT_MS || ms == WRITE_TIMEOUT_MS
}

/// What a default timeout grows to if the longest round trip takes `round_trip_ms`.
#[inline]
pub(crate) fn distant_timeout_ms(default_ms: u32, round_trip_ms: u64) -> u32 {
    if !is_default_timeout(default_ms) {
        return default_ms;
    }
    let distance_ms = u32::try_from(TIMEOUT_ROUND_TRIPS * round_trip_ms).unwrap_or(u32::MAX);
    default_ms.max(distance_ms.min(DISTANT_TIMEOUT_MS_MAX))
}

impl Request {
    /// The time that a client's new request gets if the longest round trip takes `round_trip_ms`.
    #[inline]
    pub(crate) fn initial_timeout_ms(&self, round_trip_ms: u64) -> u32 {
        if self.is_timeout_chosen {
            return self.left_ms;
        }
        distant_timeout_ms(self.left_ms, round_trip_ms)
            .saturating_add(Size::of(&self.op).extra_ms())
    }

    /// How long a best-effort pre-read waits for a majority. A write that cannot be acknowledged
    /// without one gains nothing by giving up early.
    pub(crate) fn pre_read_ms(&self, needs_majority: bool) -> u32 {
        if needs_majority {
            self.left_ms
        } else {
            self.left_ms.div_ceil(2).min(PRE_READ_TIMEOUT_MS)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Expiry, WriteContext};
    use crate::hash::Key;

    const START: Mono = Mono(7);

    fn put(bytes: usize, chosen_ms: Option<u32>) -> Request {
        let (key, value) = (Key::plain("k"), vec![0_u8; bytes].into());
        let mut request = Request::new(Op::Put {
            key,
            value,
            context: WriteContext::Known,
            expiry: Expiry::Never,
        });
        request.set_timeout(chosen_ms, WRITE_TIMEOUT_MS);
        request
    }

    #[test]
    fn a_deadline_agrees_with_a_countdown_at_every_microsecond() {
        let deadline = Deadline::after(START, 3_u32);
        for waited_us in 0..4_000_u32 {
            let (now, left_us) =
                (Mono(START.0 + u64::from(waited_us)), 3_000_u32.saturating_sub(waited_us));
            assert_eq!(deadline.has_passed(now), left_us == 0);
            assert_eq!(deadline.is_within(now, 1), left_us <= 1_000);
            assert_eq!(deadline.left_ms(now), left_us / 1_000);
            assert_eq!(deadline.left_ms_ceil(now), left_us.div_ceil(1_000));
            assert!(Deadline::after(now, deadline.left_ms_ceil(now)) >= deadline);
            assert!(left_us == 0 || Deadline::after(now, deadline.left_ms(now)) <= deadline);
        }
        assert_eq!(Deadline::NEVER.left_ms(START), u32::MAX);
    }

    #[test]
    fn only_a_default_timeout_grows_with_the_distance() {
        let get = Request::new(Op::Get { key: Key::plain("k") });
        let requests = [get, put(1, None), put(1, Some(500)), put(1, Some(2_000))];
        let timeouts = |ms| requests.each_ref().map(|request| request.initial_timeout_ms(ms));
        assert_eq!(timeouts(100), [1_000, 2_000, 500, 2_000]);
        assert_eq!(timeouts(150), [1_500, 2_000, 500, 2_000]);
        assert_eq!(timeouts(625), [3_500, 3_500, 500, 2_000]);
    }

    #[test]
    fn only_a_default_timeout_grows_with_the_size() {
        let bytes = 3_000 * 1_024;
        assert_eq!(put(bytes, None).initial_timeout_ms(0), 5_000);
        assert_eq!(put(bytes, None).initial_timeout_ms(300), 6_000);
        assert_eq!(put(bytes, Some(2_000)).initial_timeout_ms(300), 2_000);
    }

    #[test]
    fn only_a_default_timeout_begins_again_with_each_round() {
        let (deadline, now) = (Deadline::after(START, WRITE_TIMEOUT_MS), START.plus_ms(1_500));
        let left_ms = |chosen_ms| deadline.for_next_round(&put(1, chosen_ms), now, 40).left_ms(now);
        assert_eq!([None, Some(WRITE_TIMEOUT_MS)].map(left_ms), [2_040, 500]);
    }

    #[test]
    fn a_further_page_never_shortens_a_deadline() {
        let left_ms = |ms: u32| Deadline::after(START, ms).for_next_page(START).left_ms(START);
        assert_eq!(left_ms(1), PAGE_READ_TIMEOUT_MS);
        assert_eq!(left_ms(2 * PAGE_READ_TIMEOUT_MS), 2 * PAGE_READ_TIMEOUT_MS);
    }

    #[test]
    fn a_stage_with_a_fallback_leaves_it_half_of_the_time() {
        let deadline = Deadline::after(START, 100_u32);
        assert!(deadline.is_in_first_half(START, START.plus_ms(49)));
        assert!(!deadline.is_in_first_half(START, START.plus_ms(50)));
        assert_eq!(put(1, Some(100)).pre_read_ms(false), 50);
        assert_eq!(put(1, None).pre_read_ms(false), PRE_READ_TIMEOUT_MS);
        assert_eq!(put(1, None).pre_read_ms(true), WRITE_TIMEOUT_MS);
    }
}
