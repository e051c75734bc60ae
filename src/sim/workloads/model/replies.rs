//! The notation of replies, without what depends on clocks or on the order of a hash table.

use super::name_of;
use crate::clients::resp::replies::Reply;

pub(crate) const WRONG_TYPE: &str = "WRONGTYPE";
pub(super) const NO_KEY: &str = "ERR no such key";
pub(super) const NO_DOCUMENT: &str = "ERR could not perform this operation on a key";
pub(super) const OLD_ID: &str = "ERR The ID specified in XADD is equal or smaller";
pub(super) const OK: &str = "OK";
pub(super) const NIL: &str = "nil";
/// Stands for any reply to `TTL` or `PTTL` that is a time.
pub(super) const SOME_TTL: &str = "a TTL";

/// The short form of an error, if that is the result of a command and not a failure of the cluster.
pub(crate) fn as_result(error: &str) -> Option<&'static str> {
    [WRONG_TYPE, NO_KEY, NO_DOCUMENT, OLD_ID].into_iter().find(|it| error.starts_with(it))
}

/// A server's reply to a command, as the model would write it.
pub(crate) fn describe(line: &str, reply: &Reply) -> String {
    match (name_of(line), reply) {
        (_, Reply::Null) => NIL.into(),
        ("TTL" | "PTTL", Reply::Text(text)) if !text.starts_with('-') => SOME_TTL.into(),
        // The real name of a key may have a tag before the name that the model knows.
        (_, Reply::Text(text)) => text.rsplit('}').next().unwrap_or_default().into(),
        (_, Reply::Error(text)) => as_result(text).unwrap_or(text).into(),
        ("KEYS" | "SMEMBERS" | "SUNION" | "HVALS" | "HGETALL", Reply::Array(items)) => {
            sorted(items.iter().map(|item| describe(line, item)))
        }
        (_, Reply::Array(items)) => list(items.iter().map(|item| describe(line, item))),
    }
}

pub(super) fn flag(flag: bool) -> String {
    u8::from(flag).to_string()
}

pub(super) fn or_nil(text: Option<String>) -> String {
    text.unwrap_or_else(|| NIL.into())
}

pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|it| it.to_string()).collect();
    format!("[{}]", items.join(" "))
}

pub(super) fn sorted(items: impl IntoIterator<Item = String>) -> String {
    let mut items: Vec<String> = items.into_iter().collect();
    items.sort();
    list(items)
}
