//! Client timeouts: first request, authentication, partial request and unread replies.
//!
//! There are no per-connection timers. The reaper samples each connection a few times a second and
//! passes in its activity. Progress extends a timeout, so a large value can arrive over a slow
//! link, but a trickle of bytes cannot hold a connection open. A connection that is idle between
//! requests never times out, nor by default does one that has sent nothing and owes no token.

use peerage_core::config::Config;
use peerage_core::limits::{PRESSURE_STALL_MS, SLOW_BYTES_PER_MS};
use peerage_core::time::Mono;

/// A client that reads so many bytes within `PRESSURE_STALL_MS` is not stalled.
const READING_BYTES: u64 = 512 * 1024;

/// The client timeouts, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// From connecting until the first request starts.
    first_request: u64,
    /// From connecting until authentication, if a token is required.
    auth: u64,
    /// From the first byte of a request to its last.
    request: u64,
    /// For reading pending replies.
    unread: u64,
}

/// A snapshot of a connection's activity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Activity {
    /// The client is authenticated, or does not need to be.
    pub(crate) is_authenticated: bool,
    /// Complete requests received.
    pub(crate) calls: u64,
    /// Part of a request has arrived, and the rest is awaited.
    pub(crate) is_partial: bool,
    /// Total bytes received.
    pub(crate) received_bytes: u64,
    /// Replies are waiting to be sent.
    pub(crate) is_unread: bool,
    /// Total bytes accepted by the kernel for sending.
    pub(crate) sent_bytes: u64,
}

/// The timeout that a connection exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// No first request arrived.
    FirstRequest,
    /// The client did not authenticate.
    Token,
    /// A partial request was not completed.
    Request,
    /// The client did not read its replies.
    Answers,
}

/// A connection's timeout state between sweeps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeoutState {
    opened: Mono,
    calls: u64,
    /// When the current partial request was first seen.
    partial: Option<Since>,
    /// When unread replies were first seen.
    unread: Option<Since>,
    /// Like `unread`, but restarted whenever the client has read `READING_BYTES`.
    reading: Option<Since>,
}

#[derive(Clone, Copy, Debug)]
struct Since {
    at: Mono,
    /// The byte counter for that direction at that time.
    bytes: u64,
}

impl Timeouts {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            first_request: if config.first_request_ms == 0 {
                u64::MAX
            } else {
                config.first_request_ms
            },
            auth: config.auth_ms,
            request: config.request_ms,
            unread: config.unread_ms,
        }
    }
}

impl Overdue {
    /// The error message for the client, if it can be sent.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::FirstRequest => "timed out waiting for the first request; reconnect",
            Self::Token => "timed out waiting for authentication; reconnect and send AUTH first",
            Self::Request => "timed out waiting for the rest of the request; nothing was applied",
            Self::Answers => "timed out waiting for the client to read its replies",
        }
    }
}

impl TimeoutState {
    /// The state of a connection opened at `now`.
    pub(crate) fn new(now: Mono) -> Self {
        Self { opened: now, calls: 0, partial: None, unread: None, reading: None }
    }

    /// Updates the state from a sample, and returns the timeout that was exceeded, if any.
    pub(crate) fn check_timeouts(
        &mut self,
        now: Mono,
        activity: Activity,
        timeouts: Timeouts,
    ) -> Option<Overdue> {
        let is_same = self.calls == activity.calls;
        self.calls = activity.calls;
        let kept = self.partial.filter(|_| is_same);
        self.partial = activity
            .is_partial
            .then(|| kept.unwrap_or(Since { at: now, bytes: activity.received_bytes }));
        self.unread = activity
            .is_unread
            .then(|| self.unread.unwrap_or(Since { at: now, bytes: activity.sent_bytes }));
        let bytes = activity.sent_bytes;
        let kept = self.reading.filter(|since| bytes < since.bytes + READING_BYTES);
        self.reading = activity.is_unread.then(|| kept.unwrap_or(Since { at: now, bytes }));
        let age_ms = now.ms_since(self.opened);
        let is_overdue = |since: Option<Since>, bytes: u64, allowed_ms: u64| {
            since.is_some_and(|since| {
                let moved = bytes.saturating_sub(since.bytes);
                let more_ms = moved / SLOW_BYTES_PER_MS;
                now.ms_since(since.at) > allowed_ms.saturating_add(more_ms)
            })
        };
        if !activity.is_authenticated && age_ms > timeouts.auth {
            Some(Overdue::Token)
        } else if activity.calls == 0 && !activity.is_partial && age_ms > timeouts.first_request {
            Some(Overdue::FirstRequest)
        } else if is_overdue(self.partial, activity.received_bytes, timeouts.request) {
            Some(Overdue::Request)
        } else if is_overdue(self.unread, activity.sent_bytes, timeouts.unread) {
            Some(Overdue::Answers)
        } else {
            None
        }
    }

