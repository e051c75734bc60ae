//! The commands that add, read and delete entries.

use super::idempotence::Producer;
use super::ids::{self, NewId};
use super::references::References;
use super::stream::{Order, Stream, open};
use super::{count_at, unsigned_at};
use crate::api::Fault;
use crate::api::collection::stream::{Id, encode_fields};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error, wrong_number};

/// The entries that approximate trimming removes at a time: a node of Redis's radix tree.
pub(super) const TRIM_STEP: usize = 100;
/// The most that it removes without a LIMIT, as in Redis.
const TRIM_LIMIT: u64 = 10_000;

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    /// 0 = none.
    limit: Option<u64>,
    needs_stream: bool,
    references: Option<References>,
    producer: Option<Producer>,
    /// The id of XADD, and the index of its first field.
    entry: Option<(NewId, usize)>,
}

#[derive(Clone, Copy)]
enum Threshold {
    Length(u64),
    Id(Id),
}

pub(super) fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let options = Options::parse(arguments)?;
    let has_fields = |&(_, at): &(NewId, usize)| {
        at < arguments.len() && (arguments.len() - at).is_multiple_of(2)
    };
    let (new_id, fields_at) =
        options.entry.filter(has_fields).ok_or_else(|| wrong_number("xadd"))?;
    if new_id == NewId::Exact(Id::MIN) {
        return Err(error("The ID specified in XADD must be greater than 0-0"));
    }
    let entry = encode_fields(arguments.bytes_from(fields_at));
    let message = options.producer.as_ref().map(|it| it.message(&entry, &keyspace.meter()));
    let message = message.transpose()?;
    open(keyspace, &arguments.key(1)?, |stream| {
        if options.needs_stream && !stream.exists() {
            return Ok(Value::Null);
        }
        if let Some(message) = message
            && let Some(id) = stream.entry_of(message)?
        {
            return Ok(ids::reply(id));
        }
        let mut metadata = stream.metadata()?;
        if metadata.last_id == Id::MAX {
            let text = "The stream has exhausted the last possible ID, unable to add more items";
            return Err(error(text));
        }
        metadata.last_id = new_id.after(metadata.last_id, stream.now_ms).ok_or_else(|| {
            error("The ID specified in XADD is equal or smaller than the target stream top item")
        })?;
        metadata.entries_added = metadata.entries_added.saturating_add(1);
        stream.append(metadata.last_id, entry)?;
        stream.set_metadata(metadata)?;
        stream.update_messages(message, metadata.last_id)?;
        options.trim(stream)?;
        Ok(ids::reply(metadata.last_id))
    })
}

pub(super) fn trim(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let options = Options::parse(arguments)?;
    open(keyspace, &arguments.key(1)?, |stream| Ok(Value::count(options.trim(stream)?)))
}

pub(super) fn length(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    open(keyspace, &arguments.key(1)?, |stream| Ok(Value::count(stream.len())))
}

pub(super) fn range(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    order: Order,
) -> Outcome {
    let bounds = if order == Order::Ascending { [2, 3] } else { [3, 2] };
    let interval = ids::interval(bounds.map(|index| arguments.at(index)))?;
    let mut count = usize::MAX;
    for index in (4..arguments.len()).step_by(2) {
        if !arguments.is(index, "count") || index + 1 == arguments.len() {
            return Err(syntax_error());
        }
        count = count_at(arguments, index + 1)?;
    }
    open(keyspace, &arguments.key(1)?, |stream| {
        if count == 0 && stream.exists() {
            return Ok(Value::NullArray);
        }
        let entries = stream.entries(interval, count, order)?;
        Ok(Value::Array(stream.replies(&entries)?))
    })
}

pub(super) fn delete(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    open(keyspace, &arguments.key(1)?, |stream| {
        if !stream.exists() {
            return Ok(Value::count(0));
        }
        let mut deleted = 0;
        for id in ids::all_from(arguments, 2)? {
            deleted += usize::from(stream.delete(id)?);
        }
        Ok(Value::count(deleted))
    })
}

pub(super) fn set_id(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let too_small = |than| error(&format!("The ID specified in XSETID is smaller than {than}"));
    let last_id = ids::exact(arguments.at(2))?;
    let (mut entries_added, mut max_deleted_id) = (None, Id::MIN);
    for index in (3..arguments.len()).step_by(2) {
        let has_value = index + 1 < arguments.len();
        if has_value && arguments.is(index, "entriesadded") {
            entries_added =
                Some(unsigned_at(arguments, index + 1, "entries_added must be positive")?);
        } else if has_value && arguments.is(index, "maxdeletedid") {
            max_deleted_id = ids::exact(arguments.at(index + 1))?;
            if last_id < max_deleted_id {
                return Err(too_small("the provided max_deleted_entry_id"));
            }
        } else {
            return Err(syntax_error());
        }
    }
    open(keyspace, &arguments.key(1)?, |stream| {
        if !stream.exists() {
            return Err(error("no such key"));
        }
        let mut metadata = stream.metadata()?;
        if Some(last_id) < stream.id_at(stream.len().saturating_sub(1))? {
            return Err(too_small("the target stream top item"));
        }
        if entries_added.is_some_and(|added| added < stream.len() as u64) {
            return Err(error(
                "The entries_added specified in XSETID is smaller than the target stream length",
            ));
        }
        metadata.last_id = last_id;
        metadata.entries_added = entries_added.unwrap_or(metadata.entries_added);
        if max_deleted_id != Id::MIN {
            metadata.max_deleted_id = max_deleted_id;
        }
        stream.set_metadata(metadata)?;
        Ok(Value::ok())
    })
}

