//! Changes the credentials and the limits of a running node.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use peerage_core::api::Tokens;
use peerage_core::cluster::Secret;
use peerage_core::config::Config;
use peerage_core::hash::digest;
use peerage_core::limits::CACHE_SHARE;
use peerage_core::turn::WorkerLimits;
use peerage_core::wire::{Discovery, Fingerprints};

use crate::memory::{self, Budget};
use crate::shared::Shared;
use crate::threads::shard::Mail;
use crate::{StartError, health, node};

impl Shared {
    pub(crate) fn replace_tokens(&self, tokens: Tokens) {
        let Some(current) = &self.security.tokens else { return };
        let tokens = Arc::new(tokens);
        current.send_replace(Arc::clone(&tokens));
        self.publish_fingerprints();
        // Last, so that a hung disk does not delay the revocation.
        self.security.failures.history.add(&tokens);
    }

    pub(crate) fn replace_secrets(&self, secrets: Vec<Secret>) {
        // A reload never turns authentication on or off.
        if !secrets.is_empty() && !self.security.secrets().is_empty() {
            *self.security.secrets.write().unwrap_or_else(PoisonError::into_inner) = secrets;
            self.publish_fingerprints();
        }
    }

    /// Shows in STATUS why the last reload of one kind of file has failed, or that it has not.
    pub(crate) fn report_reload(&self, kind: &'static str, failure: Option<String>) {
        self.stats.gauges.set_reload_failure(kind, failure);
        health::review(self);
    }

    /// Lets the members compare their credentials with this node's.
    pub(crate) fn publish_fingerprints(&self) {
        let tokens = token_fingerprint(&self.security.tokens().unwrap_or_default());
        let secrets = fingerprint(self.security.secrets().iter().map(Secret::to_hex).collect());
        Discovery::of(&self.stats.gauges).own.fingerprints = Fingerprints { tokens, secrets };
    }

    /// Takes the memory budget and the repair rate from `wanted`, unless either is out of range.
    pub(crate) fn set_limits(&self, wanted: &Config) -> Result<(), StartError> {
        let Config { memory_bytes, sync_bytes_per_s, .. } = *wanted;
        let config = Config { memory_bytes, sync_bytes_per_s, ..self.config.clone() };
        node::check(&config)?;
        memory::warn_if_over_limit(&config);
        self.memory.set_budget(Budget::of(&config));
        let budget = self.memory.budget();
        let limits = WorkerLimits {
            memory_bytes: budget.stores / self.shards.len(),
            cache_bytes: budget.stores / CACHE_SHARE / self.shards.len(),
            sync_bytes_per_s: sync_bytes_per_s / u64::from(self.shard_count()),
        };
        for mailbox in &self.shards {
            mailbox.post(Mail::Limits(limits), 0);
        }
        health::review(self);
        Ok(())
    }
}

/// Covers what the tokens allow, and not how their file is arranged.
fn token_fingerprint(tokens: &Tokens) -> [u8; 8] {
    // The last line of a token counts, as it does for AUTH.
    let mut lines = BTreeMap::new();
    for (grant, scope) in tokens.grants().zip(tokens.scopes()) {
        let scope = scope.map(ToString::to_string).unwrap_or_default();
        let mut words: Vec<&str> = scope.split(' ').collect();
        words.sort_unstable();
        lines.insert(grant.digest, format!("{} {}", grant.line(), words.join(" ")));
    }
    fingerprint(lines.into_values().collect())
}

fn fingerprint(mut lines: Vec<String>) -> [u8; 8] {
    lines.sort_unstable();
    let text = format!("peerage fingerprint\n{}", lines.join("\n"));
    *digest(text.as_bytes()).first_chunk().expect("a digest has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_differ_only_if_they_allow_something_else() {
        let of = |text: &str| {
            let text = text.replace('A', &"a".repeat(64)).replace('B', &"b".repeat(64));
            token_fingerprint(&Tokens::parse(&text).unwrap())
        };
        let file = "A read one\nB write two prefix=x prefix=y";
        assert_eq!(of(file), of("# ours\nB  write two prefix=y prefix=x\nA admin one\nA read one"));
        for (old, new) in [("A read one", ""), ("read", "admin"), ("one", "uno"), ("=y", "=z")] {
            assert_ne!(of(file), of(&file.replace(old, new)), "{old}");
        }
    }
}
