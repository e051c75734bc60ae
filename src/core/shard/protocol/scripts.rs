//! How an EVALSHA travels to the leader of a log without the source of its script.
//!
//! A coordinator first sends an empty source. The receiver takes the real one from its own cache,
//! or answers `Done::NeedsSource`. An EVAL always keeps its source: SHA-1 has collisions, so its
//! digest could name another script. An FCALL names no digest, so its library begins with one,
//! which stays when the source is omitted.

use std::borrow::Cow;

use bytes::Bytes;

use super::consensus::Task;
use crate::api::Command;
use crate::api::transaction::Statement;
use crate::planted::{Bug, planted};
use crate::redis::script::function::{DIGEST_BYTES, is_call};

/// The digest of the one script whose source really is empty.
const EMPTY_DIGEST: &[u8] = b"da39a3ee5e6b4b0d3255bfef95601890afd80709";

impl Task {
    /// The digest and the source of each EVALSHA or FCALL whose script the coordinator has.
    pub(crate) fn scripts(&mut self) -> impl Iterator<Item = (Cow<'_, [u8]>, &mut Bytes)> {
        let statements: &mut [Statement] = if let Self::Run(Command::Transaction(transaction)) =
            self
            && transaction.has_script
        {
            &mut transaction.statements
        } else {
            &mut []
        };
        statements.iter_mut().filter_map(|Statement { frame, marks, script }| {
            let source = script.as_mut()?;
            if is_call(frame.get(marks.first()?.clone())?) {
                return Some((Cow::Owned(source.get(..DIGEST_BYTES)?.to_vec()), source));
            }
            let digest = frame.get(marks.get(1)?.clone())?;
            (!digest.eq_ignore_ascii_case(EMPTY_DIGEST)).then_some((Cow::Borrowed(digest), source))
        })
    }

    pub(crate) fn omit_sources(&mut self) {
        for (digest, source) in self.scripts() {
            source.truncate(if source.starts_with(&digest) { digest.len() } else { 0 });
        }
    }

    pub(crate) fn is_omitted(digest: &[u8], source: &[u8]) -> bool {
        source.is_empty() || source == digest
    }

    pub(crate) fn lacks_source(&mut self) -> bool {
        if planted(Bug::ScriptMissIgnored) {
            return false;
        }
        self.scripts().any(|(digest, source)| Self::is_omitted(&digest, source))
    }
}
