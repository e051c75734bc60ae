//! A newline-JSON connection to database 1.

use rand::RngExt as _;
use serde_json::{Value, json};

use crate::clients::io::Io;
use crate::machines::Family;

/// The limit that nodes apply to these connections, so that a dozen elements are several parts.
const VALUE_BYTES_MAX: usize = 40;

/// A connection with at most one request under way.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) client: usize,
    pub(crate) sent_us: Option<u64>,
    pub(crate) received: Vec<u8>,
    /// Whether the connection stays open after a reply. Otherwise each request has its own.
    pub(crate) stays_open: bool,
}

impl Link {
    pub(crate) fn new(client: usize) -> Self {
        Self { client, sent_us: None, received: Vec::new(), stays_open: false }
    }

    /// Sends a request on the open connection, or through any node.
    /// If that accepts no connection, the next poll says so.
    pub(crate) fn send(&mut self, io: &mut Io<'_>, key: &str, mut request: Value) {
        let via = io.env.rng_now(Family::Wire, self.client, 2).random_range(0..io.hosts.len());
        (request["bucket"], request["key"]) = (json!("db1"), json!(key));
        io.connections[self.client].value_bytes_max = Some(VALUE_BYTES_MAX);
        if io.connect(self.client, (!self.stays_open).then_some(via)) {
            io.send(self.client, format!("{request}\n").into());
        }
        self.sent_us = Some(io.env.now_us);
    }

    /// The reply, once the request has ended; null if there was none.
    pub(crate) fn poll(&mut self, io: &mut Io<'_>) -> Option<Value> {
        let is_answered = self.received.ends_with(b"\n");
        self.sent_us.take_if(|at_us| is_answered || !io.keeps_waiting(self.client, *at_us))?;
        if !self.stays_open || !is_answered {
            io.hang_up(self.client);
        }
        Some(serde_json::from_slice(&std::mem::take(&mut self.received)).unwrap_or_default())
    }
}
