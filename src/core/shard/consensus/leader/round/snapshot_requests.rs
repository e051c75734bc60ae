//! Opens, reads and closes the snapshots of a log (`snapshots/`) within a round.

use bytes::Bytes;
use rand::RngExt as _;

use crate::api::collection::paged::{Head, Miss, PageId, StoredPage, read_page};
use crate::api::{Fault, Page, Read, Reply, SnapshotAction, SnapshotRequest};
use crate::causality::{Dot, Entry};
use crate::hash::{BucketId, Key, Token};
use crate::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX};
use crate::redis::eval::Stop;
use crate::shard::consensus::commands::{self, Workspace};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::pages::ColdPages;
use crate::shard::consensus::snapshots::{self, Extent, Former, Member};
use crate::shard::protocol::consensus::payload_bytes;
use crate::time::Hlc;

pub(super) fn run(
    env: &mut Env<'_, '_>,
    (workspace, pages): (&mut Workspace, &mut ColdPages),
    SnapshotRequest { key, action }: &SnapshotRequest,
) -> Result<Reply, Stop> {
    let (partition, now) = (env.partition, env.now());
    match action {
        SnapshotAction::Open { is_one_key } => {
            let extent = if *is_one_key {
                let head = workspace.value(key).and_then(Head::of);
                Extent::Key(key.clone(), head.map(|head| head.generation))
            } else if env.quorums.has_primary {
                Extent::All
            } else {
                Extent::Bucket(key.bucket)
            };
            Ok(open(env, extent))
        }
        SnapshotAction::Join { cut } => Ok(open(env, Extent::Cut(Member::of(*cut)))),
        SnapshotAction::Changes { id, skipped } => {
            let former = env.snapshots.former(partition, *id, key, now)?;
            Ok(Reply::Page(changes(workspace, former, key.bucket, *skipped)))
        }
        SnapshotAction::Part { id, download } => {
            let kept = env.snapshots.former(partition, *id, key, now)?.objects.get(key);
            let has_changed = kept.is_some();
            let read = commands::show(workspace, kept.unwrap_or_else(|| workspace.original(key)));
            let source = &mut |page| former_page(env, pages, *id, key, page);
            match commands::part_of(read, source, workspace.page_bytes, download) {
                // A page that anti-entropy has replaced first was not kept.
                Err(Stop::Aborted(Fault::Damaged { .. })) if has_changed => {
                    Err(snapshots::lost().into())
                }
                part => Ok(commands::charge_part(workspace, part?)),
            }
        }
        SnapshotAction::Page { id, page } => {
            env.snapshots.former(partition, *id, key, now)?;
            let found = match former_page(env, pages, *id, key, *page) {
                Err(Miss::Damaged) => None,
                found => found?,
            };
            let entry =
                found.map(|page| Entry::register(Dot::default(), Hlc(0), page.bytes().clone()));
            let read = Read::of(entry.into_iter().collect(), None);
            Ok(commands::charge_part(workspace, (read, Bytes::new())))
        }
        SnapshotAction::Close { id } => {
            env.snapshots.close(partition, *id);
            Ok(Reply::Snapshot(*id))
        }
    }
}

/// A page as it was when the snapshot `id` was opened.
fn former_page(
    env: &mut Env<'_, '_>,
    pages: &mut ColdPages,
    id: u64,
    key: &Key,
    page: PageId,
) -> Result<Option<StoredPage>, Miss> {
    let (partition, now) = (env.partition, env.now());
    let records = &mut |page: PageId| {
        let former = env.snapshots.former(partition, id, key, now).ok();
        let kept = former.and_then(|former| former.pages.get(&page)).cloned();
        kept.map_or_else(|| pages.read(env, page), |page| Ok(Some(page)))
    };
    read_page(records, page)
}

fn open(env: &mut Env<'_, '_>, extent: Extent) -> Reply {
    let id = env.cx.random.random();
    env.snapshots.open(env.partition, id, extent, env.now());
    Reply::Snapshot(id)
}

/// The next changed keys of a bucket. The cursor counts changes, and is 0 after the newest.
fn changes(workspace: &Workspace, former: &Former, bucket: BucketId, skipped: u64) -> Page {
    let rest = usize::try_from(skipped).ok().and_then(|start| former.order.get(start..));
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (key, position) in rest.unwrap_or_default().iter().zip(skipped..) {
        if items.len() == PAGE_KEYS_MAX || bytes > PAGE_BYTES_MAX {
            return Page {
                items,
                next: Token::at_cursor(position).expect("the keys fit in memory"),
            };
        }
        if key.bucket == bucket {
            let object = &former.objects[key];
            bytes += key.bytes.len() + payload_bytes(object);
            items.push((key.clone(), Some(commands::show(workspace, object))));
        }
    }
    Page { items, next: Token(0) }
}
