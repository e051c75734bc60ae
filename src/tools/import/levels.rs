//! The consistency level of an import's requests.
//!
//! Records may be stored in any order, so they need not pay for the order that `strict` keeps. They
//! use `quorum`, unless the user or their bucket has chosen a level.

use std::collections::BTreeSet;

use peerage_client::Call;
use peerage_core::api::Consistency;
use peerage_core::hash::DEFAULT_BUCKET;
use serde::Deserialize;

use crate::tools::client::{Client, WriteLevel};
use crate::tools::json_lines::Line;

#[derive(Debug, Default)]
pub(super) struct Levels {
    /// What the user has chosen, if anything.
    given: WriteLevel,
    usual: WriteLevel,
    /// The buckets whose policy is not the default, and so applies.
    with_policy: BTreeSet<String>,
}

/// The part of BUCKETS that says how many replicas a bucket asks.
#[derive(Debug, Deserialize)]
struct Policy {
    name: String,
    level: Consistency,
    r: Option<u8>,
    w: Option<u8>,
}

impl Levels {
    /// Leaves every bucket its own level.
    pub(super) fn ordered(given: &WriteLevel) -> Self {
        Self { given: given.clone(), usual: given.clone(), with_policy: BTreeSet::new() }
    }

    /// Asks for the policies of the buckets. Without an answer, every bucket keeps its level.
    pub(super) fn unordered(client: &mut Client, given: &WriteLevel) -> Self {
        let answer = client.call(&Call::read("BUCKETS")).ok();
        let policies = answer
            .as_ref()
            .and_then(|answer| answer.list("buckets"))
            .and_then(|list| list.iter().map(|raw| serde_json::from_str(raw.get()).ok()).collect());
        policies.map_or_else(|| Self::ordered(given), |policies| Self::with(given, policies))
    }

    fn with(given: &WriteLevel, policies: Vec<Policy>) -> Self {
        let is_chosen = |it: &Policy| it.level != Consistency::Strict || it.r.or(it.w).is_some();
        let with_policy = policies.into_iter().filter(is_chosen).map(|it| it.name).collect();
        Self { given: given.clone(), usual: given.or(Consistency::Quorum), with_policy }
    }

    pub(super) fn of(&self, line: &Line) -> &WriteLevel {
        let bucket = line.bucket.as_deref().unwrap_or(DEFAULT_BUCKET);
        if self.with_policy.contains(bucket) { &self.given } else { &self.usual }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_uses_quorum_unless_the_user_or_its_bucket_has_chosen_a_level() {
        let listed = r#"[{"name":"default","level":"strict"},{"name":"safe","level":"all"},
            {"name":"three","level":"strict","r":null,"w":3}]"#;
        let levels = |level| {
            let given = WriteLevel { level, w: None };
            let levels = Levels::with(&given, serde_json::from_str(listed).unwrap());
            [None, Some("db1"), Some("safe"), Some("three")]
                .map(|name| levels.of(&Line::deletion(name.map(String::from), Vec::new())).level)
        };
        let (quorum, strict) = (Some(Consistency::Quorum), Some(Consistency::Strict));
        assert_eq!(levels(None), [quorum, quorum, None, None]);
        assert_eq!(levels(strict), [strict; 4]);
    }
}
