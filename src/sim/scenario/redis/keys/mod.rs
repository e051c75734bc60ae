//! The keys that exist when a run begins, and the file that lists them.
//!
//! `usage.rs` finds the keys that a workload relies on, and `filling.rs` makes up their contents.

pub(crate) mod filling;
pub(crate) mod usage;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::words;
use crate::scenario::Scenario;
use crate::scenario::file::ParseError;

/// The first line of a file.
pub const HEADER: &str = "# bucket key type elements bytes expires [consumer groups]";
const KEYS_MAX: usize = 100_000;
const LINE_BYTES_MAX: usize = 512 * 1024;
/// The most consumer groups of a stream.
pub const GROUPS_MAX: usize = 32;
/// `none` says that a key is known to be absent.
const TYPES: [&str; 8] = ["none", "string", "hash", "list", "set", "zset", "stream", "hyperloglog"];

/// A key without its value; one line of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyShape {
    pub bucket: String,
    pub key: Bytes,
    pub kind: &'static str,
    pub elements: usize,
    /// The size of all elements together.
    pub bytes: usize,
    pub expires: bool,
    pub groups: Vec<Bytes>,
}

impl Scenario {
    /// Lets the run begin with the keys that a file lists.
    pub fn add_keys(&mut self, text: &str) -> Result<(), ParseError> {
        let (keys, mut seen) = (&mut Arc::make_mut(&mut self.workload).keys, BTreeSet::new());
        let end = if text.contains('\n') { '\n' } else { '\r' };
        for (text, line) in text.split(end).map(str::trim).zip(1..) {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let error = |text: String| ParseError { line, text };
            let shape = KeyShape::parse(text).map_err(error)?;
            let bucket = &shape.bucket;
            if !self.cluster.has_bucket(bucket) {
                return Err(error(format!("the scenario has no bucket {bucket:?}")));
            } else if !seen.insert((bucket.clone(), shape.key.clone())) {
                return Err(error("this key is listed twice".into()));
            } else if keys.len() == KEYS_MAX {
                return Err(error(format!("a run begins with at most {KEYS_MAX} keys")));
            }
            keys.push(shape);
        }
        Ok(())
    }
}

impl KeyShape {
    fn parse(text: &str) -> Result<Self, String> {
        if text.len() > LINE_BYTES_MAX {
            return Err(format!("a line may have at most {} KiB", LINE_BYTES_MAX >> 10));
        }
        let columns = words::split(text)?;
        let [bucket, key, kind, elements, bytes, _, groups @ ..] = columns.as_slice() else {
            return Err(
                "expected a bucket, a key, its type, its elements, their bytes and whether \
                        it expires, such as: default \"cart:1\" hash 3 120 yes"
                    .into(),
            );
        };
        let kind = TYPES.into_iter().find(|it| kind.eq_ignore_ascii_case(it.as_bytes()));
        let kind = kind.ok_or_else(|| format!("the types are {}", TYPES.join(", ")))?;
        let (elements, bytes) = words::number::<usize>(elements)
            .zip(words::number::<usize>(bytes))
            .ok_or("give the elements and the bytes as plain whole numbers")?;
        if !words::is(&columns[5..], "yes no") {
            return Err("say `yes` or `no` to whether the key expires".into());
        } else if groups.len() > GROUPS_MAX || kind != "stream" && !groups.is_empty() {
            return Err(format!("too many columns; only a stream has groups, up to {GROUPS_MAX}"));
        }
        Ok(Self {
            bucket: words::printable(bucket, words::TEXT_CHARS_MAX),
            key: key.clone(),
            kind,
            elements,
            bytes,
            expires: words::is(&columns[5..], "yes"),
            groups: groups.to_vec(),
        })
    }

    pub fn exists(&self) -> bool {
        self.kind != "none"
    }
}

impl fmt::Display for KeyShape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bucket, key, kind, elements, bytes, expires, groups } = self;
        let (key, groups) = (words::in_quotes(std::slice::from_ref(key)), words::in_quotes(groups));
        let expires = if *expires { "yes" } else { "no" };
        write!(f, "{bucket}{key} {kind} {elements} {bytes} {expires}{groups}")
    }
}
