//! How a secondary with `--redirect` refuses a write: with `READONLY` or with `MOVED`.
//!
//! Only `MOVED` makes a client in cluster mode fetch the slot map again, and other clients expect
//! `READONLY`. Nothing on a connection says for certain which kind it is, because libraries fetch
//! the map on another one. So `MOVED` is for the connections that may act on an outdated map.
//!
//! That is a connection which:
//!
//! * is on the Redis Cluster port;
//! * has sent `CLUSTER`, `READONLY`, `READWRITE` or `ASKING`;
//! * was in use while another node was the primary; or
//! * was already refused once, if the cluster is past its first term.
//!
//! So a client with an outdated map sees at most one `-READONLY` on each new connection.

use crate::api::{Fault, Op, PlacedBucket, Port, Rejection, Reply, Request};
use crate::causality::NodeId;
use crate::hash::slot;
use crate::redis::sentinel::host_and_port;
use crate::wire::call::Replies;
use crate::wire::status::replication::Roles;
use crate::wire::{Discovery, Facts};

/// What a connection has shown about its client's idea of the primary.
#[derive(Debug, Default)]
pub(super) struct Redirects {
    /// Whether it has sent a command that only a client in cluster mode sends.
    pub(super) knows_slots: bool,
    /// The primary at its first answer that had one.
    first_primary: Option<NodeId>,
    was_refused: bool,
}

impl Redirects {
    /// Called for every answer. Returns the `MOVED` error that replaces it, if any. `slot` is that
    /// of the command's first key.
    pub(super) fn moved(
        &mut self,
        slot: Option<u16>,
        replies: &Replies,
        facts: &Facts<'_>,
        port: Option<Port>,
    ) -> Option<String> {
        if self.first_primary.is_none() {
            self.first_primary = Roles::of(facts).and_then(|roles| roles.state.primary);
        }
        let (primary, addr) = match replies {
            Replies::One(reply) => not_primary(reply)?,
            Replies::Many(all) if all.iter().all(|it| not_primary(it).is_some()) => {
                not_primary(all.first()?)?
            }
            Replies::None | Replies::Many(_) | Replies::Evaluated(_) | Replies::Walked(_) => {
                return None;
            }
        };
        let (slot, roles) = (slot?, Roles::of(facts).filter(|_| !facts.is_standalone())?);
        let has_changed = self.first_primary.is_some_and(|it| roles.name_of(it) != Some(primary));
        // A connection that is newer than the failover shows an outdated map only by persisting.
        let persists = std::mem::replace(&mut self.was_refused, true) && roles.state.term > 1;
        let knows_slots = self.knows_slots || port == Some(Port::RedisCluster);
        let is_moved = (knows_slots || has_changed || persists) && !addr.is_empty();
        let node = facts.view.members.keys().find(|&&it| roles.name_of(it) == Some(primary));
        let number =
            node.and_then(|&it| Discovery::of(facts.gauges).number_of(facts.view, it, port));
        // Redis writes an IPv6 address without brackets.
        let [host, client_port] = host_and_port(addr);
        let number = number.map_or_else(|| client_port.to_owned(), |it| it.to_string());
        is_moved.then(|| format!("MOVED {slot} {host}:{number}"))
    }
}

/// The slot of the first key that these requests may write, as clients compute it.
pub(super) fn first_slot(requests: &[Request], bucket: PlacedBucket) -> Option<u16> {
    let op = &requests.first()?.op;
    let key = if let Op::Conditional(command) = op {
        command.keys().next()
    } else if let Op::Batch { items, .. } = op {
        items.first().map(|item| &item.key)
    } else {
        op.key()
    };
    key.map(|key| if bucket.is_single_partition() { slot(&key.bytes) } else { key.token.slot() })
}

/// The name and address of the primary, if the reply refers the client to it.
fn not_primary(reply: &Reply) -> Option<(&str, &str)> {
    let Reply::Fault(Fault::Rejected(Rejection::NotPrimary { primary, client_addr })) = reply
    else {
        return None;
    };
    Some((primary, client_addr))
}