impl Options {
    fn parse(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        let is_add = arguments.is(0, "xadd");
        let (mut options, mut index) = (Self::default(), 2);
        while index < arguments.len() && options.entry.is_none() {
            let has_value = index + 1 < arguments.len();
            if has_value && (arguments.is(index, "maxlen") || arguments.is(index, "minid")) {
                index = options.parse_threshold(arguments, index)?;
            } else if has_value && arguments.is(index, "limit") {
                index += 1;
                let text = "The LIMIT argument must be >= 0.";
                options.limit = Some(unsigned_at(arguments, index, text)?);
            } else if options.references.is_none()
                && let Some(references) = References::at(arguments, index)
            {
                options.references = Some(references);
            } else if !is_add {
                return Err(syntax_error());
            } else if arguments.is(index, "nomkstream") {
                options.needs_stream = true;
            } else if let Some(producer) = Producer::at(arguments, index) {
                index += producer.words();
                options.producer = Some(producer.checked(options.producer.as_ref())?);
            } else {
                options.entry = Some((NewId::parse(arguments.at(index))?, index + 1));
            }
            index += 1;
        }
        let has_own_id = options.entry.is_some_and(|(id, _)| id != NewId::Automatic);
        let conflict = if options.producer.is_some() && has_own_id {
            "IDMP/IDMPAUTO can be used only with auto-generated IDs"
        } else if options.threshold.is_none() && options.limit > Some(0) {
            "LIMIT cannot be used without specifying a trimming strategy"
        } else if options.threshold.is_none() && !is_add {
            "XTRIM must be called with a trimming strategy"
        } else if options.limit.is_some() && !options.is_approximate {
            "LIMIT cannot be used without the special ~ option"
        } else {
            return Ok(options);
        };
        Err(error(&format!("syntax error, {conflict}")))
    }

    /// Reads the MAXLEN or MINID at `index`, and returns the index of its last word.
    fn parse_threshold(
        &mut self,
        arguments: Arguments<'_>,
        index: usize,
    ) -> Result<usize, Refusal> {
        if self.threshold.is_some() {
            let text = "syntax error, MAXLEN and MINID options at the same time are not compatible";
            return Err(error(text));
        }
        let sign = Some(arguments.at(index + 1)).filter(|_| index + 2 < arguments.len());
        self.is_approximate = matches!(sign, Some(b"~"));
        let last = index + 1 + usize::from(matches!(sign, Some(b"~" | b"=")));
        self.threshold = Some(if arguments.is(index, "maxlen") {
            Threshold::Length(unsigned_at(arguments, last, "The MAXLEN argument must be >= 0.")?)
        } else {
            Threshold::Id(ids::exact(arguments.at(last))?)
        });
        Ok(last)
    }

    /// Deletes the entries beyond the threshold, and returns their number.
    fn trim(&self, stream: &mut Stream<'_, '_>) -> Result<usize, Fault> {
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let mut count = match self.threshold {
            None => return Ok(0),
            Some(Threshold::Length(length)) => stream.len().saturating_sub(size(length)),
            Some(Threshold::Id(id)) => stream.rank(id)?,
        };
        if self.is_approximate
            && let limit @ 1.. = self.limit.unwrap_or(TRIM_LIMIT)
        {
            count = count.min(size(limit));
        }
        if let Some(references) = self.references.filter(|&it| it != References::Keep) {
            return self.trim_each(stream, references, count);
        }
        // The last step of a stream may be short.
        if self.is_approximate && count < stream.len() {
            count -= count % TRIM_STEP;
        }
        stream.trim(0..count)?;
        Ok(count)
    }

    /// Deletes up to `count` of the oldest entries that the groups let go, and returns their
    /// number.
    fn trim_each(
        &self,
        stream: &mut Stream<'_, '_>,
        references: References,
        count: usize,
    ) -> Result<usize, Fault> {
        let groups = references.groups(stream)?;
        let read_by_all = groups.iter().map(|group| group.last_delivered_id).min();
        let last = read_by_all.filter(|_| references == References::Respect).unwrap_or(Id::MAX);
        let is_old =
            |id| id <= last && !matches!(self.threshold, Some(Threshold::Id(it)) if it <= id);
        let (mut kept, mut removed) = (0, 0);
        while removed < count
            && let Some(id) = stream.id_at(kept)?.filter(|&id| is_old(id))
        {
            if references.release(stream, &groups, id)? {
                stream.trim(kept..kept + 1)?;
                removed += 1;
            } else {
                kept += 1;
            }
        }
        Ok(removed)
    }
}
