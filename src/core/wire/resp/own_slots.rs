//! Narrows the replies on the Redis Cluster port to the slots of which this node is the master.
//!
//! Libraries in cluster mode ask every master and join the answers. Nothing on such a connection
//! tells it from that of a plain client, which must see the whole cluster; hence the port. The
//! keys are still read from a quorum. While nodes disagree about who is reachable, a key may be in
//! the share of two of them, or of none.

use super::answer::Body;
use crate::api::{Mode, Reply};
use crate::causality::NodeId;
use crate::cluster::{Layout, View};
use crate::hash::{PartitionId, SLOTS, Token, slot};
use crate::redis::pubsub::Delivery;
use crate::wire::call::Replies;
use crate::wire::{Facts, Gauges, check};

/// The partitions for which the slot map names this node first.
struct Share<'a> {
    view: &'a View,
    layout: &'a Layout,
    primary: Option<NodeId>,
}

/// Removes the keys of other masters from the replies to SCAN, KEYS and DBSIZE.
pub(super) fn narrow(body: &mut Body, replies: &mut Replies, facts: &Facts<'_>) {
    let Some(share) = Share::of(facts.view, facts.gauges) else { return };
    if let Replies::Walked(walked) = replies
        && matches!(body, Body::Keys | Body::Size)
    {
        walked.items.retain(|token| share.has(token));
        if matches!(body, Body::Size) && walked.next == Token(0) {
            (*body, walked.count) = (Body::Counted, check::length(walked.items.len()));
        }
    }
    match (&*body, replies.as_mut_slice()) {
        (Body::Page | Body::PageOfKind(_), [Reply::Page(page)]) => {
            page.items.retain(|(key, _)| share.has(key.token));
            page.next = share.skip_others(page.next);
        }
        // The shard has counted only the share, unless there is a primary.
        (Body::Size, [Reply::Count(count)])
            if share.layout.mode() == Mode::PrimarySecondary && !share.has(Token(0)) =>
        {
            *count = 0;
        }
        _ => {}
    }
}

/// Whether a message is a keyspace event of a slot that has another master.
pub(in crate::wire) fn is_foreign_event(delivery: &Delivery, view: &View, gauges: &Gauges) -> bool {
    let Some((_, key)) = &delivery.about else { return false };
    delivery.channel.starts_with(b"__key")
        && Share::of(view, gauges).is_some_and(|share| !share.has(Token::of_slot(slot(key)).0))
}

impl<'a> Share<'a> {
    fn of(view: &'a View, gauges: &Gauges) -> Option<Self> {
        let primary = gauges.replication().and_then(|it| it.primary);
        let primary = primary.filter(|&node| view.reaches(node));
        Some(Self { view, layout: view.layout.as_deref()?, primary })
    }

    fn has(&self, token: Token) -> bool {
        self.has_partition(token.partition(self.layout.partitions))
    }

    fn has_partition(&self, id: PartitionId) -> bool {
        let mut replicas = self.layout.replica_set(id).iter().copied();
        self.primary.or_else(|| replicas.find(|&it| self.view.reaches(it))) == Some(self.view.me)
    }

    /// Moves the cursor of a scan to the next partition of the share, or to the end.
    fn skip_others(&self, cursor: Token) -> Token {
        if cursor == Token(0) || self.has(cursor) {
            return cursor;
        }
        let count = self.layout.partitions;
        let next =
            (cursor.partition(count).0..count).find(|&it| self.has_partition(PartitionId(it)));
        next.map_or(Token(0), |number| Token::of_slot(number * (SLOTS / count)).0)
    }
}
