//! Details of kept trace events: human-readable text, and structured facts for reports.
//!
//! They are decoded from the bytes actually sent, and only if events are kept, so other runs pay
//! nothing for them.

use std::fmt::Write as _;

use bytes::{Bytes, BytesMut};
use peerage_core::api::Op;
use peerage_core::causality::{Dot, Object};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::Record;
use peerage_core::shard::message::{CallId, HoldWork, Message, ReadAnswer, Route};
use peerage_core::wire::peer::{self, Frame};
use serde_json::Value;

use super::EventId;
use crate::scenario::Place;
use crate::scenario::faults::Fault;

/// Reports truncate values longer than this.
const TEXT_BYTES_MAX: usize = 60;

/// The details of a kept event.
#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    /// A human-readable description.
    pub(crate) text: String,
    /// The keys involved.
    pub(crate) keys: Vec<Key>,
    /// Structured details.
    pub(crate) facts: Facts,
}

impl Details {
    /// Details that consist only of text.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }
}

/// The structured details of a trace event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Facts {
    /// The event has only its text.
    #[default]
    Nothing,
    /// A client sends a request to a node.
    Asked {
        /// The destination node.
        place: Place,
        /// Whether it is one of the run's final reads.
        verdict: bool,
    },
    /// A node receives a client's request.
    Heard {
        /// The client's index.
        client: usize,
    },
    /// A reply leaves a node or reaches its client, or the client gives up on it.
    Answered {
        /// The client's index.
        client: usize,
        /// The reported outcome.
        outcome: Told,
        /// The values returned.
        values: Vec<String>,
    },
    /// A node sends a message to another node.
    Sent {
        /// The destination node.
        to: Place,
        /// Number of copies that the network will deliver.
        copies: usize,
        /// Whether the link is cut.
        cut: bool,
        /// The contents; `None` for a control-plane message.
        parcel: Option<Parcel>,
    },
    /// A message between nodes arrives.
    Arrived {
        /// The sending node.
        from: Place,
        /// Whether a process is there to receive it.
        heard: bool,
    },
    /// A node puts an object into its table, and hands it to its log.
    Put {
        /// The new event, if this node coordinates the write.
        minted: Option<Dot>,
        /// Events of the key that are new to this node.
        learnt: Vec<Dot>,
        /// Siblings that the put removes.
        replaced: Vec<Dot>,
        /// The remaining siblings, with their values.
        held: Vec<(Dot, Bytes)>,
    },
    /// These puts are durable.
    Durable(Vec<EventId>),
    /// The directed links that are cut from now on.
    Cuts(Vec<(Place, Place)>),
    /// A fault, or the recovery from one.
    Fault(Fault),
    /// A violation, by its index in the outcome's list.
    Violation(usize),
}

/// The outcome reported to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    /// The request succeeded.
    Ok,
    /// Nothing was applied.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

/// A summary of a message between shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parcel {
    /// The message's name in reports.
    pub name: &'static str,
    /// Matches a response to its request.
    pub call: Option<CallId>,
    /// Whether the message is a response.
    pub answers: bool,
    /// The values that the message carries.
    pub carries: Vec<(Key, Dot, Bytes)>,
}

/// Describes a request that a client sends, from its JSON line.
pub(crate) fn asked(line: &[u8], place: Place, verdict: bool) -> Details {
    let question: Value = serde_json::from_slice(line).unwrap_or_default();
    let text_of = |value: &Value, field: &str| value[field].as_str().map(str::to_owned);
    let mut text = text_of(&question, "cmd").unwrap_or_default();
    let mut keys = Vec::new();
    let items = question["items"].as_array().map_or([].as_slice(), Vec::as_slice);
    for item in std::iter::once(&question).chain(items) {
        if let Some(key) = text_of(item, "key") {
            write!(text, " {key}").expect("writing to a String cannot fail");
            keys.push(Key::plain(key));
        }
        if let Some(value) = text_of(item, "value") {
            write!(text, "={}", short(&value)).expect("writing to a String cannot fail");
        }
    }
    if let Some(level) = text_of(&question, "level") {
        write!(text, " {level}").expect("writing to a String cannot fail");
    }
    match question["context"].as_str() {
        Some("") => text.push_str(", has seen nothing"),
        Some(_) => text.push_str(", with a context"),
        None => {}
    }
    Details { text, keys, facts: Facts::Asked { place, verdict } }
}

