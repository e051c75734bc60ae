//! Writes the keys of one bucket as JSON lines or as rows. `rdb/` writes an RDB file of Redis.

pub(crate) mod rdb;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use peerage_client::Call;
use peerage_core::api::FUNCTIONS_BUCKET;
use peerage_core::api::collection::{self};
use peerage_core::hash::{DEFAULT_BUCKET, Token};
use peerage_core::limits;

use super::backup::{bucket, level};
use super::client::{Client, ReadLevel, retry};
use super::failure::Failure;
use super::host::Progress;
use super::json_lines::{EXPIRY_FIELD, PART_VALUE, Record, Values};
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
    /// The bucket that the user has chosen. Otherwise the keys of the others count as left out.
    pub(crate) bucket: Option<&'a str>,
}

/// What an export has written.
#[derive(Debug)]
pub(crate) struct Exported {
    pub(crate) keys: u64,
    /// The values that the format cannot hold.
    pub(crate) skipped: u64,
    pub(crate) omissions: Omissions,
}

impl Export<'_> {
    pub(crate) fn write(
        &self,
        client: &mut Client,
        mut out: impl Rows,
        progress: &Progress,
    ) -> Result<Exported, Failure> {
        let level = level::to_copy(client, "export", &self.level);
        let level = level.map_err(|failure| interrupted(0, failure))?;
        let (mut count, mut left_out) = (0, 0);
        let (mut next, mut with_siblings) = (Some(0), 0);
        while let Some(cursor) = next {
            let scan = pages::with_siblings(Call::scan(cursor, limits::PAGE_KEYS_MAX as u64));
            let scan = (self.filter)(level.apply(scan))?;
            let page = client.read_anywhere(&scan).and_then(|answer| FullPage::of(&answer));
            let page = page.map_err(|failure| interrupted(count, failure))?;
            let before = count;
            for (index, record) in page.records.into_iter().enumerate() {
                let large = page.large.get(&index);
                let has_siblings = large.is_some() && !record.siblings.is_empty()
                    || large == Some(&Large::Sibling);
                with_siblings += u64::from(has_siblings || losing_siblings(&record) > 0);
                let Stored { key, shown, .. } = record;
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
        let mut omissions = Omissions::default();
        if with_siblings > 0 {
            let keys = counted(with_siblings, "key");
            progress.note(&format!(
                "export: warning: left out the siblings of {keys}; each has what a read shows"
            ));
            let bucket = self.bucket.unwrap_or(DEFAULT_BUCKET).to_owned();
            omissions.add_siblings(client, &BTreeMap::from([(bucket, with_siblings)]))?;
        }
        if self.bucket.is_none() {
            omissions.add_buckets(client, &level, &|name| name == DEFAULT_BUCKET)?;
        }
        Ok(Exported { keys: count, skipped: left_out, omissions })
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
        let Version { kind, value, expires_ms } = version;
        match self.values.line(&Record { key: key.into(), value }) {
            Ok(line) => {
                let line = with_expiry(with_type(line, kind), expires_ms);
                writeln!(self.out, "{}", with_part(line, part)).map(Ok)
            }
            Err(why) => Ok(Err(why)),
        }
    }

    fn finish(mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// The data that an export lacks although nobody asked for that.
#[derive(Debug, Default)]
pub(crate) struct Omissions {
    /// Exported keys whose siblings an application relies on.
    siblings: u64,
    /// Other buckets that hold keys.
    buckets: Vec<String>,
}

impl Omissions {
    /// Fails if anything was left out.
    pub(crate) fn verdict(&self) -> Result<(), Failure> {
        let mut parts = Vec::new();
        if self.siblings > 0 {
            parts.push(format!("the siblings of {}", counted(self.siblings, "key")));
        }
        if !self.buckets.is_empty() {
            let names = text::printable_cut(self.buckets.join(", ").as_bytes(), 200);
            parts.push(format!("the keys of other buckets ({names}; --bucket chooses one)"));
        }
        if parts.is_empty() {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "the export lacks {}. `peerage backup create` keeps everything, and `peerage export \
             --allow-partial` accepts this.",
            parts.join(" and ")
        )))
    }

    /// Takes the number of keys with siblings in each bucket. A bucket that keeps only its winners
    /// discards the others by itself, so there they are values that were overwritten.
    fn add_siblings(
        &mut self,
        client: &mut Client,
        keys: &BTreeMap<String, u64>,
    ) -> Result<(), Failure> {
        for bucket in bucket::listed(client)? {
            if bucket.settings.is_some_and(|it| it.allow_mult || it.view == "siblings") {
                self.siblings += keys.get(&bucket.name).unwrap_or(&0);
            }
        }
        Ok(())
    }

    /// Finds the buckets with keys that the user may read, and that are not exported.
    fn add_buckets(
        &mut self,
        client: &mut Client,
        level: &ReadLevel,
        is_exported: &dyn Fn(&str) -> bool,
    ) -> Result<(), Failure> {
        let listed = bucket::listed(client)?.into_iter().map(|bucket| bucket.name);
        let names: BTreeSet<String> = listed.chain(pages::databases()).collect();
        // One at a time: in a pipeline they would share one timeout, which a busy node misses.
        for name in names.into_iter().filter(|it| it != FUNCTIONS_BUCKET && !is_exported(it)) {
            let count = level.apply(Call::read("COUNT")).text("bucket", &name);
            let answer = retry::call_unless(client, &count, &["no_bucket", "not_permitted"])?;
            if answer.and_then(|it| it.number("count")) > Some(0) {
                self.buckets.push(name);
            }
        }
        Ok(())
    }
}

/// The siblings that a read does not show. There are none if a merge rule has combined them.
fn losing_siblings(Stored { shown, siblings, .. }: &Stored) -> usize {
    let is_winner_shown = siblings.first().is_some_and(|winner| winner.value == shown.value);
    if is_winner_shown { siblings.len() - 1 } else { 0 }
}

fn with_expiry(mut line: String, expires_ms: Option<u64>) -> String {
    if let Some(at_ms) = expires_ms {
        line.insert_str(line.len() - 1, &format!(",\"{EXPIRY_FIELD}\":{at_ms}"));
    }
    line
}

/// Adds the type of a collection to its line.
fn with_type(mut line: String, kind: Option<String>) -> String {
    if let Some(kind) = kind {
        let field = collection::Kind::field_for(&kind);
        line.insert_str(line.len() - 1, &format!(",\"{field}\":{}", text::json_string(&kind)));
    }
    line
}

/// Marks the line of a part. It has no `value`, so no reader takes it for the whole key.
fn with_part(line: String, part: Part) -> String {
    if part == Part::ONLY {
        return line;
    }
    let mut line = line.replacen(",\"value\":", &format!(",\"{PART_VALUE}\":"), 1);
    line.insert_str(line.len() - 1, &format!(",\"part\":{},\"parts\":{}", part.number, part.count));
    line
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
