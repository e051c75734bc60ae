//! The import pipeline: writes over parallel connections (lanes), with bounded data in flight.
//!
//! Each key maps to one lane, and a lane sends one chunk at a time, so the writes of a key stay in
//! order even when some are retried. Writes are blind (they carry no causal context), so resending
//! one is harmless. Small collections from Redis, whose keys are distinct, go by [`Groups`].
//! A lane first reads the keys of its chunk, and lets [`ExistingKeys`] decide which it may write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock};
use std::thread;
use std::time::Duration;

use peerage_client::{Answer, Call, Error};
use peerage_core::api::collection::{self};
use peerage_core::hash;

use super::check::{Action, Contents, Current, ExistingKeys, key_of};
use super::databases::about;
use super::groups::{Groups, Label};
use super::levels::Levels;
use super::parts::{self, Outcome, Unfinished};
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::json_lines::Line;
use crate::tools::parts::Part;

/// Pipeline depth: the maximum number of writes per chunk.
const CHUNK_RECORDS_MAX: usize = 256;
/// A chunk is sent once its keys and values reach this size.
const CHUNK_BYTES_MAX: usize = 1024 * 1024;
/// The largest collection that waits for others of its partition, in bytes.
const GROUPED_BYTES_MAX: usize = 4 * 1024;
/// Stands for the lane of the records that wait in groups.
const NO_LANE: usize = usize::MAX;
/// Queue capacity of a lane, in chunks.
const CHUNKS_WAITING_MAX: usize = 2;
/// Consecutive rounds without progress after which the import aborts: about a minute.
const ROUNDS_MAX: u32 = 36;
/// Such rounds after which the reason is shown; they take about a second.
const ROUNDS_BEFORE_WARNING: u32 = 4;
/// How often a lane that waits checks for an abort, in milliseconds.
const STEP_MS: u64 = 50;
/// Maximum number of failure messages to keep.
const FAILURES_KEPT: usize = 100;
/// Maximum number of listed messages that are remembered, so that they are not repeated.
const LISTED_KEPT: usize = 10_000;

/// Totals of an import.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Records that were written, or that the cluster had already.
    pub(crate) stored: u64,
    /// The keys that were deleted in each bucket.
    pub(crate) deleted: BTreeMap<String, u64>,
    /// Lines that were refused or could not be parsed.
    pub(crate) failed: u64,
    /// Those of the failures that are existing keys, and the lines that name them.
    pub(crate) kept: u64,
    pub(crate) kept_keys: Vec<String>,
    /// Requests that were resent.
    pub(crate) retried: u64,
    /// The first failed lines, by line number, with the reason.
    pub(crate) failures: BTreeMap<u64, String>,
    /// Set if the import was aborted.
    pub(crate) stop: Option<Stop>,
    /// Session token of each lane, if the client uses a session.
    pub(crate) seen: Vec<String>,
}

/// Why and where an import was aborted.
#[derive(Debug)]
pub(crate) struct Stop {
    /// The error message.
    pub(crate) why: String,
    /// Every line before this one is stored or listed as failed.
    pub(crate) line: u64,
    /// Whether any write from `line` on has an unknown outcome.
    pub(crate) unknown: bool,
}

/// The lanes and their shared state.
#[derive(Debug)]
pub(crate) struct Pipeline<'a> {
    /// Template for the lanes' clients; lane n starts at node n modulo the node count.
    client: &'a Client,
    levels: &'a Levels,
    lanes: usize,
    shared: Shared,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    existing: ExistingKeys,
    /// Notified when the import aborts, and when no chunk is left.
    changed: Condvar,
    /// Whether each failure is reported at once with its key, and not kept by its line.
    lists_keys: bool,
    /// Set once the reason for the retries has been shown.
    warning: OnceLock<()>,
}

#[derive(Debug, Default)]
struct State {
    tally: Tally,
    /// First line and lane of each unfinished chunk; the smallest is the line to resume from.
    pending: BTreeSet<(u64, usize)>,
    listed: BTreeSet<String>,
}

