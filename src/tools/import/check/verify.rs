//! `--verify`: compares the records of a second read of the source with what the cluster holds.

use std::collections::BTreeSet;
use std::time::Duration;

use peerage_client::{Answer, Call};
use peerage_core::api::collection::Kind;
use peerage_core::hash::DEFAULT_BUCKET;

use super::{Contents, ExtraKeys, Ledger, Target};
use crate::tools::client::retry;
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::import::databases::about;
use crate::tools::json_lines::Line;
use crate::tools::text::counted;

/// How far an expiry may be off. TTLs are copied as spans, so a slow request shifts them.
pub(super) const TTL_TOLERANCE: Duration = Duration::from_secs(10);
/// The records that are compared at a time, and their bytes.
const BATCH_RECORDS: usize = 256;
const BATCH_BYTES: usize = 1024 * 1024;
/// The differences that are listed; the rest are only counted.
const SHOWN_MAX: u64 = 100;

/// A comparison in progress.
pub(in crate::tools::import) struct Verifier<'a> {
    target: Target,
    progress: &'a Progress,
    batch: Vec<Line>,
    batch_bytes: usize,
    compared: u64,
    different: u64,
    /// Why the cluster cannot be read.
    failure: Option<Failure>,
}

impl<'a> Verifier<'a> {
    pub(in crate::tools::import) fn new(target: Target, progress: &'a Progress) -> Self {
        Self {
            target,
            progress,
            batch: Vec::new(),
            batch_bytes: 0,
            compared: 0,
            different: 0,
            failure: None,
        }
    }

    /// Takes a record of the source. Returns `false` if the comparison cannot go on.
    pub(in crate::tools::import) fn give(&mut self, line: Line) -> bool {
        self.batch_bytes += line.record.value.len();
        self.batch.push(line);
        if self.batch.len() >= BATCH_RECORDS || self.batch_bytes >= BATCH_BYTES {
            self.failure = self.compare_batch().err();
        }
        self.failure.is_none()
    }

    /// Looks for keys that the source lacks, and returns the number of all keys that differ. In the
    /// ledger, only those keys are still alive that were copied and not read again.
    pub(in crate::tools::import) fn finish(
        mut self,
        buckets: &BTreeSet<String>,
        ledger: &Ledger,
        extra: ExtraKeys,
    ) -> Result<u64, Failure> {
        let cannot = |why| Failure::Failed(format!("cannot verify the copy: {why}"));
        self.failure.take().map_or_else(|| self.compare_batch(), Err).map_err(cannot)?;
        let Self { target, progress, different, .. } = &mut self;
        for bucket in buckets {
            let check = |key: Vec<u8>| {
                let is_extra = extra != ExtraKeys::Keep && !ledger.has(bucket, &key);
                if is_extra || ledger.is_alive(bucket, &key, progress.elapsed()) {
                    report(progress, different, &about(&key, Some(bucket), "the source lacks it"));
                }
            };
            target.for_each_key(bucket, check).map_err(cannot)?;
        }
        let (keys, found) = (counted(self.compared, "key"), counted(self.different, "difference"));
        self.progress.note(&format!("import: verified {keys}: {found}"));
        Ok(self.different)
    }

    fn compare_batch(&mut self) -> Result<(), Failure> {
        let (batch, asked_at) = (std::mem::take(&mut self.batch), self.progress.elapsed());
        let reads = |line: &Line| {
            let key = &line.record.key[..];
            [Call::get(key).json("summarize", "true"), Call::read("TTL").bytes(&[("key", key)])]
                .map(|call| self.target.level.apply(in_bucket(call, line)))
        };
        let calls: Vec<Call> = batch.iter().flat_map(reads).collect();
        let (client, mut answers) = (&mut self.target.client, Vec::new());
        for (outcome, call) in client.pipeline(&calls).into_iter().zip(&calls) {
            let answer =
                outcome.map(Some).or_else(|_| retry::call_unless(client, call, &["no_bucket"]))?;
            answers.push(answer.filter(Answer::is_ok));
        }
        for (line, answers) in batch.iter().zip(answers.chunks(2)) {
            let why = match answers {
                [Some(_), Some(ttl)] if !self.has_ttl(line, ttl, asked_at) => Some("its TTL"),
                [Some(value), Some(_)] => self.compare_value(line, value)?,
                _ => self.absence(line),
            };
            if let Some(why) = why {
                let what = about(&line.record.key, line.bucket.as_deref(), why);
                report(self.progress, &mut self.different, &what);
            }
        }
        (self.compared, self.batch_bytes) = (self.compared + batch.len() as u64, 0);
        self.progress.set_status(format!("{} verified", self.compared));
        self.progress.advance(0, 0);
        Ok(())
    }

    fn compare_value(
        &mut self,
        line: &Line,
        answer: &Answer,
    ) -> Result<Option<&'static str>, Failure> {
        if answer.text("type").as_deref() != line.kind {
            return Ok(Some("its type"));
        }
        let kind = line.kind.and_then(Kind::from_name).unwrap_or(Kind::String);
        let Target { client, level } = &mut self.target;
        let address = |call| level.apply(in_bucket(call, line));
        let Some(found) = Contents::read(client, &line.record.key, answer, &address)? else {
            return Ok(self.absence(line));
        };
        Ok((Contents::of(kind, &line.record.value).ok() != Some(found)).then_some("its value"))
    }

    fn has_ttl(&self, line: &Line, answer: &Answer, asked_at: Duration) -> bool {
        match (self.expiry(line), answer.number("ttl_ms").map(Duration::from_millis)) {
            (Some(expiry), Some(left)) => {
                let nearest = expiry.clamp(asked_at + left, self.progress.elapsed() + left);
                expiry.abs_diff(nearest) <= TTL_TOLERANCE
            }
            (expiry, left) => expiry == left,
        }
    }

    /// The difference if the cluster lacks a key, unless that may just have expired.
    fn absence(&self, line: &Line) -> Option<&'static str> {
        let soon = self.progress.elapsed() + TTL_TOLERANCE;
        self.expiry(line).is_none_or(|expiry| expiry > soon).then_some("it is missing")
    }

    /// The time of the import at which a key of the source expires.
    fn expiry(&self, line: &Line) -> Option<Duration> {
        let now_ms = self.progress.clock.unix_ms();
        let left = line.expires_at_ms.map(|ms| Duration::from_millis(ms.saturating_sub(now_ms)));
        left.map(|left| self.progress.elapsed() + left).or(line.expiry())
    }
}

/// Counts a difference, and lists it if it is one of the first.
fn report(progress: &Progress, different: &mut u64, what: &str) {
    if *different < SHOWN_MAX {
        progress.note(&format!("import: differs: {what}"));
    }
    *different += 1;
}

fn in_bucket(call: Call, line: &Line) -> Call {
    call.text("bucket", line.bucket.as_deref().unwrap_or(DEFAULT_BUCKET))
}
