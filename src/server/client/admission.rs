//! Admission control for client connections: a total limit, a per-address limit, and a few
//! connections reserved for loopback.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use peerage_core::config::Config;
use peerage_core::limits::{CONNECTIONS_PER_ADDRESS_MAX, CONNECTIONS_RESERVED};

use super::per_address::Origin;
use crate::os::fd_limit;

/// The connection limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The total limit, excluding the loopback reserve.
    pub(crate) connections_max: usize,
    /// The per-address limit; `None` = the default, which exempts loopback.
    pub(crate) per_address_max: Option<usize>,
}

/// The permit for one connection. It must be returned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Permit {
    /// The client's address.
    pub(crate) origin: Origin,
    /// Whether it comes from the loopback reserve.
    is_reserved: bool,
}

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The total limit is reached.
    Full,
    /// The per-address limit is reached.
    Address,
}

/// The client connections of a node; shutdown waits until there are none.
#[derive(Debug)]
pub(crate) struct Admission {
    bounds: Bounds,
    taken: Mutex<Taken>,
    empty: Condvar,
}

#[derive(Debug, Default)]
struct Taken {
    count: usize,
    /// How many of `count` use the reserve.
    reserved: usize,
    by_origin: BTreeMap<Origin, usize>,
}

impl Bounds {
    /// The configured limits, capped by the file descriptors that `http_connections` leave.
    pub(crate) fn of(config: &Config, shards: u16, http_connections: usize) -> Self {
        let shares = fd_limit::shares();
        let left = shares.clients(shards).unwrap_or(0).saturating_sub(http_connections);
        let connections_max = config.connections_max.min(left);
        if connections_max < config.connections_max {
            tracing::warn!(
                "the limit of {} open files allows {connections_max} clients instead of {}",
                shares.limit,
                config.connections_max
            );
        }
        Self { connections_max, per_address_max: config.connections_per_address_max }
    }

    fn of_address(&self, origin: Origin) -> usize {
        match self.per_address_max {
            Some(max) => max,
            None if origin.is_loopback() => usize::MAX,
            None => CONNECTIONS_PER_ADDRESS_MAX,
        }
    }
}

impl Admission {
    pub(crate) fn new(bounds: Bounds) -> Self {
        Self { bounds, taken: Mutex::default(), empty: Condvar::new() }
    }

    /// Admits a connection if the limits allow it.
    pub(crate) fn enter(&self, origin: Origin) -> Result<Permit, Rejection> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let held = taken.by_origin.get(&origin).copied().unwrap_or(0);
        let refused = if taken.count - taken.reserved >= self.bounds.connections_max {
            Some(Rejection::Full)
        } else if held >= self.bounds.of_address(origin) {
            Some(Rejection::Address)
        } else {
            None
        };
        let may_use_reserve = origin.is_loopback() && taken.reserved < CONNECTIONS_RESERVED;
        if let Some(reason) = refused
            && !may_use_reserve
        {
            return Err(reason);
        }
        let is_reserved = refused.is_some();
        taken.count += 1;
        taken.reserved += usize::from(is_reserved);
        *taken.by_origin.entry(origin).or_default() += 1;
        Ok(Permit { origin, is_reserved })
    }

    /// Returns a permit.
    pub(crate) fn leave(&self, permit: Permit) {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        taken.count -= 1;
        taken.reserved -= usize::from(permit.is_reserved);
        if let Some(held) = taken.by_origin.get_mut(&permit.origin) {
            *held -= 1;
            if *held == 0 {
                taken.by_origin.remove(&permit.origin);
            }
        }
        if taken.count == 0 {
            self.empty.notify_all();
        }
    }

    /// The most connections, besides those reserved for loopback.
    pub(crate) fn limit(&self) -> usize {
        self.bounds.connections_max
    }

    /// The number of open connections.
    pub(crate) fn count(&self) -> u64 {
        let taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        u64::try_from(taken.count).expect("connections are bounded")
    }

    /// Blocks until no connection is open, or the timeout passes.
    pub(crate) fn wait_until_none(&self, timeouts: Duration) {
        let taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.empty.wait_timeout_while(taken, timeouts, |taken| taken.count > 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(text: &str) -> Origin {
        Origin::of(text.parse().unwrap())
    }

    fn admission(connections_max: usize, per_address_max: Option<usize>) -> Admission {
        Admission::new(Bounds { connections_max, per_address_max })
    }

    #[test]
    fn connections_are_bounded_and_the_last_one_ends_the_wait() {
        let admission = admission(2, None);
        let there = origin("10.0.0.1");
        let first = admission.enter(there).unwrap();
        let second = admission.enter(there).unwrap();
        assert_eq!(admission.enter(there).unwrap_err(), Rejection::Full);
        admission.leave(first);
        assert_eq!(admission.count(), 1);
        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| admission.wait_until_none(Duration::from_mins(1)));
            admission.leave(second);
            waiter.join().unwrap();
        });
        assert_eq!(admission.count(), 0);
    }

    #[test]
    fn one_address_cannot_take_all_connections() {
        let admission = admission(10, Some(3));
        let (greedy, other) = (origin("2001:db8::1"), origin("10.0.0.2"));
        let places: Vec<Permit> = (0..3).map(|_| admission.enter(greedy).unwrap()).collect();
        // An IPv6 /64 counts as one address.
        assert_eq!(admission.enter(origin("2001:db8::2")).unwrap_err(), Rejection::Address);
        admission.enter(other).unwrap();
        for permit in places {
            admission.leave(permit);
        }
        admission.enter(greedy).unwrap();
        assert_eq!(admission.taken.lock().unwrap().by_origin.len(), 2);
    }

    #[test]
    fn loopback_is_exempt_from_the_address_limit_unless_it_is_set() {
        let admission = admission(2 * CONNECTIONS_PER_ADDRESS_MAX, None);
        let (here, there) = (origin("127.0.0.1"), origin("10.0.0.1"));
        for _ in 0..CONNECTIONS_PER_ADDRESS_MAX {
            admission.enter(there).unwrap();
            admission.enter(here).unwrap();
        }
        assert_eq!(admission.enter(there).unwrap_err(), Rejection::Full);
        let admission = self::admission(2 * CONNECTIONS_PER_ADDRESS_MAX, None);
        for _ in 0..CONNECTIONS_PER_ADDRESS_MAX {
            admission.enter(there).unwrap();
        }
        assert_eq!(admission.enter(there).unwrap_err(), Rejection::Address);
        for _ in 0..CONNECTIONS_PER_ADDRESS_MAX {
            assert!(!admission.enter(here).unwrap().is_reserved);
        }
    }

    #[test]
    fn the_reserved_connections_are_for_loopback() {
        let admission = admission(1, None);
        let (here, there) = (origin("127.0.0.1"), origin("10.0.0.1"));
        let first = admission.enter(there).unwrap();
        let places: Vec<Permit> =
            (0..CONNECTIONS_RESERVED).map(|_| admission.enter(here).unwrap()).collect();
        assert_eq!(admission.enter(here).unwrap_err(), Rejection::Full);
        assert_eq!(admission.enter(there).unwrap_err(), Rejection::Full);
        // A freed reserved permit is not available to remote clients.
        admission.leave(places[0]);
        assert_eq!(admission.enter(there).unwrap_err(), Rejection::Full);
        admission.leave(first);
        admission.enter(there).unwrap();
    }
}
