//! The encoding of newline-JSON replies.
//!
//! In a reply with `"encoding":"base64"`, every key and value is base64, either because the request
//! asked for it or because one of them is not UTF-8.
//!
//! `seq` counts the writes that a node has answered, starting from its start time in milliseconds
//! times 4096. So it increases across restarts and stays below 2^53.

mod changes;
mod conditional;
mod functions;
mod ledger;
mod parts;
mod siblings;
mod snapshot;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::{Bytes, BytesMut};

use super::control::ControlCall;
use super::text::put_string;
use super::{cluster, search, top};
use crate::api::access::scope::AccessScope;
use crate::api::collection::{self, Kind};
use crate::api::search::{Results, Searched};
use crate::api::{
    Conflicts, Consistency, Explained, Fault, Holding, Mode, Outcome, Page, Read, Rejection, Reply,
    Role, Settled, Verified, Version, Written,
};
use crate::causality::{Entry, SessionToken, VersionVector, written_ms};
use crate::hash::{BucketId, Key, Token};
use crate::limits::ANSWER_BYTES_MAX;
use crate::redis::merge;
use crate::wire::Facts;
use crate::wire::call::pages::Shown;
use crate::wire::call::{self, Contents, Replies, Walked};
use crate::wire::shown::plain;
use crate::wire::status::replication;
use crate::wire::write::{put_decimal, put_length};
pub(super) use conditional::Update;

/// How one line is answered.
#[derive(Debug)]
pub(in crate::wire) struct Answer {
    body: Body,
    base64: bool,
    debug: bool,
    pub(in crate::wire) is_degraded: bool,
    /// The size above which it shows only the size of a paged collection; 0 adds the head.
    pub(super) whole_bytes_max: usize,
    /// The session token, if the client uses a session.
    pub(in crate::wire) session: Option<Box<SessionToken>>,
}

/// The kind of answer to encode.
#[derive(Debug)]
pub(super) enum Body {
    Refusal(Fault),
    /// `previous`: return the replaced value.
    Set {
        previous: bool,
    },
    Get {
        key: Key,
    },
    Siblings {
        key: Key,
        /// The level of the request, unless it has that of its bucket.
        level: Option<Consistency>,
    },
    Delete {
        previous: bool,
    },
    Bulk {
        count: u64,
    },
    Values {
        keys: Vec<Key>,
    },
    Keys,
    /// Every key, or an error.
    AllKeys,
    Count,
    Page {
        values: bool,
    },
    PageWithSiblings,
    Changes,
    Part,
    /// The id of a snapshot, or those of several.
    Snapshot,
    Ledger,
    Library,
    /// What keys held when a snapshot was opened.
    FormerValues,
    Explain,
    Verified {
        contents: bool,
    },
    Conflicts,
    Outcome,
    Ttl,
    /// A change of expiry; `previous`: return the value.
    End {
        previous: bool,
    },
    /// A write that computes its value from the old one.
    Updated(Update),
    /// The connection's consistency level, if it has chosen one, and the bucket.
    Consistency(Option<Consistency>, BucketId),
    Granted(Role),
    Audited,
    Ping,
    Info,
    BriefInfo,
    /// STATUS, or a command for the control plane.
    Control(Box<ControlCall>),
    Ring,
    Top,
    /// A page of keys with their sizes.
    Sizes,
    /// Those of this scope, or all.
    Buckets(Option<Arc<AccessScope>>),
    Defined,
    Searched {
        /// Whether the reply confirms the options of a refined search.
        is_refined: bool,
    },
}

impl Answer {
    pub(super) fn new(body: Body, base64: bool, debug: bool) -> Self {
        Self { body, base64, debug, is_degraded: false, whole_bytes_max: usize::MAX, session: None }
    }

    /// Attaches the client's session token to the answer.
    #[must_use]
    pub(super) fn in_session(self, session: Option<Box<SessionToken>>) -> Self {
        Self { session, ..self }
    }

