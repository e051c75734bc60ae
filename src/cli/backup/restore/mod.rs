//! `backup restore`: verifies a backup, sets up its buckets, and writes its keys in parallel.
//!
//! Every step replaces what it finds, so an interrupted restore can be repeated from the start.
//!
//! | file | job |
//! | --- | --- |
//! | `time`, `selection` | which time and which keys the user asks for |
//! | `census` | the first pass over the backup |
//! | `plan`, `policy`, `siblings` | what will happen to each bucket |
//! | `extra`, `writer` | the deletes and the writes |

mod census;
mod extra;
mod plan;
mod policy;
mod selection;
mod siblings;
mod time;
mod writer;

use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use clap::Args;
use peerage_client::Call;

use self::extra::ExtraKeys;
use self::plan::{Plan, Target};
use self::selection::{Selection, SelectionFlags};
use self::time::Moment;
use self::writer::KeyWriter;
use super::status::{self, TIMEOUT_MS};
use super::verify::{self, Block, Reader};
use super::{directory, retry};
use crate::cli::admin::cluster::confirm;
use crate::cli::client::{Client, ClientFlags, WriteLevel};
use crate::cli::data::parts::Part;
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::{counted, utc};
use crate::cli::output::{Cell, Printer};
use crate::cli::settings::home;

/// A restore point that is so much older than `--at` needs a confirmation.
const GAP_WARNING: Duration = Duration::from_mins(5);

/// Arguments of `backup restore`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.help("Write consistency level [default: quorum, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| it.help("Restore only this bucket, such as db1 [default: all]")))]
pub(super) struct Restore {
    /// Backup file, or the directory of a continuous backup
    #[arg(value_parser = home::parser())]
    path: PathBuf,
    /// Time to go back to: '10 minutes ago', '14:05', 'yesterday 2:30pm', '2027-01-31 14:05 UTC' or
    /// Unix time; in this host's zone unless it names one [default: the newest restore point]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before replacing keys or settings, or before restoring less than the backup holds
    #[arg(long, short)]
    yes: bool,
    /// Number of connections, spread over the nodes of --addr
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    connections: u16,
    #[command(flatten)]
    level: WriteLevel,
    #[command(flatten)]
    client: ClientFlags,
}

/// What the connections of a restore share.
struct Work<'a> {
    plan: &'a Plan,
    /// The cluster's time when `progress` began.
    began_ms: u64,
    progress: Progress,
    expired: AtomicU64,
}

