//! The RESP command planner: turns one command into a call.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::answer::{Answer, Body};
use super::broadcast::check_flush_mode;
use super::pubsub::Subscriptions;
use super::redirect::{self, Redirects};
use super::transaction::Transactions;
use super::{Version, cluster, conditional, describe, node, own, search};
use crate::api::collection::Kind;
use crate::api::{
    Access, Attempt, BatchKind, Expiry, Fault, Item, Op, Request, RequestId, Role, Scan, Session,
    WriteContext, databases,
};
use crate::hash::{BucketId, Key, Token, fold};
use crate::limits::{KEYS_LIMIT_DEFAULT, PAGE_KEYS_MAX};
use crate::redis::commands::{self, Command, Group, Verb, Verdict};
use crate::redis::options::{self, ExpiryOption, Moment, SetOptions};
use crate::redis::{
    Arguments, Refusal, bad_cursor, error, not_an_integer, syntax_error, wrong_number,
};
use crate::time::Mono;
use crate::wire::call::{self, Call, Walk};
use crate::wire::check::{self, Doubles};
use crate::wire::flush::Flush;
use crate::wire::stats::CommandId;

/// Longest part of an argument that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;
/// The default COUNT of SCAN.
const SCAN_COUNT_DEFAULT: u32 = 10;

/// Turns commands into calls, and holds the connection's client settings.
#[derive(Debug)]
pub(super) struct Planner {
    pub(super) value_bytes_max: usize,
    client: Client,
    /// The last command looked up; a cache, since clients repeat commands and the table is long.
    last: Option<&'static Command>,
    pub(super) transactions: Transactions,
    pub(super) subscriptions: Subscriptions,
    pub(super) redirects: Redirects,
}

/// The settings that a client chose for its connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) version: Version,
    pub(super) name: Bytes,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
    pub(super) database: usize,
    /// The request id for the next command, if it is a write.
    pub(super) next_id: Option<(RequestId, Attempt)>,
}

impl Planner {
    pub(super) fn new(value_bytes_max: usize) -> Self {
        let (transactions, subscriptions) = (Transactions::default(), Subscriptions::default());
        Self {
            value_bytes_max,
            client: Client::default(),
            last: None,
            transactions,
            subscriptions,
            redirects: Redirects::default(),
        }
    }

    pub(super) fn version(&self) -> Version {
        self.client.version
    }

    pub(super) fn refuse(&self, fault: Fault) -> Call {
        self.immediate(Body::Refusal(Box::new(fault)))
    }

