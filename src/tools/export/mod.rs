//! Writes the keys of one bucket as JSON lines or as rows. `rdb/` writes an RDB file of Redis.

pub(crate) mod rdb;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;

use peerage_client::Call;
use peerage_core::api::Level;
use peerage_core::api::collection::{self, KindExt};
use peerage_core::hash::{DEFAULT_BUCKET, Token};
use peerage_core::limits;

use super::backup::level;
use super::client::{Client, ReadLevel};
use super::failure::Failure;
use super::host::{Access, File, Host, Progress};
use super::json_lines::{PART_VALUE, Record, Values};
use super::pages::{self, FullPage, Large, Stored, Version};
use super::parts::{self, Part};
use super::text::{self, counted};

/// Low bits of a ring token that the progress bar drops, so that its arithmetic cannot overflow.
const TOKEN_SHIFT: u32 = 44;
/// Maximum number of skipped values to list; the rest are only counted.
const FAILURES_SHOWN: u64 = 20;

/// The total work of an export, for its [`Progress`].
pub(crate) const PROGRESS_LENGTH: u64 = u64::MAX >> TOKEN_SHIFT;

/// Which keys are exported, and how they are read.
pub(crate) struct Export<'a> {
    pub(crate) level: ReadLevel,
    /// Limits a scan to the wanted keys.
    pub(crate) filter: &'a dyn Fn(Call) -> Result<Call, Failure>,
    /// Whether the user has chosen a bucket, and so needs no warning about the others.
    pub(crate) has_bucket: bool,
}

impl Export<'_> {
    /// Writes all lines, and returns the numbers of written lines and skipped values.
    pub(crate) fn write(
        &self,
        client: &mut Client,
        mut out: impl Rows,
        progress: &Progress,
    ) -> Result<(u64, u64), Failure> {
        let level = level::to_copy(client, "export", &self.level);
        let level = level.map_err(|failure| interrupted(0, failure))?;
        let (mut count, mut left_out) = (0, 0);
        let (mut next, mut omissions) = (Some(0), Omissions::default());
        while let Some(cursor) = next {
            let scan = pages::with_siblings(Call::scan(cursor, limits::PAGE_KEYS_MAX as u64));
            let scan = (self.filter)(level.apply(scan))?;
            let page = client.read_anywhere(&scan).and_then(|answer| FullPage::of(&answer));
            let page = page.map_err(|failure| interrupted(count, failure))?;
            let before = count;
            for (index, Stored { key, shown, siblings }) in page.records.into_iter().enumerate() {
                let large = page.large.get(&index);
                omissions.ttls += u64::from(shown.expires_ms.is_some());
                omissions.siblings +=
                    u64::from(!siblings.is_empty() || large == Some(&Large::Sibling));
                let mut write = |part: Part, version| {
                    match out.write(&key, part, version).map_err(Failure::output)? {
                        Ok(()) => count += u64::from(part.is_first()),
                        Err(_) if !part.is_first() => {}
                        Err(why) => {
                            left_out += 1;
                            if left_out <= FAILURES_SHOWN {
                                progress.note(&format!(
                                    "export: {}: {why}",
                                    text::printable_cut(&key, 60)
                                ));
                            }
                        }
                    }
                    Ok(())
                };
                if !matches!(large, Some(Large::Shown(_))) {
                    write(Part::ONLY, shown)?;
                } else if let Some(found) = parts::download(client, &key, &|call| level.apply(call))
                    .map_err(|failure| interrupted(before, failure))?
                {
                    found.each(write)?;
                }
            }
            next = page.next;
            let reached = next.and_then(Token::at_cursor).unwrap_or(Token::MAX);
            progress.reach(count - before, reached.0 >> TOKEN_SHIFT);
        }
        out.finish().map_err(Failure::output)?;
        if !self.has_bucket {
            omissions.buckets = other_buckets(client);
        }
        if let Some(warning) = omissions.warning() {
            progress.note(&format!("export: warning: {warning}"));
        }
        Ok((count, left_out))
    }
}

/// Where the keys go.
pub(crate) trait Rows {
    /// Writes a value or one part of it. The inner error says why this format cannot hold it.
    fn write(&mut self, key: &[u8], part: Part, version: Version)
    -> io::Result<Result<(), String>>;

    fn finish(self) -> io::Result<()>;
}

/// Writes one line of JSON for each value or part.
pub(crate) struct JsonLines<W> {
    pub(crate) out: W,
    pub(crate) values: Values,
}

