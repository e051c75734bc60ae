//! A bucket's definition in a backup, and the requests that give a cluster the same one.

use std::collections::BTreeSet;

use peerage_client::Call;
use peerage_core::api::search::documents::ListedIndex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;

/// The payload of a `Bucket` frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// `None` for a Redis database, which exists without being created.
    pub(crate) settings: Option<Settings>,
}

/// The settings of a bucket, as BUCKETS lists them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub(crate) struct Settings {
    pub(crate) level: String,
    pub(crate) r: Option<u64>,
    pub(crate) w: Option<u64>,
    pub(crate) view: String,
    pub(crate) value_bytes_max: Option<u64>,
    pub(crate) linearizable: bool,
    pub(crate) rules: Vec<Rule>,
    pub(crate) search: String,
    pub(crate) language: String,
    pub(crate) embedder: String,
    /// Older backups do not have it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) single_partition: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) convergent: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) evict: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) allow_mult: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) search_fields: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) embed_fields: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) search_prefixes: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ft_indexes: Vec<ListedIndex>,
}

/// A merge rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rule {
    prefix: String,
    merge: String,
}

/// The buckets that a cluster lists.
pub(crate) fn listed(client: &mut Client) -> Result<Vec<Bucket>, Failure> {
    let answer = retry::call(client, &Call::read("BUCKETS"))?;
    let bucket = |raw: &serde_json::value::RawValue| {
        #[derive(Deserialize)]
        struct Named {
            name: String,
        }
        let Named { name } = serde_json::from_str(raw.get())?;
        Ok(Bucket { name, settings: Some(serde_json::from_str(raw.get())?) })
    };
    let list = answer.list("buckets").unwrap_or_default();
    let buckets: serde_json::Result<Vec<_>> = list.iter().map(|raw| bucket(raw)).collect();
    let buckets = buckets.map_err(|error| Failure::unreadable(error.to_string()))?;
    if buckets.is_empty() {
        return Err(Failure::Failed(String::from("the node has not joined a cluster yet")));
    }
    Ok(buckets)
}

impl Bucket {
    pub(crate) fn is_single_partition(&self) -> bool {
        self.settings.as_ref().is_some_and(|it| it.single_partition)
    }

    pub(crate) fn is_convergent(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.convergent)
    }
}

impl Settings {
    /// Whether the bucket has a search index.
    pub(crate) fn has_index(&self) -> bool {
        self.search != "off"
    }

    /// Each setting of `now` that these replace, in words.
    pub(crate) fn differences(&self, now: &Self) -> Vec<String> {
        let pairs = now.named().into_iter().zip(self.named());
        let changed = pairs.filter(|(old, new)| old != new);
        let mut lines: Vec<String> = changed
            .map(|((name, old), (_, new))| format!("{name} changes from {old} to {new}"))
            .collect();
        let prefixes: BTreeSet<&str> =
            now.rules.iter().chain(&self.rules).map(|rule| rule.prefix.as_str()).collect();
        for prefix in prefixes {
            let (old, new) = (now.merge_of(prefix), self.merge_of(prefix));
            if old != new {
                lines.push(format!("the merge rule for {prefix:?} changes from {old} to {new}"));
            }
        }
        lines
    }

