//! SORT and `SORT_RO`. The keys of BY and GET patterns are found as those of a script are, so they
//! must lie in the partition of the sorted key.

use std::ops::Range;

use bytes::Bytes;

use crate::api::collection::sorted_set::{BY_SCORE, Member};
use crate::api::collection::{Kind, list};
use crate::hash::Key;
use crate::limits::KEY_BYTES_MAX;
use crate::limits::TRANSACTION_BYTES_MAX;
use crate::redis::commands::{Command, read, write};
use crate::redis::eval::collections::MEMBERS;
use crate::redis::eval::{BulkBudget, Keyspace, Outcome, Stored};
use crate::redis::numbers::double;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("sort", -2, sort).found_keys(destination).keys(1, 1, 1).says(
        "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA] [STORE key]",
        "sorts the elements of a list, a set or a sorted set",
    ),
    read("sort_ro", -2, sort).says(
        "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA]",
        "like SORT, without STORE",
    ),
];

/// The steps for sorting one element, or for looking up one pattern.
const ELEMENT_STEPS: u64 = 32;

#[derive(Default)]
struct Options<'a> {
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    offset: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alphabetic: bool,
    keeps_order: bool,
    store_at: Option<usize>,
}

impl<'a> Options<'a> {
    fn parse(arguments: Arguments<'a>) -> Result<Self, Refusal> {
        let (mut options, mut indexes) = (Self::default(), 2..arguments.len());
        while let Some(index) = indexes.next() {
            let mut next = || indexes.next().ok_or_else(syntax_error);
            match &arguments.at(index).to_ascii_lowercase()[..] {
                b"asc" => options.is_descending = false,
                b"desc" => options.is_descending = true,
                b"alpha" => options.is_alphabetic = true,
                b"get" => options.gets.push(arguments.at(next()?)),
                b"by" => {
                    let pattern = options.by.insert(arguments.at(next()?));
                    options.keeps_order |= !pattern.contains(&b'*');
                }
                b"store" if arguments.is(0, "sort") => options.store_at = Some(next()?),
                b"limit" => {
                    let (offset, count) = (next()?, next()?);
                    options.offset = arguments.integer(offset)?.try_into().unwrap_or(0);
                    options.count = arguments.integer(count)?.try_into().ok();
                }
                _ => return Err(syntax_error()),
            }
        }
        Ok(options)
    }
}

/// Whether a command is a SORT that reads keys which it does not name.
pub(in crate::redis) fn has_patterns(command: &Command, arguments: Arguments<'_>) -> bool {
    command.name.starts_with("sort")
        && Options::parse(arguments)
            .is_ok_and(|it| it.by.iter().chain(&it.gets).any(|it| it.contains(&b'*')))
}

fn destination(arguments: Arguments<'_>) -> Range<usize> {
    Options::parse(arguments).ok().and_then(|it| it.store_at).map_or(0..0, |at| at..at + 1)
}

fn sort(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let options = Options::parse(arguments)?;
    let mut elements = elements(keyspace, &arguments.key(1)?)?;
    if !options.keeps_order {
        elements = sorted(keyspace, arguments, &options, elements)?;
    }
    if options.is_descending {
        elements.reverse();
    }
    let mut results = Vec::new();
    for element in elements.iter().skip(options.offset).take(options.count.unwrap_or(usize::MAX)) {
        results.extend(options.gets.is_empty().then(|| Some(element.clone())));
        for pattern in &options.gets {
            results.push(look_up(keyspace, arguments, pattern, element)?);
        }
    }
    let Some(index) = options.store_at else {
        return Ok(Value::Array(results.iter().map(|it| Value::optional(it.as_ref())).collect()));
    };
    let elements: Vec<Bytes> = results.into_iter().map(Option::unwrap_or_default).collect();
    // GET can name one long value for every element.
    let (length, bytes) = (elements.len(), elements.iter().map(Bytes::len).sum());
    BulkBudget::default().check_copy(Kind::List, bytes, TRANSACTION_BYTES_MAX)?;
    keyspace.store_collection(&arguments.key(index)?, Kind::List, list::encode(elements), length)
}

fn elements(keyspace: &mut Keyspace<'_>, key: &Key) -> Result<Vec<Bytes>, Refusal> {
    let kind = keyspace.get(key).map(Stored::kind);
    let kind = kind.filter(|it| matches!(it, Kind::Set | Kind::SortedSet)).unwrap_or(Kind::List);
    keyspace.open(key, kind, |stored| {
        Ok(if kind == Kind::SortedSet {
            stored.all(BY_SCORE)?.iter().map(|pair| Member::of(BY_SCORE, pair).name).collect()
        } else {
            let pairs = stored.all(MEMBERS)?.into_iter();
            pairs.map(|(name, value)| if kind == Kind::Set { name } else { value }).collect()
        })
    })
}

/// In ascending order. Elements of equal weight are in the order of their bytes.
fn sorted(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    options: &Options<'_>,
    elements: Vec<Bytes>,
) -> Result<Vec<Bytes>, Refusal> {
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements {
        let mut text = look_up(keyspace, arguments, options.by.unwrap_or(b"#"), &element)?;
        let number = text.take_if(|_| !options.is_alphabetic).unwrap_or_default();
        keyspace.meter().spend(double::parsing_steps(&number))?;
        let number = double::parse_bound(&number)
            .ok_or_else(|| error("One or more scores can't be converted into double"))?;
        weighted.push((number.ordinal(), text, element));
    }
    weighted.sort_unstable();
    Ok(weighted.into_iter().map(|(.., element)| element).collect())
}

/// The string or the field (`key->field`) that a pattern names, with the element for its `*`.
fn look_up(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    pattern: &[u8],
    element: &Bytes,
) -> Result<Option<Bytes>, Refusal> {
    let meter = keyspace.meter();
    meter.spend(ELEMENT_STEPS + (pattern.len() + element.len()) as u64 / 4)?;
    let Some(star) = pattern.iter().position(|&byte| byte == b'*') else {
        return Ok((pattern == b"#").then(|| element.clone()));
    };
    let rest = &pattern[star + 1..];
    let arrow = rest.windows(3).position(|it| it.starts_with(b"->"));
    let name = [&pattern[..star], element, &rest[..arrow.unwrap_or(rest.len())]].concat();
    if name.len() > KEY_BYTES_MAX {
        return Ok(None);
    }
    let key = arguments.bucket.key(name.into());
    let found = match (keyspace.get(&key).map(Stored::kind), arrow) {
        (Some(Kind::String), None) => keyspace.string(&key)?,
        (Some(Kind::Hash), Some(arrow)) => {
            keyspace.open(&key, Kind::Hash, |hash| Ok(hash.member(&rest[arrow + 2..])?))?
        }
        _ => None,
    };
    meter.spend_on(found.as_ref().map_or(0, Bytes::len))?;
    Ok(found)
}
