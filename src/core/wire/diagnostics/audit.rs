//! The audit trail: who sent a command that destroys data or changes the cluster, and how it ended.
//!
//! A command leaves one event when it is accepted, because its client may be gone before the end,
//! and one when it is answered. The shell writes them to the server log.
//!
//! Invariants: no event holds a credential or a value, and a client that has not authenticated
//! causes none.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::hash::BucketId;
use crate::redis::Arguments;
use crate::redis::commands::{Command, Control, Route};
use crate::wire::stats::Answered;
use crate::wire::{Call, Codec, Connection, Facts, json};

/// An event quotes at most so many bytes of each text.
const TEXT_BYTES_MAX: usize = 1_024;
/// The fields of a newline-JSON command that an event shows. An unknown one may hold anything.
const FIELDS: &str = "bucket node nodes without site replicas force mode cancel single_partition \
                      convergent linearizable evict allow_mult view merge prefix level r w search \
                      value_bytes_max text";

/// One line of the audit trail.
#[derive(Clone, Debug, Default)]
pub struct AuditEvent {
    /// The command with its arguments.
    pub command: String,
    /// The selected bucket, if the command acts on that.
    bucket: Option<BucketId>,
    /// The name of the access token; `None` if the node has no tokens.
    pub user: Option<String>,
    /// The name that the client gave its connection.
    pub client: Option<String>,
    pub addr: Option<SocketAddr>,
    pub protocol: &'static str,
    /// `None` = the command has only been accepted.
    pub outcome: Option<Answered>,
    pub error: Option<String>,
    /// The keys that a flush has deleted.
    pub keys: Option<u64>,
}

impl AuditEvent {
    /// The event of a Redis command, if it is audited.
    #[inline]
    pub(in crate::wire) fn of_resp(
        command: Option<&Command>,
        arguments: Arguments<'_>,
    ) -> Option<Box<Self>> {
        use Control::{Flushall, Flushdb, Function, Script};
        let Route::Control(control @ (Flushall | Flushdb | Function | Script)) = command?.route
        else {
            return None;
        };
        Self::of_control(control, arguments)
    }

    #[cold]
    fn of_control(control: Control, arguments: Arguments<'_>) -> Option<Box<Self>> {
        let word = |index| shortened(arguments.at(index));
        let name = word(0).to_ascii_uppercase();
        let command = if matches!(control, Control::Flushall | Control::Flushdb) {
            name
        } else if arguments.is(1, "delete") {
            format!("{name} DELETE {}", word(2))
        } else if arguments.is(1, "flush") || arguments.is(1, "restore") {
            format!("{name} {}", word(1).to_ascii_uppercase())
        } else {
            return None;
        };
        let bucket = (control == Control::Flushdb).then(|| arguments.bucket.id());
        Some(Box::new(Self { command, bucket, ..Self::default() }))
    }

    /// The event of an audited newline-JSON command; `None` for a dry run.
    #[cold]
    pub(in crate::wire) fn of_json(name: &str, line: &[u8]) -> Option<Box<Self>> {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(line).unwrap_or_default();
        let given = |field: &str| fields.get(field).map(|it| it.get()).filter(|it| *it != "null");
        let mut command = name.to_ascii_uppercase();
        // Other commands ignore that field.
        if command.starts_with("CLUSTER_") && given("dry_run") == Some("true") {
            return None;
        }
        for field in FIELDS.split(' ') {
            let Some(raw) = given(field) else { continue };
            let text = serde_json::from_str::<String>(raw).ok();
            let text = shortened(text.as_deref().unwrap_or(raw).as_bytes());
            command.extend([" ", field, "=", text.as_str()]);
        }
        Some(Box::new(Self { command, ..Self::default() }))
    }

    /// The name of the selected bucket, if the command acts on that and it exists.
    pub fn bucket_name(&self, facts: &Facts<'_>) -> Option<String> {
        self.bucket.and_then(|bucket| json::bucket_names(facts).remove(&bucket))
    }
}

impl Connection {
    /// The events since the last call. Only a connection with counters has any.
    #[inline]
    pub fn take_audit_events(&mut self) -> Option<Vec<AuditEvent>> {
        (!self.audit_events.is_empty()).then(|| std::mem::take(&mut self.audit_events))
    }

    /// Records who has sent an audited call, before a later command can change the token.
    #[cold]
    pub(in crate::wire) fn begin_audit(&mut self, call: &mut Call) {
        let is_recorded = self.counters.is_some() && self.is_authenticated();
        let Some(mut event) = call.audit.take().filter(|_| is_recorded) else { return };
        event.user = self.session.access.grant().map(|grant| grant.name.clone());
        event.client = Some(shortened(&self.client_name())).filter(|name| !name.is_empty());
        event.addr = self.remote;
        event.protocol = if matches!(self.codec, Codec::Resp(_)) { "redis" } else { "json" };
        if !call.is_ready() || call.control_mut().is_some() {
            self.audit_events.push(AuditEvent::clone(&event));
        }
        call.audit = Some(event);
    }

    /// Records the encoded answer to an audited call.
    #[cold]
    pub(in crate::wire) fn end_audit(&mut self, event: &AuditEvent, answer: &[u8]) {
        let outcome = Answered::of(answer);
        let error = (outcome != Answered::Ok).then(|| {
            let reply: serde_json::Value = serde_json::from_slice(answer).unwrap_or_default();
            let text = reply.get("error").and_then(serde_json::Value::as_str).map(str::as_bytes);
            shortened(text.or(answer.get(1..)).unwrap_or_default().trim_ascii_end())
        });
        self.audit_events.push(AuditEvent { outcome: Some(outcome), error, ..event.clone() });
    }
}

fn shortened(text: &[u8]) -> String {
    let start = String::from_utf8_lossy(text.get(..TEXT_BYTES_MAX).unwrap_or(text));
    if text.len() > TEXT_BYTES_MAX { format!("{start}...") } else { start.into_owned() }
}
