//! The memory of request and response bodies, which all connections share, and the reading of a
//! request's body within its limits.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::Bytes;
use peerage_core::api::Fault;
use peerage_core::config::Config;
use peerage_core::limits::{HTTP_BUFFER_BYTES_MAX, SLOW_BYTES_PER_MS};
use peerage_core::shard::{Charge, Meter};
use peerage_core::wire;
use tokio::time::timeout_at;

use super::App;
use super::problem::Problem;
use crate::memory::Budget;

/// A batch's body may be this many times the largest value, like a line of newline-JSON.
pub(super) const BATCH_VALUES: usize = 8;
/// The retry-after hint when the memory is used up, in milliseconds.
const RETRY_MS: u32 = 1_000;

#[derive(Debug)]
pub(super) struct Buffers {
    pub(super) meter: Meter,
    bytes_max: usize,
}

/// Bytes that count against the buffers until they are dropped.
#[derive(Debug)]
struct Charged<T> {
    bytes: T,
    _charge: Charge,
}

impl Buffers {
    /// As much as the clients of the other port get, but room for the longest body.
    pub(super) fn new(config: &Config) -> Self {
        let longest = (BATCH_VALUES * config.value_bytes_max).min(HTTP_BUFFER_BYTES_MAX / 2);
        let bytes_max = Budget::of(config).clients.max(longest).min(HTTP_BUFFER_BYTES_MAX);
        Self { meter: Meter::default(), bytes_max }
    }

    /// The same bytes, charged for as long as they exist.
    pub(super) fn hold(&self, bytes: Bytes) -> Result<Bytes, Problem> {
        if bytes.len() > self.bytes_max {
            return Err(wire::too_large("reply", self.bytes_max).into());
        }
        let mut charge = Charge::default();
        self.add(&mut charge, bytes.len())?;
        Ok(Bytes::from_owner(Charged { bytes, _charge: charge }))
    }

    fn add(&self, charge: &mut Charge, bytes: usize) -> Result<(), Problem> {
        if charge.try_add(&self.meter, bytes, self.bytes_max) {
            return Ok(());
        }
        let what = String::from("too much memory is held by HTTP requests and responses");
        Err(Fault::Overloaded { what, retry_after_ms: RETRY_MS }.into())
    }
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Charged<T> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

/// The extra time that a client gets for so many bytes.
pub(super) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes / SLOW_BYTES_PER_MS)
}

impl App {
    /// Reads a body of at most `bytes_max` bytes. `too_large` gets the least size of a longer one.
    /// Memory grows with the bytes that arrive, never with the length that is announced.
    pub(super) async fn read_body(
        &self,
        mut body: Body,
        bytes_max: usize,
        too_large: impl Fn(u64) -> Problem,
    ) -> Result<Bytes, Problem> {
        let clock = self.settings.clock;
        let deadline = clock.instant(clock.mono()) + self.request_time;
        let (mut bytes, mut charge) = (Vec::new(), Charge::default());
        loop {
            let received = bytes.len() as u64;
            let expected = received.saturating_add(body.size_hint().lower());
            if expected > bytes_max as u64 {
                return Err(too_large(expected));
            }
            let next = poll_fn(|context| Pin::new(&mut body).poll_frame(context));
            match timeout_at(deadline + transfer_time(received), next).await {
                Ok(None) => return Ok(Bytes::from_owner(Charged { bytes, _charge: charge })),
                Ok(Some(Ok(frame))) => {
                    let data = frame.into_data().unwrap_or_default();
                    self.buffers.add(&mut charge, data.len())?;
                    bytes.extend_from_slice(&data);
                }
                Ok(Some(Err(error))) => {
                    return Err(Problem::bad_request(format!("cannot read the body: {error}")));
                }
                Err(_) => {
                    let text = "timed out waiting for the rest of the body; nothing was applied";
                    let problem = Problem::refusal("timed_out", text);
                    return Err(problem.with_status(StatusCode::REQUEST_TIMEOUT));
                }
            }
        }
    }
}
