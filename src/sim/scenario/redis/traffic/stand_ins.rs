//! Redis commands in place of newline-JSON and HTTP requests, of which MONITOR shows only the name,
//! in lower case, and the keys.

use bytes::Bytes;
use peerage_core::wire::commands;

use crate::scenario::redis::words::{self, Words};

/// A request, its Redis command, and the argument that this needs after each key.
const STAND_INS: [(&str, &str, Option<&str>); 7] = [
    ("set", "SET", Some("1")),
    ("bulk_set", "MSET", Some("1")),
    ("delete", "DEL", None),
    ("append", "APPEND", Some("1")),
    ("incrbyfloat", "INCRBYFLOAT", Some("1")),
    ("expire", "EXPIRE", Some("86400")),
    ("count", "DBSIZE", None),
];

/// Whether it is such a request and no Redis command. No server shows a Redis command that lacks
/// arguments, and those that Peerage does not know have some.
pub(super) fn is_needed(words: &Words) -> bool {
    let is_unknown = commands::find(&words[0]).is_none()
        && (words.len() == 1
            || words::is(words, "DELETE BULK_SET GET_PART SET_PART EXPLAIN OUTCOME"));
    !words[0].iter().any(u8::is_ascii_uppercase) && (is_unknown || !words::has_its_arguments(words))
}

pub(super) fn of(request: &Words) -> Option<Words> {
    let (_, name, argument) = STAND_INS.into_iter().find(|it| words::is(request, it.0))?;
    let mut command = words::of(&[name]);
    for key in &request[1..] {
        command.push(key.clone());
        command.extend(argument.map(Bytes::from));
    }
    words::has_its_arguments(&command).then_some(command)
}
