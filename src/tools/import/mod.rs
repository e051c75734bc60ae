//! Loads a file or another server into the cluster over parallel connections.

mod check;
mod databases;
mod file;
#[cfg(test)]
mod fuzz;
mod groups;
pub(crate) mod input;
mod levels;
mod parts;
mod pipeline;
mod rdb;
mod record;
pub(crate) mod remote;
#[cfg(test)]
mod samples;
mod shape;
mod sink;
mod source;
mod spool;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use encoding_rs::Encoding;
use peerage_client::Call;
use peerage_core::hash::DEFAULT_BUCKET;
use rustls::ClientConfig;

use super::client::{Client, WriteLevel};
use super::failure::Failure;
use super::host::Host;
use super::json_lines::{Column, Schema, missing_key};
use super::pages;
use super::parts::Part;
use super::text::counted;
use check::{ExistingKeys, REPEATED_KEYS_MAX, Repeats, Target};
pub(crate) use check::{ExtraKeys, Policy};
use databases::Databases;
use file::{File, Opened};
use input::Input;
use levels::Levels;
use pipeline::{Pipeline, Tally};
pub(crate) use record::Form;
use remote::{CutOver, Remote, Url};
use sink::Sink;
use source::Entry;
pub(crate) use source::Options;
pub(crate) use table::{Apostrophes, Quotes};

/// Maximum number of failed records to list; the rest are only counted.
const FAILURES_SHOWN: usize = 20;
/// Records between two updates of the progress bar.
const RECORDS_PER_UPDATE: u64 = 256;

/// What to import, and how to write it.
pub(crate) struct Import<'a> {
    /// The file to read, unless there is a server; `-` is the piped input.
    pub(crate) file: &'a str,
    /// Applies unless the file shows its own encoding.
    pub(crate) encoding: Option<&'static Encoding>,
    pub(crate) options: Options<'a>,
    /// The number of the first record to store.
    pub(crate) from_line: u64,
    pub(crate) server: Option<SourceServer>,
    /// The one database of Redis or of an RDB file to copy.
    pub(crate) database: Option<u64>,
    /// The bucket of the records that name none.
    pub(crate) bucket: Option<&'a str>,
    pub(crate) existing: Policy,
    pub(crate) level: WriteLevel,
    pub(crate) connections: u16,
}

/// A server to copy.
pub(crate) struct SourceServer {
    pub(crate) url: Url,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// Set if changes are followed after the copy.
    pub(crate) cut_over: Option<CutOver>,
    /// Whether the server is read again at the end, and compared with its copy.
    pub(crate) is_verified: bool,
    /// Whether the import goes on although the server is out of memory.
    pub(crate) may_evict: bool,
}

