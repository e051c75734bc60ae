//! Keeps an import from replacing or deleting the keys that the cluster already has.
//!
//! A key is read just before it is written. The write goes ahead if the key is absent, or still
//! holds what this run stored. A key that already holds the new value needs no write, so an
//! interrupted import can run again. Any other key stays as it is, and is reported.
//!
//! The read and the write are separate requests, so a write of another client that falls between
//! them counts as the earlier one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use peerage_client::{Answer, Call};
use peerage_core::api::collection::Kind;
use peerage_core::hash::DEFAULT_BUCKET;

use super::verify::TTL_TOLERANCE;
use super::{Contents, fingerprint};
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::import::databases::located;
use crate::tools::json_lines::Line;
use crate::tools::text::counted;

/// The keys that a report names.
const NAMES_MAX: usize = 10;

/// What the user allows an import to do to the keys that exist.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    /// Whether a key that holds something else is replaced.
    pub(crate) replaces: bool,
    pub(crate) extra: ExtraKeys,
}

/// What happens to the keys that the cluster has and the source server lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ExtraKeys {
    /// They stay, and make `--follow` and `--verify` fail.
    #[default]
    Report,
    Keep,
    Delete,
}

/// What a key holds in the cluster.
#[derive(Clone, Copy, Debug)]
pub(in crate::tools::import) struct Current {
    /// The fingerprint of its type and contents.
    value: u64,
    expires_ms: Option<u64>,
}

/// What to do with a record whose key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tools::import) enum Action {
    Write,
    /// The key holds the record already.
    Skip,
    /// The key holds something else.
    Refuse,
}

/// Decides about existing keys, for all connections of an import.
#[derive(Debug, Default)]
pub(in crate::tools::import) struct ExistingKeys {
    pub(in crate::tools::import) policy: Policy,
    /// How many stored keys are remembered, for a source that can give a key again.
    remembered_max: usize,
    /// Whether a refusal is shown at once, because the import goes on until a signal comes.
    is_followed: bool,
    state: Mutex<State>,
}

/// Both maps have the fingerprints of buckets and keys.
#[derive(Debug, Default)]
struct State {
    /// What this run has stored, as [`version`] gives it.
    stored: BTreeMap<u64, u64>,
    /// The keys whose latest record was refused, and whether that was a deletion.
    refused: BTreeMap<u64, bool>,
    /// The names of the first of those, for writes and for deletions.
    names: [Vec<(u64, String)>; 2],
}

impl Current {
    /// Reads the rest of a key, given the answer to a GET with `summarize`.
    pub(in crate::tools::import) fn read(
        client: &mut Client,
        key: &[u8],
        answer: &Answer,
        address: &dyn Fn(Call) -> Call,
    ) -> Result<Option<Self>, Failure> {
        let (kind, expires_ms) = (answer.text("type"), answer.number("expires_ms"));
        let contents = Contents::read(client, key, answer, address)?;
        Ok(contents.map(|it| Self { value: fingerprint((kind.as_deref(), it)), expires_ms }))
    }
}

impl ExistingKeys {
    pub(in crate::tools::import) fn new(
        policy: Policy,
        remembered_max: usize,
        is_followed: bool,
    ) -> Self {
        Self { policy, remembered_max, is_followed, state: Mutex::default() }
    }

    /// Whether the key of a record has to be read first.
    pub(in crate::tools::import) fn protects(&self, line: &Line) -> bool {
        if line.is_deletion {
            self.policy.extra != ExtraKeys::Delete
        } else {
            !self.policy.replaces
        }
    }

    /// Whether the key still holds what this run stored.
    pub(in crate::tools::import) fn is_own(&self, line: &Line, current: Current) -> bool {
        let stored = self.lock().stored.get(&key_of(line)).copied();
        stored == Some(version(current.value, current.expires_ms.is_some()))
    }

