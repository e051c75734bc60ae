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
use peerage_core::api::collection::Kind;

use super::check::{Contents, Current};
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::json_lines::Line;
use crate::tools::parts::{Limits, Part, Upload};

/// A collection of which more parts must follow.
#[derive(Debug)]
pub(super) struct Unfinished {
    destination: Destination,
    /// Those of its parts so far.
    contents: Contents,
    /// The number of its first line.
    pub(super) first_line: u64,
    /// The bucket, key and type that the next line must have, and its part.
    expected: (Option<String>, Vec<u8>, Option<&'static str>, Option<Part>),
}

/// Where the parts of a collection go.
#[derive(Debug)]
enum Destination {
    Upload(Box<Upload>),
    /// The key must not be replaced, so the parts are only compared with what it holds.
    Comparison(Current),
}

/// The state of a collection after one of its lines.
pub(super) enum Outcome {
    Unfinished(Unfinished),
    /// It has its contents if they came in several lines.
    Stored(Option<Contents>),
    /// Nothing was written.
    Collected(Contents, Current),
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

/// Sends the line with this number, which begins a collection or continues `before`. `protected` is
/// what the key holds, if that must stay. `address` adds the bucket, the level and the TTL.
pub(super) fn send(
    client: &mut Client,
    before: Option<Unfinished>,
    protected: Option<Current>,
    (number, line): (u64, &Line),
    address: &dyn Fn(Call) -> Call,
) -> Result<Outcome, Failure> {
    let (part, key) = (line.part.unwrap_or(Part::ONLY), &line.record.key);
    let kind = line.kind.unwrap_or_default();
    let (mut destination, mut contents, first_line) = match (before, protected) {
        (Some(before), _) => (before.destination, before.contents, before.first_line),
        (None, _) if !part.is_first() => {
            let text = format!("part {} does not follow a stored part of its key", part.number);
            return Err(Failure::Failed(text));
        }
        (None, Some(current)) => (Destination::Comparison(current), Contents::default(), number),
        (None, None) => {
            let limits = Limits::of(client)?;
            let upload = Upload::new(&client.host, (line.bucket.as_deref(), key), kind, &limits)?;
            (Destination::Upload(Box::new(upload)), Contents::default(), number)
        }
    };
    if let Destination::Upload(upload) = &mut destination {
        upload.write(client, &line.record.value, address)?;
    }
    if part != Part::ONLY {
        let added =
            contents.add_part(Kind::from_name(kind).unwrap_or(Kind::String), &line.record.value);
        added.map_err(|why| Failure::Failed(format!("the value is no {kind}: {why}")))?;
    }
    if part.next().is_some() {
        let expected = (line.bucket.clone(), key.clone(), line.kind, part.next());
        return Ok(Outcome::Unfinished(Unfinished { destination, contents, first_line, expected }));
    }
    match destination {
        Destination::Upload(upload) => {
            upload.finish(client, address)?;
            Ok(Outcome::Stored((part != Part::ONLY).then_some(contents)))
        }
        Destination::Comparison(current) => Ok(Outcome::Collected(contents, current)),
    }
}
