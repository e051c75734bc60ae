//! What the commands on hashes, sets and sorted sets have in common.

use bytes::Bytes;

use super::{Keyspace, Meter, Outcome};
use crate::api::Fault;
use crate::api::collection::{Collection, Kind};
use crate::hash::Key;
use crate::redis::{Arguments, Glob, Refusal, Value, bad_cursor, error, syntax_error};

/// The steps for compiling a pattern, and for each of its bytes.
const PATTERN_STEPS: u64 = 2_000;
const PATTERN_BYTE_STEPS: u64 = 100;
/// The steps for one random pick, which stand for its memory too.
pub(super) const PICK_STEPS: u64 = 16;

/// Answers from the collection that the first argument names. An absent one is empty.
pub(super) fn look(
    keyspace: &mut Keyspace,
    (arguments, kind): (Arguments<'_>, Kind),
    answer: impl FnOnce(&Collection) -> Value,
) -> Outcome {
    let empty = Collection::new(kind);
    Ok(answer(keyspace.collection(&arguments.key(1)?, kind)?.unwrap_or(&empty)))
}

/// HDEL and SREM.
pub(super) fn remove(keyspace: &mut Keyspace, arguments: Arguments<'_>, kind: Kind) -> Outcome {
    let mut removed = 0;
    keyspace.update(&arguments.key(1)?, kind, |collection| {
        removed = (2..arguments.len()).filter(|&at| collection.remove(arguments.at(at))).count();
        removed > 0
    })?;
    Ok(Value::count(removed))
}

/// HSCAN and SSCAN. The first page has all members, as for a small collection in Redis.
pub(super) fn scan(keyspace: &mut Keyspace, arguments: Arguments<'_>, kind: Kind) -> Outcome {
    arguments.cursor(2).ok_or_else(bad_cursor)?;
    let meter = keyspace.meter();
    let Some(collection) = keyspace.collection(&arguments.key(1)?, kind)? else {
        return Ok(last_page(Vec::new()));
    };
    let options = ScanOptions::parse(arguments, kind)?;
    let glob = options.glob(&meter, collection.bytes())?;
    let mut items = Vec::new();
    for (name, value) in collection.iter() {
        if glob.as_ref().is_none_or(|glob| glob.matches(name)) {
            items.push(Value::bulk(name));
            items.extend(options.has_values.then(|| Value::bulk(value)));
        }
    }
    Ok(last_page(items))
}

pub(super) fn last_page(items: Vec<Value>) -> Value {
    Value::Array(vec![Value::Bulk(Bytes::from("0")), Value::Array(items)])
}

/// The options of HSCAN, SSCAN and ZSCAN.
pub(super) struct ScanOptions {
    pattern: Option<Bytes>,
    has_values: bool,
}

impl ScanOptions {
    pub(super) fn parse(arguments: Arguments<'_>, kind: Kind) -> Result<Self, Refusal> {
        let (mut pattern, mut has_values) = (None, kind == Kind::Hash);
        let mut indexes = 3..arguments.len();
        while let Some(index) = indexes.next() {
            if kind == Kind::Hash && arguments.is(index, "novalues") {
                has_values = false;
                continue;
            }
            let value = indexes.next().ok_or_else(syntax_error)?;
            if arguments.is(index, "match") {
                pattern = Some(arguments.key(value)?.bytes);
            } else if !arguments.is(index, "count") || arguments.integer(value)? < 1 {
                return Err(syntax_error());
            }
        }
        Ok(Self { pattern, has_values })
    }

    /// Compiles the pattern, if there is one, and pays for matching it against so many bytes.
    pub(super) fn glob(&self, meter: &Meter, bytes: usize) -> Result<Option<Glob>, Fault> {
        self.pattern.as_ref().map(|pattern| compile(meter, pattern, bytes)).transpose()
    }
}

/// Compiles a pattern, and pays for matching it against so many bytes.
pub(super) fn compile(meter: &Meter, pattern: &[u8], bytes: usize) -> Result<Glob, Fault> {
    let matching = bytes * (pattern.len() / 64 + 1);
    meter.spend(PATTERN_STEPS + PATTERN_BYTE_STEPS * pattern.len() as u64 + matching as u64)?;
    Ok(Glob::new(pattern))
}

/// The count of SRANDMEMBER, HRANDFIELD or ZRANDMEMBER, which must have an absolute value.
pub(super) fn pick_count(arguments: Arguments<'_>) -> Result<i64, Refusal> {
    let (count, most) = (arguments.integer(2)?, i64::MAX);
    if count < -most {
        return Err(error(&format!(
            "value is out of range, value must between -{most} and {most}"
        )));
    }
    Ok(count)
}

/// Up to `count` distinct random members with their values. A negative count picks exactly that
/// many, and may repeat them.
pub(super) fn pick(
    keyspace: &mut Keyspace,
    (key, kind): (&Key, Kind),
    count: i64,
) -> Result<Vec<(Bytes, Bytes)>, Refusal> {
    let meter = keyspace.meter();
    let collection = keyspace.collection(key, kind)?.filter(|it| !it.is_empty());
    let Some(collection) = collection else { return Ok(Vec::new()) };
    meter.visit(collection.len())?;
    let owned = |(name, value): (&Bytes, &Bytes)| (name.clone(), value.clone());
    let mut members: Vec<_> = collection.iter().map(owned).collect();
    let length = members.len() as u64;
    let wanted = if count < 0 { count.unsigned_abs() } else { count.unsigned_abs().min(length) };
    meter.spend(wanted.saturating_mul(PICK_STEPS))?;
    let one = |_| {
        let index = keyspace.random_below(members.len() as u64);
        let index = usize::try_from(index).expect("it is below a length");
        if count < 0 { members[index].clone() } else { members.swap_remove(index) }
    };
    Ok((0..wanted).map(one).collect())
}
