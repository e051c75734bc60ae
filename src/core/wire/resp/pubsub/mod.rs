//! The subscriptions of one connection, and the messages that it is sent.
//!
//! A subscription takes effect when its confirmation is encoded: the shell then passes the change
//! to the shard, and holds the output back until the other nodes know of it. So no message comes
//! before the confirmation, and none that is published after it is missed.

pub(super) mod broadcast;

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Version;
use super::answer::Body;
use super::writer::Writer;
use crate::limits::SUBSCRIPTION_BYTES_MAX;
use crate::redis::commands::{Command, Control, Route};
use crate::redis::pubsub::{self, Change, Delivery, Topic};
use crate::redis::{Arguments, Refusal, error};
use crate::shard::Charge;
use crate::wire::allowance::Allowance;

#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// As of the last command that was decoded.
    pub(super) topics: BTreeSet<Topic>,
    /// What the topics count towards the limit of one connection.
    bytes: usize,
    /// Their memory here and in the shard.
    charge: Charge,
    /// How many of the topics are shard channels, which are counted apart.
    sharded: usize,
    /// Changes that are confirmed, and that the shell has not taken yet.
    changes: Vec<Change>,
}

/// The reply to one name in a command that subscribes or unsubscribes.
#[derive(Debug)]
pub(super) struct Confirmation {
    command: &'static str,
    /// `None` = there was nothing to unsubscribe from.
    topic: Option<Topic>,
    /// The subscriptions of the connection afterwards.
    count: usize,
}

impl Subscriptions {
    /// Whether replies could be mistaken for messages, as they can in RESP2.
    pub(super) fn restricts(&self, version: Version) -> bool {
        version == Version::Two && !self.topics.is_empty()
    }

    /// Refuses the commands that a RESP2 subscriber may not send.
    pub(super) fn check(&self, command: &Command, version: Version) -> Result<(), Refusal> {
        use Control::{Ping, Quit, Reset, Subscribe, Unsubscribe};
        if !self.restricts(version)
            || matches!(
                command.route,
                Route::Control(Subscribe | Unsubscribe | Ping | Quit | Reset)
            )
        {
            return Ok(());
        }
        let name = command.name;
        Err(error(&format!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context"
        )))
    }

    /// SUBSCRIBE and its variants.
    pub(super) fn subscribe(
        &mut self,
        command: &'static str,
        arguments: Arguments<'_>,
        allowance: &Allowance,
    ) -> Result<Body, Refusal> {
        let topics = topics(command, arguments)?;
        let new = topics.iter().filter(|topic| !self.topics.contains(topic));
        if self.bytes + new.clone().map(Topic::bytes).sum::<usize>() > SUBSCRIPTION_BYTES_MAX {
            return Err(error(&format!(
                "the subscriptions of a connection may take at most {SUBSCRIPTION_BYTES_MAX} \
                 bytes; none of these was added"
            )));
        }
        let mut repeated_bytes = new.map(Topic::memory_bytes).sum();
        allowance.charge(&mut self.charge, repeated_bytes)?;
        let confirm = |topic: Topic| {
            if self.topics.insert(topic.clone()) {
                repeated_bytes -= topic.memory_bytes();
                self.bytes += topic.bytes();
                self.sharded += usize::from(topic.is_sharded());
            }
            Confirmation { command, topic: Some(topic), count: self.count_for(command) }
        };
        let confirmations = topics.into_iter().map(confirm).collect();
        self.charge.release(repeated_bytes);
        Ok(Body::Confirmations(confirmations))
    }

    /// UNSUBSCRIBE and its variants. Without names they end all subscriptions of their kind.
    pub(super) fn unsubscribe(
        &mut self,
        command: &'static str,
        arguments: Arguments<'_>,
    ) -> Result<Body, Refusal> {
        let mut topics = topics(command, arguments)?;
        if topics.is_empty() {
            let is_meant = |topic: &&Topic| {
                topic.is_pattern() == command.starts_with('p')
                    && topic.is_sharded() == is_for_shards(command)
            };
            topics = self.topics.iter().filter(is_meant).cloned().collect();
        }
        if topics.is_empty() {
            let nothing = Confirmation { command, topic: None, count: self.count_for(command) };
            return Ok(Body::Confirmations(vec![nothing]));
        }
        let confirm = |topic: Topic| {
            if self.topics.remove(&topic) {
                self.charge.release(topic.memory_bytes());
                self.bytes -= topic.bytes();
                self.sharded -= usize::from(topic.is_sharded());
            }
            Confirmation { command, topic: Some(topic), count: self.count_for(command) }
        };
        Ok(Body::Confirmations(topics.into_iter().map(confirm).collect()))
    }

    fn count_for(&self, command: &str) -> usize {
        if is_for_shards(command) { self.sharded } else { self.topics.len() - self.sharded }
    }

    /// The numbers of its channels, patterns and shard channels.
    pub(super) fn counts(&self) -> (usize, usize, usize) {
        let patterns = self.topics.range(Topic::Pattern(Bytes::new())..).count();
        (self.topics.len() - patterns - self.sharded, patterns, self.sharded)
    }

    /// Ends all subscriptions, for RESET.
    pub(super) fn reset(&mut self) {
        *self = Self { changes: self.take_changes(), ..Self::default() };
    }

    /// Looks at an answer before it is encoded.
    pub(super) fn on_answer(&mut self, body: &Body) {
        if let Body::Confirmations(confirmations) = body {
            self.changes.extend(confirmations.iter().filter_map(Confirmation::change));
        } else if matches!(body, Body::Reset) {
            self.changes.push(Change::Leave);
        }
    }

    #[inline]
    pub(super) fn has_new(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, Change::Subscribe(_)))
    }

    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }
}

impl Confirmation {
    pub(super) fn put(&self, writer: &mut Writer<'_>) {
        writer.push(3);
        writer.bulk(self.command.as_bytes());
        match &self.topic {
            Some(topic) => writer.bulk(pubsub::shown(topic.name())),
            None => writer.null(),
        }
        writer.number(crate::wire::check::length(self.count));
    }

    fn change(&self) -> Option<Change> {
        let ends = self.command.ends_with("unsubscribe");
        self.topic.clone().map(if ends { Change::Unsubscribe } else { Change::Subscribe })
    }
}

/// Writes a published message up to its body.
pub(super) fn put_message_head(writer: &mut Writer<'_>, delivery: &Delivery) {
    if let Some(pattern) = &delivery.pattern {
        writer.push(4);
        writer.bulk(b"pmessage");
        writer.bulk(pattern);
    } else {
        writer.push(3);
        writer.bulk(if pubsub::is_sharded(&delivery.channel) { b"smessage" } else { b"message" });
    }
    writer.bulk(pubsub::shown(&delivery.channel));
    writer.bulk_head(delivery.message.len());
}

/// The names in a command. They are limited like keys, and copied, because they are kept.
fn topics(command: &str, arguments: Arguments<'_>) -> Result<Vec<Topic>, Refusal> {
    let topic = if command.starts_with('p') { Topic::Pattern } else { Topic::Channel };
    let names = arguments.keys_from(1)?.into_iter();
    let names = names.map(|name| Bytes::copy_from_slice(&name.bytes));
    Ok(names.map(|name| topic(pubsub::channel(name, is_for_shards(command)))).collect())
}

fn is_for_shards(command: &str) -> bool {
    matches!(command, "ssubscribe" | "sunsubscribe")
}