    pub(super) fn plan(
        &mut self,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Call {
        let id = self.client.next_id.take();
        let planned = self.try_plan(arguments, session, (now, id));
        if planned.is_err() {
            self.transactions.on_refusal();
        }
        let mut call = match planned {
            Ok(mut call) => {
                if let Some((id, attempt)) = id {
                    call.name(id, attempt);
                }
                call
            }
            Err(Refusal::Fault(fault)) => self.refuse(fault),
            Err(Refusal::Text(text)) => self.immediate(Body::Error(text)),
        };
        call.command = CommandId::of_resp(self.last);
        call.slot = redirect::first_slot(call.requests());
        call
    }

    fn try_plan(
        &mut self,
        arguments: Arguments<'_>,
        session: &mut Session,
        (now, id): (Mono, Option<(RequestId, Attempt)>),
    ) -> Result<Call, Refusal> {
        let found = self.find(arguments.at(0));
        guard(found, &session.access)?;
        let Some(command) = found else {
            let name = arguments.shown(0, SHOWN_BYTES_MAX);
            return Err(Refusal::Text(format!(
                "ERR unknown command '{name}': neither Redis nor Peerage has it"
            )));
        };
        let verb = verb_of(command, session)?;
        if !command.takes(arguments.len()) {
            return Err(wrong_number(command.name));
        }
        self.redirects.knows_slots |= matches!(verb, Verb::Cluster | Verb::NoRedirect);
        self.subscriptions.check(command, self.client.version)?;
        if self.transactions.queues(command) {
            self.transactions.queue(command, arguments)?;
            return Ok(self.immediate(Body::Simple("QUEUED")));
        }
        if command.name == "multi" {
            return Ok(self.multi(session, id));
        }
        self.by_verb((command, verb), arguments, session, now)
    }

    fn by_verb(
        &mut self,
        (command, verb): (&'static Command, Verb),
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        match verb {
            Verb::Get => self.get(arguments, session),
            Verb::Getdel => self.getdel(arguments, session),
            Verb::Set => self.set(arguments, session, now),
            Verb::ByName => self.by_name(command, arguments, session, now),
            Verb::Setex
            | Verb::Psetex
            | Verb::Getex
            | Verb::Expire
            | Verb::Pexpire
            | Verb::Expireat
            | Verb::Pexpireat
            | Verb::Persist
            | Verb::Ttl
            | Verb::Pttl
            | Verb::Expiretime
            | Verb::Pexpiretime => self.about_expiry(verb, arguments, session, now),
            Verb::Del => self.del(arguments, session),
            Verb::Exists => self.exists(arguments, session),
            Verb::Mget => self.mget(arguments, session),
            Verb::Mset => self.mset(command, arguments, session),
            Verb::Strlen => self.read(arguments, session, Body::Length),
            Verb::Type => self.read(arguments, session, Body::Kind),
            Verb::Dbsize => {
                let op = Op::Count { bucket: arguments.bucket };
                Ok(self.one(request(op, session), Body::Size))
            }
            Verb::Scan => self.scan(arguments, session),
            Verb::Keys => self.keys(arguments, session),
            Verb::Cluster => self.cluster(command, arguments, session),
            Verb::KvGet => self.asking(own::get(arguments, session)?),
            Verb::KvPut => self.asking(own::put(arguments, self.value_bytes_max, session, now)?),
            Verb::KvDel => self.asking(own::delete(arguments, session)?),
            Verb::KvExplain => self.asking(own::explain(arguments, session)?),
            Verb::KvSearch => self.asking(search::plan(arguments, session)?),
            Verb::KvVerify => self.asking(own::verify(arguments, session)?),
            Verb::KvConflicts => self.asking(own::conflicts(arguments, session)?),
            Verb::KvOutcome => self.asking(own::outcome(arguments, session)?),
            Verb::KvConsistency => Ok(self.immediate(own::consistency(arguments, session)?)),
            Verb::KvSession => Ok(self.immediate(own::session(arguments, session)?)),
            Verb::KvBucket => Ok(self.immediate(own::bucket(arguments, session)?)),
            Verb::Time
            | Verb::NoRedirect
            | Verb::Ping
            | Verb::Echo
            | Verb::Quit
            | Verb::Select
            | Verb::Reset
            | Verb::Hello
            | Verb::Auth
            | Verb::Client
            | Verb::Command
            | Verb::Info
            | Verb::Config
            | Verb::KvId => self.about_connection(command, verb, arguments, session),
        }
    }

    fn find(&mut self, name: &[u8]) -> Option<&'static Command> {
        let is_last = |last: &&Command| name.eq_ignore_ascii_case(last.name.as_bytes());
        self.last = self.last.filter(is_last).or_else(|| commands::find(name));
        self.last
    }

    fn get(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let key = arguments.key(1)?;
        let token = key.token;
        Ok(self.one(plain(Op::Get { key }, session), Body::Value { token }))
    }

    fn by_name(
        &mut self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        let body = match command.name {
            name @ ("append" | "decr" | "decrby" | "getset" | "incr" | "incrby" | "incrbyfloat"
            | "setnx") => {
                return self.asking(conditional::plan(
                    name,
                    arguments,
                    self.value_bytes_max,
                    session,
                )?);
            }
            "exec" => return self.exec(session),
            "discard" => return self.discard(),
            "watch" => return self.watch(arguments, session),
            "unwatch" => return Ok(self.unwatch()),
            "publish" => return self.publish(arguments, session),
            "pubsub" => return self.pubsub(command, arguments, session),
            "script" => return self.script(command, arguments, session),
            "flushdb" => return self.flush(arguments, vec![arguments.bucket], session),
            "flushall" => return self.flush(arguments, databases().to_vec(), session),
            "randomkey" => {
                let start = Token(fold(now.0, 0)).block();
                let walk = walk(whole_bucket(arguments.bucket, start), Some(1), session);
                return Ok(Call::walk(walk.wrapping(), self.answer(Body::AnyKey)));
            }
            name @ ("subscribe" | "psubscribe") => self.subscriptions.subscribe(name, arguments)?,
            name @ ("unsubscribe" | "punsubscribe") => {
                self.subscriptions.unsubscribe(name, arguments)?
            }
            "function" => match describe::subcommand(command, arguments)? {
                "flush" => check_flush_mode(arguments, 2).map(|()| Body::Done)?,
                "list" => Body::Bulks(Vec::new()),
                _ => Body::Help(command),
            },
            _ => return self.single(command, arguments, session),
        };
        Ok(self.immediate(body))
    }

    fn flush(
        &self,
        arguments: Arguments<'_>,
        buckets: Vec<BucketId>,
        session: &mut Session,
    ) -> Result<Call, Refusal> {
        check_flush_mode(arguments, 1)?;
        session.forget_reads();
        let template =
            plain(Op::Delete { key: Key::plain(""), context: WriteContext::Known }, session);
        let flush = Flush::new(Request { session: None, ..template }, buckets);
        Ok(Call::flush(flush, self.answer(Body::Flushed)))
    }

    /// `SELECT 0` keeps a bucket that `KV.BUCKET` chose, because clients send it unasked.
    fn select(&mut self, arguments: Arguments<'_>, session: &mut Session) -> Result<Body, Refusal> {
        let database = usize::try_from(arguments.integer(1)?).unwrap_or(usize::MAX);
        let bucket = databases().get(database).ok_or_else(|| error("DB index is out of range"))?;
        if database != 0 || databases().contains(&session.bucket) {
            session.bucket = *bucket;
        }
        self.client.database = database;
        Ok(Body::Done)
    }

    fn getdel(&self, arguments: Arguments<'_>, session: &mut Session) -> Result<Call, Refusal> {
        let (key, context) = (arguments.key(1)?, WriteContext::Known);
        Ok(self.showing(Op::Delete { key, context }, session))
    }

    fn getex(&self, arguments: Arguments<'_>, session: &mut Session) -> Result<Call, Refusal> {
        match ExpiryOption::in_getex(arguments)?.of_getex(arguments) {
            Ok(None) => self.get(arguments, session),
            Ok(Some((expiry, only_if))) => {
                let key = arguments.key(1)?;
                Ok(self.showing(Op::Expire { key, expiry, only_if }, session))
            }
            // Redis looks at the number only after it has found the key.
            Err(Refusal::Text(text)) => self.read(arguments, session, Body::ErrorIfPresent(text)),
            Err(refusal @ Refusal::Fault(_)) => Err(refusal),
        }
    }

    fn set(
        &self,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        let SetOptions { condition, expiry, previous } = SetOptions::parse(arguments)?;
        if let Some(condition) = condition {
            let how = (condition, expiry, previous);
            return self.asking(conditional::set(arguments, how, self.value_bytes_max, session)?);
        }
        if previous {
            let key = arguments.key(1)?;
            let value = check::value(arguments.bytes(2), self.value_bytes_max)?;
            // The client is shown the replaced value, so the write may replace all siblings.
            let context = WriteContext::Known;
            return Ok(self.showing(Op::Put { key, value, context, expiry }, session));
        }
        self.put(arguments, 2, expiry, session, now)
    }

    /// Writes the value in argument `index`.
    fn put(
        &self,
        arguments: Arguments<'_>,
        index: usize,
        expiry: Expiry,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        let key = arguments.key(1)?;
        let value = check::value(arguments.bytes(index), self.value_bytes_max)?;
        let context = session.take_context(&key, now);
        Ok(self.one(plain(Op::Put { key, value, context, expiry }, session), Body::Done))
    }

    fn about_expiry(
        &self,
        verb: Verb,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        if let Some(moment) = Moment::of(arguments) {
            return self.read(arguments, session, Body::Moment(moment));
        }
        if matches!(verb, Verb::Setex | Verb::Psetex) {
            let expiry = options::of_setex(arguments)?;
            return self.put(arguments, 3, expiry, session, now);
        }
        if verb == Verb::Getex {
            return self.getex(arguments, session);
        }
        let (expiry, only_if) = options::of_expire(arguments)?;
        let op = Op::Expire { key: arguments.key(1)?, expiry, only_if };
        check::note_written(session, &op);
        Ok(self.one(request(op, session), Body::Changed))
    }

    /// A write that returns the value it replaced, or the value whose expiry it changes.
    fn showing(&self, op: Op, session: &mut Session) -> Call {
        check::note_written(session, &op);
        let request = Request { previous: true, ..plain(op, session) };
        self.one(request, Body::Previous)
    }

    fn del(&self, arguments: Arguments<'_>, session: &mut Session) -> Result<Call, Refusal> {
        let mut keys = arguments.keys_from(1)?;
        if keys.len() > 1 {
            // The deletes run concurrently, so a key that is named twice could be counted twice.
            let mut named = BTreeSet::new();
            keys.retain(|key| named.insert(key.clone()));
        }
        let delete = |key| plain(Op::Delete { key, context: WriteContext::Known }, session);
        let requests: Vec<Request> = keys.into_iter().map(delete).collect();
        for request in &requests {
            check::note_written(session, &request.op);
        }
        Ok(Call::many(requests, self.answer(Body::Deleted)))
    }

    fn exists(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let keys = arguments.keys_from(1)?;
        let requests = keys.into_iter().map(|key| plain(Op::Get { key }, session)).collect();
        Ok(Call::many(requests, self.answer(Body::Existing)))
    }

    fn mget(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let keys = arguments.keys_from(1)?;
        let get = |key: &Key| plain(Op::Get { key: key.clone() }, session);
        let requests = keys.iter().map(get).collect();
        Ok(Call::many(requests, self.answer(Body::Values { keys })))
    }

    fn mset(
        &self,
        command: &Command,
        arguments: Arguments<'_>,
        session: &mut Session,
    ) -> Result<Call, Refusal> {
        if arguments.len().is_multiple_of(2) {
            return Err(wrong_number(command.name));
        }
        let mut items = Vec::with_capacity(arguments.len() / 2);
        let mut words = arguments.bytes_from(1);
        while let (Some(key), Some(value)) = (words.next(), words.next()) {
            let value = check::value(value, self.value_bytes_max)?;
            items.push(Item::new(check::key(arguments.bucket, key)?, value));
        }
        let op = check::batch(items, BatchKind::Any, Doubles::LastCounts)?;
        check::note_written(session, &op);
        Ok(self.one(request(op, session), Body::Done))
    }

    fn read(
        &self,
        arguments: Arguments<'_>,
        session: &Session,
        body: Body,
    ) -> Result<Call, Refusal> {
        let key = arguments.key(1)?;
        Ok(self.one(plain(Op::Get { key }, session), body))
    }

    fn scan(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let cursor = check::place(arguments.cursor(1).ok_or_else(bad_cursor)?)?;
        let mut scan = Scan { limit: SCAN_COUNT_DEFAULT, ..whole_bucket(arguments.bucket, cursor) };
        let (mut kind, mut pattern) = (None, None);
        for index in (2..arguments.len()).step_by(2) {
            if index + 1 == arguments.len() {
                return Err(syntax_error());
            }
            if arguments.is(index, "match") {
                scan.pattern = check::filter(arguments.bytes(index + 1))?;
                pattern = Some(arguments.at(index + 1));
            } else if arguments.is(index, "count") {
                let count: i64 = arguments.number(index + 1).ok_or_else(not_an_integer)?;
                if count < 1 {
                    return Err(syntax_error());
                }
                let most = u32::try_from(PAGE_KEYS_MAX).expect("a page is bounded");
                scan.limit = u32::try_from(count).unwrap_or(most).min(most);
            } else if arguments.is(index, "type") {
                kind = Some(Kind::from_name(&arguments.shown(index + 1, SHOWN_BYTES_MAX)));
            } else {
                return Err(syntax_error());
            }
        }
        let body = match kind {
            None => Body::Page,
            Some(Some(kind)) => Body::PageOfKind(kind),
            // No key has such a type.
            Some(None) => return Ok(self.immediate(Body::EmptyPage)),
        };
        // The type comes with the value.
        scan.values = kind.is_some();
        Ok(self.one(request(Op::Scan(scan), session), body).matching(pattern))
    }

    fn keys(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let pattern = check::filter(arguments.bytes(1))?;
        let scan = Scan { pattern, ..whole_bucket(arguments.bucket, Token(0)) };
        let walk = walk(scan, Some(usize::MAX), session);
        Ok(Call::walk(walk, self.answer(Body::Keys)).matching(Some(arguments.at(1))))
    }

    fn cluster(
        &self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let (slot, wanted) = match cluster::ask(command, arguments)? {
            cluster::Asked::Known(body) => return Ok(self.immediate(body)),
            cluster::Asked::CountKeys(slot) => (slot, None),
            cluster::Asked::Keys(_, 0) => return Ok(self.immediate(Body::Bulks(Vec::new()))),
            cluster::Asked::Keys(slot, count) => (slot, Some(count.min(KEYS_LIMIT_DEFAULT))),
        };
        let (first, last) = Token::of_slot(slot);
        let walk = walk(whole_bucket(arguments.bucket, first), wanted, session).up_to(last);
        let body = wanted.map_or(Body::Counted, |count| Body::Some { count });
        Ok(Call::walk(walk, self.answer(body)))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "`by_verb` lists the verbs that come here")]
    fn about_connection(
        &mut self,
        command: &'static Command,
        verb: Verb,
        arguments: Arguments<'_>,
        session: &mut Session,
    ) -> Result<Call, Refusal> {
        let body = match verb {
            Verb::Time => Body::Time,
            Verb::NoRedirect => Body::Done,
            Verb::Ping if arguments.len() > 2 => return Err(wrong_number(command.name)),
            Verb::Ping if self.subscriptions.restricts(self.client.version) => {
                Body::Bulks(vec![Bytes::from_static(b"pong"), arguments.bytes(1)])
            }
            Verb::Ping => Body::Pong((arguments.len() > 1).then(|| arguments.bytes(1))),
            Verb::Echo => Body::Bulk(arguments.bytes(1)),
            Verb::Quit => return Ok(self.immediate(Body::Done).closing()),
            Verb::Select => self.select(arguments, session)?,
            Verb::Reset => {
                self.client = Client::default();
                self.transactions = Transactions::default();
                self.subscriptions.reset();
                session.reset();
                Body::Reset
            }
            Verb::Hello => node::hello(&mut self.client, &mut session.access, arguments)?,
            Verb::Auth => node::auth(&mut session.access, arguments)?,
            Verb::Client => node::client(&mut self.client, command, arguments)?,
            Verb::Command => describe::command(command, arguments)?,
            Verb::Info => return Ok(self.info(arguments, session)),
            Verb::Config => node::config(command, arguments)?,
            Verb::KvId => {
                self.client.next_id = Some((request_id(arguments, 1)?, attempt(arguments)?));
                Body::Done
            }
            _ => unreachable!("commands about keys are planned elsewhere"),
        };
        Ok(self.immediate(body))
    }