    /// Every setting but the rules, with its name. The pattern makes a new one fail to compile.
    fn named(&self) -> [(&'static str, String); 17] {
        let Self {
            level,
            r,
            w,
            view,
            value_bytes_max,
            linearizable,
            rules: _,
            search,
            language,
            embedder,
            single_partition,
            convergent,
            evict,
            allow_mult,
            search_fields,
            embed_fields,
            search_prefixes,
            ft_indexes,
        } = self;
        let number = |it: &Option<u64>| it.map_or(String::from("unset"), |it| it.to_string());
        [
            ("level", level.clone()),
            ("r", number(r)),
            ("w", number(w)),
            ("view", view.clone()),
            ("value_bytes_max", number(value_bytes_max)),
            ("linearizable", linearizable.to_string()),
            ("search", search.clone()),
            ("language", language.clone()),
            ("embedder", embedder.clone()),
            ("single_partition", single_partition.to_string()),
            ("convergent", convergent.to_string()),
            ("evict", evict.to_string()),
            ("allow_mult", allow_mult.to_string()),
            ("search_fields", format!("{search_fields:?}")),
            ("embed_fields", format!("{embed_fields:?}")),
            ("search_prefixes", format!("{search_prefixes:?}")),
            (
                "ft_indexes",
                format!("{:?}", ft_indexes.iter().map(|it| &it.name).collect::<Vec<_>>()),
            ),
        ]
    }

    fn merge_of(&self, prefix: &str) -> &str {
        self.rules.iter().find(|rule| rule.prefix == prefix).map_or("none", |rule| &rule.merge)
    }

    /// The requests that change the bucket `name` from the settings `now`, if known, to these.
    pub(crate) fn changes(&self, name: &str, now: Option<&Self>) -> Vec<Call> {
        if now == Some(self) {
            return Vec::new();
        }
        let set = || Call::write("BUCKET_SET").text("bucket", name);
        let policy = set().text("level", &self.level).text("view", &self.view);
        let numbers = [("r", self.r), ("w", self.w), ("value_bytes_max", self.value_bytes_max)];
        let policy =
            numbers.iter().fold(policy, |call, (name, it)| call.number(name, it.unwrap_or(0)));
        let mut policy = policy.json("linearizable", &self.linearizable.to_string());
        if self.has_index() || now.is_some_and(Self::has_index) {
            policy = policy.text("search", &self.search).text("language", &self.language);
            policy = policy.text("embedder", &self.embedder);
        }
        for (name, new, old) in [
            ("search_fields", &self.search_fields, now.map(|now| &now.search_fields)),
            ("embed_fields", &self.embed_fields, now.map(|now| &now.embed_fields)),
            ("search_prefixes", &self.search_prefixes, now.map(|now| &now.search_prefixes)),
        ] {
            if old.map_or(!new.is_empty(), |old| old != new) {
                policy = policy.json(name, &json!(new).to_string());
            }
        }
        if self.single_partition != now.is_some_and(|now| now.single_partition) {
            policy = policy.json("single_partition", &self.single_partition.to_string());
        }
        if self.evict != now.is_some_and(|now| now.evict) {
            policy = policy.json("evict", &self.evict.to_string());
        }
        if self.allow_mult != now.is_some_and(|now| now.allow_mult) {
            policy = policy.json("allow_mult", &self.allow_mult.to_string());
        }
        let was_convergent = now.is_some_and(|now| now.convergent);
        if self.convergent != was_convergent {
            policy = policy.json("convergent", &self.convergent.to_string());
        }
        let old = now.map_or(&[][..], |now| &now.rules);
        let rule = |prefix: &str, merge: &str| set().text("prefix", prefix).text("merge", merge);
        let gone = old.iter().filter(|old| self.rules.iter().all(|new| new.prefix != old.prefix));
        let new = self.rules.iter().filter(|new| !old.contains(new));
        let rules = gone.map(|it| rule(&it.prefix, "none"));
        let mut calls: Vec<Call> = rules.chain(new.map(|it| rule(&it.prefix, &it.merge))).collect();
        // A convergent bucket has no rules, so they go before it becomes one, and come afterwards.
        calls.insert(if was_convergent { 0 } else { calls.len() }, policy);
        let indexes = self.changed_indexes(now.map_or(&[], |now| &now.ft_indexes));
        calls.extend(indexes.iter().map(|it| set().json("ft_index", &json!(it).to_string())));
        calls
    }

    /// The indexes of `now` that must go, without their definitions, and then the new ones.
    fn changed_indexes(&self, now: &[ListedIndex]) -> Vec<ListedIndex> {
        let gone = now.iter().filter(|old| !self.ft_indexes.contains(old));
        let gone = gone.map(|old| ListedIndex { name: old.name.clone(), ..ListedIndex::default() });
        gone.chain(self.ft_indexes.iter().filter(|new| !now.contains(new)).cloned()).collect()
    }
}
