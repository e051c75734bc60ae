//! Carries out the commands that have a [`Control`].

use bytes::Bytes;

use super::admin::{describe, node, slow_log};
use super::answer::Body;
use super::plan::{Client, Planner, SHOWN_BYTES_MAX, request_id};
use super::transaction::Transactions;
use super::{own, search, wait};
use crate::api::{Attempt, Session, databases};
use crate::redis::commands::{Command, Control};
use crate::redis::{Arguments, Refusal, error, syntax_error, wrong_number};
use crate::time::Mono;
use crate::wire::call::Call;

impl Planner {
    pub(super) fn control(
        &mut self,
        command: &'static Command,
        control: Control,
        arguments: Arguments<'_>,
        session: &mut Session,
        now: Mono,
    ) -> Result<Call, Refusal> {
        let ask = |planner: &Self, (request, body)| planner.one(request, body);
        let bucket = arguments.bucket.id();
        Ok(match control {
            Control::Multi => unreachable!("MULTI is planned with its request id"),
            Control::Exec => self.exec(session)?,
            Control::Discard => self.discard()?,
            Control::Watch => self.watch(arguments, session)?,
            Control::Unwatch => self.unwatch(),
            Control::Monitor => self.monitor(),
            Control::Replconf => self.replconf(arguments)?,
            Control::Sync => self.sync()?,
            Control::Publish => self.publish(arguments, session)?,
            Control::Pubsub => self.pubsub(command, arguments, session)?,
            Control::Script => self.script(command, arguments, session)?,
            Control::Sentinel => self.sentinel(command, arguments, session)?,
            Control::Role => self.immediate(Body::Role),
            Control::Info => self.info(arguments, session),
            Control::Dbsize => self.size(bucket, session),
            Control::Scan => self.scan(arguments, session)?,
            Control::Keys => self.keys(arguments, session)?,
            Control::Randomkey => self.random_key(arguments.bucket, session, now),
            Control::Cluster if session.is_standalone => {
                return Err(error("This instance has cluster support disabled"));
            }
            Control::Cluster => self.cluster(command, arguments, session)?,
            Control::Flushdb => self.flush(arguments, vec![bucket], session)?,
            Control::Flushall => self.flush(arguments, databases().to_vec(), session)?,
            Control::KvGet => ask(self, own::get(arguments, session)?),
            Control::KvPut => ask(self, own::put(arguments, self.value_bytes_max, session)?),
            Control::KvDel => ask(self, own::delete(arguments, session)?),
            Control::KvExplain => ask(self, own::explain(arguments, session)?),
            Control::KvSearch => ask(self, search::plan(arguments, session)?),
            Control::Ft => self.document_index(command, arguments, session)?,
            Control::KvVerify => ask(self, own::verify(arguments, session)?),
            Control::KvConflicts => ask(self, own::conflicts(arguments, session)?),
            Control::KvOutcome => ask(self, own::outcome(arguments, session)?),
            Control::Quit => self.immediate(Body::Done).closing(),
            Control::NoRedirect => self.immediate(Body::Done),
            Control::KvConsistency => self.immediate(own::consistency(arguments, session)?),
            Control::KvSession => self.immediate(own::session(arguments, session)?),
            Control::KvBucket => self.immediate(own::bucket(arguments, session)?),
            Control::Auth => self.immediate(node::auth(&mut session.access, arguments)?),
            Control::Acl => self.immediate(acl(command, arguments, session)?),
            Control::Module => self.immediate(match describe::subcommand(command, arguments)? {
                "list" => Body::Modules,
                _ => Body::Help(command),
            }),
            Control::Command => self.immediate(describe::command(command, arguments)?),
            Control::Config => self.config(command, arguments, session)?,
            Control::Slowlog => self.immediate(slow_log::plan(command, arguments)?),
            Control::Function => self.function(command, arguments, session)?,
            Control::Ping => self.immediate(self.ping(arguments)?),
            Control::Select => self.change(|it| it.select(arguments, session))?,
            Control::Reset => self.change(|it| Ok(it.reset(session)))?,
            Control::KvId => self.change(|it| it.set_request_id(arguments))?,
            Control::Hello => {
                self.change(|it| node::hello(&mut it.client, &mut session.access, arguments))?
            }
            Control::Wait => self.immediate(wait::plan(arguments)?),
            Control::Client => self.client(command, arguments, session)?,
            Control::Subscribe => self
                .change(|it| it.subscriptions.subscribe(command.name, arguments, &it.allowance))?,
            Control::Unsubscribe => {
                self.change(|it| it.subscriptions.unsubscribe(command.name, arguments))?
            }
        })
    }

    fn client(
        &mut self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let subcommand = describe::subcommand(command, arguments)?;
        if let Some(call) = self.client_mode(subcommand, arguments, session)? {
            return Ok(call);
        }
        let body = node::client(&mut self.client, &session.access, command, arguments)?;
        self.transactions.pause_for(&body);
        Ok(self.immediate(body))
    }

    /// Changes the connection, and answers in the protocol version that it has afterwards.
    fn change(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<Body, Refusal>,
    ) -> Result<Call, Refusal> {
        let body = change(self)?;
        Ok(self.immediate(body))
    }

    fn ping(&self, arguments: Arguments<'_>) -> Result<Body, Refusal> {
        if arguments.len() > 2 {
            Err(wrong_number("ping"))
        } else if self.subscriptions.restricts(self.client.version) {
            Ok(Body::Bulks(vec![Bytes::from_static(b"pong"), arguments.bytes(1)]))
        } else if arguments.len() == 2 {
            Ok(Body::Bulk(arguments.bytes(1)))
        } else {
            Ok(Body::Simple("PONG"))
        }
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

    fn reset(&mut self, session: &mut Session) -> Body {
        self.client = Client::default();
        self.transactions = Transactions::default();
        self.subscriptions.reset();
        session.reset();
        Body::Reset
    }

    fn set_request_id(&mut self, arguments: Arguments<'_>) -> Result<Body, Refusal> {
        self.client.next_id = Some((request_id(arguments, 1)?, attempt(arguments)?));
        Ok(Body::Done)
    }
}

fn acl(
    command: &'static Command,
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<Body, Refusal> {
    if command.subcommand(arguments.at(1)).is_none() {
        return Err(error(&format!(
            "ACL {} is not supported: users and their permissions are in the tokens file \
             (`peerage token --help`)",
            arguments.shown(1, SHOWN_BYTES_MAX).to_ascii_uppercase()
        )));
    }
    if describe::subcommand(command, arguments)? == "help" {
        return Ok(Body::Help(command));
    }
    let name = session.access.grant().map_or("default", |grant| &grant.name);
    Ok(Body::Bulk(Bytes::copy_from_slice(name.as_bytes())))
}

/// Parses whether `KV.ID` declares a first attempt or a possible retry.
fn attempt(arguments: Arguments<'_>) -> Result<Attempt, Refusal> {
    match arguments.len() {
        2 => Ok(Attempt::Again),
        3 if arguments.is(2, "first") => Ok(Attempt::First),
        _ => Err(syntax_error()),
    }
}