impl<W: Write> Rows for JsonLines<W> {
    fn write(
        &mut self,
        key: &[u8],
        part: Part,
        version: Version,
    ) -> io::Result<Result<(), String>> {
        let Version { kind, value, .. } = version;
        match self.values.line(&Record { key: key.into(), value }) {
            Ok(line) => writeln!(self.out, "{}", with_part(with_type(line, kind), part)).map(Ok),
            Err(why) => Ok(Err(why)),
        }
    }

    fn finish(mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Writes to a temporary file and renames it when complete, so that an aborted export leaves
/// the previous one intact.
pub(crate) fn replace<T>(
    host: &Host,
    path: &Path,
    write: impl FnOnce(&File) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let found = host.files.kind(path);
    if found.is_some_and(|kind| !kind.is_regular()) {
        // Write directly to a pipe or device.
        return write(&create(host, path)?);
    }
    let path = found.and_then(|_| host.files.resolve(path).ok()).unwrap_or_else(|| path.to_owned());
    let mut part = path.clone().into_os_string();
    part.push(".part");
    let part = Path::new(&part);
    let file = create(host, part)?;
    if found.is_some() {
        // Keep the permissions of the file that is being replaced.
        host.files.copy_permissions(&path, part).map_err(Failure::output)?;
    }
    let written = write(&file).and_then(|counts| {
        let named = file.sync().and_then(|()| host.files.rename(part, &path));
        named.map(|()| counts).map_err(Failure::output)
    });
    if written.is_err() {
        if file.size().is_ok_and(|bytes| bytes > 0) {
            host.note(&format!("export: the partial output is in {}", part.display()));
        } else {
            let _ = host.files.remove(part);
        }
    }
    written
}

/// What an export does not hold.
#[derive(Debug, Default)]
struct Omissions {
    /// Exported keys that have a TTL.
    ttls: u64,
    /// Exported keys that have siblings.
    siblings: u64,
    /// Other buckets that hold keys.
    buckets: Vec<String>,
}

impl Omissions {
    fn warning(&self) -> Option<String> {
        let mut parts = Vec::new();
        for (what, keys) in [("TTLs", self.ttls), ("siblings", self.siblings)] {
            parts.extend((keys > 0).then(|| format!("the {what} of {}", counted(keys, "key"))));
        }
        if !self.buckets.is_empty() {
            let names = text::printable_cut(self.buckets.join(", ").as_bytes(), 200);
            parts.push(format!("the keys of other buckets ({names})"));
        }
        let advice = "`peerage backup create` keeps everything";
        (!parts.is_empty()).then(|| format!("left out {}; {advice}", parts.join(", ")))
    }
}

/// The buckets besides `default` that hold keys, as far as the node can say.
fn other_buckets(client: &mut Client) -> Vec<String> {
    let listed = client.call(&Call::read("BUCKETS")).ok().and_then(|it| it.objects("buckets"));
    let listed = listed.into_iter().flatten().filter_map(|bucket| bucket.text("name"));
    let mut names: BTreeSet<String> = listed.chain(pages::databases()).collect();
    names.remove(DEFAULT_BUCKET);
    // One at a time: in a pipeline they would share one timeout, which a busy node misses.
    let holds_keys = |name: &String| {
        let answer = client.call(&Call::read("COUNT").level(Level::One).text("bucket", name));
        answer.ok().and_then(|it| it.number("count")) > Some(0)
    };
    names.into_iter().filter(holds_keys).collect()
}

/// Adds the type of a collection to its line.
fn with_type(mut line: String, kind: Option<String>) -> String {
    if let Some(kind) = kind {
        let field = collection::Kind::field_for(&kind);
        line.insert_str(line.len() - 1, &format!(",\"{field}\":{}", text::json_string(&kind)));
    }
    line
}

/// Marks the line of a part. It has no `value`, so an older version refuses to import it.
fn with_part(line: String, part: Part) -> String {
    if part == Part::ONLY {
        return line;
    }
    let mut line = line.replacen(",\"value\":", &format!(",\"{PART_VALUE}\":"), 1);
    line.insert_str(line.len() - 1, &format!(",\"part\":{},\"parts\":{}", part.number, part.count));
    line
}

fn create(host: &Host, path: &Path) -> Result<File, Failure> {
    let cannot = |error| Failure::Usage(format!("cannot create {}: {error}", path.display()));
    host.files.open(path, Access::Write).map_err(cannot)
}

fn interrupted(count: u64, failure: Failure) -> Failure {
    match failure {
        Failure::Failed(why) | Failure::Damaged(why) => Failure::Failed(format!(
            "the export stopped after {} and is incomplete: {why}",
            counted(count, "key")
        )),
        Failure::Usage(_) | Failure::Unknown(_) | Failure::OutputClosed => failure,
    }
}
