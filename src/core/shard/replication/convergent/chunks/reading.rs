//! The second step of a read that has found the head of a split collection.

use bytes::Bytes;

use super::counting::Counting;
use super::gather::{GatherOp, Purpose};
use super::progress::{GatherProgress, Range, chunks_of};
use crate::api::collection::Kind;
use crate::api::collection::paged::Head;
use crate::api::convergent::chunks::{Wanted, members_in, searchable, with_members};
use crate::api::convergent::entries::{merged, shown_kind};
use crate::api::convergent::spans::{Size, Spans, is_split};
use crate::api::shown::shown;
use crate::api::{Command, Download, Fault, Op, Read, Reply, Request};
use crate::causality::{Dot, Entry, Object, encode_context};
use crate::hash::PartitionId;
use crate::limits::{COLLECTION_PART_BYTES, HIT_COLLECTION_BYTES_MAX, WHOLE_COLLECTION_BYTES_MAX};
use crate::shard::calls::Context;
use crate::shard::protocol::{Origin, Seq};
use crate::shard::view::{Quorum, Routing};

/// How the members that were gathered are shown.
#[derive(Debug)]
pub(super) enum Reading {
    Members(Wanted),
    Searchable,
    /// The dot tells whether the key still holds the collection of the earlier parts.
    Part(Option<Dot>),
}

/// The cursor of a part: the next chunk, and [`Spans::witness`].
type Cursor = (u16, Dot);

pub(crate) fn begin(cx: &mut Context<'_>, origin: Origin, request: &Request) -> Result<(), Fault> {
    let Op::Conditional(command) = &request.op else { unreachable!("the caller matched it") };
    let place = cx.view.place(command.key().expect("such a command has a key"))?;
    Quorum::of_read(cx.view, request, &place.replica_set)?;
    let (reading, progress) = if let Command::GetMembers(read) = &**command {
        let mut progress = plan(&read.wanted);
        if read.wanted == Wanted::Length {
            progress.counting = Some(Counting::default());
        }
        (Reading::Members(read.wanted.clone()), progress)
    } else if let Command::GetPart(download) = &**command {
        plan_part(download)?
    } else if let Command::GetSearchable { .. } = **command {
        (
            Reading::Searchable,
            GatherProgress::new(Vec::new(), Some(Range::up_to(HIT_COLLECTION_BYTES_MAX))),
        )
    } else {
        (Reading::Members(Wanted::All), plan(&Wanted::All))
    };
    GatherOp::begin(cx, Routing { origin, place }, request, progress, Purpose::Read(reading));
    Ok(())
}

fn plan(wanted: &Wanted) -> GatherProgress {
    let mut range = match *wanted {
        Wanted::Names(ref names) => return GatherProgress::new(chunks_of(names), None),
        Wanted::Length => Range::up_to(usize::MAX),
        Wanted::Page { from, count } => {
            Range::new(from, Size::new(count, HIT_COLLECTION_BYTES_MAX))
        }
        Wanted::All => Range::up_to(WHOLE_COLLECTION_BYTES_MAX),
    };
    range.is_counting = *wanted == Wanted::Length;
    GatherProgress::new(Vec::new(), Some(range))
}

fn plan_part(
    Download { cursor, bytes, .. }: &Download,
) -> Result<(Reading, GatherProgress), Fault> {
    let (from, witness) = match postcard::take_from_bytes::<Cursor>(cursor) {
        Ok(((from @ 1.., witness), [])) => (from, Some(witness)),
        _ if cursor.is_empty() => (0, None),
        _ => return Err(bad_cursor()),
    };
    let bytes = usize::try_from(*bytes).unwrap_or(usize::MAX).clamp(1, COLLECTION_PART_BYTES);
    let range = Range::new(from, Size::new(bytes, bytes));
    Ok((Reading::Part(witness), GatherProgress::new(Vec::new(), Some(range))))
}

