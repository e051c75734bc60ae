//! What the leader of a convergent write reads of a split collection.
//!
//! After the pre-read of the head, the leader gathers the chunks of the members that the write
//! names, and merges them with its own. A removal that may take the last member also looks for
//! another one.

use std::collections::{BTreeMap, BTreeSet};

use super::gather::{GatherOp, Purpose};
use super::loader::{ChunkReader, Load, Miss};
use super::progress::{GatherProgress, Range, chunks_of};
use super::reading::{check_whole, placeholder};
use crate::api::collection::Pair;
use crate::api::convergent::Edit;
use crate::api::convergent::chunks::{chunk_key, chunk_of, members_in, number_at, with_members};
use crate::api::convergent::spans::{Size, Spans, is_span, is_split, tallied};
use crate::api::deadline::Deadline;
use crate::api::{Consistency, ConvergentWrite, Fault, Op, Request};
use crate::causality::{Entry, Object};
use crate::hash::{Key, PartitionId};
use crate::limits::WHOLE_COLLECTION_BYTES_MAX;
use crate::ordering::CollectMap;
use crate::shard::calls::Context;
use crate::shard::replication::write::inquiry::Inquiry;
use crate::shard::replication::write::pre_read::Asked;
use crate::shard::replication::write::{Versions, pre_read};
use crate::shard::view::Routing;

/// A removal still notices that it has emptied a collection if the tally is too high by at most
/// this many members. With a larger error, the sweeper notices instead.
const TALLY_MARGIN: usize = 64;
/// More than an entry takes besides its name and value, in bytes.
const ENTRY_BYTES_MAX: usize = 64;

/// A write that waits for the chunks of other replicas.
#[derive(Debug)]
pub(super) struct Writing {
    request: Box<Request>,
    deadline: Deadline,
    /// The head from the pre-read, if the write may go ahead without the other replicas' chunks.
    fallback: Option<Object>,
}

/// The records that a write has gathered from other replicas, and those that it has loaded so far
/// from its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gathered {
    progress: GatherProgress,
    loader: ChunkReader,
}

/// The chunks that a write meets at its leader.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    /// The chunks of the members that the write names.
    pub(crate) named: BTreeMap<u16, Object>,
    /// The members of the other chunks, if they were all read.
    rest: Option<Vec<Pair>>,
    /// Whether the other chunks are certain to have no members.
    pub(crate) is_rest_empty: bool,
    /// The size beyond which new members go to chunks.
    pub(crate) head_bytes_max: usize,
}

/// Whether a write that meets this head may read or write chunks.
pub(crate) fn needs_chunks(cx: &Context<'_>, edit: &Edit, head: &Object) -> bool {
    let names = edit.names().len();
    if is_split(head) {
        return names > 0 || reads_all(edit);
    }
    let bytes = head.entries.iter().map(Entry::bytes).sum::<usize>() + edit.bytes();
    names > 0
        && !edit.is_removal()
        && bytes + names * ENTRY_BYTES_MAX > cx.partitions.chunked.head_bytes_max()
}

fn reads_all(edit: &Edit) -> bool {
    edit.steps().contains(&Edit::Read(None))
}

/// Reads the chunks that a write needs, and then resumes it. Unless its pre-read `has_quorum`, only
/// this replica is asked.
pub(crate) fn gather(
    cx: &mut Context<'_>,
    routing: Routing,
    request: &Request,
    head: Object,
    has_quorum: bool,
) -> Result<(), Fault> {
    let ConvergentWrite { key, edit, .. } =
        ConvergentWrite::of(&request.op).expect("the caller matched it");
    let Request { level, r, w, left_ms, .. } = *request;
    let mut get = Request { level, r, w, left_ms, ..Request::new(Op::Get { key: key.clone() }) };
    let may_fail = Inquiry::of_convergent(request) == Inquiry::Optional && !reads_all(edit);
    if !has_quorum {
        (get.level, get.r, get.w) = (Consistency::One, None, None);
    } else if may_fail {
        get.left_ms = pre_read::pre_read_ms(cx.view, request, &routing.place)?;
    }
    let is_needed = is_split(&head);
    let numbers = chunks_of(edit.names().into_iter().filter(|_| is_needed && has_quorum));
    let mut progress = GatherProgress::new(numbers, range_for(edit, &head).filter(|_| is_needed));
    let (deadline, fallback) =
        (Deadline::after(cx.now.mono, left_ms), may_fail.then(|| head.clone()));
    progress.head = head;
    let writing = Writing { request: Box::new(request.clone()), deadline, fallback };
    GatherOp::begin(cx, routing, &get, progress, Purpose::Write(writing));
    Ok(())
}

