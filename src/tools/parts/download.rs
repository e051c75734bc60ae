//! Reads a large collection in parts, from a snapshot if the cluster has them.
//!
//! The parts are held back until the last has arrived, because a read may have to start again. So
//! the output never has a piece of an abandoned read.

use peerage_client::{Answer, Call};
use peerage_core::api::collection::Kind;
use peerage_core::limits::WHOLE_COLLECTION_BYTES_MAX;

use super::{Buffer, Part};
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::pages::Version;
use crate::tools::text;

/// The reads of one collection that may have to start again.
const ATTEMPTS_MAX: u32 = 10;
/// The first of those, which must not repeat elements of a list.
const EXACT_ATTEMPTS: u32 = 3;

/// The value of a key, in one part or more.
pub(crate) struct Download {
    /// The type and the expiry.
    version: Version,
    parts: Buffer<()>,
}

/// The result of reading all parts once.
pub(crate) enum Attempt {
    /// `None` if the key is gone.
    Complete(Option<Download>),
    /// A cursor or its snapshot has stopped being valid.
    Interrupted,
}

/// Reads a key, which may hold anything by now; `None` if it is gone. `address` adds the bucket.
pub(crate) fn download(
    client: &mut Client,
    key: &[u8],
    address: &dyn Fn(Call) -> Call,
) -> Result<Option<Download>, Failure> {
    let call = |command| address(Call::read(command).bytes(&[("key", key)]));
    for _ in 0..ATTEMPTS_MAX {
        let opened = retry::call(client, &call("SNAPSHOT_KEY"))?;
        let id = opened.text("snapshot").unwrap_or_default();
        let attempt = read_parts(client, key, &call("SNAPSHOT_PART").text("snapshot", &id));
        // A snapshot that stays open expires.
        let _ = client.call(&call("SNAPSHOT_CLOSE").text("snapshot", &id));
        if let Attempt::Complete(found) = attempt? {
            return Ok(found);
        }
    }
    Err(Failure::Failed(format!(
        "the leader of {} changed during each of {ATTEMPTS_MAX} attempts to read it; try again",
        text::printable_cut(key, 60)
    )))
}

/// The same without a snapshot, so the parts may be of different moments.
pub(crate) fn download_live(
    client: &mut Client,
    key: &[u8],
    address: &dyn Fn(Call) -> Call,
) -> Result<Option<Download>, Failure> {
    let name = text::printable_cut(key, 60);
    for may_repeat in (0..ATTEMPTS_MAX).map(|attempt| attempt >= EXACT_ATTEMPTS) {
        let first = address(Call::read("GET_PART").bytes(&[("key", key)]));
        let first = first.json("may_repeat", &may_repeat.to_string());
        let Attempt::Complete(found) = read_parts(client, key, &first)? else { continue };
        let is_list = |it: &Download| it.version.kind.as_deref() == Some(Kind::List.name());
        if may_repeat && found.as_ref().is_some_and(|it| it.parts.len() > 1 && is_list(it)) {
            client.host.note(&format!(
                "peerage: warning: the list {name} kept changing in its middle; the copy may \
                 repeat some elements"
            ));
        }
        return Ok(found);
    }
    Err(Failure::Failed(format!(
        "{name} was replaced during each of {ATTEMPTS_MAX} attempts to read it; pause its writers \
         and try again"
    )))
}

/// Sends the request for a first part, and follows its cursors.
pub(crate) fn read_parts(
    client: &mut Client,
    key: &[u8],
    first: &Call,
) -> Result<Attempt, Failure> {
    let (mut call, mut parts) = (first.clone(), Buffer::new(&client.host));
    while let Some(answer) = read_part(client, key, &call)? {
        let Some(value) = answer.bytes("value").map_err(Failure::unreadable)? else {
            return Ok(Attempt::Complete(None));
        };
        let cursor = answer.text("cursor");
        // The last elements may have been removed since the previous part.
        if cursor.is_none() && parts.len() == 0 || !matches!(&value[..], b"[]" | b"{}") {
            parts.push((), &value)?;
        }
        let Some(cursor) = cursor else {
            let (kind, expires_ms) = (answer.text("type"), answer.number("expires_ms"));
            let version = Version { kind, expires_ms, value: Vec::new() };
            return Ok(Attempt::Complete(Some(Download { version, parts })));
        };
        call = first.clone().text("cursor", &cursor);
    }
    Ok(Attempt::Interrupted)
}

/// Sends the request for one part; `None` if its cursor is no longer valid.
pub(crate) fn read_part(
    client: &mut Client,
    key: &[u8],
    call: &Call,
) -> Result<Option<Answer>, Failure> {
    match retry::call_or_code(client, call, &["bad_cursor", "damaged"])? {
        Err("damaged") => Err(Failure::Damaged(format!(
            "the collection {} is damaged; `peerage salvage` copies what is left of it",
            text::printable_cut(key, 60)
        ))),
        answer => Ok(answer.ok()),
    }
}

/// Passes on a collection of so many bytes: whole if one reply can hold it, or else part by part.
/// Returns whether the key still exists.
pub(crate) fn show(
    client: &mut Client,
    (key, bytes): (&[u8], u64),
    address: &dyn Fn(Call) -> Call,
    mut emit: impl FnMut(Part, Vec<u8>) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    if bytes > WHOLE_COLLECTION_BYTES_MAX as u64 {
        let Some(found) = download(client, key, address)? else { return Ok(false) };
        return found.each(|part, version| emit(part, version.value)).map(|()| true);
    }
    let value = client.call(&address(Call::get(key)))?.value().map_err(Failure::unreadable)?;
    value.map_or(Ok(false), |value| emit(Part::ONLY, value).map(|()| true))
}

impl Download {
    /// Passes on each part in order.
    pub(crate) fn each(
        mut self,
        mut emit: impl FnMut(Part, Version) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut part = Part { number: 0, count: self.parts.len() as u64 };
        self.parts.drain(|(), value| {
            part.number += 1;
            emit(part, Version { value, ..self.version.clone() })
        })
    }
}