fn bad_cursor() -> Fault {
    let text = "it is not one of this convergent collection, or the key was replaced; start again";
    Fault::BadCursor { text: String::from(text) }
}

/// Fails if a range that was meant to have all members has ended early.
pub(super) fn check_whole(head: &Object, range: &Range) -> Result<(), Fault> {
    let (kind, [_, bytes]) = (shown_kind(head).unwrap_or(Kind::Set), range.size.unsigned());
    if range.next.is_some() { Err(Fault::collection_too_large(kind, bytes)) } else { Ok(()) }
}

impl Reading {
    pub(super) fn reply(
        self,
        cx: &mut Context<'_>,
        Routing { origin, place }: Routing,
        found: Result<GatherProgress, Fault>,
    ) {
        let reply = found.and_then(|found| self.show(found, place.partition, cx.now.unix_ms));
        // Every replica has sent only what is durable.
        cx.answer(origin, Seq(0), reply.unwrap_or_else(Reply::Fault));
    }

    fn show(
        self,
        mut found: GatherProgress,
        partition: PartitionId,
        unix_ms: u64,
    ) -> Result<Reply, Fault> {
        let (spans, vector_clock) = (Spans::of(&found.head), found.head.vector_clock());
        let mut context = encode_context(partition, &found.head.cover()).into();
        found.head.hide_expired(unix_ms);
        let is_split = is_split(&found.head);
        let next = found.range.as_ref().and_then(|range| range.next).filter(|_| is_split);
        let mut part_cursor = None;
        if let Self::Part(witness) = self {
            if witness.is_some_and(|dot| !is_split || !spans.is_live(dot)) {
                return Err(bad_cursor());
            }
            let cursor: Option<Cursor> = next.zip(witness.or(spans.witness()));
            let encoded = cursor.and_then(|cursor| postcard::to_stdvec(&cursor).ok());
            part_cursor = Some(encoded.map(Bytes::from).unwrap_or_default());
            context = Bytes::new();
        } else if let Self::Members(Wanted::Page { .. }) = self {
            context = next.unwrap_or(0).to_string().into();
        }
        let unsettled = std::mem::take(&mut found.seen);
        let siblings =
            if is_split { Vec::from_iter(self.entry(found)?) } else { shown(&found.head, unix_ms) };
        let read = Read { context, vector_clock, unsettled, ..Read::of(siblings, None) };
        Ok(match part_cursor {
            Some(next) => Reply::Part { read: Box::new(read), next },
            None => Reply::Read(read),
        })
    }

    /// The value of a split collection; `None` if concurrent removals have left no member.
    fn entry(
        self,
        GatherProgress { head, chunks, range, .. }: GatherProgress,
    ) -> Result<Option<Entry>, Fault> {
        let Some(range) = range else {
            let mut members =
                members_in(&head, chunks.values().cloned(), |number| chunks.contains_key(&number));
            if let Self::Members(Wanted::Names(names)) = &self {
                members.push(placeholder(names.iter()));
            }
            return Ok(with_members(&head, members));
        };
        Ok(match self {
            Self::Part(Some(_)) => with_members(&head, range.members),
            _ if range.size.members == 0 => None,
            Self::Searchable => searchable(&head, range.members),
            Self::Members(Wanted::Length) => {
                let payload = Head::of_size(range.size.unsigned()).encode();
                merged(&head).map(|entry| Entry { payload, ..entry })
            }
            Self::Members(Wanted::All) => {
                check_whole(&head, &range)?;
                with_members(&head, range.members)
            }
            Self::Members(_) | Self::Part(None) => with_members(&head, range.members),
        })
    }
}

/// A member that has none of these names. It stands for all that were not read.
pub(super) fn placeholder<'a>(names: impl Iterator<Item = &'a Bytes>) -> (Bytes, Bytes) {
    ([names.max().map_or(&[][..], |name| name), &[0]].concat().into(), Bytes::new())
}
