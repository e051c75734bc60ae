//! Reads the keys of buckets for a backup.
//!
//! A range of partitions is scanned while their snapshots are open, and the keys that have changed
//! meanwhile are then corrected. The range is held back until it is complete, because it is read
//! again if a snapshot is lost.
//!
//! A partition that a quorum has found empty is copied as of that moment, without a snapshot.
//! With transactions across partitions, all partitions of all buckets are one range (`cut.rs`).
//!
//! A range is read up to 16 times. Its keys wait in a temporary file beside the backup, or for a
//! pipe in `TMPDIR`. Each bucket in use takes one scan of all records, so the time grows with keys
//! times buckets. If a key has siblings and one of them is a large collection, the backup may hold
//! only the value that a read shows, and records that as an omission.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;

use peerage_client::Call;
use peerage_core::api::PlacedBucket;
use peerage_core::hash::{BucketId, PartitionId, Token};
use peerage_core::limits::PAGE_KEYS_MAX;

use super::bucket::Bucket;
use super::cut::Cut;
use super::output::Output;
use super::snapshots::{Placement, Snapshots, Stop, with_advice};
use super::{keys, status};
use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::pages::{self, FullPage, Large, Stored};
use crate::tools::parts::{self, Buffer, Download, Part};

/// About the keys of a range, unless one partition has more.
const RANGE_KEYS: u64 = 30_000;
/// The attempts in a row that may lose a snapshot. Each takes half as many partitions.
const ATTEMPTS_MAX: u32 = 16;

pub(super) struct Copier<'a, W> {
    pub(super) client: &'a mut Client,
    pub(super) level: ReadLevel,
    pub(super) cluster: &'a str,
    pub(super) partitions: u16,
    /// Where a range is held back.
    pub(super) folder: PathBuf,
    pub(super) output: Output<W>,
    pub(super) progress: &'a Progress,
    /// The damaged collections that were left out, by bucket and key.
    pub(super) damaged: BTreeSet<(String, Vec<u8>)>,
    /// The keys that lack siblings, because one of their values is a large collection.
    pub(super) without_siblings: BTreeSet<(String, Vec<u8>)>,
}

/// What the encoded records of a piece are.
#[derive(Clone, Copy)]
enum Piece {
    Scanned,
    Corrected,
    Part(Part),
}

/// The records of a range, each piece with the index of its bucket.
struct Held {
    pieces: Buffer<(usize, Piece)>,
    /// For each bucket that is complete, the keys whose scanned records are too new.
    changed: Vec<BTreeSet<Vec<u8>>>,
    /// The keys that this attempt has scanned, and the most of any attempt.
    scanned: u64,
    reported: u64,
}

