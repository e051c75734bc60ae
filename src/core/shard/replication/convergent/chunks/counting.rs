//! Counts the members of a collection without sending them.
//!
//! Each replica keeps its own count up to date (`replica/partition/member_counts.rs`), and answers
//! with that and a digest of its dots. If a quorum has the same head and digest, then merging their
//! chunks would change nothing and need no repair, so their count is the result. If they keep
//! differing, the coordinator reads the members.
//!
//! The answer is a page whose only chunk has one entry, with a [`Report`] in postcard.

use super::loader::{ChunkReader, Load, Loaded, Miss, stored_numbers};
use super::progress::Page;
use crate::api::convergent::chunks::chunk_key;
use crate::api::convergent::spans::is_split;
use crate::causality::{Entry, Object};
use crate::limits::{CONVERGENT_CHUNKS, PAGE_BYTES_MAX, PAGE_KEYS_MAX};
use crate::shard::calls::Context;
use crate::shard::protocol::ChunkRequest;
use crate::shard::replica::partition::member_counts::{MemberCount, Summary};

/// The rounds without progress after which the members are read. Replicas differ for a moment
/// during every write.
const SETBACKS_MAX: u8 = 4;

/// A replica's count, or else the number of chunks that it has yet to read.
type Report = Result<Summary, usize>;

/// The coordinator's state while it asks for counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counting {
    /// The most chunks that a replica had yet to read in the last round.
    unread: Option<usize>,
    setbacks: u8,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Agreed { members: usize },
    AskAgain,
    ReadMembers,
}

impl Counting {
    /// Takes the answers of a quorum.
    pub(super) fn judge(&mut self, pages: &[&Page]) -> Verdict {
        let Some(reports) = pages.iter().map(|page| report_in(page)).collect::<Option<Vec<_>>>()
        else {
            return Verdict::ReadMembers;
        };
        if let [Ok(first), others @ ..] = &reports[..]
            && others.iter().all(|other| *other == Ok(*first))
            && pages.iter().all(|page| page.head.dots().eq(pages[0].head.dots()))
        {
            return Verdict::Agreed { members: first.members };
        }
        let unread = reports.iter().filter_map(|report| report.err()).max();
        let has_advanced = unread.is_some_and(|now| self.unread.is_none_or(|before| now < before));
        self.unread = unread;
        self.setbacks += u8::from(!has_advanced);
        if self.setbacks < SETBACKS_MAX { Verdict::AskAgain } else { Verdict::ReadMembers }
    }
}

fn report_in(page: &Page) -> Option<Report> {
    postcard::from_bytes(&page.chunks.get(&0)?.entries.first()?.payload).ok()
}

/// Reads up to a page of the chunks that have changed since this replica last counted them.
pub(super) fn serve(
    cx: &mut Context<'_>,
    ChunkRequest { key: owner, partition, .. }: &ChunkRequest,
    loader: &mut ChunkReader,
) -> Result<Loaded, Miss> {
    let mut count = cx.partitions.chunked.counts.take(owner).unwrap_or_else(|| {
        let (stored, _) = stored_numbers(cx.table, owner, 0, CONVERGENT_CHUNKS.into());
        Box::new(MemberCount::new(owner, stored))
    });
    let numbers = count.wanted(PAGE_KEYS_MAX);
    let load = Load { owner, numbers: &numbers, bytes_max: PAGE_BYTES_MAX, is_for_write: false };
    let answer = loader.load(cx, load).map(|Loaded { head, chunks, next }| {
        let owned = cx.partitions.owned(*partition).expect("it has just been read");
        let read = numbers.partition_point(|&number| next.is_none_or(|next| number < next));
        count.update(&owned.fill_context(owner.token, head.clone()), &numbers[..read], chunks);
        let report =
            postcard::to_stdvec::<Report>(&count.result()).expect("it is encoded into memory");
        // An entry needs a dot that exists.
        let carrier = head.entries.first().filter(|_| is_split(&head)).map(|any| {
            let entries = vec![Entry::register(any.dot, any.hlc, report.into())];
            (chunk_key(owner, 0), Object { entries, ..Object::default() })
        });
        Loaded { head, chunks: Vec::from_iter(carrier), next: None }
    });
    cx.partitions.chunked.counts.keep(count, cx.memory.member_count_bytes());
    answer
}
