//! Client source addresses, and rate limiting of failed authentication per address.
//!
//! An IPv6 host owns a whole /64, so its addresses count as one. Stale entries are dropped, so the
//! table holds no more entries than there were failures within a minute.
//!
//! Only guesses count. A token that the node has refused before, or has revoked, tells its sender
//! nothing new, so a forgotten client can repeat it without locking out its neighbours.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use peerage_core::limits::{AUTH_FAILURES_MAX, AUTH_FAILURES_MS};
use peerage_core::time::Mono;

use crate::data_dir::token_history::TokenHistory;

/// A source address: an IPv4 address or an IPv6 /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin(pub(crate) IpAddr);

/// The maximum number of origins tracked; beyond it the oldest is evicted.
const ORIGINS_MAX: usize = 10_000;
/// The maximum number of wrong tokens remembered; beyond it the oldest counts as a guess again.
const WRONG_TOKENS_MAX: usize = 10_000;

/// Failed authentication attempts by origin.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    by_origin: Mutex<BTreeMap<Origin, Failed>>,
    /// The size of `by_origin`, so that the lock is skipped when there are no failures.
    origins: AtomicUsize,
    wrong_tokens: Mutex<WrongTokens>,
    pub(crate) history: TokenHistory,
}

/// The digests of the tokens that are known to be wrong.
#[derive(Debug, Default)]
struct WrongTokens {
    digests: BTreeSet<[u8; 32]>,
    oldest_first: VecDeque<[u8; 32]>,
}

#[derive(Clone, Copy, Debug)]
struct Failed {
    count: u32,
    /// When the first failure happened, or the lockout began.
    since: Mono,
}

impl Origin {
    /// The origin that an address belongs to.
    pub(crate) fn of(addr: IpAddr) -> Self {
        Self(match addr.to_canonical() {
            IpAddr::V6(addr) => {
                let network = addr.to_bits() >> 64 << 64;
                IpAddr::V6(Ipv6Addr::from_bits(network))
            }
            addr @ IpAddr::V4(_) => addr,
        })
    }

    pub(crate) fn is_loopback(self) -> bool {
        // Only the /64 prefix is kept, so `::1` has become `::`; no other host uses that prefix.
        self.0.is_loopback() || self.0 == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
    }
}

impl Failures {
    pub(crate) fn new(history: TokenHistory) -> Self {
        Self { history, ..Self::default() }
    }

    /// The origin's remaining authentication lockout in milliseconds; `None` if there is none.
    pub(crate) fn denied_ms(&self, origin: Origin, now: Mono) -> Option<u64> {
        if self.origins.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let by_origin = self.by_origin.lock().unwrap_or_else(PoisonError::into_inner);
        let failed = by_origin.get(&origin)?;
        let passed_ms = now.ms_since(failed.since);
        (failed.count >= AUTH_FAILURES_MAX && passed_ms < AUTH_FAILURES_MS)
            .then(|| AUTH_FAILURES_MS - passed_ms)
    }

    /// Records that an origin has sent the wrong tokens with these digests.
    pub(crate) fn add_tokens(&self, origin: Origin, digests: &[[u8; 32]], now: Mono) {
        let is_guess = |digest: &[u8; 32]| self.remember(*digest) && !self.history.contains(digest);
        let guesses: u32 = digests.iter().map(|digest| u32::from(is_guess(digest))).sum();
        if guesses > 0 {
            self.add(origin, guesses, now);
        }
    }

    /// Remembers a token as wrong, and returns whether that is new.
    fn remember(&self, digest: [u8; 32]) -> bool {
        let mut known = self.wrong_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = known.digests.insert(digest);
        known.oldest_first.extend(is_new.then_some(digest));
        if known.digests.len() > WRONG_TOKENS_MAX
            && let Some(oldest) = known.oldest_first.pop_front()
        {
            known.digests.remove(&oldest);
        }
        is_new
    }