    /// Decides about a record. `parts` has its contents if they came in several lines.
    pub(in crate::tools::import) fn decide(
        &self,
        line: &Line,
        parts: Option<&Contents>,
        current: Current,
        progress: &Progress,
    ) -> Action {
        if self.is_own(line, current) {
            return Action::Write;
        }
        let is_equal = !line.is_deletion && value_of(line, parts) == Some(current.value);
        let tolerance_ms = TTL_TOLERANCE.as_secs() * 1_000;
        match (current.expires_ms, expiry_ms(line, progress)) {
            (old, new) if is_equal && old == new => Action::Skip,
            // A TTL starts again with each run. To extend it loses nothing.
            (Some(old), Some(new)) if is_equal && new > old => Action::Write,
            (Some(old), Some(new)) if is_equal && old - new <= tolerance_ms => Action::Skip,
            _ => Action::Refuse,
        }
    }

    /// Notes that the key of a record now holds it.
    pub(in crate::tools::import) fn note_stored(&self, line: &Line, parts: Option<&Contents>) {
        let key = key_of(line);
        let is_remembered = self.remembered_max > 0 && !line.is_deletion;
        let value = is_remembered.then(|| value_of(line, parts)).flatten();
        let expires = line.ttl.is_some() || line.expires_at_ms.is_some();
        let state = &mut *self.lock();
        state.refused.remove(&key);
        state.stored.remove(&key);
        if let Some(value) = value.filter(|_| state.stored.len() < self.remembered_max) {
            state.stored.insert(key, version(value, expires));
        }
    }

    pub(in crate::tools::import) fn note_refused(&self, line: &Line, progress: &Progress) {
        let (key, state) = (key_of(line), &mut *self.lock());
        if line.is_deletion && self.policy.extra == ExtraKeys::Keep {
            state.refused.remove(&key);
            return;
        }
        let is_new = state.refused.insert(key, line.is_deletion) != Some(line.is_deletion);
        let names = &mut state.names[usize::from(line.is_deletion)];
        names.retain(|(key, _)| state.refused.get(key) == Some(&line.is_deletion));
        if is_new && names.len() < NAMES_MAX {
            let name = located(&line.record.key, line.bucket.as_deref());
            if self.is_followed {
                progress.note(&format!("import: {name} differs from Redis, and was not changed"));
            }
            names.push((key, name));
        }
    }

    /// The number of keys that differ from the source because they were not changed.
    pub(in crate::tools::import) fn refused(&self) -> u64 {
        self.lock().refused.len() as u64
    }

    /// Names those keys, and the flags that change them.
    pub(in crate::tools::import) fn report(&self) -> Vec<String> {
        let state = self.lock();
        let kinds = [
            (false, "with another value or TTL", "--replace replaces such keys"),
            (true, "that the source lacks", "add --delete-extra or --keep-extra"),
        ];
        let mut lines = Vec::new();
        for (is_deletion, what, remedy) in kinds {
            let count = state.refused.values().filter(|&&it| it == is_deletion).count();
            let names = state.names[usize::from(is_deletion)].iter();
            let names = names.filter(|(key, _)| state.refused.get(key) == Some(&is_deletion));
            let mut names: Vec<&str> = names.map(|(_, name)| name.as_str()).collect();
            names.extend((count > names.len()).then_some("..."));
            if count > 0 {
                let keys = counted(count, "existing key");
                lines.push(format!("kept {keys} {what} ({}); {remedy}", names.join(", ")));
            }
        }
        lines
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no lane panics")
    }
}

/// The fingerprint of the bucket and the key of a record.
pub(in crate::tools::import) fn key_of(line: &Line) -> u64 {
    fingerprint((line.bucket.as_deref().unwrap_or(DEFAULT_BUCKET), &line.record.key))
}

/// The fingerprint of the type and the contents of a record; `None` if they are invalid.
fn value_of(line: &Line, parts: Option<&Contents>) -> Option<u64> {
    if let Some(contents) = parts {
        return Some(fingerprint((line.kind, contents)));
    }
    let kind = line.kind.and_then(Kind::from_name).unwrap_or(Kind::String);
    Contents::of(kind, &line.record.value).ok().map(|it| fingerprint((line.kind, it)))
}

fn version(value: u64, expires: bool) -> u64 {
    fingerprint((value, expires))
}

/// When the key of a record would expire if it were written now.
fn expiry_ms(line: &Line, progress: &Progress) -> Option<u64> {
    let left = line.ttl_left(progress.elapsed());
    let left_ms = left.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
    line.expires_at_ms.or(left_ms.map(|ms| progress.clock.unix_ms().saturating_add(ms)))
}