/// One write with the line that it came from.
#[derive(Debug)]
struct Item {
    line: u64,
    write: Line,
    /// Whether an earlier attempt may have been applied.
    unknown: bool,
}

/// Distributes records to the lanes.
#[derive(Debug)]
pub(crate) struct Feed<'a> {
    shared: &'a Shared,
    progress: &'a Progress,
    lanes: Vec<SyncSender<Vec<Item>>>,
    /// The chunk that is being filled for each lane, and its bytes.
    chunks: Vec<(Vec<Item>, usize)>,
    groups: Groups<Item>,
    /// The lane that got the latest chunk of groups.
    group_lane: usize,
}

/// Outcome of one attempt to read or write a key.
enum Verdict {
    Done(Answer),
    Failed(String),
    Again {
        why: String,
        after_ms: u64,
        unknown: bool,
    },
    /// The node will refuse every request of this client, so abort.
    Stop(String),
}

impl<'a> Pipeline<'a> {
    /// A pipeline of `lanes` connections with the settings of `client`.
    pub(super) fn new(
        client: &'a Client,
        levels: &'a Levels,
        lanes: usize,
        existing: ExistingKeys,
    ) -> Self {
        Self { client, levels, lanes, shared: Shared { existing, ..Shared::default() } }
    }

    /// Declares the keys distinct and their order free. Failures are reported at once, by key.
    pub(crate) fn list_keys(&mut self) {
        self.shared.lists_keys = true;
    }

    /// Runs `read`, which feeds records, and sends them concurrently. Returns when every record has
    /// an outcome or the import is aborted.
    pub(crate) fn run(
        &self,
        progress: &Progress,
        read: impl FnOnce(&mut Feed<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (shared, lanes) = (&self.shared, self.lanes);
        thread::scope(|scope| {
            let mut senders = Vec::with_capacity(lanes);
            for index in 0..lanes {
                let (sender, receiver) = sync_channel(CHUNKS_WAITING_MAX);
                senders.push(sender);
                let client = self.client.fork(index)?;
                let lane = Lane { index, levels: self.levels, shared, progress, client };
                scope.spawn(move || lane.run(&receiver));
            }
            let chunks = (0..lanes).map(|_| (Vec::new(), 0)).collect();
            let mut feed = Feed {
                shared,
                progress,
                lanes: senders,
                chunks,
                groups: Groups::new(),
                group_lane: 0,
            };
            let read = read(&mut feed);
            feed.flush();
            read
        })
    }

    /// The final totals.
    pub(crate) fn into_tally(self) -> Tally {
        let Shared { state, existing, .. } = self.shared;
        let (tally, kept) = (state.into_inner().expect("no lane panics").tally, existing.refused());
        Tally { failed: tally.failed + kept, kept, kept_keys: existing.report(), ..tally }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no lane panics")
    }

    fn is_stopped(&self) -> bool {
        self.lock().tally.stop.is_some()
    }

    fn fail(&self, progress: &Progress, line: u64, why: String) {
        let State { tally, listed, .. } = &mut *self.lock();
        if listed.contains(&why) {
            return;
        }
        tally.failed += 1;
        if self.lists_keys {
            progress.note(&format!("import: left out: {why}"));
            listed.extend((listed.len() < LISTED_KEPT).then_some(why));
            return;
        }
        tally.failures.insert(line, why);
        if tally.failures.len() > FAILURES_KEPT {
            tally.failures.pop_last();
        }
    }

    /// Aborts the import; the first reason wins.
    fn stop(&self, why: String) {
        let mut state = self.lock();
        let line = state.pending.first().map_or(1, |(line, _)| *line);
        state.tally.stop.get_or_insert(Stop { why, line, unknown: false });
        self.changed.notify_all();
    }

    /// Records whether any write that a lane abandons on abort has an unknown outcome.
    fn leave(&self, left: &[Item]) {
        if let Some(stop) = &mut self.lock().tally.stop {
            stop.unknown |= left.iter().any(|item| item.unknown);
        }
    }
}

impl Feed<'_> {
    /// Queues the record of an input line. Returns `false` after an abort.
    pub(crate) fn give(&mut self, number: u64, write: Line) -> bool {
        let is_small = write.part.is_none() && write.record.value.len() <= GROUPED_BYTES_MAX;
        if self.shared.lists_keys && write.kind.is_some() && is_small {
            return self.give_grouped(number, write);
        }
        let index = usize::from(hash::crc16(&write.record.key)) % self.lanes.len();
        // A part is a chunk of its own.
        let is_part = write.part.is_some();
        if is_part && !self.chunks[index].0.is_empty() && !self.send(index) {
            return false;
        }
        let (chunk, size) = &mut self.chunks[index];
        if chunk.is_empty() {
            self.shared.lock().pending.insert((number, index));
        }
        *size += write.record.key.len() + write.record.value.len();
        chunk.push(Item { line: number, write, unknown: false });
        if is_part || chunk.len() >= CHUNK_RECORDS_MAX || *size >= CHUNK_BYTES_MAX {
            return self.send(index);
        }
        !self.shared.is_stopped()
    }