    /// Whether the connection has been stalled long enough to be closed under memory pressure.
    pub(crate) fn is_stalled(&self, now: Mono) -> bool {
        [self.partial, self.reading]
            .into_iter()
            .flatten()
            .any(|since| now.ms_since(since.at) >= PRESSURE_STALL_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: Timeouts =
        Timeouts { first_request: 500, auth: 300, request: 1_000, unread: 2_000 };
    const QUIET: Activity = Activity {
        is_authenticated: true,
        calls: 1,
        is_partial: false,
        received_bytes: 10,
        is_unread: false,
        sent_bytes: 10,
    };

    /// When a connection times out if it is sampled every 100 ms for a minute.
    fn overdue_at(activity: impl Fn(u64) -> Activity) -> Option<(u64, Overdue)> {
        let mut watch = TimeoutState::new(Mono(0));
        (0..600).map(|look| look * 100).find_map(|ms| {
            watch
                .check_timeouts(Mono(0).plus_ms(ms), activity(ms), TIMEOUTS)
                .map(|overdue| (ms, overdue))
        })
    }

    #[test]
    fn an_unused_connection_is_closed_after_the_chosen_time() {
        let first_request_ms = 60_000;
        let timeouts = Timeouts::of(&Config { first_request_ms, ..Config::default() });
        let (unused, mut state) =
            (Activity { calls: 0, received_bytes: 0, ..QUIET }, TimeoutState::new(Mono(0)));
        assert!(state.check_timeouts(Mono(0).plus_ms(59_000), unused, timeouts).is_none());
        assert!(state.check_timeouts(Mono(0).plus_ms(61_000), unused, timeouts).is_some());
    }

    #[test]
    fn an_idle_connection_stays_open() {
        assert_eq!(overdue_at(|_| QUIET), None);
        let (defaults, day) = (Timeouts::of(&Config::default()), Mono(0).plus_ms(86_400_000));
        for (is_authenticated, overdue) in [(true, None), (false, Some(Overdue::Token))] {
            let unused = Activity { is_authenticated, calls: 0, received_bytes: 0, ..QUIET };
            assert_eq!(TimeoutState::new(Mono(0)).check_timeouts(day, unused, defaults), overdue);
        }
    }

    #[test]
    fn the_first_request_and_authentication_time_out() {
        let silent = Activity { calls: 0, received_bytes: 0, sent_bytes: 0, ..QUIET };
        assert_eq!(overdue_at(|_| silent), Some((600, Overdue::FirstRequest)));
        // An unauthenticated client times out no matter what it sends.
        let unauthenticated = |ms| Activity { is_authenticated: false, calls: ms, ..QUIET };
        assert_eq!(overdue_at(unauthenticated), Some((400, Overdue::Token)));
    }

    #[test]
    fn a_request_below_the_minimum_rate_times_out_and_a_faster_one_does_not() {
        let partial = |rate: u64| {
            move |ms: u64| Activity {
                is_partial: true,
                received_bytes: ms * rate,
                calls: 0,
                ..QUIET
            }
        };
        assert_eq!(overdue_at(partial(0)), Some((1_100, Overdue::Request)));
        let (at, overdue) = overdue_at(partial(SLOW_BYTES_PER_MS / 2)).unwrap();
        assert_eq!(overdue, Overdue::Request);
        assert!((2_000..2_300).contains(&at), "{at}");
        assert_eq!(overdue_at(partial(SLOW_BYTES_PER_MS)), None);
        // Back-to-back requests, each sampled while it is partial.
        let busy = |ms| Activity { is_partial: true, calls: ms / 900, ..QUIET };
        assert_eq!(overdue_at(busy), None);
    }

    #[test]
    fn answers_that_stay_unread_end_the_connection() {
        let unread = |rate: u64| {
            move |ms: u64| Activity { is_unread: true, sent_bytes: ms * rate, calls: ms, ..QUIET }
        };
        assert_eq!(overdue_at(unread(0)), Some((2_100, Overdue::Answers)));
        assert!(overdue_at(unread(1)).is_some_and(|(at, _)| at < 3_000));
        assert_eq!(overdue_at(unread(SLOW_BYTES_PER_MS)), None);
        // The client drains its replies periodically, which restarts the timeout.
        let slow = |ms| Activity { is_unread: ms % 1_500 != 0, calls: ms, ..QUIET };
        assert_eq!(overdue_at(slow), None);
    }

    #[test]
    fn a_client_that_keeps_reading_a_long_reply_is_not_stalled() {
        for (bytes_per_ms, is_stalled) in [(1_024, false), (SLOW_BYTES_PER_MS, true)] {
            let mut watch = TimeoutState::new(Mono(0));
            for ms in (0..=5_000).step_by(250) {
                let activity = Activity { is_unread: true, sent_bytes: ms * bytes_per_ms, ..QUIET };
                watch.check_timeouts(Mono(0).plus_ms(ms), activity, TIMEOUTS);
            }
            assert_eq!(watch.is_stalled(Mono(0).plus_ms(5_000)), is_stalled);
        }
    }

    #[test]
    fn under_memory_pressure_one_second_counts_as_stalled() {
        let mut watch = TimeoutState::new(Mono(0));
        let partial = Activity { is_partial: true, ..QUIET };
        watch.check_timeouts(Mono(0), partial, TIMEOUTS);
        assert!(!watch.is_stalled(Mono(0).plus_ms(PRESSURE_STALL_MS - 1)));
        assert!(watch.is_stalled(Mono(0).plus_ms(PRESSURE_STALL_MS)));
        watch.check_timeouts(
            Mono(0).plus_ms(PRESSURE_STALL_MS),
            Activity { calls: 2, ..partial },
            TIMEOUTS,
        );
        assert!(!watch.is_stalled(Mono(0).plus_ms(PRESSURE_STALL_MS)));
    }
}
