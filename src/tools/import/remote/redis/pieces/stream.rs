//! Reads a stream in pieces, and writes the same document as for its DUMP.

use std::collections::BTreeMap;
use std::io;

use super::{Halt, Pace, Pieces, no_room};
use crate::tools::import::rdb::{Text, lost_of_stream};
use crate::tools::import::remote::redis::server::{Reply, not_redis};

/// About the size of a pending entry in a reply, in bytes.
const PENDING_BYTES: usize = 256;

/// A reply of names and values.
struct Fields(Vec<Reply>);

/// Whether an error says that the stream or one of its groups was removed during the read.
pub(super) fn is_removed(error: &[u8]) -> bool {
    error.starts_with(b"NOGROUP") || error.starts_with(b"ERR no such key")
}

impl Pieces<'_> {
    /// Returns what is lost of the stream.
    pub(super) fn stream(&mut self, text: &mut Text) -> Result<Option<String>, Halt> {
        let mut pace = self.measure("XLEN")?.0;
        // XINFO returns the first and the last entry.
        let bytes = pace.element_bytes.saturating_mul(2);
        if bytes > self.server.room()?.single_bytes {
            return Err(no_room());
        }
        let about = Fields(self.ask_for(bytes, "XINFO STREAM", &[])?.array()?);
        let (last_id, mut next) = (about.text("last-generated-id")?, Some(String::from("-")));
        text.raw(r#"{"entries":["#);
        while let Some(start) = next.take() {
            let count = pace.advance(self.server, text)?.to_string();
            let range = [start.as_bytes(), last_id, b"COUNT", count.as_bytes()];
            for entry in self.ask_for(pace.bytes(), "XRANGE", &range)?.array()? {
                let [id, fields] = entry.items()?;
                let id = parse_id(&id.text()?)?;
                text.begin(&format!(r#"{{"id":"{}","fields":["#, show_id(id)));
                for pair in pace.strings(fields, usize::MAX)?.chunks_exact(2) {
                    text.begin("[");
                    text.string(&pair[0]);
                    text.string(&pair[1]);
                    text.raw("]");
                }
                text.raw("]}");
                next = id.checked_add(1).map(show_id);
            }
        }
        text.raw("]");
        text.member(b"last_id", last_id);
        if let Some(added) = about.number("entries-added") {
            text.member(b"max_deleted_id", about.text("max-deleted-entry-id")?);
            text.raw(&format!(r#","entries_added":{added}"#));
        }
        text.raw(r#","groups":["#);
        let mut has_unowned = false;
        for group in self.ask("XINFO GROUPS", &[])?.array()? {
            has_unowned |= self.group(&Fields(group.array()?), text)?;
        }
        text.raw("]}");
        Ok(lost_of_stream([has_unowned, about.number("pids-tracked") > Some(0)]))
    }

    /// Returns whether the group has pending entries that belong to no consumer.
    fn group(&mut self, group: &Fields, text: &mut Text) -> Result<bool, Halt> {
        let name = group.text("name")?;
        text.begin("{");
        text.member(b"name", name);
        text.member(b"last_delivered_id", group.text("last-delivered-id")?);
        if let Some(count) = group.number("entries-read") {
            text.raw(&format!(r#","entries_read":{count}"#));
        }
        text.raw(r#","consumers":["#);
        let mut pending = self.pending(name, text)?;
        for consumer in self.ask("XINFO CONSUMERS", &[name])?.array()? {
            let consumer = Fields(consumer.array()?);
            let (name, seen_ms) = (consumer.text("name")?, self.ago(consumer.number("idle")));
            let entries = pending.remove(name).unwrap_or_default().join(",");
            text.begin("{");
            text.member(b"name", name);
            text.raw(&format!(r#","seen_ms":{seen_ms},"pending":[{entries}]}}"#));
        }
        text.raw("]}");
        Ok(pending.contains_key(&b""[..]))
    }

    /// The Unix time so many milliseconds ago.
    fn ago(&self, ms: Option<usize>) -> u64 {
        self.server.unix_ms().saturating_sub(ms.unwrap_or(0) as u64)
    }

    /// The pending entries of each consumer of a group, as JSON objects.
    fn pending(
        &mut self,
        group: &[u8],
        text: &mut Text,
    ) -> Result<BTreeMap<Vec<u8>, Vec<String>>, Halt> {
        let (mut pace, mut next) = (Pace::new(PENDING_BYTES), Some(String::from("-")));
        let mut found = BTreeMap::<_, Vec<_>>::new();
        while let Some(start) = next.take() {
            let count = pace.advance(self.server, text)?.to_string();
            let range = [group, start.as_bytes(), b"+", count.as_bytes()];
            for entry in self.ask_for(pace.bytes(), "XPENDING", &range)?.array()? {
                let [id, consumer, idle_ms, deliveries] = entry.items()?;
                let id = parse_id(&id.text()?)?;
                let object = format!(
                    r#"{{"id":"{}","delivered_ms":{},"deliveries":{}}}"#,
                    show_id(id),
                    self.ago(idle_ms.size().ok()),
                    deliveries.size()?
                );
                text.reserve(object.len());
                found.entry(consumer.text()?).or_default().push(object);
                next = id.checked_add(1).map(show_id);
            }
        }
        Ok(found)
    }
}

impl Fields {
    fn text(&self, name: &str) -> io::Result<&[u8]> {
        if let Some(Reply::Text(text)) = Reply::field(&self.0, name) {
            Ok(text)
        } else {
            Err(not_redis())
        }
    }

    fn number(&self, name: &str) -> Option<usize> {
        Reply::field(&self.0, name)?.size().ok()
    }
}

/// An id as one number, so that the next one is found by adding 1.
fn parse_id(text: &[u8]) -> io::Result<u128> {
    let half = |text: &str| text.parse::<u64>().ok().map(u128::from);
    let halves = str::from_utf8(text).ok().and_then(|it| it.split_once('-'));
    halves
        .and_then(|(ms, sequence)| Some((half(ms)? << 64) | half(sequence)?))
        .ok_or_else(not_redis)
}

fn show_id(id: u128) -> String {
    format!("{}-{}", id >> 64, id & u128::from(u64::MAX))
}
