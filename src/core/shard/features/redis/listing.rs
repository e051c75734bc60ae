//! Scans a bucket of several partitions for a script that runs KEYS, SCAN, DBSIZE or RANDOMKEY.
//!
//! A run that lacks keys is dropped, with a fault that names the [`Gap`]. The coordinator fills the
//! gap from a majority of each partition, while the script holds no lock, and runs it again. The
//! replicas apply the pattern, so only matching keys count towards the limit.
//!
//! Each pattern costs a pass over the bucket. A script that names a second one is probably in a
//! loop, so the coordinator guesses that it wants the other keys with their common prefix too. It
//! gives the guess up if those keys are many.
//!
//! The listing has every key that exists from the request until its reply, and none that is absent
//! throughout. The keys that the script uses appear as its transaction sees them
//! (`redis/eval/keys/listing.rs`).
//!
//! At `strict`, the scans follow a cut (`replication/cut/`), and new writes to the bucket wait.
//! The script takes effect only if the bucket is then still as at the cut, so the listing is exact.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rand::RngExt;

use crate::api::collection::Kind;
use crate::api::coverage::{ALL_KEYS, Coverage, Gap, ScannedRange, literal_prefix};
use crate::api::deadline::Deadline;
use crate::api::transaction::{Listing, Transaction};
use crate::api::{Fault, Op, Page, Reply, Request, Scan, Variation};
use crate::hash::{Key, Token};
use crate::limits::{LISTED_BYTES_MAX, PAGE_KEYS_MAX, SCAN_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::redis::aborted;
use crate::shard::calls::Context;
use crate::shard::protocol::Origin;
use crate::shard::replication::read::count::CountOp;
use crate::shard::replication::{ScanOp, cut};
use crate::shard::view::{Demand, ShardView};

/// A scan takes this many times the keys that are listed, so that a loop over SCAN needs few runs.
const GROWTH: usize = 8;
/// After so many scans, one covers all that the patterns have in common; after twice as many, the
/// whole bucket. So even a script that names a new pattern in each run ends.
const NARROW_SCANS_MAX: usize = 8;
/// The memory that a listed key takes besides its name, in bytes.
const KEY_OVERHEAD_BYTES: usize = 100;
/// A listing takes at most one part in this many of the shard's memory.
const MEMORY_SHARE: usize = 2;
/// A guess may fill one part in this many of that memory.
const GUESS_SHARE: usize = 8;

/// Fills one gap in the listing of a script.
#[derive(Debug)]
pub(super) struct Scanner {
    script: Transaction,
    keys: BTreeMap<Key, (Kind, u64)>,
    coverage: Coverage,
    /// What is left to ask for.
    gap: Gap,
    is_guess: bool,
    deadline: Deadline,
}

pub(super) fn needs_cut(view: &ShardView, script: &Transaction, request: &Request) -> bool {
    cut::is_strict(request) && !view.is_convergent(script.bucket.id())
}

/// Gives a script a listing that covers nothing, so that its next run names a gap.
pub(super) fn attach_empty(cx: &mut Context<'_>, script: &mut Transaction) {
    let random_start = Token(cx.random.random()).block();
    let coverage = Some(Coverage { random_start, ..Coverage::default() });
    let listing = Listing { bucket: script.bucket, keys: BTreeMap::new(), coverage };
    script.listing = Some(Arc::new(listing));
}

impl Scanner {
    pub(super) fn new(mut script: Transaction, mut gap: Gap, deadline: Deadline) -> Self {
        let listing = script.listing.take().map(Arc::unwrap_or_clone);
        let parts = listing.and_then(|listing| Some((listing.keys, listing.coverage?)));
        let (keys, mut coverage) = parts.unwrap_or_default();
        let mut is_guess = false;
        if let Gap::Keys { pattern, from, count } = &mut gap {
            *count = (GROWTH * keys.len()).max(*count);
            if coverage.ranges.len() >= NARROW_SCANS_MAX {
                *pattern = widened(pattern, &coverage.ranges);
                (*from, *count) = (Token(0), usize::MAX);
            } else if let Some(wide) = guess(pattern, &coverage.ranges) {
                (*pattern, *from, *count, is_guess) = (wide, Token(0), PAGE_KEYS_MAX, true);
            }
            let (pattern, from) = (pattern.clone(), *from);
            coverage.ranges.push(ScannedRange { pattern, from, end: Some(from) });
        }
        Self { script, keys, coverage, gap, is_guess, deadline }
    }

    /// Asks for the count or the next page, for the `client`'s request.
    pub(super) fn ask(
        &self,
        cx: &mut Context<'_>,
        origin: Origin,
        client: &Request,
    ) -> Result<(), Fault> {
        let left_ms = self.deadline.left_ms(cx.now.mono).min(SCAN_TIMEOUT_MS);
        if left_ms == 0 {
            return Err(Fault::TimedOut);
        }
        let (bucket, demand) = (self.script.bucket.id(), Demand::of_write(client).majority());
        let request = |op| demand.applied_to(Request { left_ms, ..Request::new(op) });
        let Gap::Keys { pattern, from, count } = &self.gap else {
            return CountOp::begin(cx, origin, &request(Op::Count { bucket }));
        };
        let scope = self.script.scope.as_ref();
        let scan = Scan {
            bucket,
            cursor: *from,
            limit: u32::try_from(PAGE_KEYS_MAX.min(*count)).expect("a page is bounded"),
            prefix: scope.map(|scope| scope.common_prefix()).unwrap_or_default(),
            pattern: pattern.clone(),
            // The type and the expiry come with the siblings.
            values: true,
        };
        let variation = Some(Variation::WithoutValues);
        ScanOp::begin_in(cx, origin, Request { variation, ..request(Op::Scan(scan)) }, None)
    }

    /// Takes the answer to [`Self::ask`]. Returns whether the gap is filled.
    pub(super) fn on_reply(&mut self, cx: &Context<'_>, reply: Reply) -> Result<bool, Fault> {
        match (reply, self.gap.clone()) {
            (Reply::Fault(fault), _) => Err(fault),
            (Reply::Count(count), Gap::Count) => {
                self.coverage.count = Some(count);
                Ok(true)
            }
            (Reply::Page(page), _) if self.is_guess && !self.has_room_to_guess(cx, &page) => {
                Ok(true)
            }
            (Reply::Page(page), Gap::Keys { pattern, count, .. }) => {
                let from = page.next;
                let count = count.saturating_sub(self.add(cx, page)?);
                let range = self.coverage.ranges.last_mut().expect("the scan has its range");
                range.end = (from != Token(0)).then(|| from.block());
                self.gap = Gap::Keys { pattern, from, count };
                Ok(range.end.is_none() || count == 0)
            }
            _ => unreachable!("a scan is answered with a page, and a count with a number"),
        }
    }

    fn has_room_to_guess(&self, cx: &Context<'_>, page: &Page) -> bool {
        let sizes = page.items.iter().map(|(key, _)| KEY_OVERHEAD_BYTES + key.bytes.len());
        self.coverage.bytes + sizes.sum::<usize>() <= listed_bytes_max(cx) / GUESS_SHARE
    }

    /// Lists the keys of a page that lie in the script's scope, and returns their number.
    fn add(&mut self, cx: &Context<'_>, mut page: Page) -> Result<usize, Fault> {
        if let Some(scope) = &self.script.scope {
            page.items.retain(|(key, _)| scope.has_key(key));
        }
        for (key, read) in &page.items {
            let Some(winner) = read.as_ref().and_then(|read| read.siblings.first()) else {
                continue;
            };
            let own = key.detached();
            if self.keys.insert(own, (Kind::of(winner), winner.expiry_ms)).is_none() {
                self.coverage.bytes += KEY_OVERHEAD_BYTES + key.bytes.len();
            }
        }
        let bytes_max = listed_bytes_max(cx);
        if self.coverage.bytes > bytes_max {
            return Err(aborted(format!(
                "too many keys match to list them in a script ({bytes_max} bytes at most); send \
                 SCAN on its own"
            )));
        }
        Ok(page.items.len())
    }

    /// The script with its new listing.
    pub(super) fn finish(self) -> Transaction {
        sometimes!("a coordinator listed keys for a script");
        let Self { script, keys, coverage, .. } = self;
        let listing = Listing { bucket: script.bucket, keys, coverage: Some(coverage) };
        Transaction { listing: Some(Arc::new(listing)), ..script }
    }
}

fn listed_bytes_max(cx: &Context<'_>) -> usize {
    LISTED_BYTES_MAX.min(cx.memory.0 / MEMORY_SHARE)
}

/// What the second pattern of a script has in common with its first, if that is a prefix.
fn guess(pattern: &[u8], earlier: &[ScannedRange]) -> Option<Bytes> {
    let is_second = matches!(earlier, [first] if first.pattern != pattern);
    is_second.then(|| widened(pattern, earlier)).filter(|wide| wide != ALL_KEYS)
}

/// A pattern that includes this one and, probably, those that the script names next.
fn widened(pattern: &[u8], earlier: &[ScannedRange]) -> Bytes {
    let prefix = literal_prefix(pattern);
    let common = |range: &ScannedRange| {
        prefix.iter().zip(&range.pattern[..]).take_while(|(left, right)| left == right).count()
    };
    let length = earlier.iter().map(common).min().filter(|_| earlier.len() < 2 * NARROW_SCANS_MAX);
    [&prefix[..length.unwrap_or(0)], ALL_KEYS].concat().into()
}