    /// Records `count` guesses from an origin.
    fn add(&self, origin: Origin, count: u32, now: Mono) {
        let mut by_origin = self.by_origin.lock().unwrap_or_else(PoisonError::into_inner);
        by_origin.retain(|_, failed| now.ms_since(failed.since) < AUTH_FAILURES_MS);
        if by_origin.len() >= ORIGINS_MAX && !by_origin.contains_key(&origin) {
            let oldest = by_origin.iter().min_by_key(|(_, failed)| failed.since);
            let oldest = oldest.map(|(&oldest, _)| oldest);
            oldest.and_then(|oldest| by_origin.remove(&oldest));
        }
        let failed = by_origin.entry(origin).or_insert(Failed { count: 0, since: now });
        let before = failed.count;
        failed.count = failed.count.saturating_add(count);
        if before < AUTH_FAILURES_MAX && failed.count >= AUTH_FAILURES_MAX {
            tracing::warn!(addr = %origin.0, "too many failed AUTH attempts; refusing AUTH for a \
                                              minute");
            // The lockout starts at the last failure.
            failed.since = now;
        }
        self.origins.store(by_origin.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(text: &str) -> Origin {
        Origin::of(text.parse().unwrap())
    }

    fn at(ms: u64) -> Mono {
        Mono(0).plus_ms(ms)
    }

    #[test]
    fn the_addresses_of_one_host_count_as_one() {
        assert_eq!(origin("2001:db8::1"), origin("2001:db8::ffff"));
        assert_ne!(origin("2001:db8::1"), origin("2001:db8:0:1::1"));
        assert_eq!(origin("::ffff:10.0.0.1"), origin("10.0.0.1"));
        assert_ne!(origin("10.0.0.1"), origin("10.0.0.2"));
        for text in ["127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1"] {
            assert!(origin(text).is_loopback(), "{text}");
        }
        assert!(!origin("2001:db8::1").is_loopback());
        assert!(!origin("10.0.0.1").is_loopback());
    }

    #[test]
    fn five_wrong_tokens_in_a_minute_lock_an_address_out_for_a_minute() {
        let failures = Failures::default();
        let (bad, good) = (origin("10.0.0.1"), origin("10.0.0.2"));
        assert_eq!(failures.denied_ms(bad, at(0)), None);
        for second in 0..4 {
            failures.add(bad, 1, at(second * 1_000));
        }
        assert_eq!(failures.denied_ms(bad, at(4_000)), None);
        failures.add(bad, 1, at(5_000));
        assert_eq!(failures.denied_ms(bad, at(6_000)), Some(AUTH_FAILURES_MS - 1_000));
        assert_eq!(failures.denied_ms(good, at(6_000)), None);
        assert_eq!(failures.denied_ms(bad, at(5_000 + AUTH_FAILURES_MS)), None);
        failures.add(bad, 1, at(5_000 + AUTH_FAILURES_MS));
        assert_eq!(failures.denied_ms(bad, at(6_000 + AUTH_FAILURES_MS)), None);
    }

    #[test]
    fn a_wrong_token_counts_once_until_many_others_have_displaced_it() {
        let (failures, host) = (Failures::default(), origin("10.0.0.1"));
        let token = |number: usize| peerage_core::hash::digest(&number.to_le_bytes());
        for _ in 0..10 {
            failures.add_tokens(host, &[0, 1, 2, 3].map(token), at(0));
        }
        assert_eq!(failures.denied_ms(host, at(0)), None);
        failures.add_tokens(host, &[token(4)], at(0));
        assert_eq!(failures.denied_ms(host, at(0)), Some(AUTH_FAILURES_MS));
        assert!((5..=WRONG_TOKENS_MAX).all(|number| failures.remember(token(number))));
        assert_eq!([1, 0].map(|number| failures.remember(token(number))), [false, true]);
    }

    #[test]
    fn infrequent_wrong_tokens_cause_no_lockout() {
        let failures = Failures::default();
        for minute in 0..20 {
            failures.add(origin("10.0.0.1"), 1, at(minute * AUTH_FAILURES_MS));
            assert_eq!(failures.denied_ms(origin("10.0.0.1"), at(minute * AUTH_FAILURES_MS)), None);
        }
    }

    #[test]
    fn a_flood_of_addresses_takes_no_more_memory() {
        let failures = Failures::default();
        for number in 0..u32::try_from(ORIGINS_MAX).unwrap() + 50 {
            let addr = IpAddr::V4(std::net::Ipv4Addr::from_bits(number));
            failures.add(Origin::of(addr), 1, at(u64::from(number)));
        }
        assert_eq!(failures.origins.load(Ordering::Relaxed), ORIGINS_MAX);
    }
}
