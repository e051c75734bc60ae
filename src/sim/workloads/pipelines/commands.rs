//! The commands that pipeline clients draw, and what their keys must hold.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::workloads::model::Keyspace;

/// A TTL that outlasts every run, in seconds.
const LONG_TTL_S: u64 = 1_000_000;
/// The longest TTL of [`Command::SetBriefly`], in milliseconds.
pub(super) const BRIEF_TTL_MS: u64 = 40;
/// Calls a script that increments the key which follows.
pub(super) const INCREMENT: &str = r#"EVAL "return redis.call('incr', KEYS[1])" 1"#;

/// A command with its keys and values.
#[derive(Clone, Debug)]
pub(super) enum Command {
    Get(String),
    Mget(Vec<String>),
    Exists(Vec<String>),
    Ttl(String),
    /// Lists the keys with this prefix; then come all keys that it may find.
    Keys(String, Vec<String>),
    Set(String, String, SetOption),
    /// A `SET` whose value expires before the next pipeline. It ends its own pipeline.
    SetBriefly(String, String),
    Mset(Vec<(String, String)>),
    Del(Vec<String>),
    Expire(String),
    Persist(String),
    /// The start and the end of a command that adds 1 to what its key counts, and returns the sum.
    Count(String, (&'static str, &'static str)),
}

/// The option of a `SET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetOption {
    None,
    Ex,
    KeepTtl,
}

/// The keys of one client.
#[derive(Debug, Default)]
pub(super) struct Keys {
    keyspace: Keyspace,
    /// Keys that may still hold a value with a brief TTL, for a node whose clock is wrong.
    expired: BTreeSet<String>,
}

impl Command {
    /// A random command on `keys`, which begin with `prefix`. `written` numbers the values.
    pub(super) fn draw(
        random: &mut Xoshiro256PlusPlus,
        (prefix, keys): (&str, &[String]),
        written: &mut u64,
    ) -> Self {
        let (kind, count) = (random.random_range(0..25_u8), random.random_range(1..=3));
        let mut key = || keys[random.random_range(0..keys.len())].clone();
        let mut value = || {
            *written += 1;
            format!("v{written}")
        };
        match kind {
            0..5 => Self::Get(key()),
            5 => Self::Mget((0..count).map(|_| key()).collect()),
            6 => Self::Exists((0..count).map(|_| key()).collect()),
            7 => Self::Ttl(key()),
            8 => Self::Keys(prefix.to_owned(), keys.to_vec()),
            9..13 => Self::Set(key(), value(), SetOption::None),
            13 => Self::Set(key(), value(), SetOption::Ex),
            14 => Self::Set(key(), value(), SetOption::KeepTtl),
            15..18 => Self::SetBriefly(key(), value()),
            18..20 => Self::Mset((0..count).map(|_| (key(), value())).collect()),
            20..23 => Self::Del((0..count).map(|_| key()).collect()),
            23 => Self::Expire(key()),
            _ => Self::Persist(key()),
        }
    }

    /// A random command on the counters, lists and hashes whose names begin with `prefix`.
    pub(super) fn draw_count(random: &mut Xoshiro256PlusPlus, prefix: &str) -> Self {
        let (name, words) = match random.random_range(0..8_u8) {
            0 => return Self::Get(format!("{prefix}n")),
            1..4 => ('n', ("INCR", "")),
            4 => ('n', (INCREMENT, "")),
            5 => ('h', ("HINCRBY", " f 1")),
            _ => ('l', ("RPUSH", " x")),
        };
        Self::Count(format!("{prefix}{name}"), words)
    }

    /// The command as an inline RESP line, without its line end.
    pub(super) fn line(&self) -> String {
        match self {
            Self::Get(key) => format!("GET {key}"),
            Self::Mget(keys) => format!("MGET {}", keys.join(" ")),
            Self::Exists(keys) => format!("EXISTS {}", keys.join(" ")),
            Self::Ttl(key) => format!("TTL {key}"),
            Self::Keys(prefix, _) => format!("KEYS {prefix}*"),
            Self::Set(key, value, option) => match option {
                SetOption::None => format!("SET {key} {value}"),
                SetOption::Ex => format!("SET {key} {value} EX {LONG_TTL_S}"),
                SetOption::KeepTtl => format!("SET {key} {value} KEEPTTL"),
            },
            Self::SetBriefly(key, value) => format!("SET {key} {value} PX {BRIEF_TTL_MS}"),
            Self::Mset(items) => {
                let items: Vec<String> = items.iter().map(|(k, v)| format!("{k} {v}")).collect();
                format!("MSET {}", items.join(" "))
            }
            Self::Del(keys) => format!("DEL {}", keys.join(" ")),
            Self::Expire(key) => format!("EXPIRE {key} {LONG_TTL_S}"),
            Self::Persist(key) => format!("PERSIST {key}"),
            Self::Count(key, (start, end)) => format!("{start} {key}{end}"),
        }
    }

    /// The keys that it reads or writes.
    pub(super) fn keys(&self) -> Vec<&String> {
        match self {
            Self::Get(key)
            | Self::Ttl(key)
            | Self::Set(key, ..)
            | Self::SetBriefly(key, _)
            | Self::Expire(key)
            | Self::Count(key, _)
            | Self::Persist(key) => vec![key],
            Self::Mget(keys) | Self::Exists(keys) | Self::Keys(_, keys) | Self::Del(keys) => {
                keys.iter().collect()
            }
            Self::Mset(items) => items.iter().map(|(key, _)| key).collect(),
        }
    }
}

impl Keys {
    /// Runs a command and returns its reply, in the notation of the model.
    pub(super) fn run(&mut self, command: &Command) -> String {
        let mut run = |line: &str| self.keyspace.run(line, &|_| (0, u64::MAX));
        let reply = run(&command.line().replace(INCREMENT, "INCR"));
        if let Command::SetBriefly(key, _) = command {
            run(&format!("DEL {key}"));
            self.expired.insert(key.clone());
        } else if let Command::Set(_, _, SetOption::None | SetOption::Ex) | Command::Mset(_) =
            command
        {
            self.expired.retain(|key| !command.keys().contains(&key));
        }
        reply
    }

    /// Whether clocks that are off by this much may make a node misjudge if a key has expired.
    pub(super) fn may_be_misjudged(&self, key: &str, clock_error_us: u64) -> bool {
        clock_error_us > 0 && self.expired.contains(key)
            || clock_error_us > LONG_TTL_S * 1_000_000 / 4 && self.keyspace.has_ttl(key)
    }
}