    fn give_grouped(&mut self, number: u64, write: Line) -> bool {
        if self.groups.oldest().is_none() {
            self.shared.lock().pending.insert((number, NO_LANE));
        }
        let label = Label::new(number, &write.record.key, write.record.value.len());
        self.groups.add(label, Item { line: number, write, unknown: false });
        // The only entry of an idle pipeline is that of the groups.
        let is_idle = self.shared.lock().pending.len() == 1;
        if self.groups.is_full() || is_idle && self.groups.has_chunk() {
            return self.send_groups();
        }
        !self.shared.is_stopped()
    }

    /// Sends the oldest groups. Returns `false` if there are none, and after an abort.
    fn send_groups(&mut self) -> bool {
        let Some(first) = self.groups.oldest() else { return false };
        let chunk = self.groups.take_chunk();
        self.group_lane = (self.group_lane + 1) % self.lanes.len();
        let mut state = self.shared.lock();
        state.pending.remove(&(first, NO_LANE));
        state.pending.insert((first, self.group_lane));
        state.pending.extend(self.groups.oldest().map(|line| (line, NO_LANE)));
        drop(state);
        self.lanes[self.group_lane].send(chunk).is_ok() && !self.shared.is_stopped()
    }

    pub(super) fn existing(&self) -> &ExistingKeys {
        &self.shared.existing
    }

    /// The number of failures so far.
    pub(crate) fn failed(&self) -> u64 {
        self.shared.lock().tally.failed
    }

    /// Records an invalid line.
    pub(crate) fn fail(&self, line: u64, why: String) {
        self.shared.fail(self.progress, line, why);
    }

    /// Waits until every queued record has an outcome. Returns `false` after an abort.
    pub(crate) fn settle(&mut self) -> bool {
        self.flush();
        let is_busy = |state: &mut State| !state.pending.is_empty() && state.tally.stop.is_none();
        let state = self.shared.changed.wait_while(self.shared.lock(), is_busy);
        state.expect("no lane panics").tally.stop.is_none()
    }

    fn flush(&mut self) {
        while self.send_groups() {}
        for lane in 0..self.lanes.len() {
            if !self.chunks[lane].0.is_empty() {
                self.send(lane);
            }
        }
    }

    fn send(&mut self, lane: usize) -> bool {
        let (chunk, _) = std::mem::take(&mut self.chunks[lane]);
        // A lane drops its receiver early only if the import is aborted.
        self.lanes[lane].send(chunk).is_ok() && !self.shared.is_stopped()
    }
}

/// A worker that sends its chunks over one connection at a time.
struct Lane<'a> {
    index: usize,
    levels: &'a Levels,
    shared: &'a Shared,
    progress: &'a Progress,
    client: Client,
}