/// Describes a request that a node receives.
pub(crate) fn heard(line: &[u8], client: usize) -> Details {
    Details { facts: Facts::Heard { client }, ..asked(line, 0, false) }
}

/// Describes a reply. Its keys are taken from the request later.
pub(crate) fn answered(bytes: &[u8], client: usize) -> Details {
    let answer: Value = serde_json::from_slice(bytes).unwrap_or_default();
    let outcome = match (answer["ok"].as_bool(), answer["outcome"].as_str()) {
        (Some(true), _) => Told::Ok,
        (Some(false), Some("unknown")) => Told::Unknown,
        (Some(false) | None, _) => Told::Refused,
    };
    let values: Vec<String> = match answer["values"].as_array() {
        Some(values) => values.iter().filter_map(Value::as_str).map(short).collect(),
        None => answer["value"].as_str().map(short).into_iter().collect(),
    };
    let code = answer["code"].as_str().unwrap_or("refused");
    let text = match outcome {
        Told::Ok if answer["values"].is_array() && values.is_empty() => String::from("no value"),
        Told::Ok if values.is_empty() => String::from("ok"),
        Told::Ok => values.join(", "),
        Told::Refused => code.replace('_', " "),
        Told::Unknown => format!("unknown: {}", code.replace('_', " ")),
    };
    Details { text, keys: Vec::new(), facts: Facts::Answered { client, outcome, values } }
}

/// Describes a request that gets no reply.
pub(crate) fn silence(client: usize) -> Details {
    let facts = Facts::Answered { client, outcome: Told::Unknown, values: Vec::new() };
    Details { facts, ..Details::text("no answer") }
}

/// What stands between the texts of the messages of a bundle.
pub(crate) const MESSAGE_SEPARATOR: &str = "; ";

/// Describes an outgoing frame.
pub(crate) fn sent(bytes: &[u8], to: Place, copies: usize, cut: bool) -> Details {
    let mut frame = BytesMut::from(bytes);
    let messages: Vec<Message> = if let Ok(Some(bundle)) = peer::take_bundle(&mut frame) {
        bundle.collect()
    } else if let Ok(Some(Frame::Shard(message))) = peer::decode(&mut frame) {
        vec![message]
    } else {
        Vec::new()
    };
    let describe = |message: &Message| {
        let mut text = format!("{} to n{}", open(message).1.name, to + 1);
        if matches!(message.unfenced().1, Message::Consensus(_) | Message::Relay(_))
            && let Route::Partition(partition) = message.route()
        {
            text += &partition_suffix(partition);
        }
        text
    };
    let text = messages.iter().map(describe).reduce(|all, next| all + MESSAGE_SEPARATOR + &next);
    let text = text.unwrap_or_else(|| format!("control to n{}", to + 1));
    let (keys, parcel) = messages.first().map(open).unzip();
    let keys = keys.unwrap_or_default();
    Details { text, keys, facts: Facts::Sent { to, copies, cut, parcel } }
}

/// How the text of a message ends that shows its partition but not its keys.
pub(crate) fn partition_suffix(partition: PartitionId) -> String {
    format!(" in partition {}", partition.0)
}

/// Describes a put.
pub(crate) fn put(record: &Record, minted: Option<Dot>) -> Details {
    let held: Vec<(Dot, Bytes)> = entries(&record.object).collect();
    let values: Vec<String> =
        held.iter().map(|(dot, value)| format!("{dot}={}", value.escape_ascii())).collect();
    let text = format!(
        "{} {values:?} ctx {:?} dots {:?} removed {:?}",
        record.key.bytes.escape_ascii(),
        record.object.ctx,
        record.dots,
        record.removed
    );
    let (learnt, replaced) = (record.dots.to_vec(), record.removed.to_vec());
    let facts = Facts::Put { minted, learnt, replaced, held };
    Details { text, keys: vec![record.key.clone()], facts }
}