    pub(super) fn immediate(&self, body: Body) -> Call {
        Call::immediate(self.answer(body))
    }

    pub(super) fn one(&self, request: Request, body: Body) -> Call {
        Call::one(request, self.answer(body))
    }

    #[expect(clippy::unnecessary_wraps, reason = "it ends the arms of a match over commands")]
    fn asking(&self, (request, body): (Request, Body)) -> Result<Call, Refusal> {
        Ok(self.one(request, body))
    }

    pub(super) fn answer(&self, body: Body) -> call::Answer {
        call::Answer::Resp(Answer { version: self.client.version, body })
    }
}

/// The command's verb, if the command is served and the connection's session is within its limit.
fn verb_of(command: &Command, session: &Session) -> Result<Verb, Refusal> {
    let verb = match command.verdict {
        Verdict::Served(verb) => verb,
        Verdict::Later(why) | Verdict::Never(why) => {
            return Err(not_supported(&command.name.to_ascii_uppercase(), why).into());
        }
    };
    match &session.witnessed {
        Some(witnessed) if command.group != Group::Connection => check::in_bounds(witnessed)?,
        Some(_) | None => {}
    }
    Ok(verb)
}

/// An argument as the id of a request.
pub(super) fn request_id(arguments: Arguments<'_>, index: usize) -> Result<RequestId, Refusal> {
    let text = std::str::from_utf8(arguments.at(index)).unwrap_or_default();
    RequestId::from_text(text).ok_or_else(|| {
        let text = "the request id must be 32 hexadecimal digits, not all zero".to_string();
        Refusal::Fault(Fault::BadRequest { text })
    })
}

