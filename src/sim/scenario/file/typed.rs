//! The Redis commands that stand for typed steps such as `set` and `incr`.

use bytes::Bytes;
use serde_json::Value;

use crate::scenario::ordered::{Conditional, Verb};
use crate::scenario::redis::reply::Verdict;
use crate::scenario::redis::words::{self, Words};
use crate::scenario::redis::workload::Expected;
use crate::scenario::{Answered, Context, Request};

/// The command for a request, or the nearest if it has an [`obstacle`].
pub(crate) fn words(request: &Request) -> Words {
    let keyed = |name: &str, value: Option<&Bytes>, options: &str, ttl_us: u64| {
        let mut words = words::of(&[name]);
        words.extend(request.keys().into_iter().map(|key| &key.bytes).chain(value).cloned());
        words.extend(options.split_whitespace().map(|it| it.to_uppercase().into()));
        if ttl_us > 0 {
            words.extend(words::of(&["PX", &(ttl_us / 1_000).to_string()]));
        }
        words
    };
    let bare = |name| keyed(name, None, "", 0);
    match request {
        Request::Get { siblings, .. } => bare(if *siblings { "KV.GET" } else { "GET" }),
        Request::Set { value, ttl_us, .. } => keyed("SET", Some(value), "", *ttl_us),
        Request::Delete { .. } => bare("DEL"),
        Request::Expire { ttl_us: 0, .. } => bare("PERSIST"),
        Request::Expire { ttl_us, only_if, .. } => {
            keyed("PEXPIRE", None, &format!("{} {only_if}", ttl_us / 1_000), 0)
        }
        Request::Bulk { items, .. } => {
            let pairs = items.iter().flat_map(|(key, value)| [key.bytes.clone(), value.clone()]);
            words::of(&["MSET"]).into_iter().chain(pairs).collect()
        }
        Request::Scan { limit } => words::of(&["SCAN", "0", "COUNT", &limit.to_string()]),
        Request::Count => bare("DBSIZE"),
        Request::Explain { .. } => bare("KV.EXPLAIN"),
        Request::Conditional(Conditional { verb, value, ttl_us, .. }) => match verb {
            Verb::SetIfAbsent => keyed("SET", Some(value), "NX", *ttl_us),
            Verb::GetSet => keyed("SET", Some(value), "GET", *ttl_us),
            Verb::GetDelete => bare("GETDEL"),
            Verb::Increment => bare("INCR"),
            Verb::GetMany => bare("MGET"),
            Verb::SetIfMatch => keyed(verb.word(), Some(value), "", *ttl_us),
            Verb::DeleteIfMatch => bare(verb.word()),
        },
    }
}

/// The part of a request that no Redis command has.
pub(super) fn obstacle(request: &Request) -> Option<&'static str> {
    match request {
        Request::Set { context, .. } | Request::Delete { context, .. } => {
            (*context != Context::Absent).then_some("`context`")
        }
        Request::Bulk { isolated, ttl_us, .. } => {
            (*isolated || *ttl_us > 0).then_some("a bulk with `ttl` or `isolated`")
        }
        Request::Conditional(it) => matches!(it.verb, Verb::SetIfMatch | Verb::DeleteIfMatch)
            .then_some("a write on the condition of a match"),
        Request::Get { .. }
        | Request::Expire { .. }
        | Request::Scan { .. }
        | Request::Count
        | Request::Explain { .. } => None,
    }
}

/// The replies that a typed step expects. For such a step a failed condition is a refusal.
pub(super) fn expected(request: &Request, answer: &Answered) -> Vec<Expected> {
    let condition: Option<(Value, Value)> = if matches!(request, Request::Expire { .. }) {
        Some((1.into(), 0.into()))
    } else {
        matches!(request, Request::Conditional(it) if it.verb == Verb::SetIfAbsent)
            .then(|| ("OK".into(), Value::Null))
    };
    let (met, failed) =
        condition.map(|(met, failed)| (Expected::Reply(met), Expected::Reply(failed))).unzip();
    match answer {
        Answered::Ok => vec![met.unwrap_or(Expected::Verdict(Verdict::Ok))],
        Answered::Refused => [Verdict::Refused, Verdict::Error]
            .map(Expected::Verdict)
            .into_iter()
            .chain(failed)
            .collect(),
        Answered::Unknown => vec![Expected::Verdict(Verdict::Unknown)],
        Answered::Values(values) => vec![Expected::Values(values.clone())],
    }
}
