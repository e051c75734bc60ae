//! One request of a client: its pipeline, and the calls that it adds to the history.

use peerage_core::hash::Key;

use super::checker::{Call, Role};
use super::model::{self, KEYS};
use crate::oracle::GroundTruth;
use crate::resp::replies::Reply;
use crate::resp::{Words, words};

pub(super) const LINEARIZABLE_BUCKET: &str = "spanning";
/// Runs the commands of its last argument, whichever keys are declared.
const SCRIPT: &str = "local replies = {} for i, command in ipairs(cjson.decode(ARGV[1])) do \
                      replies[i] = redis.pcall(unpack(command)) end ";

/// Three keys that all clients share for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Round {
    pub(super) number: u64,
    /// The type that the keys have most of the time.
    pub(super) kind: Kind,
    pub(super) is_linearizable: bool,
    /// Whether `a` and `b` have the same tag.
    pub(super) shares_tag: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    #[default]
    Strings,
    Lists,
    Sets,
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) round: Round,
    pub(super) form: Form,
    /// In the notation of the model.
    pub(super) commands: Vec<String>,
    /// The number of its request id, if it has one.
    pub(super) id: Option<u64>,
}

/// How the commands of an operation are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// A command that bypasses the log. Two are sent as an `MGET` or `MSET`, which is not isolated.
    Plain,
    /// A read at level `strict`.
    Strict,
    Single,
    Multi,
    /// The `WATCH` with this number, and then its transaction.
    Watch(u64),
    Commit(u64),
    /// A script that declares so many keys of the round, whether it uses them or not.
    Script(usize),
    /// A script that is aborted after its commands.
    AbortedScript,
}

impl Round {
    /// The real name of a key. Its prefix keeps the causal oracle away from it.
    pub(super) fn key(self, letter: &str) -> String {
        let tag = if self.shares_tag && letter == "b" { "a" } else { letter };
        format!("log:{{{tag}span{}}}{letter}", self.number)
    }

    /// The command that reads a whole key.
    pub(super) fn read(self, key: &str) -> String {
        match self.kind {
            Kind::Strings => format!("GET {key}"),
            Kind::Lists => format!("LRANGE {key} 0 -1"),
            Kind::Sets => format!("SMEMBERS {key}"),
        }
    }

    fn words(self, line: &str) -> Words {
        let word = |it: &str| if KEYS.contains(&it) { self.key(it) } else { it.to_owned() };
        line.split(' ').map(word).collect()
    }
}

impl Operation {
    /// A transaction that reads everything about the keys of a round.
    pub(super) fn last_read(round: Round) -> Self {
        let reads = KEYS.into_iter().flat_map(|key| [round.read(key), format!("PTTL {key}")]);
        let commands = reads.chain([String::from("MGET a b c")]).collect();
        Self { round, form: Form::Multi, commands, id: None }
    }

    /// Whether it is a transaction on keys of several partitions.
    pub(super) fn spans_partitions(&self, truth: &GroundTruth) -> bool {
        let keys = (0..KEYS.len()).filter(|&key| model::uses(&self.commands, key));
        let mut partitions = keys.map(|it| truth.partition(&Key::plain(self.round.key(KEYS[it]))));
        let first = partitions.next();
        !matches!(self.form, Form::Plain | Form::Watch(_) | Form::AbortedScript)
            && partitions.any(|it| Some(it) != first)
    }

    /// Its pipeline. The last reply is its result.
    pub(super) fn pipeline(&self) -> Vec<Words> {
        let commands: Vec<Words> = self.commands.iter().map(|it| self.round.words(it)).collect();
        let script = |declared: usize, end: &str| {
            let mut words =
                vec![String::from("EVAL"), format!("{SCRIPT}{end}"), declared.to_string()];
            words.extend(KEYS[..declared].iter().map(|it| self.round.key(it)));
            words.push(serde_json::to_string(&commands).expect("strings serialise to JSON"));
            vec![words]
        };
        let rest = match (self.form, &commands[..]) {
            (Form::Plain, [one, other]) => {
                vec![[&[format!("M{}", one[0])], &one[1..], &other[1..]].concat()]
            }
            (Form::Plain | Form::Strict | Form::Single | Form::Watch(_), _) => commands,
            (Form::Multi | Form::Commit(_), _) => {
                [vec![words("MULTI")], commands, vec![words("EXEC")]].concat()
            }
            (Form::Script(declared), _) => script(declared, "return replies"),
            (Form::AbortedScript, _) => script(1, "redis.pcall('flushall')"),
        };
        let bucket = if self.round.is_linearizable {
            format!("KV.BUCKET {LINEARIZABLE_BUCKET}")
        } else {
            String::from("SELECT 1")
        };
        let level = if self.form == Form::Strict { "strict" } else { "quorum" };
        let preamble = [bucket, format!("KV.CONSISTENCY LEVEL {level}")];
        let id = self.id.map(|id| format!("KV.ID 5b{id:030x}"));
        preamble.iter().chain(&id).map(|line| words(line)).chain(rest).collect()
    }

    /// The reply to each command, in the notation of the model.
    pub(super) fn replies(&self, result: &Reply) -> Vec<String> {
        let is_list = self.commands.len() > 1 && matches!(result, Reply::Array(_));
        if is_list && result.items().len() == self.commands.len() {
            let pairs = self.commands.iter().zip(result.items());
            pairs.map(|(line, reply)| model::describe(line, reply)).collect()
        } else {
            self.commands.iter().map(|line| model::describe(line, result)).collect()
        }
    }

    /// What it adds to the history, unless it was refused.
    pub(super) fn calls(
        &self,
        began_us: u64,
        result: Option<(u64, Vec<String>)>,
        nodes: &str,
    ) -> Vec<Call> {
        let role = match self.form {
            Form::AbortedScript => return Vec::new(),
            Form::Plain => Role::Plain,
            Form::Watch(number) => Role::Watch(number),
            Form::Commit(number) => Role::Commit(number),
            Form::Strict | Form::Single | Form::Multi | Form::Script(_) => Role::Atomic,
        };
        let label = format!("{nodes}{:?}", self.form);
        let call = Call { commands: self.commands.clone(), began_us, result, role, label };
        let part = |index: usize| Call {
            commands: vec![call.commands[index].clone()],
            result: call.result.as_ref().map(|(us, replies)| (*us, vec![replies[index].clone()])),
            ..call.clone()
        };
        if role == Role::Plain { (0..call.commands.len()).map(part).collect() } else { vec![call] }
    }
}
