//! The RESP command planner: turns one command into a call.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::answer::{Answer, Body};
use super::arguments::Arguments;
use super::commands::{self, Command, Group, Verb, Verdict};
use super::conditional::{self, SetCondition};
use super::expiry::{self, ExpiryOption, Moment};
use super::transaction::RefusedTransaction;
use super::{Version, cluster, describe, node, own, search};
use crate::api::{
    Access, Attempt, BatchKind, Expiry, Fault, Item, Op, Request, RequestId, Role, Scan, Session,
    WriteContext,
};
use crate::hash::{Key, Token};
use crate::limits::{KEYS_LIMIT_DEFAULT, PAGE_KEYS_MAX};
use crate::time::Mono;
use crate::wire::call::{self, Call, Walk};
use crate::wire::check::{self, Doubles};
use crate::wire::stats::CommandId;

/// Longest part of an argument that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;
/// The default COUNT of SCAN.
const SCAN_COUNT_DEFAULT: u32 = 10;

/// Turns commands into calls, and holds the connection's client settings.
#[derive(Debug)]
pub(super) struct Planner {
    value_bytes_max: usize,
    client: Client,
    /// The last command looked up; a cache, since clients repeat commands and the table is long.
    last: Option<&'static Command>,
    transaction: RefusedTransaction,
}

/// The settings that a client chose for its connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) version: Version,
    pub(super) name: Bytes,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
    /// The request id for the next command, if it is a write.
    pub(super) next_id: Option<(RequestId, Attempt)>,
}

