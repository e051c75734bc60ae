//! RESP2 and RESP3: bytes to commands, commands to calls, replies to bytes (docs/commands.md).
//!
//! Source: the Redis serialization protocol specification, versions 2 and 3.

mod admin;
mod answer;
mod control;
mod decoder;
mod documents;
mod functions;
mod keyspace;
mod modes;
mod own;
pub(super) mod own_slots;
mod plan;
mod pubsub;
mod queued_info;
mod redirect;
mod scope;
mod search;
mod shortcut;
mod transaction;
mod wait;
mod writer;

pub use admin::clients::{
    ClientAction, ClientAddress, ClientInfo, ClientQuery, ClientsCall, ClientsFound,
};
pub(super) use admin::config::keyspace_events;

use super::call::{self, Call};
use answer::Body;
pub(super) use answer::{Answer, encode};
pub(super) use decoder::Decoder;
pub use decoder::direct::Served;
pub(super) use decoder::direct::Sets;
pub use decoder::split::Part;
pub(super) use decoder::split::Split;
pub use modes::pushes::{ModeEvent, Stale};
pub use writer::encode_resp2;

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
