//! Mutual peer authentication with the cluster secret.
//!
//! If a secret is configured, no node information is sent or read until each side has proven that
//! it holds the secret. Every failure gets the same fixed error message. An unauthenticated
//! connection holds at most a few kilobytes, and only until the handshake timeout.
//!
//! During a rotation a node has two secrets. It answers with whichever the dialler has proven, and
//! dials with one after the other.

use std::fmt;

use bytes::BytesMut;
use peerage_client::tls::common::Io;
use peerage_core::cluster::{
    AuthError, AuthMessage, Claim, Exchange, Nonce, Refusal, SECRET_BYTES, Secret,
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

/// An authenticated peer, and the secret that it has proven.
pub(crate) struct Proven {
    pub(crate) claim: Claim,
    pub(crate) secret: Secret,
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

/// Authenticates an outgoing connection with one secret.
pub(crate) async fn prove_dialled(
    door: &mut AuthStream<'_>,
    secret: Secret,
) -> Result<Proven, Closed> {
    let nonce = nonce().map_err(Closed::disconnected)?;
    let (exchange, first) = Exchange::dial(secret.clone(), door.control.claim(), nonce);
    door.say(&first).await?;
    door.prove(vec![(exchange, secret)]).await
}

/// Authenticates an incoming connection. Returns `None` if there is no secret.
pub(crate) async fn prove_answering(door: &mut AuthStream<'_>) -> Result<Option<Proven>, Closed> {
    let secrets = door.control.shared.security.secrets();
    if secrets.is_empty() {
        return Ok(None);
    }
    let (me, nonce) = (door.control.claim(), nonce().map_err(Closed::disconnected)?);
    let answer = |secret: Secret| (Exchange::answer(secret.clone(), me, nonce), secret);
    let proven = door.prove(secrets.into_iter().map(answer).collect()).await;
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

/// The refusal of a node that requires tokens and has no secret, which admits no peer.
pub(crate) fn no_peers() -> Refusal {
    let text = "this node requires tokens, so it admits other nodes only with a cluster secret; \
                start every node with the same --cluster-secret-file";
    Refusal { code: String::from(CODE_NO_SECRET), text: String::from(text) }
}

impl AuthStream<'_> {
    /// Runs one exchange for each secret. They say the same until the peer's first proof, which
    /// ends all but one.
    async fn prove(&mut self, mut exchanges: Vec<(Exchange, Secret)>) -> Result<Proven, Closed> {
        loop {
            let message = self.receive().await?;
            let mut outcome = Err(AuthError::OutOfTurn);
            exchanges.retain_mut(|(exchange, _)| {
                let next = exchange.receive(message);
                if outcome.is_err() {
                    outcome = next;
                }
                next.is_ok()
            });
            let next = outcome.map_err(Closed::not_proven)?;
            if let Some(say) = &next.say {
                self.say(say).await?;
            }
            if let Some(claim) = next.proven {
                return Ok(Proven { claim, secret: exchanges.swap_remove(0).1 });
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
    /// Whether another secret might be accepted.
    pub(crate) fn is_wrong_secret(&self) -> bool {
        self.refusal.as_ref().is_some_and(|refusal| refusal.code == CODE_NO_PROOF)
    }

    /// The connection broke.
    fn disconnected(reason: String) -> Self {
        Self { reason, refusal: None }
    }

    fn not_proven(why: AuthError) -> Self {
        Self { reason: format!("peer rejected: {why}"), refusal: Some(no_proof()) }
    }

    /// The sender has proven nothing, so the control plane must not act on any other code.
    fn refused(refusal: Refusal) -> Self {
        let reason = refusal.to_string();
        let is_about_secret = [CODE_NO_PROOF, CODE_NO_SECRET].contains(&refusal.code.as_str());
        Self { reason, refusal: Some(if is_about_secret { refusal } else { no_proof() }) }
    }
}

fn nonce() -> Result<Nonce, String> {
    let mut bytes = [0; SECRET_BYTES];
    SysRng
        .try_fill_bytes(&mut bytes)
        .map_err(|error| format!("cannot get random bytes: {error}"))?;
    Ok(Nonce(bytes))
}
