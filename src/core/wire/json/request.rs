//! Parses one line of JSON into a call.

mod changes;
mod collection;
mod conditional;
mod functions;
mod ledger;
mod parts;
mod snapshot;

use std::borrow::Cow;

use bytes::Bytes;

use super::control::{self, ControlCall};
use super::fields::{self, Field, Fields, bad};
use super::reply::{Answer, Body};
use super::{search, text, top};
use crate::api::access::scope::forbidden;
use crate::api::conversion::ConversionStep;
use crate::api::redis_settings::RedisSettings;
use crate::api::search::fields::Refinement;
use crate::api::search::{Definition, SEARCH_COMMANDS, Search};
use crate::api::{
    Attempt, BatchKind, BucketChange, Concurrent, ENDS, Expiry, Fault, Item, Merge, OnlyIf, Op,
    Request, Role, Scan, Session, VERIFIED_MAX, Variation, WriteContext,
};
use crate::causality::{SessionPart, SessionToken};
use crate::hash::{BucketId, Key};
use crate::limits::{
    BATCH_KEYS_MAX, CHANGE_TIMEOUT_MS, COMMAND_KEYS_MAX, JSON_DEPTH_MAX, KEYS_LIMIT_DEFAULT,
    PAGE_KEYS_MAX, SUMMARY_THRESHOLD_BYTES, VERIFY_TIMEOUT_MS,
};
use crate::wire::allowance::Allowance;
use crate::wire::call::{self, Call, Walk};
use crate::wire::check::{self, Duplicates};
use crate::wire::diagnostics::{AuditEvent, Excerpt};
use crate::wire::stats::CommandId;

/// Commands planned for a later version, each with a workaround.
const LATER: [(&str, &str); 1] =
    [("SUBSCRIBE", "subscribe with the Redis protocol, on the same port")];

/// Commands that the read role may run; the others need at least the write role.
const READS: [&str; 31] = [
    "GET",
    "CHANGES",
    "GET_PART",
    "SNAPSHOT_KEY",
    "SNAPSHOT_PARTITION",
    "SNAPSHOT_CHANGES",
    "SNAPSHOT_PART",
    "SNAPSHOT_CLOSE",
    "SNAPSHOT_JOIN",
    "SNAPSHOT_ALIGN",
    "SNAPSHOT_HOLD",
    "SNAPSHOT_RELEASE",
    "SNAPSHOT_BARRIER",
    "SNAPSHOT_REPAIR",
    "SNAPSHOT_PAGE",
    "LEDGER",
    "LEDGER_COUNT",
    "TTL",
    "MGET",
    "KEYS",
    "SCAN",
    "COUNT",
    "EXPLAIN",
    "VERIFY",
    "CONFLICTS",
    "CONSISTENCY",
    "PING",
    "INFO",
    "STATUS",
    "RING",
    "BUCKETS",
];

/// The commands that a limited token may send, besides AUTH and the searches.
const IN_SCOPE: [&str; 28] = [
    "APPEND",
    "BUCKETS",
    "BULK_SET",
    "CHANGES",
    "CONFLICTS",
    "CONSISTENCY",
    "COUNT",
    "DELETE",
    "EXPIRE",
    "EXPLAIN",
    "GET",
    "GET_PART",
    "INCR",
    "INCRBYFLOAT",
    "INFO",
    "KEYS",
    "MGET",
    "OUTCOME",
    "PERSIST",
    "PING",
    "RING",
    "SCAN",
    "SET",
    "SET_PART",
    "SNAPSHOT_CLOSE",
    "SNAPSHOT_KEY",
    "SNAPSHOT_PART",
    "TTL",
];

/// The rule name that removes a merge rule.
const NO_RULE: &str = "none";
/// Commands that change the cluster.
const CHANGES: [&str; 6] = [
    "BUCKET_CONVERT",
    "SET_REDIS_MODE",
    "INDEX_REBUILD",
    "BUCKET_CREATE",
    "BUCKET_SET",
    "BUCKET_REMOVE",
];