impl Restore {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let selection = Selection::new(&self.selection, self.client.bucket.clone())?;
        self.check_path(&selection)?;
        let client = &mut self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let plan = Plan::new(client, self.client.addr.len(), selection, &self.level);
        let mut plan = plan.map_err(|why| untouched(&why))?;
        let file = self.open(&mut plan).map_err(|why| untouched(&why))?;
        let (contents, censuses) = census::take(&file, &plan.selection, plan.status.clock.now_ms)
            .map_err(|why| {
            untouched(&Failure::Failed(format!("{}: {why}", self.path.display())))
        })?;
        eprintln!("restore: {}", contents.summary());
        let extra = plan.add_buckets(client, &contents, censuses).map_err(|why| untouched(&why))?;
        for step in plan.steps() {
            eprintln!("restore: plan: {step}");
        }
        for warning in &plan.warnings {
            eprintln!("restore: warning: {warning}");
        }
        if self.dry_run {
            eprintln!("restore: this was a dry run; nothing was written");
            return self.print_counts(&plan, plan.sum(|it| it.census.expired));
        } else if !plan.warnings.is_empty() && !self.yes {
            confirm()?;
        }
        let (time, path) = (utc(contents.header.started_ms), self.path.display());
        let subject = format!("{} as of {time} from {path}", plan.selection);
        audit(client, &format!("restore started: {subject}"));
        let applied = self.apply(client, &file, &plan, extra);
        let outcome = applied.as_ref().map_or(String::from("failed"), |&expired| {
            let written = counted(plan.sum(|it| it.census.keys).saturating_sub(expired), "key");
            format!("wrote {written} and deleted {}", plan.sum(|it| it.extra))
        });
        audit(client, &format!("restore {outcome}: {subject}"));
        let expired = applied.map_err(|why| {
            Failure::Failed(format!(
                "the restore stopped: {why}\n  It is incomplete; run it again."
            ))
        })?;
        self.print_counts(&plan, expired)
    }

    fn check_path(&self, selection: &Selection) -> Result<(), Failure> {
        let path = &self.path;
        let why = if path.is_dir() {
            return Ok(());
        } else if path == Path::new("-") || path.exists() && !path.is_file() {
            "a backup is verified before it is restored, so it must be a regular file"
        } else if self.at.is_some() && path.exists() {
            "a backup file holds only one time; --at needs the directory of `backup follow`"
        } else if selection.deletes_extra && path.extension().is_some_and(|it| it == "incomplete") {
            "this backup lacks damaged collections, which --delete-extra would delete"
        } else {
            return verify::open(path).map(drop);
        };
        Err(Failure::Usage(String::from(why)))
    }

    /// Opens the backup. For a directory, says which restore point that is.
    fn open(&self, plan: &mut Plan) -> Result<File, Failure> {
        if !self.path.is_dir() {
            return verify::open(&self.path);
        }
        let local = time::local_zone().map_err(Failure::Usage)?;
        let text = self.at.as_deref().unwrap_or("now");
        let Moment { unix_ms, zone } = Moment::parse(text, plan.status.clock.now_ms, &local)
            .map_err(|why| Failure::Usage(format!("--at: {why}")))?;
        let at_ms = self.at.is_some().then_some(unix_ms);
        if at_ms.is_some() {
            eprintln!("restore: --at is {}", time::show(unix_ms, &zone));
        }
        let (file, contents) = directory::open_at(&self.path, at_ms)?;
        let point_ms = contents.header.started_ms;
        plan.damaged = contents.damaged;
        let gap = Duration::from_secs(unix_ms.saturating_sub(point_ms).div_ceil(1_000));
        let (point, age) = (time::show(point_ms, &zone), humantime::format_duration(gap));
        let relation = if at_ms.is_some() { "earlier" } else { "ago" };
        eprintln!("restore: the restore point is {point}, {age} {relation}");
        if at_ms.is_some() && gap > GAP_WARNING {
            plan.warnings.push(format!("the backup lacks the writes of the {age} before --at"));
        }
        Ok(file)
    }

    /// Carries out the plan, and returns the number of keys that had expired.
    fn apply(
        &self,
        client: &mut Client,
        file: &File,
        plan: &Plan,
        extra: ExtraKeys,
    ) -> Result<u64, Failure> {
        let buckets = || plan.buckets.values();
        for change in buckets().flat_map(|it| it.policy.changes_before(&it.name, it.exists)) {
            retry::call(client, &change)?;
        }
        // The deletes come first, because they may free the room that the writes need.
        if let count @ 1.. = plan.sum(|it| it.extra) {
            extra.delete(client, count, &|call| plan.write_level.apply(call))?;
        }
        let work = Work {
            plan,
            began_ms: status::read(client)?.clock.now_ms,
            progress: Progress::start("restore", Some(plan.sum(|it| it.census.keys))),
            expired: AtomicU64::new(0),
        };
        let written = self.write_keys(client, file, &work);
        let (summary, expired) = (work.progress.finish(), work.expired.into_inner());
        eprintln!("restore: {summary}; {} had expired", counted(expired, "key"));
        written?;
        for change in buckets().flat_map(|it| it.policy.changes_after(&it.name)) {
            retry::call(client, &change)?;
        }
        Ok(expired)
    }

    fn print_counts(&self, plan: &Plan, expired: u64) -> Result<(), Failure> {
        let Some(format) = self.client.output else { return Ok(()) };
        let restored = plan.sum(|it| it.census.keys).saturating_sub(expired);
        let row = [restored, expired, plan.sum(|it| it.extra)].map(Cell::Number);
        let columns: &[&str] = if plan.selection.deletes_extra {
            &["restored", "expired", "deleted"]
        } else {
            &["restored", "expired"]
        };
        let mut printer = Printer::new(format, columns, io::stdout().lock());
        let printed = printer.row(&row[..columns.len()]).and_then(|()| printer.end());
        printed.map(drop).map_err(Failure::output)
    }

    /// Reads the backup again, and deals its frames to the connections in turn.
    fn write_keys(&self, client: &Client, mut file: &File, work: &Work<'_>) -> Result<(), Failure> {
        let changed = |why: &dyn std::fmt::Display| {
            Failure::Failed(format!("{} has changed: {why}", self.path.display()))
        };
        file.rewind().map_err(|why| changed(&why))?;
        let mut reader = Reader::new(file).map_err(|why| changed(&why))?;
        thread::scope(|scope| {
            let (mut queues, mut lanes) = (Vec::new(), Vec::new());
            for place in 0..usize::from(self.connections) {
                let ((queue, blocks), client) = (sync_channel(1), client.fork(place)?);
                queues.push(queue);
                lanes.push(scope.spawn(move || work.run(client, &blocks)));
            }
            let mut turn = 0;
            let selection = &work.plan.selection;
            while let Some(mut block) = reader.next().map_err(|why| changed(&why))? {
                let name = &reader.contents.buckets[block.bucket].0.name;
                block.records.retain(|it| it.key.starts_with(&selection.prefix));
                if block.records.is_empty() || !selection.has_bucket(name) {
                    continue;
                }
                let target = work.plan.buckets.get(name);
                let target = target.ok_or_else(|| changed(&"it has other buckets"))?;
                // The parts of a collection go over one connection.
                turn += usize::from(block.part.is_none_or(Part::is_first));
                let queue = &queues[turn % queues.len()];
                // A connection drops its queue only when it has failed.
                if queue.send((target, block)).is_err() {
                    break;
                }
            }
            drop(queues);
            lanes.into_iter().try_for_each(|lane| lane.join().expect("no connection panics"))
        })
    }
}

