//! `backup restore`: verifies a backup, sets up its buckets, and writes its keys in parallel.
//!
//! Every step replaces what it finds, so an interrupted restore can be repeated from the start.

use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use clap::Args;

use super::plan::{Plan, TIMEOUT_MS};
use super::retry;
use super::verify::{self, Block, Reader};
use super::writer::KeyWriter;
use crate::cli::admin::cluster::confirm;
use crate::cli::client::{Client, ClientFlags, WriteLevel};
use crate::cli::data::parts::Part;
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Printer};
use crate::cli::settings::home;

/// Arguments of `backup restore`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.help("Write consistency level [default: quorum, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| it.hide(true)))]
pub(super) struct Restore {
    /// Backup to restore
    #[arg(value_parser = home::parser())]
    path: PathBuf,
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
    progress: Progress,
    expired: AtomicU64,
}

impl Restore {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if self.client.bucket.is_some() {
            let text = "a restore writes every bucket; leave out --bucket and PEERAGE_BUCKET";
            return Err(Failure::Usage(String::from(text)));
        }
        let mut client = self.client.client_with_timeout(TIMEOUT_MS)?;
        let (file, length) = open(&self.path)?;
        let untouched = |why: String| {
            Failure::Failed(format!("{}. Nothing was written.", why.trim_end_matches('.')))
        };
        let contents = verify::check(&file, Some(length))
            .map_err(|why| untouched(format!("{}: {why}", self.path.display())))?;
        let plan = Plan::new(&mut client, self.client.addr.len(), &contents, &self.level)
            .map_err(|why| untouched(why.to_string()))?;
        eprintln!("restore: {}", contents.summary());
        for warning in &plan.warnings {
            eprintln!("restore: warning: {warning}");
        }
        if !plan.warnings.is_empty() && !self.yes {
            confirm()?;
        }
        let work = Work {
            plan: &plan,
            progress: Progress::start("restore", Some(contents.keys())),
            expired: AtomicU64::new(0),
        };
        let done = self.write(&mut client, &file, &work);
        let (summary, expired) = (work.progress.finish(), work.expired.into_inner());
        done.map_err(|why| {
            Failure::Failed(format!(
                "the restore stopped after {summary}: {why}\n  It is incomplete; run it again."
            ))
        })?;
        eprintln!("restore: {summary}; {} had expired", counted(expired, "key"));
        let Some(format) = self.client.output else { return Ok(()) };
        let mut printer = Printer::new(format, &["restored", "expired"], io::stdout().lock());
        let row = [contents.keys().saturating_sub(expired), expired].map(Cell::Number);
        printer.row(&row).and_then(|()| printer.end()).map(drop).map_err(Failure::output)
    }

    fn write(&self, client: &mut Client, file: &File, work: &Work<'_>) -> Result<(), Failure> {
        for change in work.plan.buckets.iter().flat_map(|bucket| &bucket.before) {
            retry::call(client, change)?;
        }
        self.write_keys(client, file, work)?;
        for change in work.plan.buckets.iter().flat_map(|bucket| &bucket.after) {
            retry::call(client, change)?;
        }
        Ok(())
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
            while let Some(block) = reader.next().map_err(|why| changed(&why))? {
                // The parts of a collection go over one connection.
                turn += usize::from(block.part.is_none_or(Part::is_first));
                let queue = &queues[turn % queues.len()];
                let name = &reader.contents.buckets[block.bucket].0.name;
                if work.plan.buckets.get(block.bucket).is_none_or(|planned| planned.name != *name) {
                    return Err(changed(&"it has other buckets"));
                }
                // A connection drops its queue only when it has failed.
                if queue.send(block).is_err() {
                    break;
                }
            }
            drop(queues);
            lanes.into_iter().try_for_each(|lane| lane.join().expect("no connection panics"))
        })
    }
}

impl Work<'_> {
    fn run(&self, mut client: Client, blocks: &Receiver<Block>) -> Result<(), Failure> {
        let mut upload = None;
        for Block { bucket, records, part } in blocks {
            let elapsed_ms = u64::try_from(self.progress.elapsed().as_millis()).unwrap_or(0);
            let writer = KeyWriter {
                plan: self.plan,
                bucket: &self.plan.buckets[bucket],
                now_ms: self.plan.status.clock.now_ms + elapsed_ms,
            };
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

/// Opens a backup that can be read twice, and returns its length.
fn open(path: &Path) -> Result<(File, u64), Failure> {
    let is_other = std::fs::metadata(path).is_ok_and(|about| !about.is_file());
    if is_other || path == Path::new("-") {
        let text = "a backup is verified before it is restored, so it must be a regular file";
        return Err(Failure::Usage(String::from(text)));
    }
    let file = verify::open(path)?;
    let length = file.metadata().map_or(0, |about| about.len());
    Ok((file, length))
}
