//! What a strict client sends at once, and how it reads the replies.

use peerage_core::api::RequestId;
use peerage_core::limits::DATABASES;

use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Words, words};
use crate::scenario::strict::CommandKind;
use crate::workloads::model::{self, Role};

/// The keys of a database, as the model names them.
pub(super) const KEYS: [&str; 6] = ["a", "b", "c", "e", "f", "g"];

/// A database with its own keys and its own history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Database {
    pub(super) number: usize,
    pub(super) is_linearizable: bool,
}

/// One request, or a pipeline of several.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) database: Database,
    pub(super) requests: Vec<Request>,
    /// The request id of an operation that is one write.
    pub(super) id: Option<RequestId>,
}

/// A command, or a `MULTI` of several, in the notation of the model.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) kind: CommandKind,
    pub(super) commands: Vec<String>,
    pub(super) role: Role,
}

/// What a client knows about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Refused,
    Unknown,
    /// The reply to each command.
    Done(Vec<String>),
    /// `EXEC` has returned null.
    Aborted,
}

impl Outcome {
    pub(super) fn is_result(&self) -> bool {
        matches!(self, Self::Done(_) | Self::Aborted)
    }
}

impl Database {
    /// Database 0 has the keys of the final checks, which `KEYS` would list.
    pub(super) fn all(is_linearizable: bool) -> impl Iterator<Item = Self> {
        (1..DATABASES).map(move |number| Self { number, is_linearizable })
    }

    pub(super) fn bucket(self) -> String {
        format!("{}{}", if self.is_linearizable { "strict" } else { "db" }, self.number)
    }

    /// The real name of a key. Its prefix keeps the causal oracle away from it. In every third
    /// database, `a` and `b` share a partition.
    pub(super) fn key(self, name: &str) -> String {
        let tag = if name == "b" && self.number.is_multiple_of(3) { "a" } else { name };
        format!("log:{{{tag}{}}}{name}", self.number)
    }

    fn words(self, line: &str) -> Words {
        let word = |it: &str| if KEYS.contains(&it) { self.key(it) } else { it.to_owned() };
        line.split(' ').map(word).collect()
    }
}

impl Operation {
    /// The commands of an attempt, and for each request the index of the one that has its result.
    pub(super) fn pipeline(&self, is_first: bool) -> (Vec<Words>, Vec<usize>) {
        let Self { database, id, .. } = *self;
        let mut lines = vec![if database.is_linearizable {
            format!("KV.BUCKET {}", database.bucket())
        } else {
            format!("SELECT {}", database.number)
        }];
        lines.extend(id.map(|id| format!("KV.ID {id}{}", if is_first { " FIRST" } else { "" })));
        let mut pipeline: Vec<Words> = lines.iter().map(|line| words(line)).collect();
        let mut results = Vec::new();
        for request in &self.requests {
            pipeline.extend(request.is_transaction().then(|| words("MULTI")));
            pipeline.extend(request.commands.iter().map(|line| database.words(line)));
            pipeline.extend(request.is_transaction().then(|| words("EXEC")));
            results.push(pipeline.len() - 1);
        }
        (pipeline, results)
    }
}

impl Request {
    pub(super) fn is_transaction(&self) -> bool {
        self.kind == CommandKind::Multi || matches!(self.role, Role::Commit(_))
    }

    pub(super) fn is_read(&self) -> bool {
        self.commands.iter().all(|line| model::is_read(line))
    }

    /// Every error but `UNKNOWN` promises that nothing was applied, or ever will be.
    pub(super) fn outcome(&self, reply: Option<&Reply>) -> Outcome {
        match reply {
            None => Outcome::Unknown,
            Some(Reply::Error(error)) if error.starts_with("UNKNOWN") => Outcome::Unknown,
            Some(Reply::Error(error)) if model::as_result(error).is_none() => Outcome::Refused,
            Some(Reply::Null) if matches!(self.role, Role::Commit(_)) => Outcome::Aborted,
            Some(Reply::Array(replies)) if self.is_transaction() && !replies.is_empty() => {
                let pairs = self.commands.iter().cycle().zip(replies);
                Outcome::Done(pairs.map(|(line, reply)| model::describe(line, reply)).collect())
            }
            Some(reply) => Outcome::Done(vec![model::describe(&self.commands[0], reply)]),
        }
    }
}
