//! The commands that ask many shards at once: PUBLISH, PUBSUB, SCRIPT and INFO.

use bytes::Bytes;

use crate::api::transaction::{Answer, Broadcast, Notice, Scope};
use crate::api::{self, Fault, Op, Port, Reply, Role, Session, databases};
use crate::limits::TOPIC_LIST_BYTES_MAX;
use crate::redis::commands::Command;
use crate::redis::{Arguments, Refusal, Value, pubsub, script, syntax_error};
use crate::wire::call::Call;
use crate::wire::check;
use crate::wire::resp::admin::describe;
use crate::wire::resp::answer::{Body, put_fault};
use crate::wire::resp::plan::{Planner, request};
use crate::wire::resp::writer::Writer;

/// How the sums of a broadcast are answered.
#[derive(Debug)]
pub(in crate::wire::resp) enum Sums {
    /// The only sum.
    One,
    All,
    /// Each sum after its name.
    Named(Vec<Bytes>),
    /// The names that the only notice has collected.
    Names,
    /// Their number.
    NameCount,
    /// With this instead.
    Ignored(Value),
}

impl Planner {
    pub(in crate::wire::resp) fn publish(
        &self,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let channel = pubsub::channel(arguments.key(1)?.bytes, arguments.is(0, "spublish"));
        let message = check::value(arguments.bytes(2), self.value_bytes_max)?;
        let notices = vec![Notice::Publish { channel, message }];
        Ok(self.broadcast((Scope::Cluster, notices), Sums::One.into(), session))
    }

    pub(in crate::wire::resp) fn pubsub(
        &self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let subcommand = describe::subcommand(command, arguments)?;
        let mut names: Vec<Bytes> =
            arguments.keys_from(2)?.into_iter().map(|it| it.bytes).collect();
        let (notices, sums) = match subcommand {
            "channels" | "shardchannels" if names.len() > 1 => return Err(syntax_error()),
            "channels" => (vec![Notice::ListChannels(names.pop())], Sums::Names),
            "shardchannels" => {
                let pattern = pubsub::channel(names.pop().unwrap_or_else(|| "*".into()), true);
                (vec![Notice::ListChannels(Some(pattern))], Sums::Names)
            }
            "numpat" => (vec![Notice::ListPatterns], Sums::NameCount),
            "numsub" | "shardnumsub" => {
                let channel = |name: &Bytes| pubsub::channel(name.clone(), subcommand != "numsub");
                (
                    names.iter().map(channel).map(Notice::CountSubscribers).collect(),
                    Sums::Named(names),
                )
            }
            _ => return Ok(self.immediate(Body::Help(command))),
        };
        // A client in cluster mode adds up the answers of all nodes.
        let asks_all = session.audience.port == Some(Port::RedisCluster);
        let scope = if asks_all { Scope::Node } else { Scope::Cluster };
        Ok(self.broadcast((scope, notices), sums.into(), session))
    }

    pub(in crate::wire::resp) fn script(
        &mut self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let subcommand = describe::subcommand(command, arguments)?;
        if subcommand == "flush" {
            session.access.require(Role::Write).map_err(Fault::from)?;
        }
        let (notices, sums) = match subcommand {
            "load" => {
                let source = arguments.bytes(2);
                script::check(&source)?;
                let digest = Value::Bulk(script::sha1_hex(&source).into());
                ((Scope::Cluster, vec![Notice::LoadScript(source)]), Sums::Ignored(digest))
            }
            "exists" => (
                (Scope::Shard, arguments.bytes_from(2).map(Notice::HasScript).collect()),
                Sums::All,
            ),
            "flush" => {
                check_flush_mode(arguments, 2)?;
                self.transactions.forget_scripts();
                ((Scope::Cluster, vec![Notice::FlushScripts]), Sums::Ignored(Value::ok()))
            }
            "kill" => return Err(Refusal::Text(script::NOT_BUSY.to_owned())),
            _ => return Ok(self.immediate(Body::Help(command))),
        };
        Ok(self.broadcast(notices, sums.into(), session))
    }

    /// Only the keyspace section needs the shards.
    pub(in crate::wire::resp) fn info(&self, arguments: Arguments<'_>, session: &Session) -> Call {
        let sections: Vec<Bytes> = arguments.bytes_from(1).collect();
        if session.access.scope().is_some() {
            return self.immediate(Body::Info(
                crate::wire::resp::scope::info_sections(&sections),
                session.bucket,
            ));
        }
        if !crate::wire::resp::admin::info::wants_section(&sections, "keyspace") {
            return self.immediate(Body::Info(sections, session.bucket));
        }
        let counts = |&bucket| [Notice::CountKeys(bucket), Notice::CountKeysWithTtl(bucket)];
        let notices = databases().iter().flat_map(counts).collect();
        self.broadcast((Scope::Node, notices), Body::Info(sections, session.bucket), session)
    }

    pub(in crate::wire::resp) fn broadcast(
        &self,
        (scope, notices): (Scope, Vec<Notice>),
        body: Body,
        session: &Session,
    ) -> Call {
        let command = api::Command::Broadcast(Broadcast { scope, notices });
        self.one(request(Op::Conditional(Box::new(command)), session), body)
    }
}

impl Sums {
    pub(in crate::wire::resp) fn put(self, writer: &mut Writer<'_>, reply: &Reply) {
        if let Reply::Fault(fault) = reply {
            return put_fault(writer, fault);
        }
        let mut sums = reply.sums().into_iter().map(Value::Integer);
        writer.value(&match self {
            Self::One => sums.next().unwrap_or(Value::Integer(0)),
            Self::All => Value::Array(sums.collect()),
            Self::Named(names) => {
                let pairs = names.into_iter().map(Value::Bulk).zip(sums);
                Value::Array(pairs.flat_map(<[Value; 2]>::from).collect())
            }
            Self::Names => names(reply).map_or_else(|error| error, Value::Array),
            Self::NameCount => names(reply).map_or_else(|error| error, |it| Value::count(it.len())),
            Self::Ignored(value) => value,
        });
    }
}

impl From<Sums> for Body {
    fn from(sums: Sums) -> Self {
        Self::Sums(Box::new(sums))
    }
}

/// The names that the only notice of a broadcast has collected, or the error to reply.
pub(in crate::wire::resp) fn names(reply: &Reply) -> Result<Vec<Value>, Value> {
    if let Some(Answer::Names(names)) = reply.answers().last() {
        let shown = |name: &Bytes| Value::Bulk(name.slice_ref(pubsub::shown(name)));
        return Ok(names.iter().map(shown).collect());
    }
    Err(Value::Error(format!(
        "ERR the subscribed names take more than {TOPIC_LIST_BYTES_MAX} bytes; use PUBSUB CHANNELS \
         with a narrower pattern, or PUBSUB NUMSUB"
    )))
}

/// Accepts the `ASYNC` or `SYNC` that may end a command at `index`. Both mean `SYNC`.
pub(in crate::wire::resp) fn check_flush_mode(
    arguments: Arguments<'_>,
    index: usize,
) -> Result<(), Refusal> {
    let has_mode = arguments.is(index, "async") || arguments.is(index, "sync");
    if arguments.len() == index + usize::from(has_mode) { Ok(()) } else { Err(syntax_error()) }
}
