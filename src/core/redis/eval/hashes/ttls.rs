//! The commands on the TTLs of fields. `api/collection/hash.rs` describes how fields expire.

use super::access::Field;
use super::options::{Access, Expire, Names, NewTtl, only_names};
use crate::api::Fault;
use crate::api::collection::Kind::Hash;
use crate::hash::Key;
use crate::redis::commands::{Command, read, removal, write};
use crate::redis::eval::{Cursor, Keyspace, Outcome, Stop};
use crate::redis::options::Unit;
use crate::redis::{Arguments, Refusal, Value};

/// The replies for a field that does not exist, and for one without a TTL.
const NO_FIELD: i64 = -2;
const NO_TTL: i64 = -1;

const FIELDS: &str = "key FIELDS numfields field [field ...]";

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("hexpire", -6, |keyspace, it| expire(keyspace, it, Unit::EX)).says(
        "key seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
        "gives fields a TTL in seconds",
    ),
    write("hexpireat", -6, |keyspace, it| expire(keyspace, it, Unit::EXAT)).says(
        "key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
        "makes fields expire at a Unix time in seconds",
    ),
    read("hexpiretime", -5, |keyspace, it| expiries(keyspace, it, Unit::EXAT))
        .says(FIELDS, "returns the Unix times in seconds at which fields expire"),
    removal("hgetdel", -5, get_and_delete).says(FIELDS, "returns fields and deletes them"),
    write("hgetex", -5, get).says(
        "key [EX seconds] [PX ms] [EXAT second] [PXAT ms] [PERSIST] \
         FIELDS numfields field [field ...]",
        "returns fields and changes their TTLs",
    ),
    write("hpersist", -5, persist).says(FIELDS, "removes the TTLs of fields"),
    write("hpexpire", -6, |keyspace, it| expire(keyspace, it, Unit::PX)).says(
        "key milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
        "like HEXPIRE, in milliseconds",
    ),
    write("hpexpireat", -6, |keyspace, it| expire(keyspace, it, Unit::PXAT)).says(
        "key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
        "like HEXPIREAT, in milliseconds",
    ),
    read("hpexpiretime", -5, |keyspace, it| expiries(keyspace, it, Unit::PXAT))
        .says(FIELDS, "like HEXPIRETIME, in milliseconds"),
    read("hpttl", -5, |keyspace, it| expiries(keyspace, it, Unit::PX))
        .says(FIELDS, "like HTTL, in milliseconds"),
    write("hsetex", -6, set).says(
        "key [FNX|FXX] [EX seconds] [PX ms] [EXAT second] [PXAT ms] [KEEPTTL] \
         FIELDS numfields field value [field value ...]",
        "writes fields with a TTL; returns whether it did",
    ),
    read("httl", -5, |keyspace, it| expiries(keyspace, it, Unit::EX))
        .says(FIELDS, "returns the seconds until fields expire"),
];

/// Removes the fields of a hash that are due, and some stale ones. After an error the keyspace must
/// be dropped.
pub(crate) fn expire_fields(keyspace: &mut Keyspace<'_>, key: &Key) -> Result<(), Stop> {
    let unix_ms = keyspace.unix_ms();
    let result = keyspace.open(key, Hash, |hash| Ok(hash.expire_fields(unix_ms)?));
    keyspace.end_command("hexpired", None);
    keyspace.take_stop().map_or_else(|| Ok(result.map_err(Refusal::into_fault)?), Err)
}

/// HEXPIRE, HPEXPIRE, HEXPIREAT and HPEXPIREAT.
fn expire(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, unit: Unit) -> Outcome {
    let unix_ms = keyspace.unix_ms();
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |_| Ok(()))?;
    let Expire { names, expiry_ms, only_if } = Expire::parse(arguments, unit, unix_ms)?;
    let ttl = NewTtl::at(expiry_ms, unix_ms);
    keyspace.name_events([ttl.event(), None]);
    for_each_field(keyspace, arguments, |_| Ok(names), &mut |hash, name, field| {
        Ok(Value::Integer(match field {
            None => NO_FIELD,
            Some(field) if !only_if.allows(field.expiry_ms, expiry_ms.max(1)) => 0,
            Some(field) => {
                ttl.apply(hash, name, &field)?;
                1 + i64::from(ttl == NewTtl::Past)
            }
        }))
    })
}

