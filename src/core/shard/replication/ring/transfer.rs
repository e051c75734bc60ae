//! Copies a partition to a new owner, or back to a replica that lost it (`shard/PROTOCOLS.md`,
//! part 3). This file chooses the sources, and fetches their request ids and refusal records.
//!
//! The keys, batch logs among them, come by a key comparison (`anti_entropy/key_compare.rs`), whose
//! requests pass the fence (`fence.rs`). Last, a node-local record marks a new owner's partition as
//! received, so that a restart does not copy it again.
//!
//! A shard copies up to eight partitions at once, within `sync_bytes_per_s`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{RETRY_MS, Ring};
use crate::causality::{NodeId, Object};
use crate::cluster::ring::meets_every_majority;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::PAGE_KEYS_MAX;
use crate::marks::sometimes;
use crate::ordering::{CollectMap, OrderBy};
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Work};
use crate::shard::protocol::{
    Cursor, Message, REFUSED_BUCKET, Recovered, Requests, RequestsPage, RingMessage, Seq, Stamp,
};
use crate::shard::replica::{Duty, FencedRequest, Record, WriteIdentity};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// How long a source keeps its sorted list of request ids, in milliseconds.
const INDEX_MS: u64 = 5_000;
/// What a request id costs on its way, in bytes.
const STAMP_BYTES: usize = 64;

/// The transfers of one shard, beyond their key comparisons.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// The partitions that are marked as received, each with the ring epoch of its change.
    received: BTreeMap<PartitionId, u32>,
    /// The marks that the WAL held, until the first view says which partitions they are of.
    recovered: Vec<(Token, u32)>,
    /// The partitions whose keys are here and whose request ids are being fetched.
    fetching: BTreeMap<PartitionId, Fetch>,
    /// As a source: the remembered requests in ring order, and when the list is discarded.
    index: Option<(Mono, RequestIndex)>,
}

#[derive(Debug)]
struct Fetch {
    /// The sources that have more request ids, each with the last request that it sent.
    sources: BTreeMap<NodeId, Option<Cursor>>,
    /// When a source was last asked for a page.
    asked: Mono,
}

#[derive(Debug)]
struct RequestIndex {
    requests: Vec<Cursor>,
    refusals: Vec<Key>,
}

impl Transfers {
    pub(super) fn new(recovered: &mut Recovered) -> Self {
        let marker =
            |key: &Key| Some((key.token, u32::from_be_bytes((*key.bytes).try_into().ok()?)));
        let markers = recovered.refused.iter().filter_map(marker).collect();
        recovered.refused.retain(|key| marker(key).is_none());
        Self { recovered: markers, ..Self::default() }
    }

    /// Takes in the marks that the WAL held, once the number of partitions is known.
    pub(crate) fn recover(&mut self, partitions: u16) {
        for (token, epoch) in self.recovered.drain(..) {
            let newest = self.received.entry(token.partition(partitions)).or_default();
            *newest = epoch.max(*newest);
        }
    }

    /// Whether a partition was received in the change of this ring epoch.
    pub(crate) fn is_done(&self, partition: PartitionId, epoch: u32) -> bool {
        if planted(Bug::UnsyncedReplicaRead) {
            return true;
        }
        self.received.get(&partition) == Some(&epoch)
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.fetching.is_empty() || self.index.is_some()
    }
}

impl Ring {
    /// Whether a partition has yet to be copied from other replicas, after a loss or for a change.
    pub(crate) fn needs_transfer(&self, cx: &Context<'_>, id: PartitionId) -> bool {
        let (Some(layout), Some(me)) = (cx.view.layout(), cx.view.me()) else { return false };
        let Some(owned) = cx.partitions.owned(id) else { return false };
        let transfers = &self.transfers;
        owned.is_rebuilding()
            || owned.is_unverified() && owned.may(Duty::BeSource)
            || layout.must_receive(me, id)
                && owned.may(Duty::BeSource)
                && !cx.partitions.is_settling
                && !transfers.is_done(id, layout.ring_epoch())
                && !transfers.fetching.contains_key(&id)
    }