/// Longest part of an unknown command name that the error quotes, in characters.
const NAME_SHOWN_MAX: usize = 128;

/// Parses `line` into a call; an invalid line becomes a call that returns the error.
pub(super) fn parse(
    line: &Bytes,
    value_bytes_max: usize,
    session: &mut Session,
    allowance: &Allowance,
) -> Call {
    let fields = match fields_of(line) {
        Ok(fields) => fields,
        Err(fault) => return super::refuse(fault),
    };
    let (bucket, base64, witnessed) = (session.bucket, false, None);
    let fields = &fields;
    let mut parser =
        Parser { line, fields, bucket, base64, witnessed, value_bytes_max, session, allowance };
    let name = match parser.name() {
        Ok(name) => name,
        Err(fault) => return super::refuse(fault),
    };
    let mut call = parser.call(&name).unwrap_or_else(super::refuse);
    if let Err(fault) = call.confine(&parser.session.access) {
        call = super::refuse(fault);
    }
    call.waives_order = fields.raw(Field::Unordered) == Some("true");
    call.command = CommandId::of_json(&name);
    if is_audited(&name) {
        call.audit = AuditEvent::of_json(&name, line);
    }
    call.excerpt = if call.is_blocking() {
        Excerpt::Blocking
    } else {
        Excerpt::of_keys(call.command.name(), &call)
    };
    call
}

/// Whether a command, in any case, goes into the audit trail.
fn is_audited(name: &str) -> bool {
    let is_named = |known: &&str| known.eq_ignore_ascii_case(name);
    is_named(&"AUDIT") || CHANGES.iter().any(is_named) || control::COMMANDS.iter().any(is_named)
}

/// The role that a command other than a search needs.
fn role_for(command: &str) -> Role {
    let mut for_admins = CHANGES.iter().chain(&control::COMMANDS).chain(&top::COMMANDS);
    if READS.contains(&command) {
        Role::Read
    } else if for_admins.any(|name| *name == command) {
        Role::Admin
    } else {
        Role::Write
    }
}

pub(super) fn invalid_json() -> Fault {
    bad("Invalid JSON".to_string())
}

fn fields_of(line: &Bytes) -> Result<Fields<'_>, Fault> {
    let text = std::str::from_utf8(line).map_err(|_not_utf8| invalid_json())?;
    let fields = Fields::parse(text, invalid_json)?;
    if text::is_deeper(text, JSON_DEPTH_MAX) {
        return Err(bad(format!("the request is nested deeper than {JSON_DEPTH_MAX} levels")));
    }
    Ok(fields)
}

struct Parser<'a> {
    line: &'a Bytes,
    fields: &'a Fields<'a>,
    bucket: BucketId,
    base64: bool,
    /// The session token, if the client uses a session.
    witnessed: Option<Box<SessionToken>>,
    value_bytes_max: usize,
    session: &'a mut Session,
    allowance: &'a Allowance,
}

impl<'a> Parser<'a> {
    fn call(&mut self, name: &str) -> Result<Call, Fault> {
        let command = name.to_ascii_uppercase();
        if command == "AUTH" {
            return self.auth();
        }
        let is_search = SEARCH_COMMANDS.contains(&command.as_str());
        self.session.access.require(if is_search { Role::Read } else { role_for(&command) })?;
        if let Some((known, instead)) = LATER.iter().find(|(later, _)| *later == command) {
            return Err(not_supported(known, instead));
        }
        if let Some(name) = self.fields.text(Field::Bucket)? {
            self.bucket = check::bucket(&name)?;
        }
        self.check_scope(&command, is_search)?;
        self.base64 = self.fields.is_base64()?;
        self.witnessed = self.fields.session()?;
        if self.witnessed.is_some() && !is_search && !Session::is_carried_by(&command) {
            let instead = "sessions apply only to commands that read or write named keys";
            return Err(not_supported(&format!("session with {command}"), instead));
        }
        if let Some(call) = self.conditional(&command)? {
            return Ok(call);
        }
        if is_search || command == "INDEX_REBUILD" {
            return self.search(&command);
        }
        self.by_name(&command, name)
    }

