//! The file descriptor limit (`RLIMIT_NOFILE`), divided so that the log always has descriptors.
//!
//! A node that cannot open a segment must stop, and each connection costs one descriptor. So the
//! soft limit is raised to the hard limit, and everything that can grow gets a share of it.

use std::sync::OnceLock;

use peerage_core::limits::{CONNECTIONS_RESERVED, PENDING_HANDSHAKES_MAX, REFUSALS_MAX};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The most segments that stay open; further ones are opened on demand.
const SEGMENTS_MAX: usize = 256;
/// The descriptors set aside for peer links. A peer takes up to five.
const LINKS_MAX: usize = 256;
/// Standard streams, the lock, listeners, runtimes, lookups, and files that are open briefly.
const FIXED: usize = 48;
/// The descriptors of a shard's runtime.
const PER_SHARD: usize = 4;
/// With fewer clients than this a node does not start.
const CLIENTS_MIN: usize = 8;

/// The shares of the limit, each in descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shares {
    /// The limit itself.
    pub(crate) limit: usize,
    /// Open segments.
    pub(crate) segments: usize,
    /// Connections to the cluster port that have not finished the handshake.
    pub(crate) handshakes: usize,
    /// Clients that are being told that there is no room.
    pub(crate) refusals: usize,
    links: usize,
}

/// The shares of this process. The first call raises the limit.
pub(crate) fn shares() -> Shares {
    static SHARES: OnceLock<Shares> = OnceLock::new();
    *SHARES.get_or_init(|| {
        let limit = raise().and_then(|limit| usize::try_from(limit).ok());
        Shares::of(limit.unwrap_or(usize::MAX))
    })
}

/// Raises the soft limit as far as the system allows, and returns it; `None` = no limit.
fn raise() -> Option<u64> {
    /// macOS reports no hard limit, but refuses a soft limit above `OPEN_MAX`.
    const MACOS_OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let fallback = current.map(|current| current.max(MACOS_OPEN_MAX));
    let is_set = |wanted: &Option<u64>| {
        setrlimit(Resource::Nofile, Rlimit { current: *wanted, maximum }).is_ok()
    };
    [maximum, fallback].into_iter().find(is_set).unwrap_or(current)
}

impl Shares {
    fn of(limit: usize) -> Self {
        let share = |most: usize, part: usize| most.min(limit / part).max(1);
        Self {
            limit,
            segments: share(SEGMENTS_MAX, 8),
            handshakes: share(PENDING_HANDSHAKES_MAX, 8),
            refusals: share(REFUSALS_MAX, 16),
            links: share(LINKS_MAX, 8),
        }
    }

    /// The descriptors that are left for clients; `None` if they are too few to serve.
    pub(crate) fn clients(self, shards: u16) -> Option<usize> {
        let own = FIXED + PER_SHARD * usize::from(shards) + CONNECTIONS_RESERVED;
        let shared = self.segments + self.handshakes + self.refusals + self.links;
        self.limit.checked_sub(own + shared).filter(|&left| left >= CLIENTS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_remaining_descriptors() {
        let clients = |limit| Shares::of(limit).clients(1);
        assert_eq!(clients(20_000), Some(20_000 - 900));
        assert_eq!(clients(1_024), Some(508));
        assert_eq!(clients(256), Some(76));
        assert_eq!([0, 64, 128].map(clients), [None; 3]);
        assert_eq!(Shares::of(256).clients(64), None);
        assert_eq!(Shares::of(usize::MAX).segments, SEGMENTS_MAX);
    }
}
