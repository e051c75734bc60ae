//! What one connection may take of the node's memory for clients.
//!
//! A request that could not fit even if its client were alone is refused before it takes the
//! memory, with an error that does not advise a retry. Subscriptions, watched keys and blocked
//! commands may last for any time, so backpressure cannot free them. This *connection state* is
//! charged before it is made, and takes at most half of the memory for clients.

use crate::api::Fault;
use crate::limits::PRESSURE_READ_BYTES;
use crate::shard::{Charge, Meter};

/// The memory for each key of a call, in bytes: mostly its request and its reply.
pub(super) const KEY_BYTES: usize = 256;
/// The retry-after hint when others hold the memory, in milliseconds.
const RETRY_MS: u32 = 1_000;
const STATE: &str = "subscriptions, watched keys and blocked commands";

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Allowance {
    /// The memory for all clients, in bytes.
    pub(super) bytes_max: usize,
    /// The state of all connections.
    pub(super) state: Meter,
}

impl Default for Allowance {
    fn default() -> Self {
        Self { bytes_max: usize::MAX, state: Meter::default() }
    }
}

impl Allowance {
    /// The most keys of one command.
    pub(super) fn keys_max(&self) -> usize {
        self.bytes_max / KEY_BYTES
    }

    pub(super) fn check_keys(&self, keys: usize) -> Result<(), Fault> {
        let keys_max = self.keys_max();
        if keys > keys_max {
            let what =
                format!("this node's memory for clients allows {keys_max} keys in a command");
            return Err(never_fits(&what));
        }
        Ok(())
    }

    /// Checks the memory of a request, or of an open transaction.
    #[inline]
    pub(super) fn check_bytes(&self, bytes: usize) -> Result<(), Fault> {
        if bytes > self.bytes_max { Err(too_large("request", self.bytes_max)) } else { Ok(()) }
    }

    /// Adds `bytes` to the charge for some connection state. A quarter of the memory for that
    /// is reserved for small charges, so that a few clients cannot stop every WATCH.
    pub(super) fn charge(&self, charge: &mut Charge, bytes: usize) -> Result<(), Fault> {
        let (own, all) = (charge.bytes() + bytes, self.bytes_max / 2);
        let bytes_max = if own > PRESSURE_READ_BYTES { all - all / 4 } else { all };
        if charge.try_add(&self.state, bytes, bytes_max) {
            Ok(())
        } else if own > bytes_max {
            Err(never_fits(&format!(
                "this node's memory for clients allows {bytes_max} bytes of {STATE}"
            )))
        } else {
            let what = format!("too much memory is held by {STATE}");
            Err(Fault::Overloaded { what, retry_after_ms: RETRY_MS })
        }
    }
}

/// The error for a request or a reply that is larger than the memory for all clients.
#[cold]
pub fn too_large(what: &str, bytes_max: usize) -> Fault {
    never_fits(&format!(
        "the {what} is larger than the {bytes_max} bytes that this node has for client buffers"
    ))
}

fn never_fits(why: &str) -> Fault {
    let text =
        format!("{why}; nothing was applied; split it, or raise memory_bytes and client_bytes_max");
    Fault::BadRequest { text }
}
