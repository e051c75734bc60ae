//! The released request, reply and message types, and their conversions to those of the core.
//!
//! They are the Rust interface of the releases and define the bytes of peer protocols 1 to 3, so
//! they never change. Whatever was added after they froze is encoded in their old fields:
//!
//! | in the core | in the released types |
//! | --- | --- |
//! | the levels `local` and `each` | `quorum`, with reserved values of `r` and `w` |
//! | a timeout that the client chose | a millisecond less, if it equals a default |
//! | a variation of a count, scan or verification | the flag `previous` |
//! | results of Redis commands, changes and internal replies | other replies (`reply.rs`) |
//! | the finer reason of a fault | a phrase in its text (`fault.rs`) |
//! | a locked key or a corrupt record at a replica | other refusals (`nack.rs`) |
//! | what a cluster knows about a stray node | the last sentence of a refusal (`stray.rs`) |
//! | the scope of a script | a last statement |
//! | a write of a bucket's conversion | a transaction of one statement |
//! | a broadcast | a forwarded write |
//! | shard s as the receiver of a request | partition s |
//! | a site | a prefix of the zone |
//! | messages of relays, eviction and the feed | messages of ring changes |
//!
//! Only this module knows those encodings.
//!
//! The core has its own types because the released ones cannot grow. It converts for messages to
//! other nodes, for results that are stored for retries, and for the released Rust interface.

pub(crate) mod consistency;
pub(crate) mod fault;
#[cfg(feature = "node")]
mod levels;
#[cfg(feature = "node")]
mod log_reply;
#[cfg(feature = "node")]
mod message;
#[cfg(feature = "node")]
mod nack;
mod reply;
mod request;
#[cfg(feature = "node")]
pub(crate) mod stray;
#[cfg(test)]
mod tests;
pub(crate) mod transaction;
#[cfg(feature = "node")]
pub(crate) mod zone;

#[cfg(feature = "node")]
pub use levels::level_of_message;
#[cfg(feature = "node")]
pub(crate) use log_reply::decode_log_reply;
#[cfg(feature = "node")]
pub use message::{Message, RingMessage};
#[cfg(feature = "node")]
pub use nack::{Nack, ReadAnswer};
pub(crate) use reply::{BlockWritten, decode_reply};
pub use reply::{Reply, decode_result, has_result};
pub use request::Request;
