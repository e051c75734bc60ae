//! What stays the same over the attempts of a transaction: its command, its id and its home.

use crate::api::transaction::Transaction;
use crate::api::{Attempt, Command, Request};
use crate::hash::{Key, PartitionId};
use crate::redis::transaction::{blindly_set_keys, first_named_key};
use crate::shard::calls::Context;
use crate::shard::consensus::request_name;
use crate::shard::protocol::consensus::Registration;
use crate::shard::protocol::steps::{Action, AttemptId, RequestName, Step, Wanted};

#[derive(Debug)]
pub(super) struct Subject {
    pub(super) command: Command,
    pub(super) partitions: u16,
    /// The first key that the transaction names, whose partition is the home. A retry names the
    /// same one.
    pub(super) first: Key,
    /// `None` if the transaction only reads.
    pub(super) name: Option<RequestName>,
    /// What the transaction needs of its keys.
    pub(super) wanted: Wanted,
    pub(super) registration: Option<Registration>,
}

impl Subject {
    /// The command has at least one key.
    pub(super) fn new(cx: &mut Context<'_>, request: &Request, command: Command) -> Self {
        let named = if let Command::Transaction(transaction) = &command {
            first_named_key(transaction)
        } else {
            None
        };
        let first = named.or_else(|| command.keys().next().cloned()).expect("it has a key");
        let name = command.is_write().then(|| {
            let given = request.request_id.filter(|id| id.is_given());
            let is_retry = given.is_some() && request.attempt == Attempt::Again;
            let id = given.unwrap_or_else(|| cx.new_request_id());
            RequestName { token: first.token, ..request_name(id, &command, is_retry) }
        });
        let needs_values = if let Command::Transaction(transaction) = &command {
            blindly_set_keys(transaction).len() < transaction.keys.len()
        } else {
            // Whether a delete has an event depends on the old value.
            cx.partitions.stream.wants_key_events
        };
        let wanted = if matches!(command, Command::GetMany { .. }) {
            Wanted::Reads
        } else if needs_values {
            Wanted::Values
        } else {
            Wanted::Nothing
        };
        let partitions = cx.view.layout().map_or(1, |layout| layout.partitions);
        Self { command, partitions, first, name, wanted, registration: None }
    }

    pub(super) fn home(&self) -> PartitionId {
        self.first.token.partition(self.partitions)
    }

    /// Whether the client may send the transaction again, and must then get the same result.
    pub(super) fn has_given_id(&self) -> bool {
        self.name.is_some_and(|name| name.id.is_given())
    }

    fn transaction(&self) -> Option<&Transaction> {
        if let Command::Transaction(transaction) = &self.command { Some(transaction) } else { None }
    }

    pub(super) fn stop_watching(&mut self) {
        if let Command::Transaction(transaction) = &mut self.command {
            transaction.watched.clear();
        }
    }

    /// A step that checks those of its keys that the client watches.
    pub(super) fn step(&self, id: AttemptId, keys: Vec<Key>, action: Action) -> Step {
        let all = self.transaction().map_or(&[][..], |transaction| &transaction.watched);
        let indexes = keys
            .iter()
            .filter_map(|key| all.binary_search_by(|(watched, _)| watched.cmp(key)).ok());
        let watched = indexes.map(|index| all[index].clone()).collect();
        let step = Step { keys, watched, ..Step::new(id, action) };
        Step { request: self.name.filter(|_| step.is_write()), ..step }
    }

    /// The registration of a blocked client for those of these keys that it waits for.
    pub(super) fn registration_for(&self, keys: &[Key]) -> Option<Registration> {
        let whole = self.registration.as_ref()?;
        let tokens = keys.iter().map(|key| key.token);
        let tokens: Vec<_> =
            tokens.filter(|token| whole.tokens.binary_search(token).is_ok()).collect();
        (!tokens.is_empty()).then_some(Registration { tokens, ..*whole })
    }
}