fn entries(object: &Object) -> impl Iterator<Item = (Dot, Bytes)> + '_ {
    object.entries.iter().map(|entry| {
        let value = match entry.payload.len() {
            0..=TEXT_BYTES_MAX => entry.payload.clone(),
            _ => short(&String::from_utf8_lossy(&entry.payload)).into(),
        };
        (entry.dot, value)
    })
}

/// Truncates a long value for display; its prefix identifies it.
fn short(value: &str) -> String {
    match value.split_at_checked(TEXT_BYTES_MAX) {
        Some((start, rest)) if !rest.is_empty() => {
            format!("{}.. ({} bytes)", start.trim_end_matches('.'), value.len())
        }
        Some(_) | None => String::from(value),
    }
}

/// Describes a fault.
pub(crate) fn fault(fault: &Fault) -> Details {
    Details { facts: Facts::Fault(fault.clone()), ..Details::text(format!("{fault:?}")) }
}

/// The keys that a message names, and a summary of its contents.
fn open(message: &Message) -> (Vec<Key>, Parcel) {
    let (_, message) = message.unfenced();
    let (name, call, answers) = name_of(message);
    let mut keys = Vec::new();
    let mut carries = Vec::new();
    let mut load = |key: &Key, object: &Object| {
        keys.push(key.clone());
        carries.extend(entries(object).map(|(dot, value)| (key.clone(), dot, value)));
    };
    match message {
        Message::Replicate { items, .. } => {
            for item in items {
                load(&item.key, &item.object);
            }
        }
        Message::Hint { item, .. } => load(&item.key, &item.object),
        Message::ReplicateBatch { items, .. }
        | Message::Hold { work: HoldWork::Merge(items) | HoldWork::Accept(items), .. }
        | Message::Applied { items, .. } => {
            for (_, item) in items {
                load(&item.key, &item.object);
            }
        }
        Message::Listing(list) => list.items().iter().for_each(|(key, object)| load(key, object)),
        Message::PageReply { items, .. } => items.iter().for_each(|(key, held)| load(key, held)),
        Message::Forward { request, .. } => keys.extend(keys_of(&request.op)),
        Message::Hold { work: HoldWork::Put { items, .. }, .. } => {
            keys.extend(items.iter().map(|(_, item)| item.key.clone()));
        }
        Message::Read { key, .. } | Message::Explain { key, .. } | Message::Outcome { key, .. } => {
            keys.push(key.clone());
        }
        Message::ReadReply { answer: ReadAnswer::Object(object), .. } => {
            // The key is in the request, not the response.
            let key = Key::plain("");
            carries.extend(entries(object).map(|(dot, value)| (key.clone(), dot, value)));
        }
        Message::ReadReply { .. }
        | Message::ForwardReply { .. }
        | Message::ReplicateAck { .. }
        | Message::Page { .. }
        | Message::Count { .. }
        | Message::CountReply { .. }
        | Message::ExplainReply { .. }
        | Message::Verify { .. }
        | Message::VerifyReply { .. }
        | Message::OutcomeReply { .. }
        | Message::ClockSummary { .. }
        | Message::Search(_)
        | Message::CompareKeys { .. }
        | Message::Held { .. }
        | Message::Apply { .. }
        | Message::Consensus(_)
        | Message::Ring(_)
        | Message::Fenced { .. }
        | Message::Settled(_)
        | Message::Relay(_)
        | Message::AskDigests { .. }
        | Message::Used { .. }
        | Message::Changes(_)
        | Message::Confirm(_)
        | Message::Content(_)
        | Message::Survey(_)
        | Message::Freshness(_)
        | Message::Tracking(_)
        | Message::Broadcast { .. }
        | Message::Chunks(_)
        | Message::Release { .. } => {}
    }
    (keys, Parcel { name, call, answers, carries })
}

