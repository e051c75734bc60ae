//! The commands that racers draw.

/// A command on one key. Each value, field and member is a number that nothing else has, and a TTL
/// is in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Get,
    Exists,
    Ttl,
    HashAll,
    Members,
    Set(u64, Option<u64>),
    SetIfAbsent(u64, Option<u64>),
    SetIfExists(u64),
    GetSet(u64),
    GetDelete,
    Delete,
    Increment,
    /// With `NX` the key must have no TTL (`false`), and with `XX` it must have one.
    Expire(u64, Option<bool>),
    Persist,
    HashAdd(u64),
    SetAdd(u64),
}

impl Command {
    pub(super) fn line(self, key: &str) -> String {
        let px = |ttl: Option<u64>| ttl.map(|ms| format!(" PX {ms}")).unwrap_or_default();
        match self {
            Self::Get => format!("GET {key}"),
            Self::Exists => format!("EXISTS {key}"),
            Self::Ttl => format!("PTTL {key}"),
            Self::HashAll => format!("HGETALL {key}"),
            Self::Members => format!("SMEMBERS {key}"),
            Self::Set(value, ttl) => format!("SET {key} {value}{}", px(ttl)),
            Self::SetIfAbsent(value, ttl) => format!("SET {key} {value} NX{}", px(ttl)),
            Self::SetIfExists(value) => format!("SET {key} {value} XX"),
            Self::GetSet(value) => format!("GETSET {key} {value}"),
            Self::GetDelete => format!("GETDEL {key}"),
            Self::Delete => format!("DEL {key}"),
            Self::Increment => format!("INCR {key}"),
            Self::Expire(ms, has_ttl) => {
                let condition = has_ttl.map_or("", |has_ttl| if has_ttl { " XX" } else { " NX" });
                format!("PEXPIRE {key} {ms}{condition}")
            }
            Self::Persist => format!("PERSIST {key}"),
            Self::HashAdd(field) => format!("HSET {key} {field} {field}"),
            Self::SetAdd(member) => format!("SADD {key} {member}"),
        }
    }

    pub(super) fn is_read(self) -> bool {
        matches!(self, Self::Get | Self::Exists | Self::Ttl | Self::HashAll | Self::Members)
    }
}
