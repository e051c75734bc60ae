//! CLIENT LIST, INFO, KILL and UNBLOCK: the commands about the connections of a node.
//!
//! A command becomes a [`ClientQuery`], which the shell runs on the connections of all its threads.
//! Nothing is decoded behind it until it is answered. Without the admin role it reaches only the
//! connections that use the caller's token.
//!
//! A line has the fields of Redis 7.0 except `rbs` and `rbp`, and also `lib-name` and `lib-ver`.
//! `user` is the name of the token; `KILL USER` with an unknown name closes nothing. The flags are
//! `N`, `P`, `x`, `b`, `O`, `t`, `R` and `B`. If a client is unblocked while it is already taking
//! an element, it gets that element.

use core::net::SocketAddr;
use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

use crate::api::{Access, Fault, Role};
use crate::ordering::OrderBy;
use crate::redis::{Arguments, Refusal, error, syntax_error};
use crate::wire::check;
use crate::wire::resp::Version;
use crate::wire::resp::answer::Body;
use crate::wire::resp::plan::{Client, SHOWN_BYTES_MAX};
use crate::wire::resp::writer::Writer;

/// What is to be done to which connections.
#[derive(Clone, Debug)]
pub struct ClientQuery {
    pub action: ClientAction,
    /// A connection must meet all of them.
    filters: Vec<Filter>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAction {
    List,
    Find,
    Kill,
    Unblock { with_error: bool },
}

#[derive(Clone, Debug)]
enum Filter {
    Ids(BTreeSet<u64>),
    Addr(Bytes),
    LocalAddr(Bytes),
    User(Bytes),
    Type(Type),
    /// The least age in seconds.
    Age(u64),
    /// The digest of a token.
    Token([u8; 32]),
    Caller,
    NotCaller,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Type {
    Normal,
    Subscriber,
    /// Replication does not use client connections, so there are none of these.
    Replication,
}

/// One connection, as CLIENT LIST shows it. The codec, the client's state machine and its socket
/// each fill in what they know.
#[derive(Debug, Default)]
pub struct ClientInfo {
    pub id: u64,
    /// The client's address and the node's.
    pub addrs: Option<(SocketAddr, SocketAddr)>,
    pub fd: i32,
    pub(crate) age_s: u64,
    pub(crate) idle_s: u64,
    pub is_blocked: bool,
    /// Bytes that are received and not decoded, and the room behind them.
    pub input_bytes: usize,
    pub input_free_bytes: usize,
    /// Bytes of replies that are not sent yet.
    pub output_bytes: usize,
    pub total_bytes: usize,
    pub reads: bool,
    /// The last command, and its subcommand.
    pub command: Option<(&'static str, Option<&'static str>)>,
    /// The name and the digest of its token.
    pub(in crate::wire) token: Option<(String, [u8; 32])>,
    pub(in crate::wire::resp) settings: Client,
    pub(in crate::wire::resp) channels: usize,
    pub(in crate::wire::resp) patterns: usize,
    pub(in crate::wire::resp) shard_channels: usize,
    /// The commands since MULTI, and their bytes.
    pub(in crate::wire::resp) queued: Option<(usize, usize)>,
    /// The flags of its modes, and where its invalidations go.
    pub(in crate::wire::resp) modes: String,
    pub(in crate::wire::resp) redirect: Option<i64>,
}

/// What a query has found or done.
#[derive(Debug, Default)]
pub struct ClientsFound {
    /// The id and the line of each listed connection.
    pub lines: Vec<(u64, String)>,
    /// The connections that were closed or unblocked.
    pub count: usize,
    pub address: Option<ClientAddress>,
}

/// Where the shell keeps a connection.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress {
    pub id: u64,
    pub shard: u16,
    pub slot: u32,
}

/// A command on connections, from its query to its answer.
#[derive(Debug)]
pub struct ClientsCall {
    query: Option<ClientQuery>,
    action: ClientAction,
    /// Whether it is `CLIENT KILL addr`, which fails if nobody has that address.
    needs_match: bool,
    found: Option<ClientsFound>,
}

/// Parses one of the subcommands `list`, `info`, `kill` and `unblock`.
pub(in crate::wire::resp) fn plan(
    name: &str,
    arguments: Arguments<'_>,
    access: &Access,
) -> Result<Body, Refusal> {
    if matches!(name, "kill" | "unblock") {
        access.require(Role::Write).map_err(Fault::from)?;
    }
    let needs_match = name == "kill" && arguments.len() == 3;
    let (action, mut filters) = match name {
        "list" => (ClientAction::List, list_filters(arguments)?),
        "kill" if needs_match => (ClientAction::Kill, vec![Filter::Addr(arguments.bytes(2))]),
        "kill" => (ClientAction::Kill, kill_filters(arguments)?),
        "unblock" => unblock(arguments)?,
        _ => (ClientAction::List, vec![Filter::Caller]),
    };
    filters.extend(own_token(access));
    let query = Some(ClientQuery { action, filters });
    Ok(Body::Clients(Box::new(ClientsCall { query, action, needs_match, found: None })))
}

/// The filter for a caller that may reach only the connections with its token.
fn own_token(access: &Access) -> Option<Filter> {
    let grant = access.grant().filter(|it| it.role < Role::Admin || access.scope().is_some())?;
    Some(Filter::Token(grant.digest))
}

fn list_filters(arguments: Arguments<'_>) -> Result<Vec<Filter>, Refusal> {
    match arguments.len() {
        2 => Ok(Vec::new()),
        4 if arguments.is(2, "type") => Ok(vec![Filter::Type(client_type(arguments, 3)?)]),
        4.. if arguments.is(2, "id") => {
            let ids = (3..arguments.len()).map(|index| arguments.number(index).map(client_id));
            let ids = ids.collect::<Option<_>>().ok_or_else(|| error("Invalid client ID"))?;
            Ok(vec![Filter::Ids(ids)])
        }
        _ => Err(syntax_error()),
    }
}

/// A filter that is given twice counts with its last value.
fn kill_filters(arguments: Arguments<'_>) -> Result<Vec<Filter>, Refusal> {
    let (mut id, mut addr, mut local_addr, mut user, mut kind) = (None, None, None, None, None);
    let (mut age, mut skip_caller) = (None, Some(Filter::NotCaller));
    for index in (2..arguments.len()).step_by(2) {
        let (is, value) = (|word| arguments.is(index, word), index + 1);
        if value == arguments.len() {
            return Err(syntax_error());
        } else if is("id") {
            let number = arguments.number::<u64>(value).filter(|&number| number > 0);
            let number = number.ok_or_else(|| error("client-id should be greater than 0"))?;
            id = Some(Filter::Ids([number].into()));
        } else if is("addr") {
            addr = Some(Filter::Addr(arguments.bytes(value)));
        } else if is("laddr") {
            local_addr = Some(Filter::LocalAddr(arguments.bytes(value)));
        } else if is("user") {
            user = Some(Filter::User(arguments.bytes(value)));
        } else if is("type") {
            kind = Some(Filter::Type(client_type(arguments, value)?));
        } else if is("maxage") {
            let seconds = arguments.number::<i64>(value);
            let seconds =
                seconds.ok_or_else(|| error("maxage is not an integer or out of range"))?;
            let seconds = u64::try_from(seconds).ok().filter(|&seconds| seconds > 0);
            age =
                Some(Filter::Age(seconds.ok_or_else(|| error("maxage should be greater than 0"))?));
        } else if is("skipme") && (arguments.is(value, "yes") || arguments.is(value, "no")) {
            skip_caller = arguments.is(value, "yes").then_some(Filter::NotCaller);
        } else {
            return Err(syntax_error());
        }
    }
    Ok([id, addr, local_addr, user, kind, age, skip_caller].into_iter().flatten().collect())
}

fn unblock(arguments: Arguments<'_>) -> Result<(ClientAction, Vec<Filter>), Refusal> {
    let with_error = arguments.is(3, "error");
    if arguments.len() > 4 {
        return Err(syntax_error());
    } else if arguments.len() == 4 && !with_error && !arguments.is(3, "timeout") {
        return Err(error("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
    }
    let ids = [client_id(arguments.integer(2)?)].into();
    Ok((ClientAction::Unblock { with_error }, vec![Filter::Ids(ids)]))
}

/// Ids start at 1, so a negative number names no connection.
fn client_id(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn client_type(arguments: Arguments<'_>, index: usize) -> Result<Type, Refusal> {
    let is = |word: &str| arguments.is(index, word);
    if is("normal") {
        Ok(Type::Normal)
    } else if is("pubsub") {
        Ok(Type::Subscriber)
    } else if is("master") || is("replica") || is("slave") {
        Ok(Type::Replication)
    } else {
        Err(error(&format!("Unknown client type '{}'", arguments.shown(index, SHOWN_BYTES_MAX))))
    }
}

impl ClientQuery {
    /// The only connections that it can be about, if it names them.
    pub fn ids(&self, caller: u64) -> Option<Vec<u64>> {
        self.filters.iter().find_map(|filter| {
            if let Filter::Ids(ids) = filter {
                Some(ids.iter().copied().collect())
            } else {
                matches!(filter, Filter::Caller).then(|| vec![caller])
            }
        })
    }

    /// Whether it is about this connection, when the connection `caller` has sent it.
    pub fn matches(&self, client: &ClientInfo, caller: u64) -> bool {
        self.filters.iter().all(|filter| match filter {
            Filter::Ids(ids) => ids.contains(&client.id),
            Filter::Addr(addr) => client.addrs.is_some_and(|(it, _)| it.to_string() == *addr),
            Filter::LocalAddr(addr) => client.addrs.is_some_and(|(_, it)| it.to_string() == *addr),
            Filter::User(user) => client.user() == user,
            Filter::Type(kind) => client.kind() == *kind,
            Filter::Age(seconds) => client.age_s >= *seconds,
            Filter::Token(digest) => client.token.as_ref().is_some_and(|(_, it)| it == digest),
            Filter::Caller => client.id == caller,
            Filter::NotCaller => client.id != caller,
        })
    }
}

impl ClientsCall {
    /// Looks for the address of a connection.
    pub(in crate::wire::resp) fn find(id: i64, access: &Access) -> Self {
        let (action, mut filters) = (ClientAction::Find, vec![Filter::Ids([client_id(id)].into())]);
        filters.extend(own_token(access));
        Self {
            query: Some(ClientQuery { action, filters }),
            action,
            needs_match: true,
            found: None,
        }
    }

    pub(in crate::wire::resp) fn address(&self) -> Option<ClientAddress> {
        self.found.as_ref()?.address
    }

    /// The query, the first time that it is asked for.
    pub fn take_query(&mut self) -> Option<ClientQuery> {
        self.query.take()
    }

    pub fn on_found(&mut self, found: ClientsFound) {
        self.found = Some(found);
    }

    pub(in crate::wire) fn is_answered(&self) -> bool {
        self.found.is_some()
    }

    /// Runs the query in a shell that knows no other connection, and cannot close this one.
    pub(in crate::wire) fn run_alone(&mut self, caller: &ClientInfo) {
        let is_listed = |query: ClientQuery| query.matches(caller, caller.id);
        let line = self.query.take().is_some_and(is_listed).then(|| caller.to_string());
        let lines = line.map(|line| (caller.id, line)).into_iter().collect();
        self.found = Some(ClientsFound { lines, ..ClientsFound::default() });
    }

    pub(in crate::wire::resp) fn put(self, writer: &mut Writer<'_>) {
        let ClientsFound { mut lines, count, .. } = self.found.unwrap_or_default();
        if self.action == ClientAction::List {
            lines.order_by(Ord::cmp);
            writer.verbatim(&lines.into_iter().map(|(_, line)| line).collect::<String>());
        } else if !self.needs_match {
            writer.number(check::length(count));
        } else if count == 0 {
            writer.error("ERR No such client");
        } else {
            writer.simple("OK");
        }
    }
}

impl ClientInfo {
    fn user(&self) -> &str {
        self.token.as_ref().map_or("default", |(name, _)| name)
    }

    fn kind(&self) -> Type {
        if self.channels + self.patterns + self.shard_channels > 0 {
            Type::Subscriber
        } else {
            Type::Normal
        }
    }
}

/// The line of CLIENT LIST, with the fields in the order of Redis 7.0. Arguments share the input
/// buffer and replies are one buffer, so `argv-mem` and the reply list (`oll`) are always empty.
impl fmt::Display for ClientInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters = |all: &[(bool, char)]| -> String {
            all.iter().filter(|(is_set, _)| *is_set).map(|(_, letter)| letter).collect()
        };
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let Self { id, fd, age_s, idle_s, settings, channels, patterns, output_bytes, .. } = self;
        write!(f, "id={id}")?;
        if let Some((addr, local_addr)) = self.addrs {
            write!(f, " addr={addr} laddr={local_addr} fd={fd}")?;
        }
        let flags = letters(&[
            (self.kind() == Type::Subscriber, 'P'),
            (self.queued.is_some(), 'x'),
            (self.is_blocked, 'b'),
        ]) + &self.modes;
        let flags = if flags.is_empty() { "N" } else { &flags };
        write!(f, " name={} age={age_s} idle={idle_s} flags={flags}", text(&settings.name))?;
        write!(
            f,
            " db={} sub={channels} psub={patterns} ssub={}",
            settings.database, self.shard_channels
        )?;
        match self.queued {
            Some((commands, _)) => write!(f, " multi={commands}")?,
            None => write!(f, " multi=-1")?,
        }
        write!(f, " qbuf={} qbuf-free={} argv-mem=0", self.input_bytes, self.input_free_bytes)?;
        write!(f, " multi-mem={}", self.queued.map_or(0, |(_, bytes)| bytes))?;
        write!(f, " obl={output_bytes} oll=0 omem={output_bytes} tot-mem={}", self.total_bytes)?;
        write!(f, " events={}", letters(&[(self.reads, 'r'), (*output_bytes > 0, 'w')]))?;
        match self.command {
            Some((command, Some(subcommand))) => write!(f, " cmd={command}|{subcommand}")?,
            Some((command, None)) => write!(f, " cmd={command}")?,
            None => write!(f, " cmd=NULL")?,
        }
        let version = if settings.version == Version::Two { 2 } else { 3 };
        write!(f, " user={} redir={} resp={version}", self.user(), self.redirect.unwrap_or(-1))?;
        let (library, library_version) = (text(&settings.library), text(&settings.library_version));
        writeln!(f, " lib-name={library} lib-ver={library_version}")
    }
}
