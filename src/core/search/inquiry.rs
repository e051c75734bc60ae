//! The work of a search that needs no change to the index, and may take long.
//!
//! A node runs it beside the indexer, on a snapshot, so one query holds up neither the changes nor
//! other queries.

use std::collections::BTreeSet;
use std::fmt::Debug;

use super::documents::Show;
use super::protocol::{Asker, Describe, Findings, IndexAnswer, IndexRead, Refusal, Scope, Task};
use super::snippet;
use crate::hash::PartitionId;
use crate::time::Mono;

/// The documents of one commit, for one request. Its methods fail once that has timed out.
pub trait Snapshot: Debug + Send {
    fn read(&self, scope: &Scope, task: &Task) -> Result<Findings, String>;

    /// Waits briefly for the vectors that a scope lacks. Returns the partitions that still do.
    fn await_vectors(&self, scope: &Scope) -> Result<BTreeSet<PartitionId>, String>;
}

type Found = Result<Findings, String>;

/// A request that is ready to be answered.
#[derive(Debug)]
pub struct Inquiry {
    pub asker: Asker,
    pub deadline: Mono,
    pub(super) subject: Subject,
}

#[derive(Debug)]
pub(super) enum Subject {
    /// With the partitions that were taken out of its scope.
    Read(Box<IndexRead>, Vec<(PartitionId, Refusal)>, Box<dyn Snapshot>),
    Describe(Box<Describe>),
    Show(Box<Show>),
}

impl Inquiry {
    /// The answer, and the error of the index if it had one. `guard` runs what may panic.
    pub fn run(
        self,
        guard: impl FnOnce(&mut dyn FnMut() -> Found) -> Found,
    ) -> (IndexAnswer, Option<String>) {
        let (mut read, mut refused, snapshot) = match self.subject {
            Subject::Read(read, refused, snapshot) => (read, refused, snapshot),
            Subject::Show(request) => return (IndexAnswer::Shown(request.run()), None),
            Subject::Describe(request) => {
                return (IndexAnswer::Described(snippet::describe_all(&request)), None);
            }
        };
        let (findings, error) = match guard(&mut || find(&*snapshot, &mut read, &mut refused)) {
            Ok(findings) => (findings, None),
            Err(error) => {
                refused.extend(read.scope.partitions.iter().map(|&id| (id, Refusal::Indexing)));
                (Findings::default(), Some(error))
            }
        };
        (IndexAnswer::Read { refused, findings: Box::new(findings) }, error)
    }
}

/// Runs a task in the partitions that have the vectors that it needs, and refuses the others.
fn find(
    snapshot: &dyn Snapshot,
    IndexRead { scope, task, needs_vectors, .. }: &mut IndexRead,
    refused: &mut Vec<(PartitionId, Refusal)>,
) -> Result<Findings, String> {
    while !scope.partitions.is_empty() {
        let findings = snapshot.read(scope, task)?;
        if findings.unembedded == 0 || !*needs_vectors {
            return Ok(findings);
        }
        let lacking = snapshot.await_vectors(scope)?;
        scope.partitions.retain(|id| !lacking.contains(id));
        refused.extend(lacking.into_iter().map(|id| (id, Refusal::Unembedded)));
    }
    Ok(Findings::default())
}