/// What a write must know of the members that it does not name.
fn range_for(edit: &Edit, head: &Object) -> Option<Range> {
    if reads_all(edit) {
        return Some(Range::up_to(WHOLE_COLLECTION_BYTES_MAX));
    }
    let removals = edit.steps().iter().filter(|step| step.is_removal());
    let removed: BTreeSet<_> = removals.flat_map(Edit::names).collect();
    let may_empty = !removed.is_empty()
        && tallied(&head.entries).unsigned()[0] <= removed.len() + TALLY_MARGIN
        && head.values().all(|entry| is_span(entry) || removed.contains(&entry.path));
    may_empty.then(|| Range::new(0, Size::new(removed.len() + 1, usize::MAX)))
}

impl Writing {
    pub(super) fn resume(
        mut self,
        cx: &mut Context<'_>,
        routing: Routing,
        found: Result<GatherProgress, Fault>,
    ) {
        self.request.left_ms = self.deadline.left_ms(cx.now.mono);
        let mut gathered = Box::<Gathered>::default();
        match (found, self.fallback.filter(|_| self.request.left_ms > 0)) {
            (Ok(progress), _) => gathered.progress = progress,
            (Err(fault), Some(head)) if fault.is_unavailable() => gathered.progress.head = head,
            (Err(fault), _) => return cx.fail(routing.origin, fault),
        }
        pre_read::resume(cx, routing, self.request, Asked::Chunks(gathered));
    }
}

impl Gathered {
    /// Fails if a MULTI needs all members, and they are too many.
    pub(crate) fn check(&self, edit: &Edit) -> Result<(), Fault> {
        let range = self.progress.range.as_ref().filter(|_| reads_all(edit));
        range.map_or(Ok(()), |range| check_whole(&self.progress.head, range))
    }

    /// Merges the gathered records with the leader's own records. Returns the head, with its
    /// context filled.
    pub(crate) fn merge(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        write: &ConvergentWrite,
    ) -> Result<(Versions, Chunks), Miss> {
        let (owner, numbers) = (&write.key, &chunks_of(write.edit.names())[..]);
        let load = Load { owner, numbers, bytes_max: usize::MAX, is_for_write: true };
        let loaded = self.loader.load(cx, load)?;
        let GatherProgress { head, mut chunks, range, covered, .. } =
            std::mem::take(&mut self.progress);
        let head = merged(cx, partition, owner, loaded.head, head);
        let own = loaded.chunks.into_iter().map(|(key, chunk)| (number_at(key.token), chunk));
        let mut named: BTreeMap<u16, Object> = own.collect_map();
        for &number in numbers {
            let own = named.entry(number).or_default();
            if let Some(found) = chunks.remove(&number) {
                *own = merged(cx, partition, &chunk_key(owner, number), std::mem::take(own), found);
            }
        }
        let mut rest = range.filter(|range| range.next.is_none()).map(|range| range.members);
        if let Some(rest) = &mut rest {
            rest.retain(|(name, _)| !named.contains_key(&chunk_of(name)));
        }
        let owned = cx.partitions.owned(partition).expect("a leader owns the partition");
        let object = owned.fill_context(owner.token, head);
        let is_rest_empty = rest.as_ref().is_some_and(Vec::is_empty)
            && covered.is_some_and(|clock| Spans::of(&object).are_within(&clock));
        let head_bytes_max = cx.partitions.chunked.head_bytes_max();
        let chunks = Chunks { named, rest, is_rest_empty, head_bytes_max };
        Ok((Versions { object, depends_on: owned.newest() }, chunks))
    }
}

fn merged(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    object: Object,
    found: Object,
) -> Object {
    let own = Versions { object, depends_on: cx.partitions.newest };
    pre_read::merge_pre_read(cx, partition, key, false, own, found).object
}

impl Chunks {
    /// Whether [`Self::shown`] lets a MULTI take the last member of a split collection, although
    /// its leader cannot rule out others and so keeps the key.
    pub(crate) fn may_seem_empty(&self, edit: &Edit) -> bool {
        !self.is_rest_empty && self.rest.as_ref().map_or_else(|| reads_all(edit), Vec::is_empty)
    }

    /// As much of a split collection as the replies to a MULTI need.
    pub(crate) fn shown(&self, head: &Object, edit: &Edit) -> Option<Entry> {
        let mut members = members_in(head, self.named.values().cloned(), |number| {
            self.named.contains_key(&number)
        });
        match &self.rest {
            Some(rest) => members.extend(rest.iter().cloned()),
            None if reads_all(edit) => {
                members = members_in(head, self.named.values().cloned(), |_| true);
            }
            None => members.push(placeholder(edit.names().into_iter())),
        }
        (!members.is_empty()).then(|| with_members(head, members))?
    }
}
