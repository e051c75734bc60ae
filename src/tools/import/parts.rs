//! Imports the lines of a collection that comes in parts.
//!
//! ```json
//! {"key":"jobs","part_value":"[\"a\",\"b\"]","collection":"list","part":1,"parts":2}
//! {"key":"jobs","part_value":"[\"c\"]","collection":"list","part":2,"parts":2}
//! ```
//!
//! `import` needs these lines in order, with no other key between them. It replaces the key in one
//! step after the last, whose `ttl` counts. If a part is missing or invalid, or the import is
//! interrupted, the key stays as it was, and the line to resume from is that of part 1 or an
//! earlier one. A single line may also hold a collection above `value_bytes_max`.
//!
//! In a table, the column `peerage_part` has a text such as `1 of 3` instead.

use peerage_client::Call;

use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::json_lines::Line;
use crate::tools::parts::{Limits, Part, Upload};

/// A collection of which more parts must follow.
#[derive(Debug)]
pub(super) struct Unfinished {
    upload: Upload,
    /// The number of its first line.
    pub(super) first_line: u64,
    /// The bucket, key and type that the next line must have, and its part.
    expected: (Option<String>, Vec<u8>, Option<&'static str>, Option<Part>),
}

impl Unfinished {
    pub(super) fn is_continued_by(&self, line: &Line) -> bool {
        let (bucket, key, kind, part) = &self.expected;
        (bucket, key, kind, part) == (&line.bucket, &line.record.key, &line.kind, &line.part)
    }

    /// Why it was not stored, if its next part does not come.
    pub(super) fn why(&self) -> String {
        let Part { number, count } = self.expected.3.unwrap_or(Part::ONLY);
        format!("part {number} of {count} is missing or out of order; the key was not changed")
    }
}

/// Sends the line with this number, which begins a collection or continues `before`. Returns the
/// collection unless it is stored now. `address` adds the bucket, the level and the TTL.
pub(super) fn send(
    client: &mut Client,
    before: Option<Unfinished>,
    (number, line): (u64, &Line),
    address: &dyn Fn(Call) -> Call,
) -> Result<Option<Unfinished>, Failure> {
    let (part, key) = (line.part.unwrap_or(Part::ONLY), &line.record.key);
    let (mut upload, first_line) = match before {
        Some(before) => (before.upload, before.first_line),
        None if part.is_first() => {
            let kind = line.kind.unwrap_or_default();
            let limits = Limits::of(client)?;
            (Upload::new(&client.host, (line.bucket.as_deref(), key), kind, &limits)?, number)
        }
        None => {
            let text = format!("part {} does not follow a stored part of its key", part.number);
            return Err(Failure::Failed(text));
        }
    };
    upload.write(client, &line.record.value, address)?;
    if part.next().is_none() {
        return upload.finish(client, address).map(|_| None);
    }
    let expected = (line.bucket.clone(), key.clone(), line.kind, part.next());
    Ok(Some(Unfinished { upload, first_line, expected }))
}