/// An open source.
enum Origin<'a> {
    /// Records whose failures are reported by their numbers.
    Records(Opened<'a>),
    Rdb(Opened<'a>),
    Server(Box<dyn Remote>),
}

impl Import<'_> {
    /// `on_totals` gets the totals also after a failure, unless the source cannot be opened.
    pub(crate) fn run(
        &self,
        client: &mut Client,
        on_totals: impl FnOnce(&Tally) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let host = &client.host.clone();
        let progress = host.progress("import", file::length(host, self.file));
        let mut reader = client.fork(0)?;
        let mut origin = match &self.server {
            Some(server) => Origin::Server(self.open_server(host, server)?),
            None => self.open_file(host, &mut reader)?,
        };
        let existing = self.existing_keys(&origin);
        // The changes that follow a copy must keep their order.
        let levels = if self.is_followed() {
            Levels::ordered(&self.level)
        } else {
            Levels::unordered(&mut reader, &self.level)
        };
        let mut pipeline = Pipeline::new(client, &levels, usize::from(self.connections), existing);
        let is_redis = self.server.as_ref().is_some_and(|server| server.url.is_redis);
        let lists_keys = matches!(origin, Origin::Rdb(_)) || is_redis;
        if lists_keys {
            pipeline.list_keys();
        }
        let mut different = 0;
        let read = pipeline.run(&progress, |feed| {
            let mut sink = Sink::new(feed, client, self.bucket, &progress);
            match &mut origin {
                Origin::Records(opened) => self.feed(opened, &mut sink, true),
                Origin::Rdb(opened) => self.feed(opened, &mut sink, false),
                Origin::Server(server) => {
                    self.copy(&mut **server, reader, &mut sink).map(|count| different = count)
                }
            }
        });
        let mut tally = pipeline.into_tally();
        let summary = progress.finish();
        let kept = client.join(std::mem::take(&mut tally.seen));
        let (unit, notes) = match origin {
            Origin::Records(it) | Origin::Rdb(it) => {
                (it.source.unit(), [it.source.notes(), it.notes].concat())
            }
            Origin::Server(_) => ("key", Vec::new()),
        };
        report(host, &tally, &summary, unit, &notes);
        let shown = on_totals(&tally);
        if different > 0 {
            return Err(Failure::Failed(format!(
                "the copy differs from its source in {}, as listed above. Stored {}. Stop the \
                 writers of both sides; --replace --delete-extra then makes the copy equal.",
                counted(different, "key"),
                counted(tally.stored, "key")
            )));
        }
        self.verdict(&tally, read, Some(unit).filter(|_| !lists_keys))?;
        shown.and(kept)
    }

    /// Stored keys are remembered only where a later record may have to replace or delete them.
    fn existing_keys(&self, origin: &Origin<'_>) -> ExistingKeys {
        let is_followed = self.is_followed();
        let remembered_max = match origin {
            Origin::Records(_) if !self.existing.replaces => REPEATED_KEYS_MAX,
            Origin::Server(_) if is_followed => usize::MAX,
            Origin::Records(_) | Origin::Rdb(_) | Origin::Server(_) => 0,
        };
        ExistingKeys::new(self.existing, remembered_max, is_followed)
    }

    fn is_followed(&self) -> bool {
        self.server.as_ref().is_some_and(|server| server.cut_over.is_some())
    }

    /// Copies a server and checks the copy. Returns the number of keys that `--verify` finds wrong.
    fn copy(
        &self,
        server: &mut dyn Remote,
        client: Client,
        sink: &mut Sink<'_, '_>,
    ) -> Result<u64, Failure> {
        let mut target = Target { client, level: self.level.as_read() };
        let counts = server.copy(&mut target, sink);
        let counts = counts.map_err(|error| Failure::Failed(error.to_string()))?;
        let buckets = server.buckets(sink);
        if sink.settle() && self.existing.extra == ExtraKeys::Delete && !self.is_followed() {
            target.delete_extra(&buckets, sink)?;
        }
        if !sink.settle() {
            return Ok(0);
        }
        target.reconcile(&counts, sink)?;
        let is_verified = self.server.as_ref().is_some_and(|server| server.is_verified);
        if is_verified {
            sink.verify(target, &buckets, |sink| server.read_all(sink))
        } else {
            Ok(0)
        }
    }

    fn open_server(&self, host: &Host, server: &SourceServer) -> Result<Box<dyn Remote>, Failure> {
        let url = &server.url;
        if !url.is_redis {
            return url.open_kvdb(host, self.options.schema.values);
        }
        let databases = self.databases(url.database.or(self.database));
        let mut redis = url.open_redis(host, server.tls.clone(), databases, server.may_evict)?;
        redis.cut_over.clone_from(&server.cut_over);
        Ok(Box::new(redis))
    }

    fn open_file<'a>(&'a self, host: &'a Host, client: &mut Client) -> Result<Origin<'a>, Failure> {
        let (file, mut options) = (File::new(host, self.file, self.encoding)?, self.options);
        let input = file.start()?;
        if rdb::is_rdb(&input.sample) {
            if options != Options::DEFAULT {
                return Err(usage("flags for records and tables do not apply to an RDB file"));
            }
            return file.open_rdb(input, self.databases(self.database)).map(Origin::Rdb);
        } else if rdb::is_cut_in_header(self.file, &input.sample) {
            return Err(file.refuse("the RDB file is truncated within its header"));
        } else if self.database.is_some() {
            return Err(usage("--database applies only to Redis and to RDB files; use --bucket"));
        }
        let is_foreign = self.has_foreign_buckets(&input, client);
        if is_foreign {
            options.schema.bucket = Column::Ignored;
        }
        let mut opened = file.open_text(input, options)?;
        let note = "ignored the column bucket, which names no bucket of the cluster";
        opened.notes.extend(is_foreign.then(|| String::from(note)));
        Ok(Origin::Records(opened))
    }

    fn databases(&self, only: Option<u64>) -> Databases {
        Databases { only, bucket: self.bucket.map(String::from) }
    }

    /// Whether a file from elsewhere only happens to have a column `bucket`: the user has named its
    /// value and a bucket, and its first records name none that exists.
    fn has_foreign_buckets(&self, input: &Input, client: &mut Client) -> bool {
        let Schema { key, value, bucket, .. } = self.options.schema;
        if key.or(value).is_none() || self.bucket.is_none() || bucket != Column::Usual {
            return false;
        }
        let names = file::first_buckets(input, self.options);
        let listed = (!names.is_empty()).then(|| client.call(&Call::read("BUCKETS")).ok());
        listed.flatten().and_then(|answer| answer.objects("buckets")).is_some_and(|listed| {
            let listed = listed.iter().filter_map(|bucket| bucket.text("name"));
            let mut all = listed.chain(pages::databases()).chain([String::from(DEFAULT_BUCKET)]);
            !all.any(|bucket| names.contains(&bucket))
        })
    }

    /// Feeds records to the pipeline until the source ends or the pipeline aborts.
    fn feed(
        &self,
        opened: &mut Opened<'_>,
        sink: &mut Sink<'_, '_>,
        has_columns: bool,
    ) -> Result<(), Failure> {
        let (mut count, mut ttls, mut buckets) = (0, 0, 0);
        let (mut repeats, mut is_expired, mut expired) = (Repeats::default(), false, 0);
        while !sink.is_stopped() {
            let Some(Entry { number, line }) = opened.next().map_err(Failure::Failed)? else {
                break;
            };
            let is_due =
                count % RECORDS_PER_UPDATE == 0 || line.as_ref().is_ok_and(|it| it.part.is_some());
            if let Some(meter) = opened.meter.as_ref().filter(|_| is_due) {
                sink.progress.reach(0, meter.position());
            }
            count += 1;
            if let Ok(line) = &line
                && line.part.is_none_or(Part::is_first)
            {
                // The first part decides for all, which may be read after the expiry.
                is_expired =
                    line.expires_at_ms.is_some_and(|ms| ms <= sink.progress.clock.unix_ms());
                expired += u64::from(is_expired);
            }
            if number < self.from_line {
                if let Ok(line) = line {
                    sink.skip(line);
                }
            } else if !is_expired || line.is_err() {
                ttls += u64::from(line.as_ref().is_ok_and(|it| it.ttl.is_some()));
                buckets += u64::from(line.as_ref().is_ok_and(|it| it.bucket.is_some()));
                if has_columns
                    && let Ok(line) = &line
                    && line.part.is_none_or(Part::is_first)
                {
                    repeats.note(number, sink.bucket(line.bucket.as_deref()), &line.record.key);
                }
                sink.put_at(number, line);
            }
        }
        for source in opened.source.libraries().iter().filter(|_| !sink.is_stopped()) {
            sink.put_library(source);
        }
        let note = format!("skipped {} whose TTL has run out", counted(expired, "record"));
        opened.notes.extend((expired > 0).then_some(note));
        opened.notes.extend(repeats.notes(opened.source.unit()));
        for (count, name, column, effect) in [
            (ttls, "ttl", self.options.schema.ttl, "will expire as the column ttl says"),
            (buckets, "bucket", self.options.schema.bucket, "named a bucket in the column bucket"),
        ] {
            if has_columns && count > 0 && column == Column::Usual {
                opened.notes.push(format!(
                    "{} {effect}; --{name}-column none ignores it",
                    counted(count, "record")
                ));
            }
        }
        Ok(())
    }

    /// Maps the totals and the result of reading to the command's result. There is no `unit` if
    /// failures were listed by their keys.
    fn verdict(
        &self,
        tally: &Tally,
        read: Result<(), Failure>,
        unit: Option<&str>,
    ) -> Result<(), Failure> {
        let stored = counted(tally.stored, "key");
        if let Some(stop) = &tally.stop {
            let next = match self.server {
                Some(_) => String::from("It is safe to run the same command again"),
                None => format!("To resume, run the same command with --from-line {}", stop.line),
            };
            let text = format!("the import stopped: {}\n  Stored {stored}. {next}.", stop.why);
            return Err(if stop.unknown { Failure::Unknown(text) } else { Failure::Failed(text) });
        }
        read.map_err(|why| {
            Failure::Failed(format!("the import stopped: {why}\n  Stored {stored} before that."))
        })?;
        let lacks_keys = tally.failures.values().all(|it| it.ends_with(&missing_key("key")));
        match unit {
            _ if tally.failed == 0 => Ok(()),
            _ if tally.failed == tally.kept => Err(Failure::Failed(format!(
                "did not change {}, as listed above; everything else was stored.",
                counted(tally.kept, "existing key")
            ))),
            Some(unit) if tally.stored + tally.kept == 0 && lacks_keys => {
                Err(Failure::Failed(format!(
                    "no {unit} has a key, so nothing was stored. Name the field that holds the key \
                     with --key-column."
                )))
            }
            Some(unit) => Err(Failure::Failed(format!(
                "{} failed; all other {unit}s were stored. Fix the failed {unit}s and import them \
                 again.",
                counted(tally.failed, unit)
            ))),
            None => Err(Failure::Failed(format!(
                "left out {}, as listed above; everything else was stored.",
                counted(tally.failed, "item")
            ))),
        }
    }
}

fn usage(text: &str) -> Failure {
    Failure::Usage(String::from(text))
}

fn report(host: &Host, tally: &Tally, summary: &str, unit: &str, notes: &[String]) {
    host.note(&format!("import: {summary}; {} failed", counted(tally.failed, unit)));
    for (number, why) in tally.failures.iter().take(FAILURES_SHOWN) {
        host.note(&format!("  {unit} {number}: {why}"));
    }
    if tally.failures.len() > FAILURES_SHOWN {
        host.note(&format!("  and {} more", tally.failed - tally.kept - FAILURES_SHOWN as u64));
    }
    for (bucket, &count) in &tally.deleted {
        let keys = counted(count, "key");
        host.note(&format!("import: {bucket}: deleted {keys} that the source lacks"));
    }
    for note in notes.iter().chain(&tally.kept_keys) {
        host.note(&format!("import: {note}"));
    }
}