/// Why a command is answered with an error.
pub(super) enum Refusal {
    Fault(Fault),
    /// The whole error line, its first word being the kind of error.
    Text(String),
}

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Planner {
    pub(super) fn new(value_bytes_max: usize) -> Self {
        let transaction = RefusedTransaction::default();
        Self { value_bytes_max, client: Client::default(), last: None, transaction }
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
        let mut call = match self.try_plan(arguments, session, now) {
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
        call
    }

    fn try_plan(
        &mut self,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        let found = self.find(arguments.at(0));
        guard(found, &session.access)?;
        if let Some(body) = self.transaction.intercept(found) {
            return Ok(self.immediate(body));
        }
        let Some(command) = found else {
            let name = arguments.shown(0, SHOWN_BYTES_MAX);
            return Err(Refusal::Text(format!(
                "ERR unknown command '{name}': neither Redis nor Peerage has it"
            )));
        };
        let verb = verb_of(command, session)?;
        match verb {
            _ if !command.takes(arguments.len()) => Err(wrong_number(command.name)),
            Verb::Get => self.get(arguments, session),
            Verb::Getdel => self.getdel(arguments, session),
            Verb::Set => self.set(arguments, session, now),
            Verb::Conditional => self.conditional(command.name, arguments, session),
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

    fn conditional(
        &self,
        name: &str,
        arguments: Arguments<'_>,
        session: &mut Session,
    ) -> Result<Call, Refusal> {
        self.asking(conditional::plan(name, arguments, self.value_bytes_max, session)?)
    }

    fn getdel(&self, arguments: Arguments<'_>, session: &mut Session) -> Result<Call, Refusal> {
        let (key, context) = (arguments.key(1)?, WriteContext::Known);
        Ok(self.showing(Op::Delete { key, context }, session))
    }

    fn getex(&self, arguments: Arguments<'_>, session: &mut Session) -> Result<Call, Refusal> {
        let mut option = ExpiryOption::default();
        let mut index = 2;
        while index < arguments.len() {
            index += option.take(arguments, index, "persist")?.ok_or_else(syntax_error)?;
        }
        match option.of_getex(arguments) {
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
        let (mut option, mut previous) = (ExpiryOption::default(), false);
        let (mut condition, mut index) = (SetCondition::default(), 3);
        while index < arguments.len() {
            if arguments.is(index, "get") {
                previous = true;
                index += 1;
                continue;
            }
            index += match option.take(arguments, index, "keepttl")? {
                Some(words) => words,
                None if condition.take(arguments, index)? => 1,
                None => return Err(syntax_error()),
            };
        }
        let expiry = option.of_set(arguments)?;
        if let Some(condition) = condition.0 {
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
        if let Some(moment) = Moment::of(verb) {
            return self.read(arguments, session, Body::Moment(moment));
        }
        if matches!(verb, Verb::Setex | Verb::Psetex) {
            let expiry = expiry::of_setex(verb, arguments)?;
            return self.put(arguments, 3, expiry, session, now);
        }
        if verb == Verb::Getex {
            return self.getex(arguments, session);
        }
        let (expiry, only_if) = expiry::of_expire(verb, arguments)?;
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
        let mut scan = Scan {
            bucket: arguments.bucket,
            cursor,
            limit: SCAN_COUNT_DEFAULT,
            prefix: Bytes::new(),
            pattern: Bytes::new(),
            values: false,
        };
        let (mut only_strings, mut pattern) = (true, None);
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
                only_strings = arguments.is(index + 1, "string");
            } else {
                return Err(syntax_error());
            }
        }
        if !only_strings {
            // Every value is a string, so a scan for another type is empty.
            return Ok(self.immediate(Body::EmptyPage));
        }
        Ok(self.one(request(Op::Scan(scan), session), Body::Page).matching(pattern))
    }

    fn keys(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let pattern = check::filter(arguments.bytes(1))?;
        let scan = Scan {
            bucket: arguments.bucket,
            cursor: Token(0),
            limit: 1,
            prefix: Bytes::new(),
            pattern,
            values: false,
        };
        let template = request(Op::Count { bucket: scan.bucket }, session);
        let walk = Walk::new(template, scan, Some(KEYS_LIMIT_DEFAULT));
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
        let scan = Scan {
            bucket: arguments.bucket,
            cursor: first,
            limit: 1,
            prefix: Bytes::new(),
            pattern: Bytes::new(),
            values: false,
        };
        let template = request(Op::Count { bucket: scan.bucket }, session);
        let walk = Walk::new(template, scan, wanted).up_to(last);
        let body = wanted.map_or(Body::Counted, |count| Body::Some { count });
        Ok(Call::walk(walk, self.answer(body)))
    }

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
            Verb::Ping => Body::Pong((arguments.len() > 1).then(|| arguments.bytes(1))),
            Verb::Echo => Body::Bulk(arguments.bytes(1)),
            Verb::Quit => return Ok(self.immediate(Body::Done).closing()),
            Verb::Select if arguments.number(1) == Some(0_i64) => Body::Done,
            Verb::Select if arguments.number::<i64>(1).is_none() => return Err(not_an_integer()),
            Verb::Select => {
                let why = "there is only database 0; use KV.BUCKET to select another namespace";
                return Err(not_supported("SELECT of another database", why).into());
            }
            Verb::Reset => {
                self.client = Client::default();
                session.reset();
                Body::Simple("RESET")
            }
            Verb::Hello => node::hello(&mut self.client, &mut session.access, arguments)?,
            Verb::Auth => node::auth(&mut session.access, arguments)?,
            Verb::Client => node::client(&mut self.client, command, arguments)?,
            Verb::Command => describe::command(command, arguments)?,
            Verb::Info => Body::Info(arguments.bytes_from(1).collect()),
            Verb::Config => node::config(command, arguments)?,
            Verb::KvId => {
                self.client.next_id = Some((request_id(arguments, 1)?, attempt(arguments)?));
                Body::Done
            }
            Verb::Get
            | Verb::Getdel
            | Verb::Set
            | Verb::Del
            | Verb::Exists
            | Verb::Mget
            | Verb::Mset
            | Verb::Strlen
            | Verb::Type
            | Verb::Dbsize
            | Verb::Scan
            | Verb::Keys
            | Verb::Cluster
            | Verb::KvGet
            | Verb::KvPut
            | Verb::KvDel
            | Verb::KvConsistency
            | Verb::KvSession
            | Verb::KvBucket
            | Verb::KvExplain
            | Verb::KvVerify
            | Verb::KvSearch
            | Verb::KvConflicts
            | Verb::KvOutcome
            | Verb::Expire
            | Verb::Pexpire
            | Verb::Expireat
            | Verb::Pexpireat
            | Verb::Persist
            | Verb::Ttl
            | Verb::Pttl
            | Verb::Expiretime
            | Verb::Pexpiretime
            | Verb::Getex
            | Verb::Setex
            | Verb::Psetex
            | Verb::Conditional => {
                unreachable!("commands about keys are planned elsewhere")
            }
        };
        Ok(self.immediate(body))
    }

    fn immediate(&self, body: Body) -> Call {
        Call::immediate(self.answer(body))
    }

    fn one(&self, request: Request, body: Body) -> Call {
        Call::one(request, self.answer(body))
    }

    #[expect(clippy::unnecessary_wraps, reason = "it ends the arms of a match over commands")]
    fn asking(&self, (request, body): (Request, Body)) -> Result<Call, Refusal> {
        Ok(self.one(request, body))
    }

    fn answer(&self, body: Body) -> call::Answer {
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
fn plain(op: Op, session: &Session) -> Request {
    let mut request = request(op, session);
    request.context = false;
    request
}

pub(super) fn not_supported(what: &str, instead: &str) -> Fault {
    Fault::NotSupported { what: what.to_string(), instead: instead.to_string() }
}

pub(super) fn wrong_number(name: &str) -> Refusal {
    Refusal::Text(format!("ERR wrong number of arguments for '{name}' command"))
}

pub(super) fn syntax_error() -> Refusal {
    Refusal::Text("ERR syntax error".to_string())
}

pub(super) fn bad_cursor() -> Refusal {
    let text = "ERR invalid cursor: use 0 or the cursor returned by the previous page";
    Refusal::Text(text.to_string())
}

pub(super) fn not_an_integer() -> Refusal {
    Refusal::Text("ERR value is not an integer or out of range".to_string())
}
