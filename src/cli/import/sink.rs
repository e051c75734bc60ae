//! Hands the records of any source to the pipeline.

use super::pipeline::Feed;
use crate::cli::client::ClientFlags;
use crate::cli::data::json_lines::Line;
use crate::cli::data::parts::{Limits, Part};
use crate::cli::output::progress::Progress;

/// Gives each record its bucket, and sends a large collection in parts.
pub(super) struct Sink<'a, 'f> {
    feed: &'a mut Feed<'f>,
    flags: &'a ClientFlags,
    pub(super) progress: &'a Progress,
    /// What the cluster accepts, once a node has said so.
    limits: Option<Limits>,
    has_asked: bool,
    /// The number of the latest record.
    number: u64,
    is_stopped: bool,
}

impl<'a, 'f> Sink<'a, 'f> {
    pub(super) fn new(
        feed: &'a mut Feed<'f>,
        flags: &'a ClientFlags,
        progress: &'a Progress,
    ) -> Self {
        Self { feed, flags, progress, limits: None, has_asked: false, number: 0, is_stopped: false }
    }

    /// Takes the next record of a source that does not number them, or the reason for its absence.
    pub(super) fn put(&mut self, line: Result<Line, String>) {
        self.put_at(self.number + 1, line);
    }

    pub(super) fn put_at(&mut self, number: u64, line: Result<Line, String>) {
        self.number = number;
        match line {
            _ if self.is_stopped => {}
            Ok(mut line) => {
                line.bucket = line.bucket.or_else(|| self.flags.bucket.clone());
                if line.kind.is_some() && line.part.is_none() && self.needs_parts(&line) {
                    line.part = Some(Part::ONLY);
                }
                self.is_stopped = !self.feed.give(number, line);
            }
            Err(why) => self.feed.fail(number, why),
        }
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

    fn needs_parts(&mut self, line: &Line) -> bool {
        if !std::mem::replace(&mut self.has_asked, true) {
            // If no node answers, the write fails with the reason.
            let client = self.flags.outside_buckets().client();
            self.limits = client.and_then(|mut client| Limits::of(&mut client)).ok();
        }
        let (bucket, text) = (line.bucket.as_deref(), &line.record.value);
        self.limits.as_ref().is_some_and(|limits| limits.needs_parts(bucket, text))
    }
}