    /// The keys of a partition have been copied from these sources; their request ids follow.
    pub(crate) fn on_keys_copied(
        &mut self,
        cx: &mut Context<'_>,
        id: PartitionId,
        sources: &[NodeId],
    ) {
        self.touch();
        let sources = sources.iter().map(|&node| (node, None)).collect_map();
        self.transfers.fetching.insert(id, Fetch { sources, asked: cx.now.mono });
        self.ask_for_requests(cx, id);
    }

    /// Forgets the transfers of the last ring epoch, and deletes their marks.
    pub(super) fn restart_transfers(&mut self, cx: &mut Context<'_>) {
        let epoch = cx.view.ring_epoch();
        let transfers = &mut self.transfers;
        transfers.fetching.clear();
        transfers.index = None;
        let outdated: Vec<_> =
            transfers.received.extract_if(.., |_, received| *received < epoch).collect();
        for (id, epoch) in outdated {
            let record =
                Record::without_event(marker_key(cx.view, id, epoch), id, Object::default());
            cx.partitions.store_local(cx.table, record);
        }
    }

    pub(super) fn advance_transfers(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        self.transfers.index.take_if(|(until, _)| *until <= now);
        let due = self.transfers.fetching.iter().filter(|(_, fetch)| {
            now.ms_since(fetch.asked) >= RETRY_MS
                && !fetch.sources.keys().any(|&node| cx.is_busy(Work::Write, node, fetch.asked))
        });
        for id in due.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.ask_for_requests(cx, id);
        }
    }

    /// Asks every source for its next page. If one is gone, a change copies the partition again.
    fn ask_for_requests(&mut self, cx: &mut Context<'_>, id: PartitionId) {
        let Some(mut fetch) = self.transfers.fetching.remove(&id) else { return };
        if fetch.sources.keys().any(|&node| !cx.view.reaches(node)) {
            return cx.repairs.wake(cx.now.mono);
        }
        for (&node, &after) in &fetch.sources {
            let page = RequestsPage { partition: id, epoch: cx.view.ring_epoch(), after };
            cx.send(Seq(0), node, Message::Ring(RingMessage::AskRequests(page)));
        }
        fetch.asked = cx.now.mono;
        self.transfers.fetching.insert(id, fetch);
    }

    /// Answers with a page of request ids. The list is made after the fence, and the ids of later
    /// writes come from the dot log for as long as any replica may lack them.
    pub(super) fn on_ask_requests(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        page: RequestsPage,
    ) {
        let (Some(layout), Some(owned)) = (cx.view.layout(), cx.partitions.owned(page.partition))
        else {
            return;
        };
        let (first, last) = page.partition.tokens(layout.partitions);
        let requests = &cx.requests;
        let (_, index) = self.transfers.index.get_or_insert_with(|| {
            let (requests, refusals) = requests.in_ring_order();
            (cx.now.mono.plus_ms(INDEX_MS), RequestIndex { requests, refusals })
        });
        let start = index
            .requests
            .partition_point(|request| request.0 < first || Some(*request) <= page.after);
        let rest = index.requests[start..].iter().take_while(|(token, ..)| *token <= last);
        let listed: Vec<Cursor> = rest.take(PAGE_KEYS_MAX).copied().collect();
        let next = listed.last().copied().filter(|_| listed.len() == PAGE_KEYS_MAX);
        let stamp =
            |(token, id, fingerprint)| Some((token, requests.stamp(token, id, fingerprint)?));
        let mut stamps: Vec<(Token, Stamp)> = listed.into_iter().filter_map(stamp).collect();
        let mut refusals = Vec::new();
        if page.after.is_none() {
            stamps.extend(owned.dot_log.stamps());
            let start = index.refusals.partition_point(|key| key.token < first);
            let rest = index.refusals[start..].iter().take_while(|key| key.token <= last);
            refusals.extend(rest.cloned());
        }
        let reply = RingMessage::Requests(Box::new(Requests { page, stamps, refusals, next }));
        cx.send(owned.newest(), from, Message::Ring(reply));
        self.touch();
    }

    pub(super) fn on_requests(&mut self, cx: &mut Context<'_>, from: NodeId, reply: Requests) {
        let Requests { page, stamps, refusals, next } = reply;
        let (id, epoch) = (page.partition, cx.view.ring_epoch());
        let Some(fetch) = self.transfers.fetching.get_mut(&id) else { return };
        if page.epoch != epoch || fetch.sources.get(&from) != Some(&page.after) {
            return;
        }
        match next {
            Some(_) => fetch.sources.insert(from, next),
            None => fetch.sources.remove(&from),
        };
        cx.time_answer(Work::Write, from, std::mem::replace(&mut fetch.asked, cx.now.mono));
        let is_complete = fetch.sources.is_empty();
        cx.repairs.rate_limit.spend(cx.now.mono, STAMP_BYTES * (stamps.len() + refusals.len()));
        store_requests(cx, id, stamps, refusals);
        if next.is_some() {
            let page = RequestsPage { after: next, ..page };
            cx.send(Seq(0), from, Message::Ring(RingMessage::AskRequests(page)));
        } else if is_complete {
            self.transfers.fetching.remove(&id);
            self.mark_received(cx, id);
        }
    }

    fn mark_received(&mut self, cx: &mut Context<'_>, id: PartitionId) {
        let (Some(layout), Some(me)) = (cx.view.layout(), cx.view.me()) else { return };
        if !layout.must_receive(me, id) {
            return;
        }
        sometimes!("a new owner received a partition");
        let epoch = layout.ring_epoch();
        let record =
            Record::without_event(marker_key(cx.view, id, epoch), id, FencedRequest::presence());
        cx.partitions.store_local(cx.table, record);
        self.transfers.received.insert(id, epoch);
        self.touch();
    }
}