    /// The values that it shows.
    pub(in crate::wire) fn shown(&self) -> Option<Shown<'_>> {
        let (keys, has_losers) = if let Body::Get { key } | Body::Siblings { key, .. } = &self.body
        {
            (std::slice::from_ref(key), matches!(self.body, Body::Siblings { .. }))
        } else if let Body::Values { keys } = &self.body {
            (&keys[..], false)
        } else if matches!(self.body, Body::PageWithSiblings | Body::Conflicts | Body::Changes) {
            (&[][..], true)
        } else {
            (matches!(self.body, Body::Page { values: true }).then_some(&[][..])?, false)
        };
        Some(Shown { keys, has_losers, bytes_max: self.whole_bytes_max })
    }

    /// Whether it has a place for the size of a collection. MGET has none.
    pub(super) fn may_summarize(&self) -> bool {
        !matches!(self.body, Body::Values { .. })
    }

    pub(in crate::wire) fn control(&self) -> Option<&ControlCall> {
        if let Body::Control(call) = &self.body { Some(call) } else { None }
    }

    pub(in crate::wire) fn control_mut(&mut self) -> Option<&mut ControlCall> {
        if let Body::Control(call) = &mut self.body { Some(call) } else { None }
    }

    pub(super) fn refusal(fault: Fault) -> Self {
        Self::new(Body::Refusal(fault), false, false)
    }
}

/// Appends the answer as one line.
pub(in crate::wire) fn encode(
    answer: Answer,
    replies: Replies,
    facts: &Facts<'_>,
    out: &mut BytesMut,
) {
    let debug_ignored = answer.debug && !facts.config.allow_fault_injection;
    if answer.debug && !debug_ignored {
        facts.debug_writes.fetch_add(1, Ordering::Relaxed);
    }
    let in_session = answer.session.map(|session| URL_SAFE_NO_PAD.encode(session.encode()));
    let shows_heads = answer.whole_bytes_max == 0;
    let mut writer = Writer { out, base64: answer.base64, debug_ignored, shows_heads, in_session };
    match replies {
        Replies::None => writer.immediate(answer.body, facts),
        Replies::One(reply) => writer.one(answer.body, *reply, facts),
        Replies::Many(replies) => writer.values(answer.body, &replies),
        Replies::Walked(walked) => writer.walked(&answer.body, *walked),
        Replies::Evaluated(_) => unreachable!("newline-JSON has no transactions"),
    }
    if answer.is_degraded {
        // Every answer is an object, so the field goes before the last brace.
        out.truncate(out.len() - 1);
        out.extend_from_slice(br#","degraded":true}"#);
    }
    out.extend_from_slice(b"\n");
}

/// Appends an error line that does not belong to a particular call.
pub(in crate::wire) fn put_refusal(fault: &Fault, out: &mut BytesMut) {
    Writer { out, base64: false, debug_ignored: false, shows_heads: false, in_session: None }
        .fault(fault);
    out.extend_from_slice(b"\n");
}

struct Writer<'a> {
    out: &'a mut BytesMut,
    base64: bool,
    debug_ignored: bool,
    shows_heads: bool,
    /// The updated session token, encoded.
    in_session: Option<String>,
}

