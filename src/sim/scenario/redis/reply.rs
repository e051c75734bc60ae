//! Reads RESP2 and RESP3 replies as JSON values. An error becomes `{"error": TEXT}`, and a map the
//! flat array that it is in RESP2.

use peerage_core::api::Subcode;
use peerage_core::wire::commands;
use serde::Serialize;
use serde_json::{Value, json};

use super::words::{self, TEXT_CHARS_MAX, Words};

/// How the errors begin that come from the state of the cluster, not from the request.
const REFUSALS: [&str; 8] = [
    "UNAVAILABLE",
    "OVERLOADED",
    "OOM",
    "READONLY",
    "MOVED",
    "ERR the request timed out",
    "ERR the disk is full",
    "ERR the record of this key is corrupt",
];

/// How a request ended for its client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Ok,
    /// An EXEC that applied nothing, because a watched key had changed.
    Aborted,
    /// An error that a healthy cluster gives too, such as WRONGTYPE.
    Error,
    /// It may have been applied.
    Unknown,
    /// The cluster could not serve it, and applied nothing.
    #[default]
    Refused,
}

impl Verdict {
    pub(crate) const ALL: [Self; 5] =
        [Self::Ok, Self::Refused, Self::Unknown, Self::Error, Self::Aborted];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Aborted => "aborted",
            Self::Error => "error",
            Self::Unknown => "unknown",
            Self::Refused => "refused",
        }
    }

    /// What became of a request with this reply, as the end of a sentence.
    pub(crate) fn describe(self, reply: &str) -> String {
        match self {
            Self::Ok => format!("it returned {reply}"),
            Self::Aborted => String::from("it was aborted"),
            Self::Error => format!("it failed: {reply}"),
            Self::Unknown => format!("its outcome is unknown: {reply}"),
            Self::Refused => format!("it was refused: {reply}"),
        }
    }

    /// Whether the cluster was unavailable for the request.
    pub(crate) fn is_outage(self) -> bool {
        matches!(self, Self::Refused | Self::Unknown)
    }
}

/// Takes the first reply out of `bytes`. A node writes only whole replies.
pub(crate) fn take(bytes: &mut &[u8]) -> Option<Value> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let (&kind, line) = bytes[..end].split_first()?;
    *bytes = &bytes[end + 2..];
    Some(match (kind, words::number::<usize>(line)) {
        (b'$' | b'*' | b'_', None) => Value::Null,
        (b'$' | b'=', Some(length)) => {
            let text = String::from_utf8_lossy(bytes.get(..length)?);
            *bytes = bytes.get(length + 2..)?;
            text.into()
        }
        (b'*' | b'~' | b'>' | b'%', Some(count)) => {
            let count = if kind == b'%' { 2 * count } else { count };
            (0..count).map(|_| take(bytes)).collect::<Option<_>>()?
        }
        (b':', _) => words::number::<i64>(line)?.into(),
        (b'-', _) => failure(&String::from_utf8_lossy(line)),
        (_, _) => String::from_utf8_lossy(line).into(),
    })
}

pub(crate) fn failure(text: &str) -> Value {
    json!({ "error": text })
}

/// The text of an error, or of the first one among the results of a transaction.
pub(crate) fn error(reply: &Value) -> Option<&str> {
    reply["error"].as_str().or_else(|| reply.as_array()?.iter().find_map(error))
}

pub(crate) fn verdict(reply: &Value) -> Verdict {
    match error(reply) {
        None => Verdict::Ok,
        Some(text) if text.starts_with("UNKNOWN") => Verdict::Unknown,
        Some(text) if REFUSALS.iter().any(|start| text.starts_with(start)) => Verdict::Refused,
        Some(_) => Verdict::Error,
    }
}

/// The name of a command, if Peerage lacks it or the reply says that it lacks this form of it.
pub(crate) fn unsupported(words: &Words, reply: Option<&Value>) -> Option<String> {
    let name = || words::name(words);
    let Some(command) = commands::find(&words[0]).filter(|it| it.is_served()) else {
        return Some(name());
    };
    let text = reply?["error"].as_str()?;
    Subcode::NotSupported.is_in(text).then(|| {
        if command.subcommands.is_empty() || words.len() == 1 {
            name()
        } else {
            format!("{} {}", name(), words::name(&words[1..]))
        }
    })
}

/// Whether a subscribed connection gets this without waiting for it: a message, or a confirmation
/// other than the first for the command that is `awaited`.
pub(crate) fn is_push(reply: &Value, awaited: &Words) -> bool {
    let kind = reply[0].as_str().unwrap_or_default();
    let is_awaited = words::is(awaited, kind)
        && awaited.get(1).is_none_or(|it| reply[1] == *String::from_utf8_lossy(it));
    ["message", "pmessage", "smessage"].contains(&kind)
        || kind.ends_with("subscribe") && !is_awaited
}

pub(crate) fn shown(reply: &Value) -> String {
    let text = match reply["error"].as_str() {
        Some(text) => text.to_owned(),
        None if reply.is_null() => String::from("nil"),
        None => reply.to_string(),
    };
    words::printable(text.as_bytes(), TEXT_CHARS_MAX)
}

/// If this is the reply to an EXPLAIN in either protocol: its replicas, and which lack the key.
pub(crate) fn explained(reply: &Value) -> Option<String> {
    let replicas = field(reply, "replicas")?.as_array()?.iter();
    let replicas = replicas
        .map(|replica| field(replica, "name")?.as_str().zip(field(replica, "state")?.as_str()));
    let replicas: Vec<_> = replicas.collect::<Option<_>>()?;
    let lists = [
        ("replicas", None),
        ("no answer from", Some("no_answer")),
        ("absent on", Some("absent")),
        ("unknown on", Some("unknown")),
    ];
    let lists = lists.into_iter().filter_map(|(label, wanted)| {
        let listed =
            replicas.iter().filter(|(_, state)| wanted.is_none_or(|wanted| wanted == *state));
        let names: Vec<_> = listed.map(|(name, _)| *name).collect();
        (!names.is_empty()).then(|| format!("{label} {}", names.join(", ")))
    });
    Some(lists.collect::<Vec<_>>().join("; "))
}

/// A field of a JSON object, or of a RESP map.
fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    map.get(name).or_else(|| map.as_array()?.chunks(2).find(|pair| pair[0] == name)?.get(1))
}