fn persist(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    for_each_field(keyspace, arguments, only_names, &mut |hash, name, field| {
        let Some(field) = field else { return Ok(Value::Integer(NO_FIELD)) };
        NewTtl::None.apply(hash, name, &field)?;
        Ok(Value::Integer(if field.expiry_ms == 0 { NO_TTL } else { 1 }))
    })
}

/// HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME.
fn expiries(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, unit: Unit) -> Outcome {
    let unix_ms = keyspace.unix_ms();
    for_each_field(keyspace, arguments, only_names, &mut |_, _, field| {
        Ok(Value::Integer(match field.map(|it| it.expiry_ms) {
            None => NO_FIELD,
            Some(0) => NO_TTL,
            Some(expiry_ms) => unit.rounded_up(expiry_ms, unix_ms),
        }))
    })
}

fn get_and_delete(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    keyspace.name_events([NewTtl::Past.event(), None]);
    for_each_field(keyspace, arguments, only_names, &mut |hash, name, field| {
        NewTtl::Past.apply_and_show(hash, name, field)
    })
}

fn get(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |_| Ok(()))?;
    let Access { names, ttl, .. } = Access::parse(arguments, false, keyspace.unix_ms())?;
    keyspace.name_events([ttl.event(), None]);
    for_each_field(keyspace, arguments, |_| Ok(names), &mut |hash, name, field| {
        ttl.apply_and_show(hash, name, field)
    })
}

fn set(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let Access { names, ttl, must_exist } = Access::parse(arguments, true, keyspace.unix_ms())?;
    keyspace.name_events([Some("hset"), ttl.event().filter(|_| ttl != NewTtl::None)]);
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |hash| {
        for index in names.clone().filter(|_| must_exist.is_some()) {
            if Some(hash.member(arguments.at(index))?.is_some()) != must_exist {
                return Ok(Value::flag(false));
            }
        }
        for index in names {
            let name = arguments.at(index);
            let expiry_ms = match ttl {
                NewTtl::Kept => hash.kept_expiry_ms(name)?,
                NewTtl::At(expiry_ms) => expiry_ms,
                NewTtl::None | NewTtl::Past => 0,
            };
            hash.set_field(name, arguments.at(index + 1), expiry_ms)?;
            if ttl == NewTtl::Past {
                hash.remove_field(name)?;
            }
        }
        Ok(Value::flag(true))
    })
}

/// Makes the reply for one field, given its name and what it holds.
type Visit<'a> = dyn FnMut(&mut Cursor<'_>, &[u8], Option<Field>) -> Result<Value, Fault> + 'a;

/// Replies with an array that has an element for each named field. As in Redis, the type of the key
/// is checked before the names are.
fn for_each_field<'a>(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'a>,
    names: impl FnOnce(Arguments<'a>) -> Result<Names, Refusal>,
    visit: &mut Visit<'_>,
) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |hash| {
        let mut replies = Vec::new();
        for name in names(arguments)?.map(|index| arguments.at(index)) {
            let field = hash.field(name)?;
            replies.push(visit(hash, name, field)?);
        }
        Ok(Value::Array(replies))
    })
}

impl NewTtl {
    fn apply(self, hash: &mut Cursor<'_>, name: &[u8], field: &Field) -> Result<(), Fault> {
        match self {
            Self::None if field.expiry_ms != 0 => hash.set_field_expiry(name, 0).map(drop),
            Self::Kept | Self::None => Ok(()),
            Self::At(expiry_ms) => hash.set_field_expiry(name, expiry_ms).map(drop),
            Self::Past => hash.remove_field(name).map(drop),
        }
    }

    /// The same for a field that may be absent. Returns its value.
    fn apply_and_show(
        self,
        hash: &mut Cursor<'_>,
        name: &[u8],
        field: Option<Field>,
    ) -> Result<Value, Fault> {
        let Some(field) = field else { return Ok(Value::Null) };
        self.apply(hash, name, &field)?;
        Ok(Value::Bulk(field.value))
    }

    /// The keyspace event of a command that has changed some field in this way.
    fn event(self) -> Option<&'static str> {
        match self {
            Self::Kept => None,
            Self::None => Some("hpersist"),
            Self::At(_) => Some("hexpire"),
            Self::Past => Some("hdel"),
        }
    }
}
