//! The pages of collections on the disks of a healed cluster.
//!
//! - G1: a replica has every page below each head that it stores, with the same content as the
//!   other replicas.
//! - G2: it soon has no other page, apart from those of the directory, and no undo record or stale
//!   name.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::api::collection::Kind;
use peerage_core::api::collection::paged::{Head, PageId, Patched, children};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::{PAGE_BUCKET, UNDO_BUCKET};

use super::converged::await_early_purges;
use crate::scenario::Place;
use crate::trace::excuses::Cause;
use crate::trace::reasons::LOST_WRITE;
use crate::world::World;

const NO_PAGE_LOST: &str = "G1 no page is lost";
const NO_PAGE_LEAKED: &str = "G2 no page is leaked";

/// Time limit for collecting the garbage, and the interval of the checks.
const COLLECTING_US: u64 = 90_000_000;
const POLL_US: u64 = 3_000_000;

/// Faults, each with the key that lacks a page because of it. A leaked page has no key.
type Losses = Vec<(Option<Key>, Cause)>;

/// What one replica stores of one partition.
#[derive(Default)]
struct Stored {
    pages: BTreeMap<PageId, Bytes>,
    /// The anchors that heads name, each with its key unless the head may have expired.
    anchors: Vec<(PageId, Option<Key>)>,
    has_undo_log: bool,
    has_stale_names: bool,
}

/// Waits until the pages are exactly those that are needed.
pub(crate) fn await_collection(world: &mut World) {
    world.env.books.check("G1 G2");
    if remaining_defect(world, COLLECTING_US).is_some_and(|it| it.0 == NO_PAGE_LEAKED) {
        // The pages of a head that a fast clock has purged stay while other replicas have it.
        let began_us = world.env.now_us;
        await_early_purges(world, |it| it.object.entries.iter().any(|it| Head::of(it).is_some()));
        if world.env.now_us > began_us {
            remaining_defect(world, COLLECTING_US);
        }
    }
    let mut losses = Losses::new();
    if let Some((invariant, text)) = first_defect(world, &mut losses) {
        world.truth.violate(invariant, text);
    }
    for (key, cause) in losses {
        world.env.books.account.excuses.grant(LOST_WRITE, key.as_ref(), Some(cause));
    }
}

fn remaining_defect(world: &mut World, limit_us: u64) -> Option<(&'static str, String)> {
    let end_us = world.env.now_us + limit_us;
    loop {
        let defect = first_defect(world, &mut Losses::new())?;
        if world.env.now_us >= end_us {
            return Some(defect);
        }
        world.run_until(world.env.now_us + POLL_US);
    }
}

/// The defects that a fault excuses go to `losses` instead.
fn first_defect(world: &World, losses: &mut Losses) -> Option<(&'static str, String)> {
    let mut copies = BTreeMap::new();
    (0..world.hosts.len()).find_map(|place| defect(world, place, &mut copies, losses))
}

/// `copies` has the pages of the replicas that were checked before.
fn defect(
    world: &World,
    place: Place,
    copies: &mut BTreeMap<(u16, PageId), Bytes>,
    losses: &mut Losses,
) -> Option<(&'static str, String)> {
    let (host, name) = (&world.hosts[place], place + 1);
    let layout = host.layout()?;
    let mut partitions = BTreeMap::<PartitionId, Stored>::new();
    for record in world.truth.ledger.current(place) {
        let key = &record.key;
        let stored = partitions.entry(record.partition).or_default();
        for entry in &record.object.entries {
            stored.has_undo_log |= key.bucket == UNDO_BUCKET;
            let mut head = Head::of(entry);
            stored.has_stale_names |= record.object.entries.len() == 1
                && entry.expiry_ms == 0
                && head.is_some_and(|it| it.has_stale_names(Kind::of(entry)));
            if let Some(id) = PageId::decode(&key.bytes).filter(|_| key.bucket == PAGE_BUCKET) {
                if id == PageId::DIRECTORY {
                    head = Head::decode(Kind::List, &entry.payload);
                } else {
                    stored.pages.insert(id, entry.payload.clone());
                }
            }
            let is_upload = world.truth.ordered.is_live_upload(key, &world.truth.history);
            let owner = (entry.expiry_ms == 0 || is_upload).then(|| key.clone());
            stored.anchors.extend(head.map(|head| (head.generation.anchor(), owner)));
        }
    }
    // The only copy of a record may have been destroyed.
    let damage_of_all = |partition| {
        let places = layout.replica_set(partition).iter().map(|node| world.hosts.places.get(node));
        let faults = places.flatten().map(|&place| world.truth.last_damage(place));
        faults.collect::<Option<Vec<_>>>()?.pop()
    };
    partitions.retain(|&partition, _| layout.replica_set(partition).contains(&host.node));
    partitions.into_iter().find_map(|(PartitionId(partition), stored)| {
        let mut pages = stored.pages.iter();
        let other = pages.find(|(id, page)| {
            copies.entry((partition, **id)).or_insert_with(|| Bytes::clone(page)) != *page
        });
        let other =
            other.map(|(id, _)| (NO_PAGE_LOST, None, format!("{id:?} differs from another copy")));
        let (invariant, key, text) = stored.defect().or(other)?;
        if let Some(cause) = damage_of_all(PartitionId(partition)) {
            losses.push((key.cloned(), cause));
            return None;
        }
        Some((invariant, format!("in partition {partition} of n{name}, {text}")))
    })
}

impl Stored {
    fn defect(&self) -> Option<(&'static str, Option<&Key>, String)> {
        let mut needed = BTreeSet::new();
        for (anchor, owner) in &self.anchors {
            let mut unvisited = vec![*anchor];
            while let Some(id) = unvisited.pop() {
                needed.insert(id);
                if let Some(page) = self.pages.get(&id) {
                    needed.extend(id.patch());
                    let patch = id.patch().and_then(|it| self.pages.get(&it)).cloned();
                    let page = Patched::new(page.clone(), patch).page;
                    unvisited.extend(children(id, page).into_iter().map(|it| it.0));
                } else if let Some(key) = owner {
                    let text = format!("'{}' lacks {id:?}", key.bytes.escape_ascii());
                    return Some((NO_PAGE_LOST, Some(key), text));
                }
            }
        }
        if self.has_undo_log {
            return Some((NO_PAGE_LEAKED, None, String::from("the undo log is not empty")));
        }
        if self.has_stale_names {
            return Some((NO_PAGE_LEAKED, None, String::from("a sorted set keeps stale names")));
        }
        let leaked = self.pages.keys().find(|id| !needed.contains(id))?;
        Some((NO_PAGE_LEAKED, None, format!("nothing refers to {leaked:?}")))
    }
}
