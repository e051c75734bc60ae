//! Peer authentication: a challenge-response exchange in which two nodes prove that they hold the
//! cluster secret.
//!
//! ```text
//! dialler  -> Challenge                nonce D
//! answerer -> Challenge                nonce A
//! dialler  -> Proof (opening)          the dialler's identity
//! answerer -> Proof (answer)           the answerer's identity
//! dialler  -> Proof (confirmation)     the dialler's identity
//! ```
//!
//! A proof is an HMAC-SHA256, keyed with the secret, over the step, both nonces, the dialler's node
//! and cluster and, except in the opening, the answerer's. So a proof cannot be replayed in the
//! other direction, in another exchange, or for another node or cluster. A peer without the secret
//! sees only one nonce before it is disconnected. The hellos follow, and must match the
//! authenticated nodes.
//!
//! Source: three-pass mutual authentication with a keyed check value, ISO/IEC 9798-4. Here the
//! dialler proves itself first, so that a port scanner learns nothing.
//!
//! The HMAC covers, in order: the text `peerage cluster secret, proof 1`; the proof's number (1, 2
//! or 3); nonce D; nonce A; the dialler; and the answerer, which is empty in the opening. A node is
//! encoded as two flag bytes (present, in a cluster), its id and its cluster id, with zeros for
//! what is absent. The Hello must match what was proved. Any failure gets the same Refusal,
//! `no_proof`, and closes the connection; until then the peer has seen only a nonce.

use std::fmt;

use ring::hmac::{self, HMAC_SHA256};
use thiserror::Error;

use crate::causality::NodeId;
use crate::cluster::{ClusterId, Hello};

/// Bytes of a secret, of a nonce, and of a proof.
pub const SECRET_BYTES: usize = 32;
/// The domain separator of every proof. It must change if the covered fields do.
const DOMAIN: &[u8] = b"peerage cluster secret, proof 1";

/// The shared secret that only the nodes of a cluster know.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; SECRET_BYTES]);

/// Random bytes that are used once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nonce(pub [u8; SECRET_BYTES]);

/// The identity that a node claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The node.
    pub node: NodeId,
    /// The node's cluster; `None` if it has not joined one.
    pub cluster: Option<ClusterId>,
}

/// Proof that a node holds the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The prover's identity.
    pub claim: Claim,
    /// HMAC-SHA256 under the secret.
    pub tag: [u8; SECRET_BYTES],
}

/// An authentication message, sent before the hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthMessage {
    /// A nonce that the peer's proof must cover.
    Challenge(Nonce),
    /// The response to a challenge.
    Proof(Proof),
}

/// The reason why authentication failed. It is not revealed to the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AuthError {
    /// The peer reflected this node's nonce.
    #[error("the peer echoed this node's nonce")]
    Reflected,
    /// The proof is not valid for this exchange and secret.
    #[error("the peer's proof does not match this node's secret")]
    WrongProof,
    /// The peer sent a message out of order.
    #[error("the peer sent a message out of order")]
    OutOfTurn,
    /// The peer changed its identity after the opening.
    #[error("the peer changed its identity during authentication")]
    OtherNode,
}

/// The result of one step of the exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Next {
    /// The message to send, if any.
    pub say: Option<AuthMessage>,
    /// The peer's identity, once it is authenticated.
    pub proven: Option<Claim>,
}

/// One side of an authentication exchange.
#[derive(Debug)]
pub struct Exchange {
    secret: Secret,
    me: Claim,
    nonce: Nonce,
    stage: ExchangeStage,
}

#[derive(Clone, Copy, Debug)]
enum ExchangeStage {
    /// The dialler has sent its nonce.
    Dialled,
    /// The dialler has sent its proof to the peer with this nonce.
    Opened(Nonce),
    /// The answerer has received nothing yet.
    Waiting,
    /// The answerer has sent its nonce.
    Asked(Nonce),
    /// The answerer has proven itself.
    Answered(Nonce, Claim),
    Done,
}

/// The three proofs.
#[derive(Clone, Copy)]
enum Step {
    Opening,
    Answer,
    Confirmation,
}

/// The fields that a proof covers.
struct Covered {
    step: Step,
    dialler: (Nonce, Claim),
    answerer: (Nonce, Option<Claim>),
}

impl Secret {
    /// Creates a secret from bytes, which must be random.
    pub fn new(bytes: [u8; SECRET_BYTES]) -> Self {
        Self(bytes)
    }

    /// Parses 64 hexadecimal digits, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> Option<Self> {
        hex::FromHex::from_hex(text.trim()).ok().map(Self)
    }

    /// Formats the secret as 64 hexadecimal digits.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0)
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(HMAC_SHA256, &self.0)
    }

    /// The bytes that a proof signs.
    fn transcript(covered: &Covered) -> Vec<u8> {
        let mut bytes = DOMAIN.to_vec();
        bytes.extend_from_slice(&[match covered.step {
            Step::Opening => 1,
            Step::Answer => 2,
            Step::Confirmation => 3,
        }]);
        bytes.extend_from_slice(&covered.dialler.0.0);
        bytes.extend_from_slice(&covered.answerer.0.0);
        for claim in [Some(covered.dialler.1), covered.answerer.1] {
            let cluster = claim.and_then(|claim| claim.cluster);
            bytes.extend_from_slice(&[u8::from(claim.is_some()), u8::from(cluster.is_some())]);
            bytes.extend_from_slice(&claim.map_or([0; 16], |claim| claim.node.0));
            bytes.extend_from_slice(&cluster.map_or([0; 16], |cluster| cluster.0));
        }
        bytes
    }

    fn prove(&self, claim: Claim, covered: &Covered) -> AuthMessage {
        let tag = hmac::sign(&self.key(), &Self::transcript(covered));
        let tag = tag.as_ref().try_into().expect("HMAC-SHA256 has 32 bytes");
        AuthMessage::Proof(Proof { claim, tag })
    }

    /// Verifies a proof in constant time.
    fn verify(&self, proof: &Proof, covered: &Covered) -> Result<(), AuthError> {
        hmac::verify(&self.key(), &Self::transcript(covered), &proof.tag)
            .map_err(|_unspecified| AuthError::WrongProof)
    }
}