impl<W: Write> Copier<'_, W> {
    /// Copies a bucket without snapshots.
    pub(super) fn copy_live(&mut self, bucket: &Bucket) -> Result<(), Failure> {
        self.output.write(bucket, Part::ONLY, &[])?;
        let mut next = Some(0);
        while let Some(cursor) = next {
            let (page, mut large) = (self.scan(&bucket.name, cursor)?, BTreeSet::new());
            self.progress.advance(page.records.len() as u64, page.records.len() as u64);
            next = page.next;
            let records = whole_records(page, &bucket.name, &mut large, &mut self.without_siblings);
            self.output.write(bucket, Part::ONLY, &records)?;
            for key in large {
                let address = |call: Call| call.text("bucket", &bucket.name);
                let found = parts::download_live(self.client, &key, &address);
                let Some(found) =
                    found.or_else(|why| self.skip_damaged(&bucket.name, &key, why))?
                else {
                    continue;
                };
                found.each(|part, shown| {
                    self.output.write(bucket, part, &[Stored::of(&key, shown)])
                })?;
            }
        }
        Ok(())
    }

    /// Copies buckets that share their snapshots, and have about `count` keys. Several can do so
    /// only in a cluster with a primary.
    pub(super) fn copy(&mut self, buckets: &[Bucket], count: u64) -> Result<(), Failure> {
        let first = self.placement(&buckets[0]);
        let (mut samples, mut left) = (first.sample_keys(), first.range());
        if let [bucket] = buckets
            && left.len() > 1
            && let Some(occupied) = self.occupied(&bucket.name)?
        {
            samples.retain(|&partition, _| occupied.contains(&partition.into()));
        }
        let widest =
            (u64::from(self.partitions) * RANGE_KEYS / count.max(1)).min(left.len() as u64);
        let (mut failures, mut reported) = (0, 0);
        while !left.is_empty() {
            let width = u16::try_from(widest >> failures).expect("it counts partitions").max(1);
            let range = left.start..left.end.min(left.start + width);
            let keys: Vec<String> = samples.range(range.clone()).map(|it| it.1.clone()).collect();
            let pieces = Buffer::in_folder(&self.client.host, self.folder.clone());
            let mut held = Held { pieces, changed: Vec::new(), scanned: 0, reported };
            let read = Snapshots::open(self.client, first, &keys).and_then(|mut snapshots| {
                let read = buckets
                    .iter()
                    .try_for_each(|it| self.read(it, &range, &mut snapshots, &mut held));
                snapshots.close(self.client);
                read
            });
            match read {
                Ok(()) => {
                    (left.start, failures) = (range.end, failures / 2);
                    reported = held.reported - held.scanned;
                    self.release(buckets, held)?;
                }
                Err(Stop::SnapshotLost) if failures + 1 < ATTEMPTS_MAX => {
                    (failures, reported) = (failures + 1, held.reported);
                    self.change_node()?;
                }
                Err(Stop::SnapshotLost) => {
                    return Err(with_advice(format!(
                        "the leader of partition {} keeps changing",
                        range.start
                    )));
                }
                Err(Stop::SnapshotFailed(why)) => return Err(with_advice(why)),
                Err(Stop::Failed(failure)) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Copies buckets as of one cut through all their partitions.
    pub(super) fn copy_at_cut(&mut self, buckets: &[Bucket]) -> Result<(), Failure> {
        let placements: Vec<_> = buckets.iter().map(|it| self.placement(it)).collect();
        let mut reported = 0;
        for _ in 0..ATTEMPTS_MAX {
            let pieces = Buffer::in_folder(&self.client.host, self.folder.clone());
            let mut held = Held { pieces, changed: Vec::new(), scanned: 0, reported };
            let read = Cut::open(self.client, &placements).and_then(|mut cut| {
                let read = self.read_cut(buckets, &mut cut, &mut held);
                cut.snapshots.close(self.client);
                read
            });
            match read {
                Ok(()) => return self.release(buckets, held),
                Err(Stop::SnapshotLost) => {
                    reported = held.reported;
                    self.change_node()?;
                }
                Err(Stop::SnapshotFailed(why)) => return Err(with_advice(why)),
                Err(Stop::Failed(failure)) => return Err(failure),
            }
        }
        Err(with_advice("the leaders of the partitions keep changing"))
    }

    /// A snapshot also seems lost to a node that cannot reach its leader.
    fn change_node(&mut self) -> Result<(), Failure> {
        if self.client.node_count() > 1 {
            self.client.change_node();
            status::of_cluster(self.client, self.cluster)?;
        }
        Ok(())
    }

    fn read_cut(&mut self, buckets: &[Bucket], cut: &mut Cut, held: &mut Held) -> Result<(), Stop> {
        cut.align(self.client)?;
        for bucket in buckets {
            // A scan reads the records of all buckets, so one that was empty at the cut has none.
            if self.occupied(&bucket.name)?.is_some_and(|it| it.is_empty())
                && cut.is_unchanged(self.client, &bucket.name)?
            {
                held.pieces.push((held.changed.len(), Piece::Scanned), &[])?;
                held.changed.push(BTreeSet::new());
            } else {
                self.read(bucket, &self.placement(bucket).range(), &mut cut.snapshots, held)?;
            }
        }
        // A former leader would report no change.
        cut.snapshots.check(self.client)
    }

    /// Reads the keys that a bucket had in a range when its snapshots were opened.
    fn read(
        &mut self,
        bucket: &Bucket,
        range: &Range<u16>,
        snapshots: &mut Snapshots,
        held: &mut Held,
    ) -> Result<(), Stop> {
        let (bucket, index, progress) = (self.placement(bucket), held.changed.len(), self.progress);
        let (mut large, mut changed) = (BTreeSet::new(), BTreeSet::new());
        let [start, end] =
            [range.start, range.end - 1].map(|it| PartitionId(it).tokens(self.partitions));
        let is_within = |cursor: &u64| Token::at_cursor(*cursor) <= Some(end.1);
        let mut next = Some(start.0.cursor());
        while let Some(cursor) = next {
            let mut page = self.scan(bucket.name, cursor)?;
            next = page.next.filter(is_within);
            page.retain(|it| snapshots.has(bucket.partition_of(&it.key)));
            held.count(page.records.len() as u64, progress);
            let records = whole_records(page, bucket.name, &mut large, &mut self.without_siblings);
            held.pieces.push((index, Piece::Scanned), &keys::encode(&records))?;
            snapshots.renew(self.client)?;
        }
        snapshots.changes(self.client, bucket, |page, absent| {
            for key in page.records.iter().map(|it| it.key.clone()).chain(absent) {
                large.remove(&key);
                changed.insert(key);
            }
            let records = whole_records(page, bucket.name, &mut large, &mut self.without_siblings);
            held.pieces.push((index, Piece::Corrected), &keys::encode(&records))
        })?;
        for key in large {
            snapshots.renew(self.client)?;
            let found = match snapshots.download(self.client, bucket, &key) {
                Err(Stop::Failed(why)) => self.skip_damaged(bucket.name, &key, why)?,
                found => found?,
            };
            let Some(found) = found else { continue };
            found.each(|part, shown| {
                held.pieces
                    .push((index, Piece::Part(part)), &keys::encode(&[Stored::of(&key, shown)]))
            })?;
        }
        held.changed.push(changed);
        Ok(())
    }

    /// Goes on without a collection if the reason for its failure is damage.
    fn skip_damaged(
        &mut self,
        bucket: &str,
        key: &[u8],
        failure: Failure,
    ) -> Result<Option<Download>, Failure> {
        let Failure::Damaged(why) = failure else { return Err(failure) };
        if self.damaged.insert((bucket.into(), key.into())) {
            self.progress.note(&format!("backup: warning: in the bucket {bucket}, {why}"));
        }
        Ok(None)
    }

    /// Writes a range that is complete.
    fn release(&mut self, buckets: &[Bucket], mut held: Held) -> Result<(), Failure> {
        held.pieces.drain(|(index, piece), bytes| {
            let corrupt = || Failure::Failed(String::from("a temporary file is corrupt"));
            let mut records = keys::decode(&bytes).ok_or_else(corrupt)?;
            if matches!(piece, Piece::Scanned) {
                records.retain(|it| !held.changed[index].contains(&it.key));
            }
            let part = if let Piece::Part(part) = piece { part } else { Part::ONLY };
            self.output.write(&buckets[index], part, &records)
        })
    }

    /// The partitions that may have keys of a bucket, if the node can tell.
    fn occupied(&mut self, bucket: &str) -> Result<Option<BTreeSet<u64>>, Failure> {
        let count = self.level.apply(Call::read("COUNT")).text("bucket", bucket);
        Ok(pages::occupied(&retry::call(self.client, &count.json("occupied", "true"))?))
    }

    fn scan(&mut self, bucket: &str, cursor: u64) -> Result<FullPage, Failure> {
        let scan = pages::with_siblings(Call::scan(cursor, PAGE_KEYS_MAX as u64));
        FullPage::of(&retry::call(self.client, &self.level.apply(scan).text("bucket", bucket))?)
    }

    fn placement<'b>(&self, bucket: &'b Bucket) -> Placement<'b> {
        let (name, is_single) = (&bucket.name, bucket.is_single_partition());
        Placement {
            name,
            bucket: PlacedBucket::new(BucketId::named(name), is_single),
            partitions: self.partitions,
        }
    }
}

impl Held {
    /// Reports scanned keys, unless an earlier attempt has.
    fn count(&mut self, keys: u64, progress: &Progress) {
        self.scanned += keys;
        let new = self.scanned.saturating_sub(self.reported);
        self.reported += new;
        progress.advance(new, new);
    }
}

/// The records of a page that have their values. The keys of the others are added to `large`.
fn whole_records(
    page: FullPage,
    bucket: &str,
    large: &mut BTreeSet<Vec<u8>>,
    without_siblings: &mut BTreeSet<(String, Vec<u8>)>,
) -> Vec<Stored> {
    let mut whole = Vec::new();
    for (index, record) in page.records.into_iter().enumerate() {
        let left_out = page.large.get(&index);
        if left_out.is_some_and(|&it| it == Large::Sibling || !record.siblings.is_empty()) {
            without_siblings.insert((bucket.into(), record.key.clone()));
        }
        if matches!(left_out, Some(Large::Shown(_))) {
            large.insert(record.key);
        } else {
            whole.push(record);
        }
    }
    whole
}