impl Lane<'_> {
    fn run(mut self, chunks: &Receiver<Vec<Item>>) {
        let mut unfinished: Option<Unfinished> = None;
        while let Ok(chunk) = chunks.recv() {
            let Some(first) = chunk.first().filter(|_| !self.shared.is_stopped()) else { break };
            let lines = [Some(first.line), unfinished.as_ref().map(|it| it.first_line)];
            if let Some(broken) = unfinished.take_if(|it| !it.is_continued_by(&first.write)) {
                self.shared.fail(self.progress, broken.first_line, broken.why());
            }
            if first.write.part.is_some_and(|part| part != Part::ONLY) {
                unfinished = self.send_one_of_several_parts(unfinished, first);
            } else if !self.send_chunk(chunk) {
                break;
            }
            // An import resumes at the first part of an unfinished collection.
            let kept = unfinished.as_ref().map(|it| it.first_line);
            for line in lines.into_iter().filter(|&line| line != kept).flatten() {
                self.shared.lock().pending.remove(&(line, self.index));
            }
            if self.shared.lock().pending.is_empty() {
                self.shared.changed.notify_all();
            }
        }
        if let Some(broken) = unfinished.filter(|_| !self.shared.is_stopped()) {
            self.shared.fail(self.progress, broken.first_line, broken.why());
        }
        self.shared.lock().tally.seen.extend(self.client.session().map(String::from));
    }

    /// Writes those records of a chunk that may be written. Returns `false` after an abort.
    fn send_chunk(&mut self, chunk: Vec<Item>) -> bool {
        let Some(found) = self.read_keys(&chunk) else { return false };
        let existing = &self.shared.existing;
        let (mut writes, mut written_keys) = (Vec::new(), BTreeSet::new());
        for (item, current) in chunk.into_iter().zip(found) {
            let action = match current {
                Err(why) => {
                    self.fail(&item, why);
                    continue;
                }
                Ok(Some(current)) if !written_keys.contains(&key_of(&item.write)) => {
                    existing.decide(&item.write, None, current, self.progress)
                }
                Ok(_) => Action::Write,
            };
            match action {
                Action::Write => {
                    written_keys.insert(key_of(&item.write));
                    writes.push(item);
                }
                Action::Skip => self.count_stored(&item.write, None),
                Action::Refuse => existing.note_refused(&item.write, self.progress),
            }
        }
        if let [item] = &writes[..]
            && item.write.part.is_some()
        {
            self.send_part(None, None, item);
            return true;
        }
        self.retry(writes, Self::round).map_err(|left| self.shared.leave(&left)).is_ok()
    }

    /// What the key of each record holds, if it is protected; `None` after an abort.
    fn read_keys(&mut self, items: &[Item]) -> Option<Vec<Result<Option<Current>, String>>> {
        let (levels, existing) = (self.levels, &self.shared.existing);
        let address = |call, index: usize| {
            let line = &items[index].write;
            levels.of(line).as_read().apply(in_bucket(call, line))
        };
        let key = |index: usize| &items[index].write.record.key[..];
        let mut found = vec![Ok(None); items.len()];
        let round = |lane: &mut Self, indexes: Vec<usize>| {
            let get =
                |&index: &usize| address(Call::get(key(index)).json("summarize", "true"), index);
            let outcomes = lane.client.pipeline(&indexes.iter().map(get).collect::<Vec<_>>());
            let (mut again, mut last, mut longest_ms) = (Vec::new(), None, 0);
            for (index, outcome) in indexes.into_iter().zip(outcomes) {
                match judge(outcome) {
                    Verdict::Done(answer) => {
                        let address = |call| address(call, index);
                        let current =
                            Current::read(&mut lane.client, key(index), &answer, &address);
                        found[index] = current.map_err(|why| why.to_string());
                    }
                    Verdict::Failed(why) => found[index] = Err(why),
                    Verdict::Stop(why) => {
                        lane.shared.stop(why.clone());
                        last = Some(why);
                        again.push(index);
                    }
                    Verdict::Again { why, after_ms, .. } => {
                        last = Some(why);
                        longest_ms = longest_ms.max(after_ms);
                        again.push(index);
                    }
                }
            }
            (again, last, longest_ms)
        };
        let protected = (0..items.len()).filter(|&index| existing.protects(&items[index].write));
        self.retry(protected.collect(), round).ok()?;
        Some(found)
    }

    /// Reads the key before the first part. Returns the collection if more must follow.
    fn send_one_of_several_parts(
        &mut self,
        before: Option<Unfinished>,
        item: &Item,
    ) -> Option<Unfinished> {
        let mut protected = None;
        if item.write.part.is_some_and(Part::is_first) {
            let found = self.read_keys(std::slice::from_ref(item))?.remove(0);
            let current = found.map_err(|why| self.fail(item, why)).ok()?;
            protected = current.filter(|&it| !self.shared.existing.is_own(&item.write, it));
        }
        self.send_part(before, protected, item)
    }

    /// Sends a part, and returns its collection if more must follow.
    fn send_part(
        &mut self,
        before: Option<Unfinished>,
        protected: Option<Current>,
        item: &Item,
    ) -> Option<Unfinished> {
        let (line, existing) = (&item.write, &self.shared.existing);
        let address =
            |call| self.levels.of(line).apply(addressed(call, line, self.progress.elapsed()));
        match parts::send(&mut self.client, before, protected, (item.line, line), &address) {
            Ok(Outcome::Unfinished(unfinished)) => return Some(unfinished),
            Ok(Outcome::Stored(contents)) => self.count_stored(line, contents.as_ref()),
            Ok(Outcome::Collected(contents, current)) => {
                match existing.decide(line, Some(&contents), current, self.progress) {
                    Action::Write | Action::Skip => self.count_stored(line, Some(&contents)),
                    Action::Refuse => existing.note_refused(line, self.progress),
                }
            }
            Err(Failure::Unknown(why)) => {
                self.shared.stop(why);
                self.shared.lock().tally.stop.iter_mut().for_each(|stop| stop.unknown = true);
            }
            Err(why) => self.fail(item, why.to_string()),
        }
        None
    }

    fn count_stored(&self, line: &Line, parts: Option<&Contents>) {
        self.shared.existing.note_stored(line, parts);
        self.shared.lock().tally.stored += 1;
        self.progress.advance(1, 0);
    }

    fn fail(&self, item: &Item, mut why: String) {
        if self.shared.lists_keys {
            why = about(&item.write.record.key, item.write.bucket.as_deref(), &why);
        }
        self.shared.fail(self.progress, item.line, why);
    }

    /// Repeats `round` until every request has an outcome. After an abort, returns those without.
    fn retry<T>(
        &mut self,
        mut left: Vec<T>,
        mut round: impl FnMut(&mut Self, Vec<T>) -> (Vec<T>, Option<String>, u64),
    ) -> Result<(), Vec<T>> {
        let mut idle_rounds = 0;
        while !left.is_empty() {
            let before = left.len();
            let (again, last, after_ms) = round(self, left);
            left = again;
            let Some(why) = last else { continue };
            idle_rounds = if left.len() < before { 0 } else { idle_rounds + 1 };
            if idle_rounds == ROUNDS_BEFORE_WARNING {
                let warning = format!("warning: retrying for up to a minute: {why}");
                self.shared.warning.get_or_init(|| self.progress.note(&warning));
            }
            if idle_rounds == ROUNDS_MAX {
                self.shared.stop(why);
            }
            self.back_off(retry::pause_ms(idle_rounds, after_ms));
            if self.shared.is_stopped() {
                return Err(left);
            }
            self.shared.lock().tally.retried += left.len() as u64;
        }
        Ok(())
    }

    /// Waits between rounds, in steps, so that it notices if the import aborts.
    fn back_off(&self, mut left_ms: u64) {
        while left_ms > 0 && !self.shared.is_stopped() {
            let step_ms = left_ms.min(STEP_MS);
            self.client.pause(Duration::from_millis(step_ms));
            left_ms -= step_ms;
        }
    }

    /// Sends every item once. Returns the items to retry, the last error, and the longest
    /// retry-after delay in milliseconds.
    fn round(&mut self, items: Vec<Item>) -> (Vec<Item>, Option<String>, u64) {
        let verdicts = self.send(&items);
        let mut again = Vec::new();
        // When a write is retried, resend the later writes of its key too, so that the last one
        // wins.
        let mut keys_again = BTreeSet::new();
        let (mut last, mut longest_ms, mut stored) = (None, 0, 0);
        for (mut item, verdict) in items.into_iter().zip(verdicts) {
            match verdict {
                Verdict::Done(answer) if !keys_again.contains(&item.write.record.key) => {
                    self.shared.existing.note_stored(&item.write, None);
                    if !item.write.is_deletion {
                        stored += 1;
                    } else if answer.claim("deleted") || item.unknown {
                        let bucket =
                            item.write.bucket.unwrap_or_else(|| hash::DEFAULT_BUCKET.into());
                        *self.shared.lock().tally.deleted.entry(bucket).or_default() += 1;
                    }
                }
                Verdict::Failed(why) => self.fail(&item, why),
                Verdict::Done(_) => again.push(item),
                Verdict::Stop(why) => {
                    self.shared.stop(why.clone());
                    last = Some(why);
                    again.push(item);
                }
                Verdict::Again { why, after_ms, unknown } => {
                    last = Some(why);
                    item.unknown |= unknown;
                    longest_ms = longest_ms.max(after_ms);
                    keys_again.insert(item.write.record.key.clone());
                    again.push(item);
                }
            }
        }
        self.shared.lock().tally.stored += stored;
        self.progress.advance(stored, 0);
        (again, last, longest_ms)
    }

    fn send(&mut self, items: &[Item]) -> Vec<Verdict> {
        let now = self.progress.elapsed();
        let calls: Vec<Call> = items
            .iter()
            .map(|it| self.levels.of(&it.write).apply(addressed(write(&it.write), &it.write, now)))
            .collect();
        self.client.pipeline(&calls).into_iter().map(judge).collect()
    }
}

