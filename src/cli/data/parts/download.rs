//! Reads a large collection with `GET_PART`.
//!
//! The parts wait in a temporary file until the last has arrived, because the read starts again if
//! the key is replaced meanwhile. So the output never has a piece of an abandoned read.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;

use peerage_client::{Call, new_request_id};
use peerage_core::api::collection::Kind;
use peerage_core::limits::WHOLE_COLLECTION_BYTES_MAX;

use super::Part;
use crate::cli::backup::retry;
use crate::cli::client::Client;
use crate::cli::data::pages::Version;
use crate::cli::failure::Failure;
use crate::cli::output::text;

/// The reads of one collection that may have to start again.
const ATTEMPTS_MAX: u32 = 10;
/// The first of those, which must not repeat elements of a list.
const EXACT_ATTEMPTS: u32 = 3;

/// The value of a key, in one part or more.
pub(crate) struct Download {
    /// The type and the expiry. It has the value too, if that is one part.
    version: Version,
    file: Option<File>,
    lengths: Vec<usize>,
}

/// Reads a key, which may hold anything by now; `None` if it is gone. `address` adds the bucket.
pub(crate) fn download(
    client: &mut Client,
    key: &[u8],
    address: &dyn Fn(Call) -> Call,
) -> Result<Option<Download>, Failure> {
    let name = text::printable_cut(key, 60);
    'attempts: for attempt in 0..ATTEMPTS_MAX {
        let may_repeat = attempt >= EXACT_ATTEMPTS;
        let first = address(Call::read("GET_PART").bytes(&[("key", key)]));
        let first = first.json("may_repeat", &may_repeat.to_string());
        let (mut call, mut file, mut lengths) = (first.clone(), None, Vec::new());
        loop {
            let Some(answer) = retry::call_unless(client, &call, "bad_cursor")? else {
                continue 'attempts;
            };
            let Some(value) = answer.bytes("value").map_err(Failure::unreadable)? else {
                return Ok(None);
            };
            let cursor = answer.text("cursor");
            // The last elements may have been removed since the previous part.
            if (cursor.is_some() || file.is_some()) && !matches!(&value[..], b"[]" | b"{}") {
                append(&mut file, &value).map_err(cannot_buffer)?;
                lengths.push(value.len());
            }
            let Some(cursor) = cursor else {
                let (kind, expires_ms) = (answer.text("type"), answer.number("expires_ms"));
                if may_repeat && file.is_some() && kind.as_deref() == Some(Kind::List.name()) {
                    eprintln!(
                        "peerage: warning: the list {name} kept changing in its middle; the copy \
                         may repeat some elements"
                    );
                }
                let value = if file.is_some() { Vec::new() } else { value };
                return Ok(Some(Download {
                    version: Version { kind, expires_ms, value },
                    file,
                    lengths,
                }));
            };
            call = first.clone().text("cursor", &cursor);
        }
    }
    Err(Failure::Failed(format!(
        "{name} was replaced during each of {ATTEMPTS_MAX} attempts to read it; pause its writers \
         and try again"
    )))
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
        self,
        mut emit: impl FnMut(Part, Version) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(mut file) = self.file else { return emit(Part::ONLY, self.version) };
        file.rewind().map_err(cannot_buffer)?;
        let count = self.lengths.len() as u64;
        for (number, length) in (1..).zip(self.lengths) {
            let mut value = vec![0; length];
            file.read_exact(&mut value).map_err(cannot_buffer)?;
            emit(Part { number, count }, Version { value, ..self.version.clone() })?;
        }
        Ok(())
    }
}

/// The file has no name, so it goes when the process ends.
fn append(file: &mut Option<File>, bytes: &[u8]) -> io::Result<()> {
    if let Some(file) = file {
        return file.write_all(bytes);
    }
    let path = std::env::temp_dir().join(format!("peerage-{}", new_request_id()?));
    let new = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path)?;
    file.insert(new).write_all(bytes)
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
fn cannot_buffer(error: io::Error) -> Failure {
    let folder = std::env::temp_dir();
    Failure::Failed(format!(
        "cannot keep a large collection in {}: {error}; set TMPDIR to a directory with room",
        folder.display()
    ))
}
