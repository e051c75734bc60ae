//! Compare-and-set with a context token.
//!
//! The token of a client that was shown only the winner matches while no sibling has changed. Where
//! siblings are kept, its write replaces that winner and leaves the others. Elsewhere a write of
//! the log replaces them all, because there the losers are ordered before the winner.

use bytes::Bytes;

use super::Workspace;
use crate::api::{Command, Condition, Fault, Mode};
use crate::causality::{CausalContext, Dot, Object, VersionVector};
use crate::hash::Key;
use crate::time::Hlc;

/// The version of a key that a command demands.
pub(super) struct Expected<'a> {
    key: &'a Key,
    context: CausalContext,
}

impl<'a> Expected<'a> {
    pub(super) fn of(workspace: &Workspace, command: &'a Command) -> Result<Option<Self>, Fault> {
        let (Command::Set { key, condition: Condition::Version(token), .. }
        | Command::SetCollection { key, condition: Condition::Version(token), .. }
        | Command::Delete { key, condition: Condition::Version(token) }) = command
        else {
            return Ok(None);
        };
        let mut context = CausalContext::decode(workspace.partition, token)
            .map_err(|error| Fault::BadContext { text: error.to_string() })?;
        context.vector.drop_retry_markers(|_| true);
        Ok(Some(Self { key, context }))
    }

    pub(super) fn is_met(&self, workspace: &Workspace) -> bool {
        let CausalContext { vector, dots, has_unseen, .. } = &self.context;
        if workspace.value(self.key).is_none() {
            return vector.is_empty() && dots.is_empty();
        }
        let mut live = workspace.object(self.key).live(workspace.unix_ms);
        // A vector covers every earlier dot of its actors, so one dot must match exactly: the token
        // of another key in the partition would pass otherwise.
        let is_named =
            |dot: Dot| dots.contains(&dot) || !has_unseen && vector.get(dot.actor) == dot.seq;
        live.clone().any(|entry| is_named(entry.dot))
            && live.all(|entry| vector.covers(entry.dot) || dots.contains(&entry.dot))
    }

    /// The key's object with only the siblings that must outlive the write, if there are any.
    pub(super) fn unseen_siblings(&self, workspace: &Workspace) -> Option<Object> {
        let keeps_siblings = self.context.has_unseen
            && !workspace.meets_plain_writes(self.key)
            && workspace.layout.as_deref().is_none_or(|layout| {
                layout.mode() == Mode::Masterless && !layout.is_linearizable(self.key.bucket)
            });
        let mut object =
            keeps_siblings.then(|| workspace.object(self.key).unexpired(workspace.unix_ms))?;
        object.delete_attempts(|entry| self.context.covers(entry), &VersionVector::new());
        object.entries.retain(|entry| !self.context.covers(entry));
        (!object.entries.is_empty()).then_some(object)
    }
}

/// Puts the `unseen` siblings back after the write `dot`, whose value becomes their winner. Returns
/// the writer's token and the number of siblings.
pub(super) fn keep_siblings(
    workspace: &mut Workspace,
    key: &Key,
    dot: Dot,
    mut unseen: Object,
) -> (Bytes, u32) {
    let mut context = CausalContext { dots: vec![dot], ..CausalContext::default() };
    unseen.ctx.raise_to(dot);
    if let Some(mut entry) = workspace.value(key).cloned() {
        let newest = unseen.winner().map_or(0, |entry| entry.hlc.0);
        entry.hlc = entry.hlc.max(Hlc(newest.saturating_add(1)));
        unseen
            .entries
            .insert(unseen.entries.partition_point(|entry| entry.dot < dot), entry.clone());
        context = CausalContext::of_one_sibling(unseen.cover(), &entry);
    }
    let siblings = u32::try_from(unseen.visible().len()).unwrap_or(u32::MAX);
    workspace.insert(key.clone(), unseen);
    (context.encode(workspace.partition).into(), siblings)
}