/// The request that writes or deletes the key of a line.
fn write(line: &Line) -> Call {
    if line.is_deletion {
        return Call::delete(&line.record.key);
    }
    let call = Call::set(&line.record.key, &line.record.value);
    line.kind.iter().fold(call, |call, kind| call.text(collection::Kind::field_for(kind), kind))
}

/// Adds the bucket of a line, and its expiry at the time `now` of the import.
fn addressed(call: Call, line: &Line, now: Duration) -> Call {
    let call = call.ttl(line.ttl_left(now));
    let call = line.expires_at_ms.iter().fold(call, |call, &ms| call.number("expires_at_ms", ms));
    in_bucket(call, line)
}

fn in_bucket(call: Call, line: &Line) -> Call {
    line.bucket.iter().fold(call, |call, name| call.text("bucket", name))
}

fn judge(outcome: Result<Answer, Error>) -> Verdict {
    let error = match outcome {
        Ok(answer) => return Verdict::Done(answer),
        Err(error) => error,
    };
    match error.code() {
        None
        | Some(
            "overloaded" | "unavailable" | "no_cluster" | "shutting_down" | "timed_out"
            | "disk_full" | "out_of_memory" | "outcome_unknown",
        ) => Verdict::Again {
            why: error.to_string(),
            after_ms: error.retry_after_ms(),
            unknown: error.is_unknown(),
        },
        Some("not_authenticated" | "tls_required" | "wrong_token" | "too_many_failures") => {
            Verdict::Stop(error.to_string())
        }
        // Every node would return this error, so omit the node's address.
        Some(_) => Verdict::Failed(error.text().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::cli::host::Sockets;
    use crate::tools::import::Policy;
    use crate::tools::json_lines::Record;
    use crate::tools::tests::test_host;

    /// The keys and values that a mock node received, in order, over all connections.
    type Asked = Mutex<Vec<(String, String)>>;

    /// A mock node that records each SET and answers with `reply(number of SETs so far)`; `None`
    /// closes the connection. It returns after serving `connections` connections.
    fn serve(
        listener: &TcpListener,
        connections: usize,
        asked: &Asked,
        reply: impl Fn(usize) -> Option<&'static str> + Sync,
    ) {
        let reply = &reply;
        thread::scope(|scope| {
            for _ in 0..connections {
                let (stream, _) = listener.accept().unwrap();
                scope.spawn(move || answer(&stream, asked, reply));
            }
        });
    }

    fn answer(mut out: &TcpStream, asked: &Asked, reply: impl Fn(usize) -> Option<&'static str>) {
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            let call: Answer = serde_json::from_str(&line).unwrap();
            let mut asked = asked.lock().unwrap();
            asked.push((call.text("key").unwrap(), call.text("value").unwrap()));
            let Some(reply) = reply(asked.len()) else { return };
            drop(asked);
            if writeln!(out, "{reply}").is_err() {
                return;
            }
        }
    }

    fn run(addrs: &[String], lanes: usize, records: &[(&str, &str)]) -> Tally {
        let client = Sockets::new(addrs, None).unwrap().into_client();
        let levels = Levels::default();
        let policy = Policy { replaces: true, ..Policy::default() };
        let pipeline = Pipeline::new(&client, &levels, lanes, ExistingKeys::new(policy, 0, false));
        let progress = test_host().progress("import", None);
        let give = |feed: &mut Feed<'_>| {
            for (line, (key, value)) in (1..).zip(records) {
                let record = Record { key: (*key).into(), value: (*value).into() };
                if !feed.give(line, Line::checked(record, None, None).unwrap()) {
                    break;
                }
            }
            Ok(())
        };
        pipeline.run(&progress, give).unwrap();
        pipeline.into_tally()
    }

    fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        (listener, addr)
    }

    const OK: &str = r#"{"ok":true}"#;
    const BUSY: &str =
        r#"{"ok":false,"error":"busy","code":"overloaded","retry_after_ms":1,"outcome":"refused"}"#;
    const NEVER: &str =
        r#"{"ok":false,"error":"too long","code":"value_too_large","outcome":"refused"}"#;

    #[test]
    fn a_retry_also_resends_the_later_writes_of_its_key() {
        let (listener, addr) = listen();
        let (listener, asked) = (&listener, &Asked::default());
        let records = [("a", "1"), ("b", "1"), ("a", "2")];
        let tally = thread::scope(|scope| {
            let reply = |count| Some(if count == 1 { BUSY } else { OK });
            scope.spawn(move || serve(listener, 1, asked, reply));
            run(&[addr], 1, &records)
        });
        let asked = asked.lock().unwrap();
        let sent: Vec<String> = asked.iter().map(|(key, value)| format!("{key}{value}")).collect();
        assert_eq!(sent, ["a1", "b1", "a2", "a1", "a2"]);
        assert_eq!((tally.stored, tally.failed, tally.retried), (3, 0, 2));
        assert!(tally.stop.is_none());
    }

    #[test]
    fn permanent_failures_are_listed_and_do_not_stop_the_import() {
        let (listener, addr) = listen();
        let (listener, asked) = (&listener, &Asked::default());
        let tally = thread::scope(|scope| {
            let reply = |count| Some(if count == 2 { NEVER } else { OK });
            scope.spawn(move || serve(listener, 1, asked, reply));
            run(&[addr], 1, &[("a", "1"), ("b", "1"), ("c", "1")])
        });
        assert_eq!((tally.stored, tally.failed), (2, 1));
        assert_eq!(tally.failures.get(&2).map(String::as_str), Some("too long"));
    }

    #[test]
    fn a_missing_token_stops_the_import_and_blames_no_line() {
        let (listener, addr) = listen();
        let (listener, asked) = (&listener, &Asked::default());
        let reply = r#"{"ok":false,"error":"no","code":"not_authenticated","outcome":"refused"}"#;
        let tally = thread::scope(|scope| {
            scope.spawn(move || serve(listener, 1, asked, |_| Some(reply)));
            run(&[addr], 1, &[("a", "1"), ("b", "1")])
        });
        assert_eq!((tally.stored, tally.failed), (0, 0));
        assert_eq!(tally.stop.unwrap().line, 1);
    }

    #[test]
    fn a_connection_that_breaks_is_replaced_by_one_to_the_next_node() {
        let (first, first_addr) = listen();
        let (second, second_addr) = listen();
        let (asked_first, asked_second) = (Asked::default(), Asked::default());
        let tally = thread::scope(|scope| {
            scope.spawn(|| {
                serve(&first, 1, &asked_first, |count| (count < 2).then_some(OK));
                drop(first);
            });
            scope.spawn(|| serve(&second, 1, &asked_second, |_| Some(OK)));
            run(&[first_addr, second_addr], 1, &[("a", "1"), ("b", "1"), ("c", "1")])
        });
        assert_eq!((tally.stored, tally.failed, tally.retried), (3, 0, 2));
        let second: Vec<_> = asked_second.into_inner().unwrap();
        assert_eq!(second, [("b".into(), "1".into()), ("c".into(), "1".into())]);
    }

    #[test]
    fn a_node_that_refuses_everything_is_replaced_by_the_next() {
        let (first, first_addr) = listen();
        let (second, second_addr) = listen();
        let (asked_first, asked_second) = (Asked::default(), Asked::default());
        let tally = thread::scope(|scope| {
            scope.spawn(|| serve(&first, 1, &asked_first, |_| Some(BUSY)));
            scope.spawn(|| serve(&second, 1, &asked_second, |_| Some(OK)));
            run(&[first_addr, second_addr], 1, &[("a", "1"), ("b", "1")])
        });
        assert_eq!((tally.stored, tally.failed, tally.retried), (2, 0, 2));
    }

    #[test]
    fn an_unknown_outcome_stays_unknown_until_a_retry_succeeds() {
        let (listener, addr) = listen();
        let (shared, asked) = (Shared::default(), Asked::default());
        let progress = test_host().progress("import", None);
        let (client, levels) =
            (Sockets::new(&[addr], None).unwrap().into_client(), Levels::default());
        let mut lane =
            Lane { index: 0, levels: &levels, shared: &shared, progress: &progress, client };
        let record = Record { key: "a".into(), value: "1".into() };
        let item =
            Item { line: 1, write: Line::checked(record, None, None).unwrap(), unknown: false };
        let (left, _, _) = thread::scope(|scope| {
            scope.spawn(|| serve(&listener, 1, &asked, |_| None));
            lane.round(vec![item])
        });
        drop(listener);
        let (left, why, _) = lane.round(left);
        shared.stop(why.unwrap());
        shared.leave(&left);
        let stop = shared.lock().tally.stop.take().unwrap();
        assert!(stop.unknown, "the last try reached nobody, but the first one did: {stop:?}");
    }

    #[test]
    fn every_lane_writes_its_keys_in_their_order() {
        let (listener, addr) = listen();
        let asked = Asked::default();
        let keys: Vec<String> = (0..50).map(|index| format!("k{index}")).collect();
        let values: Vec<String> = (0..10).map(|value| value.to_string()).collect();
        let records: Vec<(&str, &str)> = values
            .iter()
            .flat_map(|value| keys.iter().map(move |key| (key.as_str(), value.as_str())))
            .collect();
        let tally = thread::scope(|scope| {
            scope.spawn(|| serve(&listener, 4, &asked, |_| Some(OK)));
            run(&[addr], 4, &records)
        });
        assert_eq!(tally.stored, 500);
        let mut by_key: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in asked.into_inner().unwrap() {
            by_key.entry(key).or_default().push(value);
        }
        assert_eq!(by_key.len(), 50);
        assert!(by_key.values().all(|order| *order == values));
    }
}
