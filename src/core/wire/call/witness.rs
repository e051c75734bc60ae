//! Session guarantees: updates a client's session clock (witness) from the replies to a call.

use super::Replies;
use crate::api::{Reply, Request};
use crate::causality::{PartitionClock, Ring, SessionToken};
use crate::hash::Token;
use crate::redis::Evaluated;

/// The token of a requested key, and the session clock that the request carried.
pub(in crate::wire) type Asked = (Token, PartitionClock);

/// The requested keys; `None` if the client uses no session.
pub(in crate::wire) fn asked(requests: &[Request]) -> Option<Vec<Asked>> {
    requests.first()?.session.as_ref()?;
    let asked = |request: &Request| {
        let sent = request.session.as_ref().map(|session| session.seen.clone());
        Some((request.op.key()?.token, sent.unwrap_or_default()))
    };
    Some(requests.iter().filter_map(asked).collect())
}

/// Adds the events in the replies to the session, using this node's ring.
pub(in crate::wire) fn record(
    session: &mut SessionToken,
    asked: &[Asked],
    replies: &Replies,
    ring: Ring,
) {
    match replies {
        Replies::One(reply) => {
            // Of the requests that name no single key, only a transaction has such a result.
            if asked.is_empty()
                && let Some(result) = Evaluated::in_reply(reply)
            {
                for &(partition, dot) in &result.events {
                    session.record_write(ring, partition, dot);
                }
            }
            if let Reply::BatchWritten { events, .. } = &**reply {
                for (partition, dot) in events {
                    session.record_write(ring, *partition, *dot);
                }
            }
            for asked in asked {
                record_one(session, asked, reply, ring);
            }
        }
        Replies::Many(replies) => {
            for (asked, reply) in asked.iter().zip(replies) {
                record_one(session, asked, reply, ring);
            }
        }
        Replies::None | Replies::Evaluated(_) | Replies::Walked(_) => {}
    }
}

fn record_one(session: &mut SessionToken, (place, sent): &Asked, reply: &Reply, ring: Ring) {
    let partition = place.partition(ring.partitions);
    match reply {
        Reply::Read(read) => session.settle(ring, partition, sent, &read.unsettled),
        Reply::Part { read, .. } => session.settle(ring, partition, sent, &read.unsettled),
        Reply::Written(written) | Reply::Evaluated { written: Some(written), .. } => {
            session.record_write(ring, partition, written.dot);
        }
        Reply::BatchWritten { .. }
        | Reply::Unchanged { .. }
        | Reply::Evaluated { written: None, .. }
        | Reply::Changes(_)
        | Reply::Degraded(_)
        | Reply::Page(_)
        | Reply::Count(_)
        | Reply::Internal(_)
        | Reply::Explained(_)
        | Reply::Conflicts(_)
        | Reply::Outcome(_)
        | Reply::Searched(_)
        | Reply::Verified(_)
        | Reply::Defined { .. }
        | Reply::Occupied(_)
        | Reply::Snapshot(_)
        | Reply::Answers(_)
        | Reply::Fault(_) => {}
    }
}