/// Parses whether `KV.ID` declares a first attempt or a possible retry.
fn attempt(arguments: Arguments<'_>) -> Result<Attempt, Refusal> {
    match arguments.len() {
        2 => Ok(Attempt::Again),
        3 if arguments.is(2, "first") => Ok(Attempt::First),
        _ => Err(syntax_error()),
    }
}

/// Refuses commands that the client's role does not allow. Four commands need no authentication.
fn guard(command: Option<&Command>, access: &Access) -> Result<(), Refusal> {
    let needed = match command.map(|command| (command.verdict, command.group)) {
        Some((Verdict::Served(Verb::Auth | Verb::Hello | Verb::Quit | Verb::Reset), _)) => {
            return Ok(());
        }
        Some(_) if command.is_some_and(Command::is_for_admins) => Role::Admin,
        // KV.OUTCOME needs the write role: querying a write that is not yet applied blocks it for
        // good.
        Some((Verdict::Served(Verb::KvOutcome), _) | (_, Group::Write | Group::Removal)) => {
            Role::Write
        }
        Some((_, Group::Read | Group::Connection | Group::Node | Group::Refused)) | None => {
            Role::Read
        }
    };
    access.require(needed).map_err(|denial| Fault::from(denial).into())
}

/// A scan of all keys of a bucket from `cursor` on.
fn whole_bucket(bucket: BucketId, cursor: Token) -> Scan {
    Scan { bucket, cursor, limit: 1, prefix: Bytes::new(), pattern: Bytes::new(), values: false }
}

fn walk(scan: Scan, wanted: Option<usize>, session: &Session) -> Walk {
    Walk::new(request(Op::Count { bucket: scan.bucket }, session), scan, wanted)
}

pub(super) fn request(op: Op, session: &Session) -> Request {
    let witnessed = session.part(op.key());
    // Modified in place, because a request is too large to copy at every step.
    let mut request = Request::new(op);
    request.session = witnessed;
    request.by_policy = session.level.is_none();
    request.level = session.level.unwrap_or_default();
    request
}

/// Builds the request for a standard Redis command, whose reply has no context.
pub(super) fn plain(op: Op, session: &Session) -> Request {
    let mut request = request(op, session);
    request.context = false;
    request
}

pub(super) fn not_supported(what: &str, instead: &str) -> Fault {
    Fault::NotSupported { what: what.to_string(), instead: instead.to_string() }
}
