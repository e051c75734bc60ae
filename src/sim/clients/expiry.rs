//! TTL fields and EXPIRE/PERSIST requests of the simulated clients.

use peerage_core::hash::Key;

use super::io::Io;
use crate::oracle::{Claim, WriteId};

/// Begins an EXPIRE or PERSIST, and returns the write and its request fields. It always has a
/// request id, because it has no unique value by which the oracle could identify it.
pub(super) fn expire(
    io: &mut Io<'_>,
    client: usize,
    key: &Key,
    ttl_us: u64,
    only_if: &str,
) -> (WriteId, String) {
    let name = io.new_request_id(client);
    io.truth.writes += 1;
    let id = WriteId(io.truth.writes);
    io.truth.history.begin(id, key.clone(), Claim::Known, false);
    io.truth.history.keeps_value(key, id, name);
    let command = if ttl_us == 0 { "PERSIST" } else { "EXPIRE" };
    let fields = format!(
        ",\"cmd\":\"{command}\",\"only_if\":\"{only_if}\",\"request_id\":\"{name}\"{}",
        ttl(ttl_us)
    );
    (id, fields)
}

/// The `ttl` request field; empty for no expiry.
pub(crate) fn ttl(ttl_us: u64) -> String {
    let ms = ttl_us.div_ceil(1_000);
    if ms == 0 { String::new() } else { format!(",\"ttl\":{}.{:03}", ms / 1_000, ms % 1_000) }
}
