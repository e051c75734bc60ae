//! One request of a client: its pipeline, and the calls that it adds to the history.

use peerage_core::api::RequestId;
use peerage_core::redis::serial::{self, KEYS};
use peerage_core::redis::sha1_hex;

use super::replies::describe;
use super::serial_run::Call;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Words, words};
use crate::machines::Env;
use crate::oracle::order::Span;
use crate::scenario::keyspace::MIXED;

/// Runs the commands in its arguments, each of which follows its number of words.
const SCRIPT: &str = "local replies, at = {}, 1 while ARGV[at] do \
                      replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) \
                      at = at + ARGV[at] + 1 end return replies";

/// Three keys that all clients share for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) home: Home,
    /// Whether the keys lie in one partition.
    pub(super) has_tag: bool,
}

/// The bucket of a round. A named bucket counts as database 0, so `MOVE` takes keys to database 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Home {
    #[default]
    Ordinary,
    Linearizable,
    /// It evicts if the run has cachers, and is converted if the run has converters.
    Mixed,
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) round: Round,
    pub(super) database: usize,
    pub(super) form: Form,
    pub(super) commands: Vec<Words>,
    pub(super) id: Option<RequestId>,
}

/// How the commands of an operation are sent. A script or function declares the first keys of the
/// round, whether it uses them or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Direct,
    Multi,
    Discarded,
    Script { declared: u64, is_cached: bool },
    Function { declared: u64, loads: bool },
}

impl Round {
    /// The prefix `log:` keeps the causal oracle away from the keys.
    pub(super) fn prefix(self) -> String {
        let Self { number, .. } = self;
        if self.has_tag { format!("log:{{drawn{number}}}") } else { format!("log:drawn{number}:") }
    }

    pub(super) fn key(self, number: u64) -> String {
        format!("{}{number}", self.prefix())
    }
}

impl Home {
    /// The homes that a run has.
    pub(super) fn all(env: &Env) -> Vec<Self> {
        let (options, mut homes) = (&env.options, vec![Self::Ordinary]);
        homes.extend((!env.has_primary()).then_some(Self::Linearizable));
        homes.extend((options.cachers > 0 || options.converters > 0).then_some(Self::Mixed));
        homes
    }

    pub(super) fn bucket(self) -> &'static str {
        match self {
            Self::Ordinary => "drawn",
            Self::Linearizable => "serial",
            Self::Mixed => MIXED,
        }
    }
}

impl Operation {
    /// A transaction that reads everything about the keys of a round.
    pub(super) fn last_read(round: Round, database: usize) -> Self {
        let lines = ["DUMP @", "PTTL @", "XRANGE @ - +", "XPENDING @ 1"];
        let reads = |key| lines.map(|line| words(&line.replace('@', &round.key(key))));
        let commands = (1..=KEYS).flat_map(reads).collect();
        Self { round, database, form: Form::Multi, commands, id: None }
    }

    pub(super) fn is_read(&self) -> bool {
        self.commands.iter().all(|command| serial::is_read(&command[0]))
    }

    /// Whether it may bypass the log.
    pub(super) fn is_plain(&self) -> bool {
        let command = &self.commands[0];
        let is_set = matches!(command[0].as_str(), "SET" | "SETEX" | "PSETEX" | "GETSET")
            && !command.iter().any(|word| matches!(word.as_str(), "NX" | "XX" | "IFEQ"));
        !self.is_isolated() && (is_set || self.is_read())
    }

    fn is_isolated(&self) -> bool {
        self.form != Form::Direct || self.round.home == Home::Linearizable
    }

    /// One command for each key, if the keys are served at different instants.
    pub(super) fn parts(&self) -> Option<Vec<Words>> {
        let (name, arguments) = self.commands[0].split_at(1);
        let is_split = matches!(name[0].as_str(), "MGET" | "EXISTS" | "TOUCH");
        let parts = arguments.chunks(1).map(|part| [name, part].concat());
        (is_split && !self.is_isolated() && arguments.len() > 1).then(|| parts.collect())
    }

