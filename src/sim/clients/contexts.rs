//! Causal contexts of simulated writes, honest or forged, and which values each may supersede.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peerage_core::causality::{Actor, NodeId, VersionVector, decode_context, encode_context};
use peerage_core::hash::Key;

use super::Client;
use super::io::Io;
use crate::oracle::{Claim, Seen};
use crate::scenario::{Context, Forgery};

/// A counter value that no node reaches during a run.
const FUTURE: u64 = 1 << 40;

/// The causal context of a write.
#[derive(Debug)]
pub(crate) struct Claimed {
    /// The request's JSON field; empty if the request has no context.
    pub(crate) field: String,
    /// The values that the write may supersede.
    pub(crate) claim: Claim,
    /// Whether the token is invalid for this key, so that the write must be refused.
    pub(crate) is_foreign: bool,
}

impl Claimed {
    fn token(token: &str, claim: Claim) -> Self {
        Self { field: format!(",\"context\":\"{token}\""), claim, is_foreign: false }
    }

    /// An invalid token, which the node must refuse.
    fn foreign(token: &str) -> Self {
        Self { is_foreign: true, ..Self::token(token, Claim::Known) }
    }
}

impl Client {
    /// Builds the context of a write.
    pub(super) fn claim(&self, io: &mut Io<'_>, key: &Key, context: Context) -> Claimed {
        let claimed = match context {
            Context::Absent => None,
            Context::Empty => Some(Claimed::token("", Claim::Seen(Seen::default()))),
            Context::LastRead => self
                .contexts
                .get(key)
                .map(|cached| Claimed::token(&cached.token, Claim::Seen(cached.seen.clone()))),
            Context::Forged(forgery) => self.forge(io, key, forgery),
        };
        if claimed.is_none() && context == Context::LastRead {
            let text = "no context was sent: this client had not read the key with `siblings`";
            self.warn(io.env, text);
        }
        claimed.unwrap_or(Claimed { field: String::new(), claim: Claim::Known, is_foreign: false })
    }

    /// Forges a token that no reply gave for this key; `None` if the client has no material for it.
    fn forge(&self, io: &Io<'_>, key: &Key, forgery: Forgery) -> Option<Claimed> {
        let partition = io.truth.partition(key);
        let made = |seen: VersionVector| {
            let token = URL_SAFE_NO_PAD.encode(encode_context(partition, &seen));
            Claimed::token(&token, Claim::Forged(seen))
        };
        let contexts = &self.contexts;
        match forgery {
            Forgery::OtherCluster => {
                let stranger = Actor::new(NodeId([0xee; 16]).tag(), 3);
                Some(made([(stranger, 1 + io.truth.writes)].into_iter().collect()))
            }
            Forgery::Future => {
                let place = usize::try_from(io.truth.writes).unwrap_or(0) % io.hosts.len();
                Some(made([(io.hosts[place].actor()?, FUTURE)].into_iter().collect()))
            }
            Forgery::OtherKey => {
                let (other, cached) = contexts.iter().find(|(other, _)| *other != key)?;
                if io.truth.partition(other) != partition {
                    return Some(Claimed::foreign(&cached.token));
                }
                let token = URL_SAFE_NO_PAD.decode(&cached.token).ok()?;
                let seen = decode_context(partition, &token).ok()?;
                Some(Claimed::token(&cached.token, Claim::Forged(seen)))
            }
            Forgery::Damaged => {
                let token = &contexts.get(key)?.token;
                let (first, rest) = token.split_at_checked(1)?;
                let other = if first == "A" { "B" } else { "A" };
                Some(Claimed::foreign(&format!("{other}{rest}")))
            }
        }
    }
}
