//! Hands the records of any source to the pipeline, or to the comparison of `--verify`.

use std::collections::BTreeSet;
use std::io;

use peerage_client::Call;
use peerage_core::api::FUNCTIONS_BUCKET;
use peerage_core::hash::DEFAULT_BUCKET;
use peerage_core::redis::rdb::{LIBRARIES_KEY, replaces_library};

use super::check::{ExistingKeys, Ledger, Target, Verifier};
use super::pipeline::Feed;
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::json_lines::Line;
use crate::tools::parts::{Limits, Part};
use crate::tools::text::printable_cut;

/// The timeout for storing a library, whose log may need an election first, in milliseconds.
const LIBRARY_TIMEOUT_MS: u32 = 10_000;

/// Gives each record its bucket, and sends a large collection in parts.
pub(super) struct Sink<'a, 'f> {
    feed: &'a mut Feed<'f>,
    client: &'a Client,
    /// The bucket of the records that name none.
    bucket: Option<&'a str>,
    pub(super) progress: &'a Progress,
    /// What the cluster accepts, once a node has said so.
    limits: Option<Limits>,
    has_asked: bool,
    /// The number of the latest record.
    number: u64,
    is_stopped: bool,
    /// The keys that came from a server.
    pub(super) ledger: Ledger,
    /// Set while records are compared instead of written.
    verifier: Option<Verifier<'a>>,
    warnings: BTreeSet<String>,
}

impl<'a, 'f> Sink<'a, 'f> {
    pub(super) fn new(
        feed: &'a mut Feed<'f>,
        client: &'a Client,
        bucket: Option<&'a str>,
        progress: &'a Progress,
    ) -> Self {
        Self {
            feed,
            client,
            bucket,
            progress,
            limits: None,
            has_asked: false,
            number: 0,
            is_stopped: false,
            ledger: Ledger::default(),
            verifier: None,
            warnings: BTreeSet::new(),
        }
    }

    /// Takes the next record of a server, or the reason for its absence.
    pub(super) fn put(&mut self, line: Result<Line, String>) {
        if let Ok(line) = &line {
            let bucket = self.bucket(line.bucket.as_deref());
            if self.is_verifying() {
                self.ledger.add_left_out(bucket, &line.record.key);
            } else if line.is_deletion {
                self.ledger.remove(bucket, &line.record.key);
            } else {
                self.ledger.add(bucket, &line.record.key, line.expiry());
            }
        }
        self.put_at(self.number + 1, line);
    }

    /// Takes the record of a file with this number.
    pub(super) fn put_at(&mut self, number: u64, line: Result<Line, String>) {
        self.number = number;
        match line {
            _ if self.is_stopped => {}
            Ok(mut line) => {
                line.bucket = line.bucket.or_else(|| self.bucket.map(String::from));
                if let Some(verifier) = &mut self.verifier {
                    self.is_stopped = !verifier.give(line);
                    return;
                }
                if line.kind.is_some() && line.part.is_none() && self.needs_parts(&line) {
                    line.part = Some(Part::ONLY);
                }
                self.is_stopped = !self.feed.give(number, line);
            }
            Err(why) => self.feed.fail(number, why),
        }
    }

    /// Takes a record before `--from-line`, which an earlier run has stored.
    pub(super) fn skip(&self, line: Line) {
        if line.part.is_none() {
            let bucket = line.bucket.or_else(|| self.bucket.map(String::from));
            self.existing().note_stored(&Line { bucket, ..line }, None);
        }
    }

    /// Stores a library of Redis functions.
    pub(super) fn put_library(&self, source: &[u8]) {
        let title = source.split(|&byte| byte == b'\n').next().unwrap_or_default();
        let library = format!("a library of functions ({})", printable_cut(title, 60));
        match self.load_library(source) {
            Ok(()) => self.say(&format!("stored {library}")),
            Err(why) => self.feed.fail(self.number, format!("{library}: {why}")),
        }
    }

    fn load_library(&self, source: &[u8]) -> Result<(), Failure> {
        let mut client = self.client.fork_with_timeout(LIBRARY_TIMEOUT_MS)?;
        if !self.existing().policy.replaces {
            let stored = client.call(&Call::get(LIBRARIES_KEY).text("bucket", FUNCTIONS_BUCKET))?;
            let stored = stored.bytes("value").map_err(Failure::unreadable)?.unwrap_or_default();
            if replaces_library(&stored, source) {
                let text = "the cluster has another library of this name; --replace replaces it";
                return Err(Failure::Failed(String::from(text)));
            }
        }
        client.call(&Call::write("FUNCTION_LOAD").bytes(&[("value", source)])).map(drop)
    }

    pub(super) fn existing(&self) -> &ExistingKeys {
        self.feed.existing()
    }

    /// Waits until every record has an outcome. Returns `false` if the import has stopped.
    pub(super) fn settle(&mut self) -> bool {
        self.is_stopped = !self.feed.settle();
        self.has_asked = self.limits.is_some();
        !self.is_stopped
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Compares the records that `read` gives with these buckets. Returns the number that differ.
    pub(super) fn verify(
        &mut self,
        target: Target,
        buckets: &BTreeSet<String>,
        read: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> Result<u64, Failure> {
        self.verifier = Some(Verifier::new(target, self.progress));
        read(self).map_err(|why| Failure::Failed(format!("cannot verify the copy: {why}")))?;
        let verifier = self.verifier.take().expect("it was set above");
        verifier.finish(buckets, &self.ledger, self.existing().policy.extra)
    }

    pub(super) fn is_verifying(&self) -> bool {
        self.verifier.is_some()
    }

    /// The bucket of a record that names this one, or none.
    pub(super) fn bucket<'b>(&self, named: Option<&'b str>) -> &'b str
    where
        'a: 'b,
    {
        named.or(self.bucket).unwrap_or(DEFAULT_BUCKET)
    }

    /// The number of failures so far.
    pub(super) fn failed(&self) -> u64 {
        self.feed.failed()
    }

    pub(super) fn say(&self, text: &str) {
        self.progress.note(&format!("import: {text}"));
    }

    /// Reports a warning, unless it was reported before.
    pub(super) fn warn(&mut self, text: &str) {
        if self.warnings.insert(text.to_owned()) {
            self.say(&format!("warning: {text}"));
        }
    }

    fn needs_parts(&mut self, line: &Line) -> bool {
        if !std::mem::replace(&mut self.has_asked, true) {
            // If no node answers, the write fails with the reason.
            let client = self.client.fork(0);
            self.limits = client.and_then(|mut client| Limits::of(&mut client)).ok();
        }
        let (bucket, text) = (line.bucket.as_deref(), &line.record.value);
        let mut known = self.limits.iter().zip(line.kind);
        known.any(|(limits, kind)| limits.needs_parts(bucket, kind, text))
    }
}