/// The replicas to copy a partition from; `None` if too few can be reached.
pub(crate) fn sources(cx: &Context<'_>, id: PartitionId) -> Option<Vec<NodeId>> {
    let (replicas, me) = (cx.view.replicas(id), cx.view.me()?);
    let mut sources: Vec<NodeId> =
        replicas.iter().copied().filter(|&node| node != me && cx.view.reaches(node)).collect();
    let counts_itself = replicas.contains(&me) && cx.partitions.owned(id)?.may(Duty::BeSource);
    // After a forced removal, a write may be on fewer than a majority of the survivors.
    let layout = cx.view.layout()?;
    let is_change = layout.must_receive(me, id) && (counts_itself || !replicas.contains(&me));
    let enough =
        if is_change { layout.witnesses_needed(id) } else { meets_every_majority(replicas.len()) };
    let mut needed = (enough - usize::from(counts_itself)).max(1);
    if planted(Bug::OneSourceTooFew) && !replicas.contains(&me) {
        needed = (needed - 1).max(1);
        sources.truncate(needed);
    }
    // The first source sends the values, so each takes its turn, but those of this site go first.
    let first = usize::from(id.0).checked_rem(sources.len())?;
    sources.rotate_left(first);
    sources.order_by_key(|&node| !cx.view.is_near(node));
    if planted(Bug::CopyIgnoresSites) {
        sources.order_by_key(|&node| cx.view.is_near(node));
        sources.truncate(needed);
        return (sources.len() >= needed).then_some(sources);
    }
    if sources.len() < needed || !covers_sites(cx, id, &sources) {
        return None;
    }
    if cx.partitions.owned(id)?.rebuild().is_some_and(|rebuild| rebuild.needs_all_holders) {
        let rest: Vec<_> =
            living_holders(cx.view, id).filter(|node| !sources.contains(node)).collect();
        sources.extend(rest);
    }
    sources.iter().all(|&node| cx.view.reaches(node)).then_some(sources)
}