/// A message's name in reports, its call id, and whether it is a response.
fn name_of(message: &Message) -> (&'static str, Option<CallId>, bool) {
    match message {
        Message::Forward { call, .. } | Message::Broadcast { call, .. } => {
            ("forward", Some(*call), false)
        }
        Message::ForwardReply { call, .. } | Message::OutcomeReply { call, .. } => {
            ("outcome", Some(*call), true)
        }
        Message::Replicate { call, repair, .. } => {
            (if *repair { "repair" } else { "replicate" }, Some(*call), false)
        }
        Message::Hint { call, .. } => ("hint", Some(*call), false),
        Message::ReplicateBatch { call, .. } => ("replicate batch", Some(*call), false),
        Message::ReplicateAck { call, refusal } => {
            (if refusal.is_none() { "ack" } else { "refusal" }, Some(*call), true)
        }
        Message::Read { call, .. } => ("read", Some(*call), false),
        Message::ReadReply { call, answer, .. } => {
            let name = match answer {
                ReadAnswer::Object(_) => "object",
                ReadAnswer::Digest(_) => "digest",
                ReadAnswer::Unknown(_) => "damaged",
                ReadAnswer::Refused(_) => "refusal",
            };
            (name, Some(*call), true)
        }
        Message::Page { call, .. } => ("page", Some(*call), false),
        Message::PageReply { call, .. } => ("page", Some(*call), true),
        Message::Count { call, .. } => ("count", Some(*call), false),
        Message::CountReply { call, .. } => ("count", Some(*call), true),
        Message::Explain { call, .. } => ("explain", Some(*call), false),
        Message::ExplainReply { call, .. } => ("explanation", Some(*call), true),
        Message::Verify { call, .. } => ("verify", Some(*call), false),
        Message::VerifyReply { call, .. } => ("verified", Some(*call), true),
        Message::Outcome { call, .. } => ("inquiry", Some(*call), false),
        Message::Hold { call, .. } => ("hold", Some(*call), false),
        Message::Held { call, .. } => ("held", Some(*call), true),
        Message::Apply { call, .. } => ("apply", Some(*call), false),
        Message::Applied { call, .. } => ("applied", Some(*call), true),
        Message::Consensus(envelope) => (envelope.name(), None, false),
        Message::Release { .. } => ("release", None, false),
        Message::Relay(_) => ("relay", None, false),
        Message::Ring(_)
        | Message::Fenced { .. }
        | Message::Settled(_)
        | Message::AskDigests { .. }
        | Message::Used { .. }
        | Message::Changes(_) => ("ring change", None, false),
        Message::Search(_) => ("search", None, false),
        Message::Chunks(_) => ("read chunks", None, false),
        Message::Content(_) => ("compare contents", None, false),
        Message::Confirm(_) => ("shared read", None, false),
        Message::Listing(_) => ("listing", None, false),
        Message::Survey(_) => ("survey", None, false),
        Message::Freshness(_) => ("freshness", None, false),
        Message::Tracking(_) => ("tracking", None, false),
        Message::CompareKeys { .. } => ("compare keys", None, false),
        Message::ClockSummary { wants_answer, .. } => ("clock", None, !wants_answer),
    }
}

fn keys_of(op: &Op) -> Vec<Key> {
    match op {
        Op::Get { key }
        | Op::Put { key, .. }
        | Op::Delete { key, .. }
        | Op::Expire { key, .. }
        | Op::Outcome { key, .. }
        | Op::Explain { key } => vec![key.clone()],
        Op::Batch { items, .. } => items.iter().map(|item| item.key.clone()).collect(),
        Op::Conditional(command) => command.keys().cloned().collect(),
        Op::Scan(_)
        | Op::Count { .. }
        | Op::Verify { .. }
        | Op::Search(_)
        | Op::Define(_)
        | Op::Conflicts { .. } => Vec::new(),
    }
}
