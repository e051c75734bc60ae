//! DUMP and RESTORE, which exchange values with Redis in its own format.

use crate::api::collection::{Kind, Tree, stream};
use crate::limits::WHOLE_COLLECTION_BYTES_MAX;
use crate::redis::commands::{Command, read, write};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::rdb::dump::{self, Restored};
use crate::redis::{Arguments, Refusal, Value, aborted, error, syntax_error};

/// The steps for writing one pair of a collection, which stand for its memory too.
const PAIR_STEPS: u64 = 12;

pub(in crate::redis) const COMMANDS: &[Command] = &[
    read("dump", 2, serialize).says("key", "returns a value in the RDB format of Redis"),
    write("restore", -4, restore).says(
        "key ttl-ms payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ count]",
        "stores what DUMP returned here or in Redis; ignores IDLETIME and FREQ",
    ),
];

#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
}

fn serialize(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (key, meter) = (arguments.key(1)?, keyspace.meter());
    let Some(stored) = keyspace.get(&key) else { return Ok(Value::Null) };
    let (kind, bytes) = (stored.kind(), stored.bytes());
    if bytes > WHOLE_COLLECTION_BYTES_MAX {
        let reason = format!(
            "the value has {bytes} bytes, and DUMP takes at most {WHOLE_COLLECTION_BYTES_MAX}; \
             use `peerage export`"
        );
        return Err(aborted(reason).into());
    }
    meter.spend(bytes as u64 / 8)?;
    let inline = if kind.has_elements() {
        keyspace.open(&key, kind, |collection| {
            let trees = (0..=stream::PENDING_BY_CONSUMER.0).map(Tree);
            meter.spend(PAIR_STEPS * trees.map(|tree| collection.len(tree) as u64).sum::<u64>())?;
            Ok(collection.inline()?)
        })?
    } else {
        keyspace.payload(&key, kind)?.unwrap_or_default()
    };
    Ok(Value::Bulk(dump::of_value(kind, &inline)))
}

fn restore(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (key, options) = (arguments.key(1)?, Options::parse(arguments)?);
    if keyspace.exists(&key) && !options.replaces {
        return Err(Refusal::Text(String::from("BUSYKEY Target key name already exists.")));
    }
    let ttl_ms = u64::try_from(arguments.integer(2)?).ok();
    let ttl_ms = ttl_ms.ok_or_else(|| error("Invalid TTL value, must be >= 0"))?;
    let now_ms = keyspace.unix_ms();
    let Restored { kind, inline, longest } =
        dump::read_value(arguments.at(3), &keyspace.meter(), now_ms)?;
    let expiry_ms = if ttl_ms == 0 || options.is_absolute { ttl_ms } else { now_ms + ttl_ms };
    if i64::try_from(expiry_ms).is_err() {
        return Err(error("invalid expire time in 'restore' command"));
    }
    keyspace.check_length(longest)?;
    if kind == Kind::Hash && inline.is_empty() {
        keyspace.take(&key);
    } else {
        keyspace.set_inline(&key, kind, inline, expiry_ms)?;
    }
    Ok(Value::ok())
}

impl Options {
    fn parse(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        let (mut options, mut hint, mut indexes) = (Self::default(), None, 4..arguments.len());
        while let Some(index) = indexes.next() {
            let is_frequency = arguments.is(index, "freq");
            if arguments.is(index, "replace") {
                options.replaces = true;
            } else if arguments.is(index, "absttl") {
                options.is_absolute = true;
            } else if (is_frequency || arguments.is(index, "idletime"))
                && *hint.get_or_insert(is_frequency) == is_frequency
            {
                let number = arguments.integer(indexes.next().ok_or_else(syntax_error)?)?;
                if is_frequency && u8::try_from(number).is_err() {
                    return Err(error("Invalid FREQ value, must be >= 0 and <= 255"));
                } else if number < 0 {
                    return Err(error("Invalid IDLETIME value, must be >= 0"));
                }
            } else {
                return Err(syntax_error());
            }
        }
        Ok(options)
    }
}
