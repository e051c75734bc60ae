//! Mutual peer authentication with the cluster secret.
//!
//! If a secret is configured, no node information is sent or read until each side has proven that
//! it holds the secret. Every failure gets the same fixed error message. An unauthenticated
//! connection holds at most a few kilobytes, and only until the handshake timeout.

use std::fmt;

use bytes::BytesMut;
use peerage_client::tls::common::Io;
use peerage_core::cluster::{
    AuthError, AuthMessage, Claim, Exchange, Nonce, Refusal, SECRET_BYTES,
};
use peerage_core::wire::peer::{self, Entry, Frame};
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::threads::control::Control;

/// The other side has not proven that it holds the secret.
const CODE_NO_PROOF: &str = "no_proof";
/// This node was started without a secret, the other one with one.
const CODE_NO_SECRET: &str = "no_secret";

/// A connection that is not authenticated yet.
pub(crate) struct AuthStream<'a> {
    pub(crate) control: &'a Control,
    pub(crate) stream: &'a mut dyn Io,
    pub(crate) received: &'a mut BytesMut,
}

/// Why authentication failed.
#[derive(Debug)]
pub(crate) struct Closed {
    reason: String,
    /// The refusal to report once to this node's operator.
    pub(crate) refusal: Option<Refusal>,
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// Authenticates an outgoing connection. Returns the peer's claim, or `None` if there is no secret.
pub(crate) async fn prove_dialled(door: &mut AuthStream<'_>) -> Result<Option<Claim>, Closed> {
    let Some(secret) = door.control.shared.security.secret.clone() else { return Ok(None) };
    let nonce = nonce().map_err(Closed::disconnected)?;
    let (exchange, first) = Exchange::dial(secret, door.control.claim(), nonce);
    door.say(&first).await?;
    door.prove(exchange).await.map(Some)
}

/// Authenticates an incoming connection. Returns the peer's claim, or `None` if there is no secret.
pub(crate) async fn prove_answering(door: &mut AuthStream<'_>) -> Result<Option<Claim>, Closed> {
    let Some(secret) = door.control.shared.security.secret.clone() else { return Ok(None) };
    let nonce = nonce().map_err(Closed::disconnected)?;
    let exchange = Exchange::answer(secret, door.control.claim(), nonce);
    let proven = door.prove(exchange).await;
    if let Err(closed) = &proven
        && closed.refusal.is_some()
    {
        door.control.shared.stats.metrics.strangers.increment();
        let refusal = Frame::Refusal(no_proof());
        let mut out = BytesMut::new();
        peer::encode(&refusal, &mut out).expect("a refusal is short");
        // Best effort: this side closes either way.
        let _ = door.stream.write_all(&out).await;
    }
    proven.map(Some)
}

/// The refusal for every failed authentication.
fn no_proof() -> Refusal {
    let text = "cluster secret authentication failed; start both nodes with the same secret";
    Refusal { code: String::from(CODE_NO_PROOF), text: String::from(text) }
}

/// The refusal that a node without a secret sends to one that has a secret.
pub(crate) fn no_secret() -> Refusal {
    let text = "this node was started without a cluster secret; give it the secret that the other \
                nodes use";
    Refusal { code: String::from(CODE_NO_SECRET), text: String::from(text) }
}

impl AuthStream<'_> {
    async fn prove(&mut self, mut exchange: Exchange) -> Result<Claim, Closed> {
        loop {
            let message = self.receive().await?;
            let next = exchange.receive(message).map_err(Closed::not_proven)?;
            if let Some(say) = &next.say {
                self.say(say).await?;
            }
            if let Some(claim) = next.proven {
                return Ok(claim);
            }
        }
    }

    async fn say(&mut self, message: &AuthMessage) -> Result<(), Closed> {
        let mut out = BytesMut::new();
        peer::encode_entry(message, &mut out);
        self.stream.write_all(&out).await.map_err(|error| Closed::disconnected(error.to_string()))
    }

    async fn receive(&mut self) -> Result<AuthMessage, Closed> {
        loop {
            match peer::decode_entry(self.received) {
                Ok(Some(Entry::Said(message))) => return Ok(message),
                Ok(Some(Entry::Refused(refusal))) => return Err(Closed::refused(refusal)),
                Ok(None) => {}
                Err(error) => {
                    let reason = format!("cluster secret authentication failed: {error}");
                    return Err(Closed { reason, refusal: Some(no_proof()) });
                }
            }
            let read = self.stream.read_buf(self.received).await;
            if read.map_err(|error| Closed::disconnected(error.to_string()))? == 0 {
                let reason = "closed before the cluster secret was proven";
                return Err(Closed::disconnected(String::from(reason)));
            }
        }
    }
}

impl Closed {
    /// The connection broke.
    fn disconnected(reason: String) -> Self {
        Self { reason, refusal: None }
    }

    fn not_proven(why: AuthError) -> Self {
        Self { reason: format!("peer rejected: {why}"), refusal: Some(no_proof()) }
    }

    fn refused(refusal: Refusal) -> Self {
        Self { reason: refusal.to_string(), refusal: Some(refusal) }
    }
}

fn nonce() -> Result<Nonce, String> {
    let mut bytes = [0; SECRET_BYTES];
    SysRng
        .try_fill_bytes(&mut bytes)
        .map_err(|error| format!("cannot get random bytes: {error}"))?;
    Ok(Nonce(bytes))
}
