//! Copies a Python KV Database with the newline-JSON commands KEYS and GET.
//!
//! Its keys and values may be any JSON, and are stored as `import` stores those of a file. Requests
//! go one at a time, because that server does not promise to take more.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use peerage_client::Answer;
use serde_json::value::RawValue;

use super::{Connection, Remote, about, unexpected};
use crate::tools::import::check::{Counts, Target};
use crate::tools::import::sink::Sink;
use crate::tools::json_lines::{LINE_BYTES_MAX, Line, Schema, Values};

/// Longest reply to KEYS, which lists every key, in bytes.
const KEYS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// A copy in progress.
pub(super) struct Kvdb {
    connection: Connection,
    values: Values,
    /// The listed keys that are still to be read, and the field that says how they are encoded.
    keys: VecDeque<Box<RawValue>>,
    encoding: &'static str,
    /// Where the list goes on, if the server cut it short.
    cursor: Option<String>,
    /// The listed keys that no longer existed when they were read.
    absent: u64,
}

impl Kvdb {
    pub(super) fn new(connection: Connection, values: Values) -> io::Result<Self> {
        let keys = VecDeque::new();
        let mut kvdb = Self { connection, values, keys, encoding: "", cursor: None, absent: 0 };
        kvdb.list("")?;
        Ok(kvdb)
    }

    fn list(&mut self, more_fields: &str) -> io::Result<()> {
        self.connection.send(format!("{{\"cmd\":\"KEYS\"{more_fields}}}\n").as_bytes())?;
        let reply = self.connection.line(KEYS_BYTES_MAX)?;
        let answer: Answer = serde_json::from_slice(&reply).map_err(|_other| unexpected(&reply))?;
        self.keys = answer.list("keys").ok_or_else(|| unexpected(&reply))?.into();
        self.encoding = encoding_field(&answer);
        let cursor = answer.raw("cursor").filter(|_| answer.claim("truncated"));
        self.cursor = cursor.map(|cursor| cursor.get().to_owned());
        Ok(())
    }

    fn next_key(&mut self) -> io::Result<Option<Box<RawValue>>> {
        while self.keys.is_empty()
            && let Some(cursor) = self.cursor.take()
        {
            self.list(&format!(",\"cursor\":{cursor}"))?;
        }
        Ok(self.keys.pop_front())
    }

    /// Reads the keys of the current list.
    fn read_listed(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        while !sink.is_stopped()
            && let Some(line) = self.next_line()?
        {
            match line {
                // The copy has already reported the keys that cannot be read.
                Err(_) if sink.is_verifying() => {}
                Ok(line)
                    if !sink.is_verifying()
                        && sink.ledger.has(sink.bucket(None), &line.record.key) =>
                {
                    let why = "an earlier key differs from it only in its JSON type";
                    sink.put(Err(about(&line.record.key, why)));
                }
                line => sink.put(line),
            }
        }
        Ok(())
    }

    fn count(&mut self) -> io::Result<u64> {
        self.list("")?;
        std::iter::from_fn(|| self.next_key().transpose()).map(|key| key.map(|_| 1)).sum()
    }

    /// The next key that still exists.
    fn next_line(&mut self) -> io::Result<Option<Result<Line, String>>> {
        loop {
            let Some(key) = self.next_key()? else { return Ok(None) };
            let request = format!("{{\"cmd\":\"GET\",\"key\":{key}{}}}\n", self.encoding);
            self.connection.send(request.as_bytes())?;
            let reply = self.connection.line(LINE_BYTES_MAX)?;
            let line = match serde_json::from_slice::<Answer>(&reply) {
                Ok(answer) if answer.is_ok() => self.line(&key, &answer),
                Ok(answer) if answer.text("error").as_deref() == Some("Key not found") => {
                    self.absent += 1;
                    continue;
                }
                Ok(_) | Err(_) => Err(unexpected(&reply).to_string()),
            };
            return Ok(Some(line.map_err(|why| about(key.get().as_bytes(), &why))));
        }
    }

    fn line(&self, key: &RawValue, answer: &Answer) -> Result<Line, String> {
        let value = answer.raw("value").map_or("null", RawValue::get);
        let text = format!("{{\"key\":{key},\"value\":{value}{}}}", self.encoding);
        let mut line = Line::parse(&text, Schema::of(self.values))?;
        if self.encoding != encoding_field(answer) {
            // The key is text, but the value is not.
            line.record.value = answer.bytes("value")?.unwrap_or_default();
        }
        Ok(line)
    }
}

impl Remote for Kvdb {
    fn copy(&mut self, _target: &mut Target, sink: &mut Sink<'_, '_>) -> io::Result<Counts> {
        let count = self.read_listed(sink).and_then(|()| self.count());
        let count =
            count.map_err(|why| io::Error::other(format!("cannot read the source: {why}")))?;
        let bucket = sink.bucket(None);
        if count > sink.ledger.count(bucket) + sink.failed() + self.absent && !sink.is_stopped() {
            let what = "the keys that the source gained during the copy; stop its writers";
            sink.put(Err(String::from(what)));
        }
        Ok(Counts::from([(bucket.to_owned(), count)]))
    }

    fn buckets(&self, sink: &Sink<'_, '_>) -> BTreeSet<String> {
        BTreeSet::from([sink.bucket(None).to_owned()])
    }

    fn read_all(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        self.list("")?;
        self.read_listed(sink)
    }
}

/// The field that repeats a reply's encoding in another object.
fn encoding_field(answer: &Answer) -> &'static str {
    if answer.raw("encoding").is_some() { ",\"encoding\":\"base64\"" } else { "" }
}
