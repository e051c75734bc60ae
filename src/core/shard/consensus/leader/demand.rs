//! Where a log should be led, judged by the coordinators of its requests.
//!
//! A request through the leader's node saves a round trip and two messages. If that node leads all
//! the partitions of a transaction, their entries also share one bundle and one fsync on each
//! replica. So the replica that needs a log first leads it, and the lead follows a replica that
//! sends most of the requests. If none does, the lead returns to the first replica, which spreads
//! the logs evenly. Source: follow-the-workload, in Taft et al., SIGMOD 2020.

use smallvec::SmallVec;

use crate::causality::NodeId;
use crate::time::Mono;

/// A period has at least this many requests and milliseconds. A handoff costs about as much as
/// three requests, so clients that take turns lose little.
const PERIOD_REQUESTS: u32 = 64;
const PERIOD_MS: u64 = 10_000;

/// The requests of the current period.
#[derive(Debug, Default)]
pub(super) struct Demand {
    began: Mono,
    total: u32,
    /// The requests of each replica that has sent any.
    senders: SmallVec<[(NodeId, u32); 3]>,
    /// The replica that should lead instead of this one, according to the last period.
    pub(super) favourite: Option<NodeId>,
}

impl Demand {
    pub(super) fn on_request(&mut self, from: NodeId, me: NodeId, replicas: &[NodeId], now: Mono) {
        if self.total == 0 {
            self.began = now;
        }
        self.total += 1;
        match self.senders.iter_mut().find(|(node, _)| *node == from) {
            Some((_, count)) => *count += 1,
            None => self.senders.extend(replicas.contains(&from).then_some((from, 1))),
        }
        if self.total >= PERIOD_REQUESTS && now.ms_since(self.began) >= PERIOD_MS {
            let favourite = self.best_leader(me).or(replicas.first().copied());
            *self = Self { favourite: favourite.filter(|&node| node != me), ..Self::default() };
        }
    }

    /// A replica needs three quarters of the requests to gain the lead, and half to keep it.
    fn best_leader(&self, me: NodeId) -> Option<NodeId> {
        let is_enough = |&&(node, count): &&(NodeId, u32)| {
            4 * u64::from(count) >= if node == me { 2 } else { 3 } * u64::from(self.total)
        };
        self.senders.iter().find(is_enough).map(|&(node, _)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The favourite of leader 2 among the replicas 1 to 3, after these senders have taken turns.
    fn favourite(senders: &[u8], requests: u32, pause_ms: u64) -> Option<u8> {
        let (mut demand, node) = (Demand::default(), |number| NodeId([number; 16]));
        for (index, &from) in (0..requests.into()).zip(senders.iter().cycle()) {
            let now = Mono(0).plus_ms(index * pause_ms);
            demand.on_request(node(from), node(2), &[1, 2, 3].map(node), now);
        }
        demand.favourite.map(|node| node.0[0])
    }

    #[test]
    fn the_lead_follows_a_clear_majority_of_the_requests_and_otherwise_spreads() {
        for (senders, expected) in [
            (&[3][..], Some(3)),
            (&[3, 3, 3, 2], Some(3)),
            (&[2], None),
            (&[2, 3], None),
            (&[1, 2, 3], Some(1)),
            (&[3, 3, 2], Some(1)),
            (&[9], Some(1)),
        ] {
            assert_eq!(favourite(senders, PERIOD_REQUESTS, 1_000), expected, "{senders:?}");
        }
    }

    #[test]
    fn a_burst_or_a_trickle_moves_nothing() {
        assert_eq!(favourite(&[3], 9_000, 1), None);
        assert_eq!(favourite(&[3], PERIOD_REQUESTS - 1, 60_000), None);
    }
}
