//! RESP2 and RESP3: bytes to commands, commands to calls, replies to bytes (docs/protocols.md).
//!
//! Source: the Redis serialization protocol specification, versions 2 and 3.

mod answer;
mod broadcast;
mod clients;
mod cluster;
mod control;
mod decoder;
mod describe;
mod info;
mod inline;
mod keyspace;
mod node;
mod own;
mod plan;
mod pubsub;
mod redirect;
mod scope;
mod search;
mod shortcut;
mod slow_log;
mod transaction;
mod wait;
mod writer;

pub(super) use answer::{Answer, encode};
pub use clients::{ClientAction, ClientInfo, ClientQuery, ClientsCall, ClientsFound};
pub(super) use decoder::Decoder;

use super::call::{self, Call};
use answer::Body;

/// Which version of the protocol a connection has agreed on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Version {
    #[default]
    Two,
    Three,
}

/// The error for a client that starts TLS on this port. The connection is closed.
pub(super) fn refuse_tls() -> Call {
    protocol_error(Version::Two, "this port does not speak TLS")
}

/// Reports a protocol error after which framing is lost, then closes the connection.
fn protocol_error(version: Version, text: &str) -> Call {
    let body = Body::Error(format!("ERR Protocol error: {text}"));
    Call::immediate(call::Answer::Resp(Answer { version, body })).closing()
}

#[cfg(test)]
mod tests;