    /// Its pipeline. The last reply is its result.
    pub(super) fn pipeline(&self) -> Vec<Words> {
        let bucket = if self.database == 0 {
            format!("KV.BUCKET {}", self.round.home.bucket())
        } else {
            format!("SELECT {}", self.database)
        };
        let mut pipeline = vec![words(&bucket), words("KV.CONSISTENCY LEVEL strict")];
        let block = |end| [vec![words("MULTI")], self.commands.clone(), vec![words(end)]].concat();
        let load = |line, source: String| [words(line), vec![source]].concat();
        let request = match self.form {
            Form::Direct => self.commands.clone(),
            Form::Multi => block("EXEC"),
            Form::Discarded => block("DISCARD"),
            Form::Script { declared, is_cached: false } => self.script("EVAL", SCRIPT, declared),
            Form::Script { declared, is_cached: true } => {
                pipeline.push(load("SCRIPT LOAD", SCRIPT.to_owned()));
                self.script("EVALSHA", &sha1_hex(SCRIPT.as_bytes()), declared)
            }
            Form::Function { declared, loads } => {
                pipeline.extend(loads.then(|| load("FUNCTION LOAD", library())));
                self.script("FCALL", if self.is_read() { "read" } else { "write" }, declared)
            }
        };
        pipeline.extend(self.id.map(|id| words(&format!("KV.ID {id}"))));
        pipeline.extend(request);
        pipeline
    }

    fn script(&self, name: &str, code: &str, declared: u64) -> Vec<Words> {
        let suffix = if self.is_read() { "_RO" } else { "" };
        let mut call = vec![format!("{name}{suffix}"), code.to_owned(), declared.to_string()];
        call.extend((1..=declared).map(|key| self.round.key(key)));
        for command in &self.commands {
            call.push(command.len().to_string());
            call.extend_from_slice(command);
        }
        vec![call]
    }

    /// What it adds to the history. Without a result, its outcome is unknown.
    pub(super) fn calls(&self, span: Span, result: Option<&Reply>, nodes: &[usize]) -> Vec<Call> {
        let call = |commands: Vec<Words>, replies: &[Reply]| Call {
            database: self.database,
            replies: commands.iter().zip(replies).map(|(to, reply)| describe(to, reply)).collect(),
            commands,
            began_us: span.0,
            ended_us: if result.is_some() { span.1 } else { u64::MAX },
            is_plain: self.is_plain(),
            label: format!("n{nodes:?} {:?}", self.form),
        };
        if let Some(parts) = self.parts() {
            let count = parts.len();
            let reply = |index| reply_to_part(result?, index, count);
            let parts = parts.into_iter().enumerate();
            return parts.map(|(index, part)| call(vec![part], reply(index).as_slice())).collect();
        }
        let replies = match result {
            Some(Reply::Array(items))
                if self.form != Form::Direct && items.len() == self.commands.len() =>
            {
                items.clone()
            }
            Some(reply) => vec![reply.clone(); self.commands.len()],
            None => Vec::new(),
        };
        vec![call(self.commands.clone(), &replies)]
    }
}

/// What a reply says about one of its keys. A count of only some keys does not say which they are.
fn reply_to_part(whole: &Reply, index: usize, parts: usize) -> Option<Reply> {
    match (whole.items().get(index), whole.number()) {
        (Some(item), _) => Some(Reply::Array(vec![item.clone()])),
        (None, Some(count)) if count == parts as u64 => Some(Reply::Text(String::from("1"))),
        (None, Some(count)) if (1..parts as u64).contains(&count) => None,
        (None, _) => Some(whole.clone()),
    }
}

fn library() -> String {
    format!(
        "#!lua name=drawn\nlocal function run(KEYS, ARGV) {SCRIPT} end \
         redis.register_function('write', run) \
         redis.register_function{{function_name = 'read', callback = run, flags = {{'no-writes'}}}}"
    )
}