/// The other holders of a partition, without those that are given up for dead.
pub(crate) fn living_holders(view: &ShardView, id: PartitionId) -> impl Iterator<Item = NodeId> {
    view.holders(id).into_iter().filter(move |&node| !view.is_me(node) && !is_dead(view, node))
}

/// Whether a node was given up, and cannot be reached.
pub(crate) fn is_dead(view: &ShardView, node: NodeId) -> bool {
    !view.reaches(node) && view.layout().is_some_and(|layout| layout.is_given_up(node))
}

/// Whether the sources meet every majority of a site, which alone may hold a write at `local`. A
/// replica that is rebuilt has acknowledged such writes only for its own site. A ring change needs
/// those of every site that is alive.
fn covers_sites(cx: &Context<'_>, id: PartitionId, sources: &[NodeId]) -> bool {
    let (view, replicas) = (cx.view, cx.view.replicas(id));
    let Some(layout) = view.layout().filter(|layout| layout.has_sites()) else { return true };
    let is_change = view.me().is_some_and(|me| layout.must_receive(me, id));
    let is_ready = cx.partitions.able_to(Duty::BeSource, id).is_some();
    let mut sites =
        view.living_sites(replicas).filter(|&site| is_change || site == view.own_site());
    sites.all(|site| {
        let members = layout.in_site(replicas, site);
        let usable = || members.iter().filter(|&&node| is_ready || !view.is_me(node));
        let heard = usable().filter(|&node| view.is_me(*node) || sources.contains(node)).count();
        // The only replica of a site, or what is left of a site, has nobody else to ask.
        let living = usable().filter(|&&node| !layout.is_given_up(node)).count();
        heard >= meets_every_majority(members.len()).min(living)
    })
}

/// Remembers request ids and refusals, also in the WAL. An id counts only if its write is known
/// here: a retry is answered from it, and would otherwise acknowledge a value that is missing.
fn store_requests(
    cx: &mut Context<'_>,
    id: PartitionId,
    stamps: Vec<(Token, Stamp)>,
    refusals: Vec<Key>,
) {
    let Some(partitions) = cx.view.layout().map(|layout| layout.partitions) else { return };
    let now = cx.own_now;
    for (token, stamp) in stamps {
        let is_known =
            cx.partitions.owned(id).is_some_and(|owned| owned.clock().contains(stamp.dot));
        let is_here = token.partition(partitions) == id;
        if !is_known || !is_here || !cx.requests.is_news(token, &stamp) {
            continue;
        }
        sometimes!("a request id moved with its partition");
        cx.requests.insert(token, stamp, now);
        if !WriteIdentity::of_stamp(&stamp).is_forwarded() {
            let key = Key::at(token, REFUSED_BUCKET, Bytes::new());
            let record = Record::without_event(key, id, Object::default());
            cx.partitions.store_local(cx.table, Record { stamp: Some(stamp), ..record });
        }
    }
    let refusals = refusals.into_iter().filter(|key| key.token.partition(partitions) == id);
    for refusal in refusals.filter_map(|key| FencedRequest::of_key(&key)) {
        if !cx.requests.has_refusal(&refusal) {
            cx.partitions.store_local(cx.table, refusal.record(id));
            for old in cx.requests.refuse(refusal, now) {
                let home = old.token().partition(partitions);
                cx.partitions.store_local(cx.table, old.deletion(home));
            }
        }
    }
}

/// The key of a mark. It lies among the refusal records, which are node-local and are listed
/// at startup; their keys are longer.
fn marker_key(view: &ShardView, id: PartitionId, epoch: u32) -> Key {
    let (first, _) = id.tokens(view.layout().map_or(1, |layout| layout.partitions));
    Key::at(first, REFUSED_BUCKET, Bytes::copy_from_slice(&epoch.to_be_bytes()))
}