    /// Parses a command that the client may send. `name` is how the client spelled it.
    fn by_name(&mut self, command: &str, name: &str) -> Result<Call, Fault> {
        match command {
            "SET" => self.set(),
            "GET" => self.get(),
            "GET_PART" => self.get_part(),
            "SNAPSHOT_KEY" | "SNAPSHOT_PARTITION" | "SNAPSHOT_CHANGES" | "SNAPSHOT_PART"
            | "SNAPSHOT_CLOSE" | "SNAPSHOT_JOIN" | "SNAPSHOT_PAGE" => self.snapshot(command),
            "SNAPSHOT_HOLD" | "SNAPSHOT_RELEASE" | "SNAPSHOT_ALIGN" | "SNAPSHOT_BARRIER"
            | "SNAPSHOT_REPAIR" => self.cut(command),
            "LEDGER" => self.ledger(),
            "LEDGER_COUNT" => self.ledger_count(),
            "SET_PART" => self.set_part(),
            "FUNCTION_LOAD" => self.load_functions(),
            "DELETE" => self.delete(),
            "EXPIRE" => self.expire(),
            "PERSIST" => self.change_expiry(Expiry::Never, ENDS),
            "TTL" => self.ttl(),
            "BULK_SET" => self.bulk_set(),
            "MGET" => self.mget(),
            "KEYS" => self.keys(),
            "SCAN" => self.scan(),
            "CHANGES" => self.changes(),
            "COUNT" => self.count(),
            "EXPLAIN" => self.explain(),
            "VERIFY" => self.verify(),
            "CONFLICTS" => self.conflicts(),
            "OUTCOME" => self.outcome(),
            "CONSISTENCY" => self.consistency(),
            "AUDIT" if self.fields.text(Field::Text)?.is_none() => Err(bad("Missing text".into())),
            "AUDIT" => Ok(self.immediate(Body::Audited)),
            "PING" => Ok(self.immediate(Body::Ping)),
            "INFO" if self.session.access.scope().is_some() => Ok(self.immediate(Body::BriefInfo)),
            "INFO" => Ok(self.immediate(Body::Info)),
            "STATUS" => {
                Ok(self.immediate(Body::Control(Box::new(ControlCall::status(self.line)?))))
            }
            "RING" => Ok(self.immediate(Body::Ring)),
            "TOP" => Ok(self.immediate(Body::Top)),
            "KEY_SIZES" => self.key_sizes(),
            "BUCKETS" => Ok(self.immediate(Body::Buckets(self.session.access.scope().cloned()))),
            "BUCKET_CREATE" => self.define(true),
            "BUCKET_SET" => self.define(false),
            "BUCKET_REMOVE" => self.remove_bucket(),
            "BUCKET_CONVERT" => self.convert_bucket(),
            "SET_REDIS_MODE" => self.set_redis_mode(),
            name if control::COMMANDS.contains(&name) => {
                let call = ControlCall::parse(name, self.line, self.fields.timeout_ms()?)?;
                Ok(self.immediate(Body::Control(Box::new(call))))
            }
            _ => Err(unknown_command(name)),
        }
    }

    /// Fails if a limited token may not send the command, or name its bucket.
    fn check_scope(&self, command: &str, is_search: bool) -> Result<(), Fault> {
        let Some(scope) = self.session.access.scope() else { return Ok(()) };
        if !is_search && !IN_SCOPE.contains(&command) {
            let shown: String = command.chars().take(NAME_SHOWN_MAX).collect();
            return Err(forbidden(&format!("run {shown}")));
        }
        self.fields.raw(Field::Bucket).map_or(Ok(()), |_| scope.check_bucket(self.bucket))
    }

