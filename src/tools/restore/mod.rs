//! Verifies a backup, sets up its buckets, and writes its keys in parallel.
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
pub(crate) mod time;
mod writer;

use std::collections::BTreeSet;
use std::io::Seek;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use peerage_client::Call;

use self::extra::ExtraKeys;
use self::plan::{Plan, Target};
use self::time::Moment;
use self::writer::KeyWriter;
use super::backup::omission::{self, Omission};
use super::backup::verify::{Block, Contents, Reader};
use super::backup::{directory, status, storage};
use super::client::{Client, WriteLevel, retry};
use super::failure::Failure;
use super::host::{File, FileKind, Host, Progress};
use super::parts::Part;
use super::text::{counted, utc};
pub(crate) use selection::Selection;

/// A restore point that is so much older than `--at` needs a confirmation.
const GAP_WARNING: Duration = Duration::from_mins(5);

/// What to restore, and how.
pub(crate) struct Restore<'a> {
    /// A backup file, or the directory of a continuous backup.
    pub(crate) path: &'a Path,
    /// Whether the user has named a time. Otherwise the newest restore point is taken.
    pub(crate) has_time: bool,
    /// Given the cluster's time, returns the time that the user has named, or else the present.
    pub(crate) moment: &'a dyn Fn(u64) -> Result<Moment, Failure>,
    /// Whether a directory may lack its newest restore points.
    pub(crate) allows_partial: bool,
    pub(crate) selection: Selection,
    pub(crate) level: WriteLevel,
    /// The number of nodes that the client knows.
    pub(crate) nodes: usize,
    pub(crate) connections: u16,
}

/// A verified backup with its plan. Nothing has been written yet.
pub(crate) struct Prepared {
    file: File,
    started_ms: u64,
    plan: Plan,
    extra: ExtraKeys,
    /// What the backup lacks of the selected keys.
    omitted: BTreeSet<Omission>,
}

/// What happens to the selected keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counts {
    pub(crate) restored: u64,
    pub(crate) expired: u64,
    pub(crate) deleted: u64,
}

/// What the connections of a restore share.
struct Work<'a> {
    plan: &'a Plan,
    /// The cluster's time when `progress` began.
    began_ms: u64,
    progress: Progress,
    expired: AtomicU64,
}