/// Hides the bytes, because settings get printed.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Exchange {
    /// Starts the dialler's side and returns its first message. `nonce` must never be reused.
    pub fn dial(secret: Secret, me: Claim, nonce: Nonce) -> (Self, AuthMessage) {
        (Self { secret, me, nonce, stage: ExchangeStage::Dialled }, AuthMessage::Challenge(nonce))
    }

    /// Starts the side of the node that was dialled.
    pub fn answer(secret: Secret, me: Claim, nonce: Nonce) -> Self {
        Self { secret, me, nonce, stage: ExchangeStage::Waiting }
    }

    /// Handles the peer's next message.
    ///
    /// # Errors
    /// [`AuthError`]: the connection must be closed.
    pub fn receive(&mut self, message: AuthMessage) -> Result<Next, AuthError> {
        let stage = std::mem::replace(&mut self.stage, ExchangeStage::Done);
        match (stage, message) {
            (ExchangeStage::Dialled, AuthMessage::Challenge(theirs)) => self.open(theirs),
            (ExchangeStage::Opened(theirs), AuthMessage::Proof(proof)) => {
                self.confirm(theirs, &proof)
            }
            (ExchangeStage::Waiting, AuthMessage::Challenge(theirs)) => {
                self.check_fresh(theirs)?;
                self.stage = ExchangeStage::Asked(theirs);
                Ok(Next { say: Some(AuthMessage::Challenge(self.nonce)), proven: None })
            }
            (ExchangeStage::Asked(theirs), AuthMessage::Proof(proof)) => {
                self.prove_back(theirs, &proof)
            }
            (ExchangeStage::Answered(theirs, peer), AuthMessage::Proof(proof)) => {
                if proof.claim != peer {
                    return Err(AuthError::OtherNode);
                }
                let covered = Covered {
                    step: Step::Confirmation,
                    dialler: (theirs, peer),
                    answerer: (self.nonce, Some(self.me)),
                };
                self.secret.verify(&proof, &covered)?;
                Ok(Next { say: None, proven: Some(peer) })
            }
            (
                ExchangeStage::Dialled
                | ExchangeStage::Opened(_)
                | ExchangeStage::Waiting
                | ExchangeStage::Asked(_)
                | ExchangeStage::Answered(..)
                | ExchangeStage::Done,
                AuthMessage::Challenge(_) | AuthMessage::Proof(_),
            ) => Err(AuthError::OutOfTurn),
        }
    }

    /// The dialler proves itself.
    fn open(&mut self, theirs: Nonce) -> Result<Next, AuthError> {
        self.check_fresh(theirs)?;
        self.stage = ExchangeStage::Opened(theirs);
        let covered = Covered {
            step: Step::Opening,
            dialler: (self.nonce, self.me),
            answerer: (theirs, None),
        };
        Ok(Next { say: Some(self.secret.prove(self.me, &covered)), proven: None })
    }

    /// The answerer verifies the opening and sends its own proof.
    fn prove_back(&mut self, theirs: Nonce, proof: &Proof) -> Result<Next, AuthError> {
        let mut covered = Covered {
            step: Step::Opening,
            dialler: (theirs, proof.claim),
            answerer: (self.nonce, None),
        };
        self.secret.verify(proof, &covered)?;
        covered.step = Step::Answer;
        covered.answerer.1 = Some(self.me);
        self.stage = ExchangeStage::Answered(theirs, proof.claim);
        Ok(Next { say: Some(self.secret.prove(self.me, &covered)), proven: None })
    }

    /// The dialler verifies the answer and confirms the peer's identity.
    fn confirm(&self, theirs: Nonce, proof: &Proof) -> Result<Next, AuthError> {
        let mut covered = Covered {
            step: Step::Answer,
            dialler: (self.nonce, self.me),
            answerer: (theirs, Some(proof.claim)),
        };
        self.secret.verify(proof, &covered)?;
        covered.step = Step::Confirmation;
        let say = Some(self.secret.prove(self.me, &covered));
        Ok(Next { say, proven: Some(proof.claim) })
    }

    fn check_fresh(&self, theirs: Nonce) -> Result<(), AuthError> {
        if theirs == self.nonce { Err(AuthError::Reflected) } else { Ok(()) }
    }
}

impl Claim {
    /// Whether a hello matches this claim. An unjoined node may have joined a cluster in between.
    pub fn matches(&self, hello: &Hello) -> bool {
        hello.node == self.node && (self.cluster.is_none() || self.cluster == hello.cluster)
    }
}

#[cfg(test)]
#[path = "../tests/secret.rs"]
mod tests;