    fn auth(&mut self) -> Result<Call, Fault> {
        let missing = || bad("Missing token".to_string());
        let token = self.fields.text(Field::Token)?.ok_or_else(missing)?;
        let user = self.fields.text(Field::User)?;
        let user = user.as_deref().map(str::as_bytes);
        let role = self.session.access.authenticate(user, token.as_bytes())?;
        Ok(self.immediate(Body::Granted(role)))
    }

    fn name(&self) -> Result<Cow<'a, str>, Fault> {
        let Some(raw) = self.fields.raw(Field::Cmd) else { return Ok(Cow::Borrowed("")) };
        if raw.starts_with('"') {
            return Ok(self.fields.text(Field::Cmd)?.unwrap_or_default());
        }
        Ok(Cow::Borrowed(raw))
    }

    fn set(&mut self) -> Result<Call, Fault> {
        let missing = || bad("Missing key or value".to_string());
        let key = self.key()?.ok_or_else(missing)?;
        let raw = self.fields.raw(Field::Value).ok_or_else(missing)?;
        let value = check::value(self.bytes_of(raw)?, self.value_bytes_max)?;
        let context = match self.fields.context()? {
            Some(token) => WriteContext::Token(token),
            None => WriteContext::Known,
        };
        let expiry = self.fields.expiry_of_set()?;
        let mut request = self.request(Op::Put { key, value, context, expiry })?;
        request.previous = self.fields.flag(Field::Previous)?;
        let answer = self.answer(Body::Set { previous: request.previous })?;
        Ok(Call::one(request, answer))
    }

    fn get(&self) -> Result<Call, Fault> {
        let key = self.required_key()?;
        let siblings = self.fields.flag(Field::Siblings)?;
        let request = self.request(Op::Get { key: key.clone() })?;
        let level = (!request.by_policy).then_some(request.level);
        let body = if siblings { Body::Siblings { key, level } } else { Body::Get { key } };
        Ok(Call::one(request, self.answer(body)?))
    }

    fn expire(&mut self) -> Result<Call, Fault> {
        match self.fields.expiry()? {
            Expiry::Never => Err(bad("Missing ttl".to_string())),
            expiry @ (Expiry::Kept | Expiry::After(_) | Expiry::At(_)) => {
                self.change_expiry(expiry, self.fields.only_if()?)
            }
        }
    }

    fn change_expiry(&mut self, expiry: Expiry, only_if: OnlyIf) -> Result<Call, Fault> {
        let key = self.required_key()?;
        let mut request = self.request(Op::Expire { key, expiry, only_if })?;
        request.previous = self.fields.flag(Field::Previous)?;
        let answer = self.answer(Body::End { previous: request.previous })?;
        Ok(Call::one(request, answer))
    }

    fn ttl(&self) -> Result<Call, Fault> {
        let mut request = self.request(Op::Get { key: self.required_key()? })?;
        request.variation = Some(Variation::WithoutValues);
        Ok(Call::one(request, self.answer(Body::Ttl)?))
    }

    fn delete(&mut self) -> Result<Call, Fault> {
        let key = self.required_key()?;
        let context = match self.fields.context()? {
            Some(token) => WriteContext::Token(token),
            None => WriteContext::Known,
        };
        let mut request = self.request(Op::Delete { key, context })?;
        request.previous = self.fields.flag(Field::Previous)?;
        let answer = self.answer(Body::Delete { previous: request.previous })?;
        Ok(Call::one(request, answer))
    }

    fn bulk_set(&mut self) -> Result<Call, Fault> {
        let raw_items = self.fields.list(Field::Items).unwrap_or_default();
        if raw_items.is_empty() {
            return Err(bad("No items provided".to_string()));
        }
        if raw_items.len() > BATCH_KEYS_MAX {
            return Err(check::batch_too_large(raw_items.len(), self.line.len()));
        }
        let kind = match self.fields.text(Field::Require)?.as_deref() {
            None => BatchKind::Any,
            Some("isolated") => BatchKind::Isolated,
            Some(other) => return Err(bad(format!("require must be `isolated`, not {other:?}"))),
        };
        let mut items = Vec::with_capacity(raw_items.len());
        let expiry = self.fields.expiry()?;
        for raw in raw_items {
            items.push(self.item(raw.get(), expiry)?);
        }
        let count = check::length(items.len());
        let doubles = if self.fields.flag(Field::Distinct)? {
            Duplicates::Refused
        } else {
            Duplicates::LastWins
        };
        let request = self.request(check::batch(items, kind, doubles)?)?;
        let answer = self.answer(Body::Bulk { count })?;
        Ok(Call::one(request, answer))
    }

    /// Parses one item of a bulk write; `expiry` applies unless the item has its own TTL.
    fn item(&self, raw: &str, expiry: Expiry) -> Result<Item, Fault> {
        let missing = || bad("Missing key or value".to_string());
        let item = Fields::parse(raw, missing)?;
        conditional::refuse_on_item(&item)?;
        collection::refuse_on_item(&item)?;
        let key = item.raw(Field::Key).ok_or_else(missing)?;
        let value = item.raw(Field::Value).ok_or_else(missing)?;
        let value = check::value(self.bytes_of(value)?, self.value_bytes_max)?;
        let own = item.expiry()?;
        let expiry = if own == Expiry::Never { expiry } else { own };
        Ok(Item {
            key: check::key(self.session.placed(self.bucket), self.bytes_of(key)?)?,
            value,
            expiry,
        })
    }

    fn mget(&self) -> Result<Call, Fault> {
        let raw_keys = self.fields.list(Field::Keys).unwrap_or_default();
        if raw_keys.is_empty() {
            return Err(bad("No keys provided".to_string()));
        }
        if raw_keys.len() > COMMAND_KEYS_MAX {
            return Err(Fault::too_many_keys());
        }
        self.allowance.check_keys(raw_keys.len())?;
        let mut requests = Vec::with_capacity(raw_keys.len());
        let mut keys = Vec::with_capacity(raw_keys.len());
        let template = self.request(Op::Count { bucket: self.bucket })?;
        for raw in raw_keys {
            if raw.get() == "null" {
                return Err(bad("Missing key".to_string()));
            }
            let key = check::key(self.session.placed(self.bucket), self.bytes_of(raw.get())?)?;
            let session = self.part(Some(&key));
            let op = Op::Get { key: key.clone() };
            requests.push(Request { op, session, ..template.clone() });
            keys.push(key);
        }
        Ok(Call::many(requests, self.answer(Body::Values { keys })?))
    }

    fn keys(&self) -> Result<Call, Fault> {
        let limit = self.fields.count(Field::Limit)?;
        if limit.is_none() && self.fields.raw(Field::Cursor).is_none() {
            // Such a client may not know about `truncated`.
            return self.walk(Some(usize::MAX), Body::AllKeys);
        }
        let wanted = limit.map_or(Ok(KEYS_LIMIT_DEFAULT), usize::try_from);
        let wanted = wanted.map_err(|_too_many| bad("limit is too large".to_string()))?;
        if wanted == 0 {
            return Err(bad("limit must be at least 1".to_string()));
        }
        self.walk(Some(wanted), Body::Keys)
    }

    fn count(&self) -> Result<Call, Fault> {
        let scan = self.scan_of(1, false)?;
        let is_filtered = !scan.prefix.is_empty() || self.session.access.has_prefixes();
        if !is_filtered && self.pattern()?.is_none() {
            let mut request = self.request(Op::Count { bucket: scan.bucket })?;
            let bound = self.fields.flag(Field::UpperBound)?.then_some(Variation::UpperBound);
            request.variation = self.occupied()?.or(bound);
            return Ok(Call::one(request, self.answer(Body::Count)?));
        }
        self.walk(None, Body::Count)
    }

    fn occupied(&self) -> Result<Option<Variation>, Fault> {
        Ok(self.fields.flag(Field::Occupied)?.then_some(Variation::Occupied))
    }

    fn walk(&self, wanted: Option<usize>, body: Body) -> Result<Call, Fault> {
        let scan = self.scan_of(1, false)?;
        let template = self.request(Op::Count { bucket: scan.bucket })?;
        let mut walk = Walk::new(template, scan, wanted);
        if matches!(body, Body::AllKeys | Body::Count) {
            walk = walk.at_one_instant();
        }
        let call = Call::walk(walk, self.answer(body)?);
        Ok(call.matching(self.pattern()?.as_deref()))
    }

    fn scan(&self) -> Result<Call, Fault> {
        let siblings = self.fields.flag(Field::Siblings)?;
        let values = self.fields.flag(Field::Values)?;
        let request = self.request(Op::Scan(self.scan_of(self.page_limit()?, values)?))?;
        let body = if values && siblings { Body::PageWithSiblings } else { Body::Page { values } };
        let call = Call::one(request, self.answer(body)?);
        Ok(call.matching(self.pattern()?.as_deref()))
    }

    fn key_sizes(&self) -> Result<Call, Fault> {
        let request = self.request(Op::Scan(self.scan_of(self.page_limit()?, true)?))?;
        Ok(Call::one(request, self.answer(Body::Sizes)?).matching(self.pattern()?.as_deref()))
    }

    fn pattern(&self) -> Result<Option<Bytes>, Fault> {
        self.fields.raw(Field::Pattern).map(|raw| self.bytes_of(raw)).transpose()
    }

    fn scan_of(&self, limit: u32, values: bool) -> Result<Scan, Fault> {
        let filter = |field| match self.fields.raw(field) {
            Some(raw) => self.bytes_of(raw),
            None => Ok(Bytes::new()),
        };
        let prefix = check::filter(filter(Field::Prefix)?)?;
        let pattern = check::filter(filter(Field::Pattern)?)?;
        let cursor = check::scan_position(self.fields.cursor()?)?;
        Ok(Scan { bucket: self.bucket, cursor, limit, prefix, pattern, values })
    }

    fn search(&self, command: &str) -> Result<Call, Fault> {
        let subject = (self.bucket, self.key()?);
        let search = search::parse(command, self.fields, subject, self.witnessed.as_deref())?;
        let is_refined = search.refinement != Refinement::default();
        let request = self.request(Op::Search(Box::new(search)))?;
        Ok(Call::one(request, self.answer(Body::Searched { is_refined })?))
    }

    fn explain(&self) -> Result<Call, Fault> {
        let request = self.request(Op::Explain { key: self.required_key()? })?;
        Ok(Call::one(request, self.answer(Body::Explain)?))
    }

    fn verify(&self) -> Result<Call, Fault> {
        let from = check::first_partition(self.fields.cursor()?)?;
        let limit = self.fields.count(Field::Limit)?.unwrap_or(u32::from(VERIFIED_MAX));
        let limit = u16::try_from(limit).unwrap_or(VERIFIED_MAX);
        let contents = self.fields.flag(Field::Contents)?;
        let keys = self.fields.flag(Field::Keys)? || contents;
        let mut request = self.request(Op::Verify { from, limit, keys })?;
        request.variation = self.occupied()?.or(contents.then_some(Variation::Contents));
        if self.fields.timeout_ms()?.is_none() {
            request.left_ms = VERIFY_TIMEOUT_MS;
        }
        Ok(Call::one(request, self.answer(Body::Verified { contents })?))
    }

    /// Creates a bucket or changes its policy.
    fn define(&self, creates: bool) -> Result<Call, Fault> {
        let name = self.fields.text(Field::Bucket)?;
        let name = name.ok_or_else(|| bad("Missing bucket".to_string()))?.into_owned();
        if let Some(change) = search::restored_index(self.fields, &name)? {
            return self.change_layout(Definition::of_documents(change));
        }
        let view = match self.fields.text(Field::View)? {
            None => None,
            Some(word) => Some(Concurrent::from_name(&word).ok_or_else(|| {
                bad(format!("unknown view {word:?}; the views are winner and siblings"))
            })?),
        };
        let level = self.fields.level()?;
        let [r, w] = self.fields.numbers()?;
        let allow_mult = self.fields.switch(Field::AllowMult)?;
        let view = view.or((allow_mult == Some(true)).then_some(Concurrent::Siblings));
        let bucket = BucketChange {
            name,
            creates,
            level,
            r,
            w,
            view,
            value_bytes_max: self.fields.count(Field::ValueBytesMax)?,
            rule: self.rule()?,
            linearizable: self.fields.switch(Field::Linearizable)?,
        };
        self.change_layout(Definition {
            index: search::index_change(self.fields)?,
            fields: search::field_change(self.fields)?,
            single_partition: self.fields.switch(Field::SinglePartition)?,
            convergent: self.fields.switch(Field::Convergent)?,
            evict: self.fields.switch(Field::Evict)?,
            allow_mult,
            ..bucket.into()
        })
    }

    fn remove_bucket(&self) -> Result<Call, Fault> {
        let name = self.fields.text(Field::Bucket)?;
        let name = name.ok_or_else(|| bad("Missing bucket".to_string()))?.into_owned();
        let bucket = BucketChange { name, ..BucketChange::default() };
        self.change_layout(Definition { removes: true, ..bucket.into() })
    }

    /// Begins or cancels a conversion, which then runs in the background.
    fn convert_bucket(&self) -> Result<Call, Fault> {
        let name = self.fields.text(Field::Bucket)?;
        let name = name.ok_or_else(|| bad("Missing bucket".to_string()))?.into_owned();
        let step =
            match (self.fields.switch(Field::SinglePartition)?, self.fields.flag(Field::Cancel)?) {
                (Some(to_single_partition), false) => ConversionStep::Begin { to_single_partition },
                (None, true) => {
                    ConversionStep::Cancel { epoch: None, why: "it was cancelled".into() }
                }
                _ => return Err(bad("give either single_partition or cancel".to_string())),
            };
        self.change_layout(Definition::of_conversion(name, step))
    }

    /// Changes only what nodes report. The databases keep their policies.
    fn set_redis_mode(&self) -> Result<Call, Fault> {
        let is_standalone = match self.fields.text(Field::Mode)?.as_deref() {
            Some("standalone") => Some(true),
            Some("cluster") => Some(false),
            _ => return Err(bad("mode must be `cluster` or `standalone`".to_string())),
        };
        self.change_layout(Definition::of_redis(RedisSettings {
            is_standalone,
            ..RedisSettings::default()
        }))
    }

    fn change_layout(&self, definition: Definition) -> Result<Call, Fault> {
        let mut request = Request::new(if definition.is_plain() {
            Op::Define(Box::new(definition.bucket))
        } else {
            Op::Search(Box::new(Search::defining(definition)))
        });
        request.set_timeout(self.fields.timeout_ms()?, CHANGE_TIMEOUT_MS);
        Ok(Call::one(request, self.answer(Body::Defined)?))
    }

    /// Parses a merge rule for concurrent values, with the key prefix that it applies to.
    fn rule(&self) -> Result<Option<(String, Option<Merge>)>, Fault> {
        let Some(word) = self.fields.text(Field::Merge)? else { return Ok(None) };
        let start = self.fields.text(Field::Prefix)?.unwrap_or_default().into_owned();
        let merge = if word == NO_RULE { None } else { Merge::from_name(&word) };
        if merge.is_none() && word != NO_RULE {
            let names = Merge::ALL.map(Merge::name).join(", ");
            return Err(bad(format!("unknown rule {word:?}; the rules are {names} and {NO_RULE}")));
        }
        Ok(Some((start, merge)))
    }

    fn outcome(&self) -> Result<Call, Fault> {
        let key = self.required_key()?;
        let id = self.fields.request_id()?;
        let id = id.ok_or_else(|| bad("Missing request_id".to_string()))?;
        let request = self.request(Op::Outcome { id, key })?;
        Ok(Call::one(request, self.answer(Body::Outcome)?))
    }

    fn conflicts(&self) -> Result<Call, Fault> {
        let (bucket, cursor) = (self.bucket, check::scan_position(self.fields.cursor()?)?);
        let limit = self.page_limit()?;
        let request = self.request(Op::Conflicts { bucket, cursor, limit })?;
        Ok(Call::one(request, self.answer(Body::Conflicts)?))
    }

    fn consistency(&mut self) -> Result<Call, Fault> {
        self.session.level = self.fields.level()?.or(self.session.level);
        Ok(self.immediate(Body::Consistency(self.session.level, self.bucket)))
    }

    /// The requested page size in keys, capped at the maximum.
    fn page_limit(&self) -> Result<u32, Fault> {
        let most = u32::try_from(PAGE_KEYS_MAX).expect("a page is bounded");
        let limit = self.fields.count(Field::Limit)?.unwrap_or(most);
        if limit == 0 {
            return Err(bad("limit must be at least 1".to_string()));
        }
        Ok(limit.min(most))
    }

    fn required_key(&self) -> Result<Key, Fault> {
        self.key()?.ok_or_else(|| bad("Missing key".to_string()))
    }

    fn key(&self) -> Result<Option<Key>, Fault> {
        let Some(raw) = self.fields.raw(Field::Key) else { return Ok(None) };
        check::key(self.session.placed(self.bucket), self.bytes_of(raw)?).map(Some)
    }

    fn bytes_of(&self, raw: &str) -> Result<Bytes, Fault> {
        fields::bytes_of(self.line, raw, self.base64)
    }

    /// Builds the request for `op`, with options from the line or else from the connection.
    fn request(&self, op: Op) -> Result<Request, Fault> {
        let mut request = Request::new(op);
        match self.fields.level()?.or(self.session.level) {
            Some(level) => request.set_consistency(level),
            None => request.by_policy = true,
        }
        [request.r, request.w] = self.fields.numbers()?;
        request.set_timeout(self.fields.timeout_ms()?, request.left_ms);
        request.request_id = self.fields.request_id()?;
        if request.request_id.is_some() && !self.fields.flag(Field::FirstTry)? {
            request.attempt = Attempt::Again;
        }
        request.session = self.part(request.op.key());
        Ok(request)
    }

    /// The part of the client's session that a request for `key` needs.
    fn part(&self, key: Option<&Key>) -> Option<Box<SessionPart>> {
        let witnessed = self.witnessed.as_ref()?;
        Some(Box::new(witnessed.part(key.map(|key| key.token))))
    }

    fn immediate(&self, body: Body) -> Call {
        Call::immediate(call::Answer::Json(Box::new(Answer::new(body, self.base64, false))))
    }

    fn answer(&self, body: Body) -> Result<call::Answer, Fault> {
        let debug = self.fields.flag(Field::Debug)?;
        let is_feed = matches!(body, Body::Changes);
        let wants_heads = matches!(body, Body::Changes | Body::FormerValues)
            && self.fields.raw(Field::Summarize) == Some(r#""head""#);
        let mut answer = Answer::new(body, self.base64, debug).in_session(self.witnessed.clone());
        // A client of the Python KV Database may have a field of this name, with any value.
        if wants_heads {
            answer.whole_bytes_max = 0;
        } else if is_feed
            || self.fields.raw(Field::Summarize) == Some("true") && answer.may_summarize()
        {
            answer.whole_bytes_max = self.value_bytes_max.min(SUMMARY_THRESHOLD_BYTES);
        }
        Ok(call::Answer::Json(Box::new(answer)))
    }
}

fn unknown_command(name: &str) -> Fault {
    let shown: String = name.chars().take(NAME_SHOWN_MAX).collect();
    bad(format!("Unknown command: {shown}"))
}

fn not_supported(what: &str, instead: &str) -> Fault {
    Fault::NotSupported { what: what.to_string(), instead: instead.to_string() }
}
