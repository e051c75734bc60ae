//! One request of a client: its pipeline, and the calls that it adds to the history.

use peerage_core::hash::Key;

use crate::clients::dated_id;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Words, words};
use crate::oracle::GroundTruth;
use crate::workloads::model::{self, Call, MOVED, Role};

/// The keys of a round, as the model names them. [`MOVED`] is `a` in another database.
pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];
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
    Hashes,
    SortedSets,
    Streams,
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
    /// The same as a function, whose library it loads first until a call has succeeded.
    Function {
        declared: usize,
        loads: bool,
    },
    /// A script that is aborted after its commands.
    AbortedScript(usize),
}

impl Round {
    /// The real name of a key. Its prefix keeps the causal oracle away from it.
    pub(super) fn key(self, letter: &str) -> String {
        let letter = if letter == MOVED { "a" } else { letter };
        let tag = if self.shares_tag && letter == "b" { "a" } else { letter };
        format!("log:{{{tag}span{}}}{letter}", self.number)
    }

    /// The command that reads a whole key.
    pub(super) fn read(self, key: &str) -> String {
        match self.kind {
            Kind::Strings => format!("GET {key}"),
            Kind::Lists => format!("LRANGE {key} 0 -1"),
            Kind::Sets => format!("SMEMBERS {key}"),
            Kind::Hashes => format!("HVALS {key}"),
            Kind::SortedSets => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            Kind::Streams => format!("XRANGE {key} - +"),
        }
    }

    fn words(self, line: &str) -> Words {
        let is_key = |it: &str| KEYS.contains(&it) || it == MOVED;
        let word = |it: &str| if is_key(it) { self.key(it) } else { it.to_owned() };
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
        let keys = KEYS.iter().filter(|key| self.commands.iter().any(|it| model::uses(it, key)));
        let mut partitions = keys.map(|it| truth.partition(&Key::plain(self.round.key(it))));
        let first = partitions.next();
        !matches!(self.form, Form::Plain | Form::Watch(_) | Form::AbortedScript(_))
            && partitions.any(|it| Some(it) != first)
    }

    /// Its pipeline. The last reply is its result.
    pub(super) fn pipeline(&self, began_us: u64) -> Vec<Words> {
        let commands: Vec<Words> = self.commands.iter().map(|it| self.round.words(it)).collect();
        let call = |name: &str, code: String, declared: usize| {
            let mut words = vec![name.to_owned(), code, declared.to_string()];
            words.extend(KEYS[..declared].iter().map(|it| self.round.key(it)));
            words.push(serde_json::to_string(&commands).expect("strings serialise to JSON"));
            vec![words]
        };
        let script = |declared: usize, end: &str| call("EVAL", format!("{SCRIPT}{end}"), declared);
        let rest = match (self.form, &commands[..]) {
            (Form::Plain, [one, other]) => {
                vec![[&[format!("M{}", one[0])], &one[1..], &other[1..]].concat()]
            }
            (Form::Plain | Form::Strict | Form::Single | Form::Watch(_), _) => commands,
            (Form::Multi | Form::Commit(_), _) => {
                [vec![words("MULTI")], commands, vec![words("EXEC")]].concat()
            }
            (Form::Script(declared), _) => script(declared, "return replies"),
            (Form::Function { declared, .. }, _) => call("FCALL", String::from("run"), declared),
            (Form::AbortedScript(declared), _) => script(declared, "redis.pcall('flushall')"),
        };
        let is_on_moved = self.commands[0].split(' ').nth(1) == Some(MOVED);
        let bucket = if self.round.is_linearizable && !is_on_moved {
            format!("KV.BUCKET {LINEARIZABLE_BUCKET}")
        } else {
            String::from("SELECT 1")
        };
        let level = if self.form == Form::Strict { "strict" } else { "quorum" };
        let preamble = [bucket, format!("KV.CONSISTENCY LEVEL {level}")];
        let load = matches!(self.form, Form::Function { loads: true, .. }).then(load_library);
        let id = self.id.map(|id| words(&format!("KV.ID {}", dated_id(began_us, 0x5b, id))));
        preamble.iter().map(|line| words(line)).chain(load).chain(id).chain(rest).collect()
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
            Form::AbortedScript(_) => return Vec::new(),
            Form::Plain => Role::Plain,
            Form::Watch(number) => Role::Watch(number),
            Form::Commit(number) => Role::Commit(number),
            Form::Strict | Form::Single | Form::Multi | Form::Script(_) | Form::Function { .. } => {
                Role::Atomic
            }
        };
        let label = format!("{nodes}{:?}", self.form);
        let (ended_us, replies) = result.map_or((u64::MAX, None), |it| (it.0, Some(it.1)));
        let commands = self.commands.clone();
        let call = Call { commands, replies, began_us, ended_us, after: None, role, label };
        let part = |index: usize| Call {
            commands: vec![call.commands[index].clone()],
            replies: call.replies.as_ref().map(|replies| vec![replies[index].clone()]),
            ..call.clone()
        };
        if role == Role::Plain { (0..call.commands.len()).map(part).collect() } else { vec![call] }
    }
}

fn load_library() -> Words {
    let function = format!("function(KEYS, ARGV) {SCRIPT} return replies end");
    let library = format!("#!lua name=spanning\nredis.register_function('run', {function})");
    [words("FUNCTION LOAD"), vec![library]].concat()
}