impl Restore<'_> {
    /// Verifies the backup, and works out and reports the plan.
    pub(crate) fn prepare(&self, client: &mut Client) -> Result<Prepared, Failure> {
        let host = &client.host.clone();
        self.check_path(host)?;
        let plan = Plan::new(client, self.nodes, self.selection.clone(), &self.level);
        let mut plan = plan.map_err(|why| untouched(&why))?;
        let file = self.open(host, &mut plan).map_err(|why| untouched(&why))?;
        let (mut contents, censuses) =
            census::take(host, &file, &plan.selection, plan.status.clock.now_ms).map_err(
                |why| untouched(&Failure::Failed(format!("{}: {why}", self.path.display()))),
            )?;
        host.note(&format!("restore: {}", contents.summary()));
        self.check_deletes(&contents)?;
        policy::follow_default_level(host, &mut contents, &self.selection);
        contents.omitted.retain(|it| self.selection.has_key(&it.bucket, &it.key));
        plan.warnings
            .extend(omission::require_none(&contents.omitted).err().map(|it| it.to_string()));
        let extra = plan.add_buckets(client, &contents, censuses).map_err(|why| untouched(&why))?;
        for step in plan.steps() {
            host.note(&format!("restore: plan: {step}"));
        }
        for warning in &plan.warnings {
            host.note(&format!("restore: warning: {warning}"));
        }
        let Contents { header, omitted, .. } = contents;
        Ok(Prepared { file, started_ms: header.started_ms, plan, extra, omitted })
    }

    /// Carries out a plan, and records its start and its end in the server log.
    pub(crate) fn run(&self, client: &mut Client, prepared: Prepared) -> Result<Counts, Failure> {
        let Prepared { file, started_ms, plan, extra, .. } = prepared;
        let (time, path) = (utc(started_ms), self.path.display());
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
                "the restore stopped: {why}\n  It may have written some keys; remove the cause, \
                 and run it again."
            ))
        })?;
        Ok(Counts::of(&plan, expired))
    }

    fn check_path(&self, host: &Host) -> Result<(), Failure> {
        let (path, kind) = (self.path, host.files.kind(self.path));
        let why = if kind == Some(FileKind::Folder) {
            return Ok(());
        } else if path == Path::new("-") || kind == Some(FileKind::Special) {
            "a backup is verified before it is restored, so it must be a regular file"
        } else if self.has_time && kind.is_some() {
            "a backup file holds only one time; --at needs the directory of `backup follow`"
        } else {
            return storage::open(host, path).map(drop);
        };
        Err(Failure::Usage(String::from(why)))
    }

    /// Up to release 0.1.5 only the name of a file said that it lacks keys, and not which.
    fn check_deletes(&self, contents: &Contents) -> Result<(), Failure> {
        let is_incomplete = self.path.extension().is_some_and(|it| it == "incomplete");
        if self.selection.deletes_extra && is_incomplete && contents.omitted.is_empty() {
            let text = "this backup lacks damaged collections, which --delete-extra would delete";
            return Err(Failure::Usage(String::from(text)));
        }
        Ok(())
    }

    /// Opens the backup. For a directory, says which restore point that is.
    fn open(&self, host: &Host, plan: &mut Plan) -> Result<File, Failure> {
        if host.files.kind(self.path) != Some(FileKind::Folder) {
            return storage::open_seekable(host, self.path);
        }
        let Moment { unix_ms, zone } = (self.moment)(plan.status.clock.now_ms)?;
        let at_ms = self.has_time.then_some(unix_ms);
        if at_ms.is_some() {
            host.note(&format!("restore: --at is {}", time::show(unix_ms, &zone)));
        }
        let (file, point_ms) = directory::open_at(host, self.path, at_ms, self.allows_partial)?;
        let gap = Duration::from_secs(unix_ms.saturating_sub(point_ms).div_ceil(1_000));
        let (point, age) = (time::show(point_ms, &zone), humantime::format_duration(gap));
        let relation = if at_ms.is_some() { "earlier" } else { "ago" };
        host.note(&format!("restore: the restore point is {point}, {age} {relation}"));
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
            began_ms: status::of_cluster(client, &plan.status.cluster)?.clock.now_ms,
            progress: client.host.progress("restore", Some(plan.sum(|it| it.census.keys))),
            expired: AtomicU64::new(0),
        };
        let written = self.write_keys(client, file, &work);
        let (summary, expired) = (work.progress.finish(), work.expired.into_inner());
        client.host.note(&format!("restore: {summary}; {} had expired", counted(expired, "key")));
        written?;
        for change in buckets().flat_map(|it| it.policy.changes_after(&it.name)) {
            retry::call(client, &change)?;
        }
        Ok(expired)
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
                block.records.retain(|it| selection.matches(&it.key));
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

impl Prepared {
    /// Whether the plan replaces or drops anything, so that the user should confirm it.
    pub(crate) fn has_warnings(&self) -> bool {
        !self.plan.warnings.is_empty()
    }

    /// Fails if the backup lacks any of the selected keys. The others can still be restored.
    pub(crate) fn require_complete(&self) -> Result<(), Failure> {
        omission::require_none(&self.omitted)
    }

    pub(crate) fn expected_counts(&self) -> Counts {
        Counts::of(&self.plan, self.plan.sum(|target| target.census.expired))
    }
}

impl Counts {
    fn of(plan: &Plan, expired: u64) -> Self {
        let restored = plan.sum(|target| target.census.keys).saturating_sub(expired);
        Self { restored, expired, deleted: plan.sum(|target| target.extra) }
    }
}

impl Work<'_> {
    fn run(&self, mut client: Client, blocks: &Receiver<(&Target, Block)>) -> Result<(), Failure> {
        status::of_cluster(&mut client, &self.plan.status.cluster)?;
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
    // A failure here must not stop a recovery.
    drop(client.call(&Call::read("AUDIT").text("text", text)));
}

/// A failure before the first write.
fn untouched(why: &Failure) -> Failure {
    let text = format!("{}. Nothing was written.", why.to_string().trim_end_matches('.'));
    if matches!(why, Failure::Usage(_)) { Failure::Usage(text) } else { Failure::Failed(text) }
}