impl Writer<'_> {
    fn immediate(&mut self, body: Body, facts: &Facts<'_>) {
        match body {
            Body::Refusal(fault) => self.fault(&fault),
            Body::Audited => self.raw(r#"{"ok":true}"#),
            Body::Ping => {
                self.raw(r#"{"ok":true,"pong":true,"role":""#);
                self.raw(replication::role(facts));
                self.raw("\"}");
            }
            Body::Granted(role) => {
                self.raw(r#"{"ok":true,"role":""#);
                self.raw(role.name());
                self.raw("\"}");
            }
            Body::Consistency(level, bucket) => {
                let level = level.unwrap_or_else(|| facts.default_level(bucket));
                self.raw(r#"{"ok":true,"level":""#);
                self.raw(level.name());
                self.raw("\"}");
            }
            Body::BriefInfo => cluster::put_brief_info(self.out, facts),
            Body::Info => cluster::put_info(self.out, facts),
            Body::Control(call) => call.put(self.out, facts),
            Body::Ring => cluster::put_ring(self.out, facts),
            Body::Top => top::put_activity(self.out, facts),
            Body::Buckets(scope) => cluster::put_buckets(self.out, facts, scope.as_deref()),
            Body::Set { .. }
            | Body::Get { .. }
            | Body::Siblings { .. }
            | Body::Delete { .. }
            | Body::Bulk { .. }
            | Body::Values { .. }
            | Body::Keys
            | Body::AllKeys
            | Body::Count
            | Body::Page { .. }
            | Body::PageWithSiblings
            | Body::Changes
            | Body::Sizes
            | Body::Part
            | Body::Snapshot
            | Body::Ledger
            | Body::Library
            | Body::FormerValues
            | Body::Explain
            | Body::Verified { .. }
            | Body::Conflicts
            | Body::Outcome
            | Body::Ttl
            | Body::Updated(_)
            | Body::Defined
            | Body::Searched { .. }
            | Body::End { .. } => unreachable!("these commands ask a shard"),
        }
    }

    fn one(&mut self, body: Body, reply: Reply, facts: &Facts<'_>) {
        match (body, reply) {
            (_, Reply::Fault(fault)) => self.fault(&fault),
            (Body::Get { .. }, Reply::Read(it)) => self.value(&it),
            (Body::Siblings { key, level }, Reply::Read(it)) => {
                self.siblings(&key, level, &it, facts);
            }
            (Body::Part, Reply::Part { read, next }) => self.part(&read, &next),
            (Body::Snapshot, Reply::Snapshot(id)) => self.snapshot(id),
            (Body::Snapshot, Reply::Answers(answers)) => self.snapshots(&answers),
            (Body::Library, Reply::Evaluated { result, .. }) => self.library(&result.value),
            (Body::Ledger, Reply::Read(read)) => self.ledger(&read),
            (Body::FormerValues, Reply::Page(page)) => self.former_values(&page),
            (Body::Ttl, Reply::Read(read)) => self.ttl(&read, facts.cluster_now().unix_ms),
            (Body::Set { previous }, Reply::Written(written)) => {
                self.raw(r#"{"ok":true,"seq":"#);
                put_decimal(self.out, facts.next_write_seq());
                self.previous(previous, written.previous.as_ref());
                self.written(&written);
            }
            (Body::End { previous }, Reply::Written(written)) => {
                self.raw(r#"{"ok":true,"changed":true,"seq":"#);
                put_decimal(self.out, facts.next_write_seq());
                self.previous(previous, written.previous.as_ref());
                self.written(&written);
            }
            (Body::End { .. }, Reply::Unchanged { existed: false, .. }) => self.not_found(),
            (Body::End { previous }, Reply::Unchanged { shown, .. }) => {
                self.raw(r#"{"ok":true,"changed":false"#);
                self.previous(previous, shown.as_ref());
                self.close();
            }
            (Body::Delete { previous }, Reply::Written(written)) => {
                self.raw(r#"{"ok":true,"deleted":"#);
                self.raw(if written.existed { "true" } else { "false" });
                facts.next_write_seq();
                self.previous(previous, written.previous.as_ref());
                self.written(&written);
            }
            (
                Body::Set { previous } | Body::Delete { previous },
                Reply::Unchanged { existed, shown },
            ) => {
                self.condition_failed(existed, previous, shown.as_ref());
            }
            (Body::Updated(update), Reply::Written(it)) => self.updated(update, &it, facts),
            (Body::Bulk { count }, Reply::BatchWritten { isolated, .. }) => {
                self.raw(r#"{"ok":true,"seq":"#);
                put_decimal(self.out, facts.next_write_seq());
                self.number("count", count);
                if !isolated {
                    self.raw(r#","isolated":false"#);
                }
                self.close();
            }
            (Body::Count, Reply::Count(count)) => self.only("count", count),
            (Body::Count | Body::Verified { .. }, Reply::Occupied(partitions)) => {
                self.occupied(&partitions);
            }
            (Body::Page { values }, Reply::Page(page)) => self.page(&page, values),
            (Body::Changes, Reply::Changes(batch)) => self.changes(&batch),
            (Body::Sizes, Reply::Page(page)) => top::put_sizes(self.out, &page),
            (Body::PageWithSiblings, Reply::Page(page)) => self.page_with_siblings(&page),
            (Body::Explain, Reply::Explained(it)) => self.explained(&it, Contents::default()),
            (Body::Searched { is_refined }, Reply::Searched(it)) => self.searched(&it, is_refined),
            (Body::Verified { contents }, Reply::Verified(it)) => self.verified(&it, contents),
            (Body::Conflicts, Reply::Conflicts(conflicts)) => self.conflicts(&conflicts),
            (Body::Outcome, Reply::Outcome(settled)) => self.settled(&settled),
            (Body::Defined, Reply::Defined { epoch }) => self.only("epoch", epoch),
            (body, reply) => unreachable!("{body:?} is not answered by {reply:?}"),
        }
    }

    fn occupied(&mut self, partitions: &[u32]) {
        self.raw(r#"{"ok":true,"occupied":["#);
        for (index, partition) in partitions.iter().enumerate() {
            self.comma(index);
            put_decimal(self.out, u64::from(*partition));
        }
        self.raw("]");
        self.close();
    }

    /// Writes a reply that has one number.
    fn only(&mut self, name: &str, number: u64) {
        self.raw(r#"{"ok":true"#);
        self.number(name, number);
        self.close();
    }

    fn value(&mut self, read: &Read) {
        let Some(value) = plain(read) else { return self.not_found() };
        self.base64 |= !is_text(&value);
        self.raw(r#"{"ok":true,"value":"#);
        self.bytes(&value);
        self.kind(read.siblings.first());
        if read.siblings.len() > 1 {
            self.raw(r#","siblings":"#);
            put_length(self.out, read.siblings.len());
        }
        if let Some(winner) = read.siblings.first().filter(|winner| winner.expiry_ms != 0) {
            self.number("expires_ms", winner.expiry_ms);
        }
        self.close();
    }

    fn ttl(&mut self, read: &Read, unix_ms: u64) {
        let Some(winner) = read.siblings.first() else { return self.not_found() };
        if winner.expiry_ms == 0 {
            self.raw(r#"{"ok":true,"ttl_ms":null"#);
        } else {
            self.raw(r#"{"ok":true"#);
            self.number("ttl_ms", winner.expiry_ms.saturating_sub(unix_ms).max(1));
            self.number("expires_ms", winner.expiry_ms);
        }
        self.close();
    }

    fn searched(&mut self, searched: &Searched, is_refined: bool) {
        if searched.results == Results::NoKey {
            return self.not_found();
        }
        self.base64 |= !searched.hits().iter().all(|hit| is_text(&hit.key.bytes));
        search::put(self.out, searched, self.base64);
        if is_refined {
            self.raw(r#","refined":true"#);
        }
        self.close();
    }

    fn not_found(&mut self) {
        self.raw(r#"{"ok":false,"error":"Key not found","code":"not_found""#);
        self.session();
        self.raw("}");
    }

    fn siblings(&mut self, key: &Key, level: Option<Consistency>, read: &Read, facts: &Facts<'_>) {
        self.base64 |= !read.siblings.iter().all(|entry| is_text(&collection::shown(entry)));
        self.raw(r#"{"ok":true,"values":["#);
        for (index, entry) in read.siblings.iter().enumerate() {
            self.comma(index);
            self.bytes(&collection::shown(entry));
        }
        self.raw("]");
        if read.siblings.iter().any(|entry| entry.expiry_ms != 0) {
            self.raw(r#","expires_ms":["#);
            for (index, entry) in read.siblings.iter().enumerate() {
                self.comma(index);
                match entry.expiry_ms {
                    0 => self.raw("null"),
                    expiry_ms => put_decimal(self.out, expiry_ms),
                }
            }
            self.raw("]");
        }
        self.kind(read.siblings.first());
        if read.siblings.iter().skip(1).any(|entry| Kind::of(entry) != Kind::String) {
            self.raw(r#","types":["#);
            for (index, entry) in read.siblings.iter().enumerate() {
                self.comma(index);
                put_string(self.out, Kind::of(entry).name());
            }
            self.raw("]");
        }
        if let Some(merged) = merge::siblings(&read.siblings, read.merge) {
            self.raw(r#","merged":"#);
            self.bytes(&merged);
        }
        if let Some(layout) = &facts.view.layout {
            let level = level.unwrap_or(layout.buckets.policy_in_effect(key.bucket).level);
            // The user has chosen siblings, or to go on without the majority that `if_match` needs.
            let is_chosen = layout.keeps_losers(key)
                || layout.is_convergent(key.bucket)
                || matches!(level, Consistency::One | Consistency::Local | Consistency::Available);
            // Where the log orders every write, a context does not protect a concurrent one.
            if is_chosen && layout.mode() == Mode::Masterless && !layout.is_linearizable(key.bucket)
            {
                self.raw(r#","prefer_context":true"#);
            }
        }
        self.context(&read.context);
        self.vector_clock("vclock", &read.vector_clock);
        self.close();
    }

    fn values(&mut self, body: Body, replies: &[Reply]) {
        if let Some((explained, contents)) = call::explanation(replies) {
            return self.explained(explained, contents);
        }
        let Body::Values { keys } = body else { unreachable!("only MGET asks more than once") };
        let mut values = Vec::with_capacity(replies.len());
        for (key, reply) in keys.iter().zip(replies) {
            match reply {
                Reply::Read(read) => values.push(plain(read)),
                Reply::Fault(fault) => return self.fault(fault),
                reply @ (Reply::Written(_)
                | Reply::Unchanged { .. }
                | Reply::BatchWritten { .. }
                | Reply::Page(_)
                | Reply::Changes(_)
                | Reply::Degraded(_)
                | Reply::Evaluated { .. }
                | Reply::Count(_)
                | Reply::Internal(_)
                | Reply::Explained(_)
                | Reply::Searched(_)
                | Reply::Verified(_)
                | Reply::Defined { .. }
                | Reply::Occupied(_)
                | Reply::Snapshot(_)
                | Reply::Answers(_)
                | Reply::Part { .. }
                | Reply::Conflicts(_)
                | Reply::Outcome(_)) => unreachable!("{key:?} was read, not {reply:?}"),
            }
        }
        self.base64 |= !values.iter().flatten().all(|value| is_text(value));
        self.raw(r#"{"ok":true,"values":["#);
        for (index, value) in values.into_iter().enumerate() {
            self.comma(index);
            match value {
                Some(value) => self.bytes(&value),
                None => self.raw("null"),
            }
        }
        self.raw("]");
        self.close();
    }

    fn walked(&mut self, body: &Body, walked: Walked) {
        if let Some(fault) = walked.fault {
            return self.fault(&fault);
        }
        if matches!(body, Body::Count) {
            self.raw(r#"{"ok":true"#);
            self.number("count", walked.count);
            return self.close();
        }
        if matches!(body, Body::AllKeys) && walked.next != Token(0) {
            let text = format!(
                "the keys would take more than {ANSWER_BYTES_MAX} bytes; give a limit and follow \
                 the cursor, or use SCAN"
            );
            return self.fault(&Fault::BadRequest { text });
        }
        self.base64 |= !walked.items.iter().all(is_text);
        self.raw(r#"{"ok":true,"keys":["#);
        for (index, name) in walked.items.iter().enumerate() {
            self.comma(index);
            self.bytes(name);
        }
        self.raw("]");
        if walked.next != Token(0) {
            self.raw(r#","truncated":true"#);
            self.cursor(walked.next.cursor());
        }
        self.close();
    }

    fn page(&mut self, page: &Page, values: bool) {
        let items = page.items.iter().map(|(key, read)| (key, read.as_ref().and_then(plain)));
        let items: Vec<_> = items.collect();
        let all_text = items.iter().all(|(key, value)| {
            is_text(&key.bytes) && value.as_ref().is_none_or(|value| is_text(value))
        });
        self.base64 |= !all_text;
        self.raw(r#"{"ok":true"#);
        self.raw(if values { r#","items":["# } else { r#","keys":["# });
        for (index, ((key, value), (_, read))) in items.into_iter().zip(&page.items).enumerate() {
            self.comma(index);
            if values {
                self.raw(r#"{"key":"#);
                self.bytes(&key.bytes);
                self.raw(r#","value":"#);
                self.bytes(&value.unwrap_or_default());
                self.kind(read.as_ref().and_then(|read| read.siblings.first()));
                self.raw("}");
            } else {
                self.bytes(&key.bytes);
            }
        }
        self.raw("]");
        self.cursor(page.next.cursor());
        self.close();
    }

    fn explained(&mut self, explained: &Explained, contents: Contents) {
        let Contents { members, is_merged, intent } = contents;
        self.base64 |= !is_text(&explained.key.bytes);
        self.raw(r#"{"ok":true,"key":"#);
        self.bytes(&explained.key.bytes);
        self.number("slot", u64::from(explained.slot));
        // A string: a token needs all 64 bits, more than a JSON number holds for most readers.
        self.raw(r#","token":""#);
        put_decimal(self.out, explained.key.token.0);
        self.raw("\"");
        self.number("partition", u64::from(explained.partition.0));
        self.number("epoch", explained.epoch);
        self.raw(r#","replicas":["#);
        for (index, replica) in explained.replicas.iter().enumerate() {
            self.comma(index);
            self.raw(r#"{"node":"#);
            put_string(self.out, &replica.node.to_string());
            self.raw(r#","name":"#);
            put_string(self.out, &replica.name);
            self.holding(replica.holds.as_ref());
            self.raw("}");
        }
        self.raw("]");
        self.versions(&explained.versions_of(is_merged));
        if let Some((kind, length)) = members {
            self.raw(r#","type":"#);
            put_string(self.out, kind.name());
            self.raw(r#","length":"#);
            put_length(self.out, length);
        }
        if let Some(fields) = intent {
            self.raw(r#","intent":{"#);
            for (index, (name, number)) in fields.into_iter().enumerate() {
                self.comma(index);
                put_string(self.out, name);
                self.raw(":");
                put_decimal(self.out, number);
            }
            self.raw("}");
        }
        self.close();
    }

    fn holding(&mut self, holding: Option<&Holding>) {
        match holding {
            None => self.raw(r#","state":"no_answer""#),
            Some(Holding::Unknown) => self.raw(r#","state":"unknown""#),
            Some(Holding::Versions { siblings, .. }) if siblings.is_empty() => {
                self.raw(r#","state":"absent""#);
            }
            Some(Holding::Versions { siblings, vector_clock, cause }) => {
                self.raw(r#","state":"present","versions":["#);
                for (index, (dot, hlc, bytes)) in siblings.iter().enumerate() {
                    self.comma(index);
                    self.raw(r#"{"dot":"#);
                    put_string(self.out, &dot.to_string());
                    self.number("written_ms", written_ms(*dot, *hlc));
                    self.number("bytes", *bytes);
                    self.raw("}");
                }
                self.raw("]");
                self.vector_clock("vclock", vector_clock);
                self.raw(r#","came":"#);
                put_string(self.out, cause.name());
            }
        }
    }

    fn versions(&mut self, versions: &[Version]) {
        self.raw(r#","versions":["#);
        for (index, version) in versions.iter().enumerate() {
            self.comma(index);
            self.raw(r#"{"dot":"#);
            put_string(self.out, &version.dot.to_string());
            self.number("written_ms", written_ms(version.dot, version.hlc));
            if let Some(leader) = &version.leader {
                self.raw(r#","leader":"#);
                put_string(self.out, leader);
            }
            self.raw(r#","held_by":["#);
            for (index, name) in version.held_by.iter().enumerate() {
                self.comma(index);
                put_string(self.out, name);
            }
            self.raw(r#"],"fate":"#);
            put_string(self.out, version.fate.name());
            self.raw(r#","why":"#);
            put_string(self.out, &version.why);
            self.raw("}");
        }
        self.raw("]");
    }

    fn verified(&mut self, verified: &Verified, contents: bool) {
        self.raw(r#"{"ok":true,"partitions":["#);
        for (index, compared) in verified.partitions.iter().enumerate() {
            self.comma(index);
            self.raw(r#"{"partition":"#);
            put_decimal(self.out, u64::from(compared.partition.0));
            self.raw(if compared.is_equal() { r#","equal":true"# } else { r#","equal":false"# });
            self.number("equal_ms", compared.equal_ms);
            self.raw(r#","replicas":["#);
            for (index, (name, standing)) in compared.replicas.iter().enumerate() {
                self.comma(index);
                self.raw(r#"{"name":"#);
                put_string(self.out, name);
                self.raw(r#","state":"#);
                put_string(self.out, standing.name());
                self.number("lacks", standing.lacks());
                self.raw("}");
            }
            self.raw("]}");
        }
        self.raw("]");
        if contents {
            self.raw(r#","contents":true"#);
        }
        self.cursor(verified.next.map_or(0, |next| u64::from(next.0)));
        self.close();
    }

    fn settled(&mut self, settled: &Settled) {
        self.raw(r#"{"ok":true,"outcome":"#);
        put_string(self.out, settled.known.name());
        self.raw(r#","detail":"#);
        put_string(self.out, &settled.detail);
        self.close();
    }

    fn conflicts(&mut self, conflicts: &Conflicts) {
        let all_text = conflicts.items.iter().all(|(key, siblings)| {
            is_text(&key.bytes) && siblings.iter().all(|entry| is_text(&collection::shown(entry)))
        });
        self.base64 |= !all_text;
        self.raw(r#"{"ok":true,"conflicts":["#);
        for (index, (key, siblings)) in conflicts.items.iter().enumerate() {
            self.comma(index);
            self.raw(r#"{"key":"#);
            self.bytes(&key.bytes);
            self.raw(r#","siblings":["#);
            for (index, entry) in siblings.iter().enumerate() {
                self.comma(index);
                self.raw(r#"{"value":"#);
                self.bytes(&collection::shown(entry));
                self.kind(Some(entry));
                self.raw(r#","dot":"#);
                put_string(self.out, &entry.dot.to_string());
                self.number("written_ms", written_ms(entry.dot, entry.hlc));
                self.raw("}");
            }
            self.raw("]}");
        }
        self.raw("]");
        self.cursor(conflicts.next.cursor());
        self.close();
    }

    /// Writes the type of a value, unless it is a string.
    fn kind(&mut self, entry: Option<&Entry>) {
        if let Some(kind) = entry.map(Kind::of).filter(|&kind| kind != Kind::String) {
            self.raw(r#","type":"#);
            put_string(self.out, kind.name());
        }
        if let Some(entry) = entry {
            self.summary(entry);
        }
    }

    /// Writes the replaced value, if the client asked for it.
    fn previous(&mut self, asked: bool, value: Option<&Bytes>) {
        if !asked {
            return;
        }
        self.raw(r#","previous":"#);
        match value {
            Some(value) => {
                self.base64 |= !is_text(value);
                self.bytes(value);
            }
            None => self.raw("null"),
        }
    }

    fn written(&mut self, written: &Written) {
        self.context(&written.context);
        self.raw(r#","acks":{"home":"#);
        put_decimal(self.out, u64::from(written.acks_home));
        self.number("fallback", u64::from(written.acks_fallback));
        self.raw("}");
        if written.siblings > 1 {
            self.number("siblings", u64::from(written.siblings));
        }
        self.close();
    }

    fn fault(&mut self, fault: &Fault) {
        self.raw(r#"{"ok":false,"error":"#);
        put_string(self.out, &fault.to_string());
        self.raw(r#","code":""#);
        self.raw(fault.code());
        self.raw(match fault.outcome() {
            Outcome::Refused => r#"","outcome":"refused""#,
            Outcome::Unknown => r#"","outcome":"unknown""#,
        });
        if let Fault::OutcomeUnknown { request_id, .. } = fault {
            self.raw(r#","request_id":"#);
            put_string(self.out, &request_id.to_string());
        }
        if let Fault::Rejected(Rejection::NotPrimary { primary, client_addr }) = fault {
            self.raw(r#","primary":"#);
            put_string(self.out, primary);
            self.raw(r#","primary_addr":"#);
            put_string(self.out, client_addr);
        }
        if let Fault::Overloaded { retry_after_ms, .. } = fault {
            self.number("retry_after_ms", u64::from(*retry_after_ms));
        }
        self.raw("}");
    }

    fn context(&mut self, token: &Bytes) {
        self.raw(r#","context":""#);
        self.raw(&URL_SAFE_NO_PAD.encode(token));
        self.raw("\"");
    }

    fn vector_clock(&mut self, name: &str, clock: &VersionVector) {
        self.raw(",\"");
        self.raw(name);
        self.raw("\":{");
        for (index, (actor, seq)) in clock.iter().enumerate() {
            self.comma(index);
            put_string(self.out, &actor.to_string());
            self.raw(":");
            put_decimal(self.out, seq);
        }
        self.raw("}");
    }

    /// Writes the cursor as a string, because many JSON readers lose precision on large numbers.
    fn cursor(&mut self, next: u64) {
        self.raw(r#","cursor":""#);
        put_decimal(self.out, next);
        self.raw("\"");
    }

    fn number(&mut self, name: &str, number: u64) {
        self.raw(",\"");
        self.raw(name);
        self.raw("\":");
        put_decimal(self.out, number);
    }

    /// A key or value, in the encoding of this reply.
    fn bytes(&mut self, bytes: &[u8]) {
        if self.base64 {
            self.raw("\"");
            self.raw(&STANDARD.encode(bytes));
            self.raw("\"");
        } else {
            let text = std::str::from_utf8(bytes).expect("what is not text makes a reply base64");
            put_string(self.out, text);
        }
    }

    /// Ends a reply that succeeded.
    fn close(&mut self) {
        if self.base64 {
            self.raw(r#","encoding":"base64""#);
        }
        if self.debug_ignored {
            self.raw(r#","debug":"ignored""#);
        }
        self.session();
        self.raw("}");
    }

    /// Writes the session token for the client's next request.
    fn session(&mut self) {
        if let Some(token) = self.in_session.take() {
            self.raw(r#","session":""#);
            self.raw(&token);
            self.raw("\"");
        }
    }

    fn comma(&mut self, index: usize) {
        if index > 0 {
            self.raw(",");
        }
    }

    fn raw(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }
}

fn is_text(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok()
}
