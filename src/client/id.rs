//! Generates request ids (idempotency keys).

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use peerage_core::api::RequestId;
use rand::TryRng as _;
use rand::rngs::SysRng;

/// A new, unique request id: a version 7 UUID, which starts with a timestamp (RFC 9562).
///
/// # Errors
///
/// If the operating system's random source fails.
#[expect(clippy::disallowed_methods, reason = "an id says when its client made it")]
pub fn new_request_id() -> io::Result<RequestId> {
    let mut random = [0; 16];
    SysRng.try_fill_bytes(&mut random).map_err(|error| {
        io::Error::other(format!("cannot get random bytes from the operating system: {error}"))
    })?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_ms = u64::try_from(now.as_millis()).unwrap_or_default();
    Ok(RequestId::of_time(unix_ms, u128::from_le_bytes(random)))
}
