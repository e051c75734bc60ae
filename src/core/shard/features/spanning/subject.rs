//! What stays the same over the attempts of a transaction: its command, its id and its home.

use std::sync::Arc;

use super::group::Group;
use crate::api::size::Size;
use crate::api::transaction::Transaction;
use crate::api::{Attempt, Command, Condition, Op, Request};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{GROUP_KEYS_MAX, RUN_BYTES_MAX};
use crate::redis::blocking::{Takes, overtaken_by_run};
use crate::redis::transaction::{blindly_set_keys, first_named_key};
use crate::shard::calls::Context;
use crate::shard::calls::cuts::Cut;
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
    /// The blocked clients that it would overtake as a run, in ascending order.
    pub(super) overtaken: Vec<(Token, Takes)>,
    /// The keys that the transaction replaces without looking at them.
    pub(super) overwritten: Vec<Key>,
    /// The transactions that run in place of the command, which then only has their keys.
    pub(super) group: Option<Group>,
    /// For a script that lists keys: the cut that must still hold when the script takes effect.
    pub(super) cut: Option<Arc<Cut>>,
}

impl Subject {
    /// The command has at least one key.
    pub(super) fn new(cx: &mut Context<'_>, request: &Request, command: Command) -> Self {
        let first = first_key(&command);
        Self::at(cx, request, command, first)
    }

    /// The same with a chosen home.
    pub(super) fn at(
        cx: &mut Context<'_>,
        request: &Request,
        command: Command,
        first: Key,
    ) -> Self {
        let name = command.is_write().then(|| {
            let given = request.request_id.filter(|id| id.is_given());
            let is_retry = given.is_some() && request.attempt == Attempt::Again;
            let id = given.unwrap_or_else(|| cx.new_request_id());
            RequestName { token: first.token, ..request_name(id, &command, is_retry) }
        });
        let overwritten = overwritten_keys(cx, &command);
        let needs_values = if let Command::Transaction(transaction) = &command {
            overwritten.len() < transaction.keys.len()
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
        let overtaken = if let Command::Transaction(transaction) = &command {
            overtaken_by_run(transaction)
        } else {
            Vec::new()
        };
        Self {
            command,
            overtaken,
            partitions,
            first,
            name,
            wanted,
            registration: None,
            overwritten,
            group: None,
            cut: None,
        }
    }

    /// The keys that the first attempt need not read. A large transaction reserves all its keys,
    /// because it has more to lose in a conflict.
    pub(super) fn take_unread(&mut self) -> Vec<Key> {
        let (keys, size) = (std::mem::take(&mut self.overwritten), Size::of_command(&self.command));
        let is_small = size.keys <= GROUP_KEYS_MAX && size.bytes <= RUN_BYTES_MAX;
        if is_small { keys } else { Vec::new() }
    }

    /// The number of commands that a run has.
    pub(super) fn commands(&self) -> usize {
        let own = self.transaction().map_or(0, |transaction| transaction.statements.len());
        self.group.as_ref().map_or(own, Group::commands)
    }

    /// Whether a result must be stored for retries, even if no key is written.
    pub(super) fn stores_results(&self) -> bool {
        self.has_given_id() || self.group.as_ref().is_some_and(Group::has_results)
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
        let mut step = Step { keys, watched, ..Step::new(id, action) };
        if !self.overtaken.is_empty() && matches!(step.action, Action::Read { .. }) {
            let all = step.keys.iter().flat_map(|key| Takes::ALL.map(|takes| (key.token, takes)));
            step.overtaken = all.filter(|it| self.overtaken.binary_search(it).is_ok()).collect();
        }
        if let (Some(group), Some(key)) = (&self.group, step.keys.first()) {
            group.complete(key.token.partition(self.partitions), &mut step);
        }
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

/// Takes the command or batch out of a request, whose options remain.
pub(super) fn take_command(request: &mut Request) -> Command {
    let op = std::mem::replace(&mut request.op, Op::Count { bucket: BucketId::default() });
    if let Op::Batch { items, .. } = op {
        return Command::SetMany { items };
    }
    let Op::Conditional(command) = op else { unreachable!("the caller matched it") };
    *command
}

pub(super) fn first_key(command: &Command) -> Key {
    let named = if let Command::Transaction(transaction) = command {
        first_named_key(transaction)
    } else {
        None
    };
    named.or_else(|| command.keys().next().cloned()).expect("it has a key")
}

/// The keys that a command replaces without needing their values.
pub(super) fn overwritten_keys(cx: &Context<'_>, command: &Command) -> Vec<Key> {
    if let Command::Transaction(transaction) = command
        && command.is_write()
    {
        let names = blindly_set_keys(transaction);
        command.keys().filter(|key| names.binary_search(&key.bytes).is_ok()).cloned().collect()
    } else if matches!(
        command,
        Command::SetMany { .. } | Command::Set { condition: Condition::Always, .. }
    ) && !cx.partitions.stream.wants_key_events
    {
        command.keys().cloned().collect()
    } else {
        Vec::new()
    }
}
