//! The semantics of Redis commands, without the protocol and without the cluster.
//!
//! The codec uses this module to parse commands, and the leader of a partition's log uses it to run
//! them. Replies and error messages are those of Redis 7. docs/redis.md lists the differences.
//!
//! A command whose guarantee cannot be kept is refused, instead of working until the first network
//! partition.
//!
//! | where | what |
//! | --- | --- |
//! | `commands/` | the table of all commands |
//! | `arguments`, `options`, `glob`, `numbers/` | parsing |
//! | `transaction` | collecting commands into a transaction |
//! | `eval/` | running commands on keys in memory |
//! | `blocking` | what the blocking commands wait for |
//! | `script/`, `functions/`, `receivers` | running Lua; stored libraries; PUBLISH in a script |
//! | `trace` | the calls of a script, for MONITOR |
//! | `json/` | the text of JSON documents, and paths into it |
//! | `rdb/`, `whole` | whole values in the format of Redis, and as JSON |
//! | `merge` | the merge rules, by which siblings are shown as one value |
//! | `serial/` | random commands and their serial run, for simulations |
//! | `value`, `pubsub`, `notifications` | results; subscriptions and messages; keyspace events |

mod arguments;
pub(crate) mod blocking;
pub mod commands;
pub(crate) mod eval;
pub(crate) mod functions;
mod glob;
pub mod json;
pub(crate) mod merge;
pub mod notifications;
pub(crate) mod numbers;
pub(crate) mod options;
pub mod pubsub;
pub mod rdb;
pub(crate) mod receivers;
pub(crate) mod script;
pub(crate) mod sentinel;
pub mod serial;
pub(crate) mod trace;
pub mod tracking;
pub(crate) mod transaction;
pub(crate) mod wanted;
pub(crate) mod whole;

pub use crate::api::value::Evaluated;
pub(crate) use crate::api::value::{Type, Value};
pub(crate) use arguments::Arguments;
pub(crate) use glob::{Glob, literal_bytes};
pub use script::sha1_hex;

use crate::api::{Fault, Rejection, Rerun, Subcode};

/// Why a command is answered with an error.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// In a transaction, this ends the whole of it, and nothing is applied.
    Fault(Fault),
    /// The whole error line, its first word being the kind of error. In a transaction it is the
    /// result of one command, and the others still run.
    Text(String),
    /// The same, for an error that has a code in the other protocols.
    Rejected(Rejection),
}

impl Refusal {
    /// The error line; the fault if it ends a transaction.
    pub(crate) fn into_line(self) -> Result<String, Fault> {
        match self {
            Self::Fault(fault) => Err(fault),
            Self::Text(line) => Ok(line),
            Self::Rejected(rejection) => Ok(rejection_line(&rejection)),
        }
    }

    fn into_fault(self) -> Fault {
        match self {
            Self::Fault(fault) => fault,
            Self::Text(text) => Fault::BadRequest { text },
            Self::Rejected(rejection) => rejection.into(),
        }
    }
}

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// The error line for a rejection, with the first word that Redis clients know it by.
pub(crate) fn rejection_line(rejection: &Rejection) -> String {
    match rejection {
        Rejection::NotPrimary { primary, client_addr } => format!(
            "READONLY You can't write against a read only replica. The primary is {primary} at \
             {client_addr}"
        ),
        Rejection::WrongType => format!("WRONGTYPE {rejection}"),
        Rejection::OutOfScope { .. } => format!("NOPERM {rejection}"),
        Rejection::SeveralPartitions => format!("CROSSSLOT {rejection}"),
        Rejection::NotAnInteger
        | Rejection::Overflow
        | Rejection::NotAFloat
        | Rejection::NotFinite
        | Rejection::Rerun(_)
        | Rejection::Aborted { .. } => format!("ERR {rejection}"),
    }
}

/// An error of the kind `ERR`.
pub(crate) fn error(text: &str) -> Refusal {
    Refusal::Text(format!("ERR {text}"))
}

pub(crate) fn wrong_number(name: &str) -> Refusal {
    error(&format!("wrong number of arguments for '{name}' command"))
}

pub(crate) fn syntax_error() -> Refusal {
    error("syntax error")
}

pub(crate) fn bad_cursor() -> Refusal {
    error("invalid cursor: use 0 or the cursor returned by the previous page")
}

pub(crate) fn not_an_integer() -> Refusal {
    Rejection::NotAnInteger.into()
}

/// The fault that ends a transaction for this reason.
pub(crate) fn aborted(reason: String) -> Fault {
    Rejection::Aborted { reason }.into()
}

/// The fault of an EXEC whose leader does not know whether an absent key has come and gone.
pub(crate) fn watch_forgotten() -> Fault {
    aborted(format!("{}, so WATCH it again", Subcode::WatchForgotten))
}

/// The fault of a script that lists the keys of a bucket which no single log orders.
pub(crate) fn cannot_list() -> Fault {
    Rerun::CannotList.into_fault()
}