impl Work<'_> {
    fn run(&self, mut client: Client, blocks: &Receiver<(&Target, Block)>) -> Result<(), Failure> {
        let mut upload = None;
        for (bucket, Block { records, part, .. }) in blocks {
            let elapsed_ms = u64::try_from(self.progress.elapsed().as_millis()).unwrap_or(0);
            let writer = KeyWriter { plan: self.plan, bucket, now_ms: self.began_ms + elapsed_ms };
            let written = if let (Some(part), [record]) = (part, &records[..]) {
                let version = (&record.key[..], &record.shown);
                let is_stored = writer.write_part(&mut client, &mut upload, part, version)?;
                if part.next().is_some() {
                    continue;
                }
                u64::from(is_stored)
            } else {
                writer.write(&mut client, &records)? as u64
            };
            self.expired.fetch_add(records.len() as u64 - written, Ordering::Relaxed);
            self.progress.advance(written, records.len() as u64);
        }
        Ok(())
    }
}

/// Leaves a line in the server log, to which a restore is only ordinary writes.
fn audit(client: &mut Client, text: &str) {
    // An older node lacks the command, and that must not stop a recovery.
    drop(client.call(&Call::read("AUDIT").text("text", text)));
}

/// A failure before the first write.
fn untouched(why: &Failure) -> Failure {
    let text = format!("{}. Nothing was written.", why.to_string().trim_end_matches('.'));
    if matches!(why, Failure::Usage(_)) { Failure::Usage(text) } else { Failure::Failed(text) }
}
