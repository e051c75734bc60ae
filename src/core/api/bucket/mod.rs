//! Buckets: named keyspaces, each with its own read and write policy. They are stored in the
//! layout, so all members agree on them.

pub(super) mod merge;
pub(super) mod placed;
mod stored;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::stored::{Entries, Entry};
use super::{Consistency, Fault, Merge, Op, Request};
use crate::hash::{BucketId, DEFAULT_BUCKET, Key};
use crate::limits::{BUCKETS_MAX, DATABASES, KEY_BYTES_MAX, RULES_MAX, VALUE_BYTES_CEILING};
use crate::ordering::CollectMap;

/// Longest name of a bucket, in bytes.
pub const BUCKET_NAME_BYTES_MAX: usize = 64;

/// A bucket's defaults and limits. A request may override the consistency settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The default consistency level.
    pub level: Consistency,
    /// Overrides the level's read quorum.
    pub r: Option<u8>,
    /// Overrides the level's write quorum.
    pub w: Option<u8>,
    /// How unresolved siblings are retained.
    pub view: Concurrent,
    /// Maximum value size in bytes; `None` uses the node's limit.
    pub value_bytes_max: Option<u32>,
}

/// The retention policy for unresolved siblings (concurrent values). A stored type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Concurrent {
    /// Losing siblings are invisible to plain reads, and expire with the winner.
    #[default]
    Winner,
    /// Keep every sibling until a write supersedes it. Refuse a write that would create too many.
    Siblings,
}

/// A bucket's definition in the layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// The bucket's name.
    pub name: String,
    /// The bucket's defaults and limits.
    pub policy: Policy,
    /// Merge rules that plain reads apply to siblings, by key prefix.
    pub rules: BTreeMap<String, Merge>,
}

/// The buckets of a cluster: `default`, which needs no entry, and those that were created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Entries", into = "Entries")]
pub struct Buckets {
    entries: Entries,
    /// Whether the entries come from a release whose default level was `sloppy` or `local`. Those
    /// two levels then stand for today's default; see `stored.rs`.
    has_old_defaults: bool,
}

/// A request to create a bucket or change its policy. Fields that are `None` stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketChange {
    /// The bucket's name.
    pub name: String,
    /// Whether to create the bucket.
    pub creates: bool,
    /// See [`Policy::level`].
    pub level: Option<Consistency>,
    /// See [`Policy::r`]; 0 removes the override.
    pub r: Option<u8>,
    /// See [`Policy::w`]; 0 removes the override.
    pub w: Option<u8>,
    /// See [`Policy::view`].
    pub view: Option<Concurrent>,
    /// See [`Policy::value_bytes_max`]; 0 restores the node's limit.
    pub value_bytes_max: Option<u32>,
    /// See [`Bucket::rules`]: a key prefix and its new rule, or `None` to remove its rule.
    pub rule: Option<(String, Option<Merge>)>,
    /// Whether every read and write of the bucket goes through the log of its partition. The layout
    /// stores this apart from [`Policy`]. A change is never sent to another node.
    #[serde(skip)]
    pub linearizable: Option<bool>,
}

/// Whether a bucket may have this name.
pub fn is_bucket_name(name: &str) -> bool {
    let is_fine = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=BUCKET_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_fine)
}

/// The buckets that `SELECT` chooses among: `default`, then `db1` to `db15`. They exist without
/// being created.
pub fn databases() -> &'static [BucketId; DATABASES] {
    static IDS: LazyLock<[BucketId; DATABASES]> = LazyLock::new(|| {
        std::array::from_fn(|index| match index {
            0 => BucketId::default(),
            _ => BucketId::named(&format!("db{index}")),
        })
    });
    &IDS
}

/// The bucket that holds the libraries of Redis functions. It too exists without being created.
pub const FUNCTIONS_BUCKET: &str = "redis.functions";

pub(crate) fn functions_bucket() -> BucketId {
    static ID: LazyLock<BucketId> = LazyLock::new(|| BucketId::named(FUNCTIONS_BUCKET));
    *ID
}

impl Concurrent {
    /// The name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Winner => "winner",
            Self::Siblings => "siblings",
        }
    }

    /// Parses a name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Winner, Self::Siblings].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }
}

impl Buckets {
    /// Every bucket, `default` among them, by name.
    pub fn by_name(&self) -> BTreeMap<String, Bucket> {
        let own = std::iter::once(Bucket::named(DEFAULT_BUCKET));
        let all = own.chain(self.entries.values().map(|entry| self.bucket_in(entry)));
        all.map(|bucket| (bucket.name.clone(), bucket)).collect_map()
    }

    /// Whether the bucket can be used: it was created, or it need not be.
    pub(crate) fn exists(&self, bucket: BucketId) -> bool {
        self.has(bucket) || databases().contains(&bucket) || bucket == functions_bucket()
    }

    /// Whether the bucket is `default` or was created.
    pub fn has(&self, bucket: BucketId) -> bool {
        bucket == BucketId::default() || self.entries.contains_key(&bucket)
    }

    /// The name of a bucket that was created.
    pub(crate) fn name_of(&self, bucket: BucketId) -> Option<&str> {
        self.entries.get(&bucket).map(|bucket| bucket.name.as_str())
    }

    /// The policy of a bucket; `None` if it has no entry, as for an unmodified `default`.
    pub fn policy(&self, bucket: BucketId) -> Option<Policy> {
        Some(self.in_effect(self.entries.get(&bucket)?.policy))
    }

    /// The policy that applies to a bucket, also if it has no entry.
    pub(crate) fn policy_in_effect(&self, bucket: BucketId) -> Policy {
        self.policy(bucket).unwrap_or_default()
    }

    /// The merge rule for a key, by longest matching prefix.
    pub fn rule(&self, key: &Key) -> Option<Merge> {
        let rules = &self.entries.get(&key.bucket)?.rules;
        // Of two prefixes of the same key, the longer one sorts later.
        let fitting = rules.iter().rev().find(|(start, _)| key.bytes.starts_with(start.as_bytes()));
        fitting.map(|(_, merge)| *merge)
    }

    /// Identifies the merge rules of a bucket.
    pub(crate) fn digest_of_rules(&self, bucket: BucketId) -> u64 {
        let mut digest = crate::hash::Fingerprint::default();
        for (prefix, merge) in self.entries.get(&bucket).into_iter().flat_map(|it| &it.rules) {
            digest.add(format!("{prefix:?} {}", merge.name()).as_bytes());
        }
        digest.finish()
    }

    /// Applies a change, given the cluster's replication factor, and returns whether anything
    /// changed. Idempotent. On error, nothing is modified.
    pub fn change(&mut self, change: &BucketChange, replicas: u8) -> Result<bool, Fault> {
        let id = BucketId::named(&change.name);
        if id == stored::marker_id() {
            return refuse(format!("the name {} is reserved; choose another", change.name));
        }
        let found = self.entries.get(&id);
        if let Some(other) = found.filter(|bucket| bucket.name != change.name) {
            return refuse(format!(
                "bucket names {} and {} hash to the same id; choose another name",
                change.name, other.name
            ));
        }
        if !self.has(id) {
            if !change.creates && !self.exists(id) {
                return Err(Fault::NoBucket);
            }
            if self.entries.len() >= BUCKETS_MAX {
                return refuse(format!(
                    "the cluster already has the maximum of {BUCKETS_MAX} buckets"
                ));
            }
        }
        let initial = Bucket::named(&change.name);
        let old = found.map_or_else(|| initial.clone(), |entry| self.bucket_in(entry));
        let base = if change.creates { initial } else { old.clone() };
        let rules = change.rules_after(base.rules)?;
        let new = change.applied_to(base.policy);
        let numbers = [change.r, change.w, new.r, new.w];
        for (which, number) in ["r", "w"].into_iter().cycle().zip(numbers) {
            if let Some(number) = number.filter(|number| *number > replicas) {
                return Err(Fault::BadLevel { which: which.to_owned(), number, row: replicas });
            }
        }
        let longest =
            new.value_bytes_max.map_or(0, |max| usize::try_from(max).unwrap_or(usize::MAX));
        if longest > VALUE_BYTES_CEILING {
            return refuse(format!(
                "the value size limit cannot exceed {VALUE_BYTES_CEILING} bytes"
            ));
        }
        let is_there = self.has(id);
        let new = Entry::from(Bucket { name: old.name.clone(), policy: new, rules });
        if is_there && Entry::from(old) == new {
            return Ok(self.replace_old_defaults());
        }
        if is_there && change.creates {
            return refuse(format!(
                "bucket {} already exists with a different policy; use `bucket set` to change it",
                change.name
            ));
        }
        self.replace_old_defaults();
        self.entries.insert(id, new);
        Ok(true)
    }

    pub(crate) fn remove(&mut self, bucket: BucketId) {
        self.entries.remove(&bucket);
    }

    /// Applies the bucket's policy to a request: fills in unset options and checks value sizes.
    pub(crate) fn apply_policy(&self, request: &mut Request) -> Result<(), Fault> {
        let by_policy = std::mem::take(&mut request.by_policy);
        let Some(bucket) = request.op.bucket().filter(|bucket| !bucket.is_internal()) else {
            return Ok(());
        };
        let Some(policy) = self.policy(bucket) else {
            return if self.exists(bucket) { Ok(()) } else { Err(Fault::NoBucket) };
        };
        if by_policy {
            request.level = policy.level;
            request.r = request.r.or(policy.r);
            request.w = request.w.or(policy.w);
        }
        policy.check_values(&request.op)
    }
}

impl Policy {
    fn check_values(&self, op: &Op) -> Result<(), Fault> {
        let Some(max) = self.value_bytes_max else { return Ok(()) };
        let longest = match op {
            Op::Put { value, .. } => value.len(),
            Op::Conditional(command) => command.values().map(Bytes::len).max().unwrap_or_default(),
            Op::Batch { items, .. } => {
                items.iter().map(|item| item.value.len()).max().unwrap_or_default()
            }
            Op::Get { .. }
            | Op::Delete { .. }
            | Op::Expire { .. }
            | Op::Scan(_)
            | Op::Count { .. }
            | Op::Explain { .. }
            | Op::Verify { .. }
            | Op::Outcome { .. }
            | Op::Conflicts { .. }
            | Op::Search(_)
            | Op::Define(_) => 0,
        };
        let (bytes, max) = (u64::try_from(longest).unwrap_or(u64::MAX), u64::from(max));
        if bytes > max { Err(Fault::ValueTooLarge { bytes, max }) } else { Ok(()) }
    }
}

impl Bucket {
    /// A bucket with default settings.
    fn named(name: &str) -> Self {
        Self { name: name.to_owned(), policy: Policy::default(), rules: BTreeMap::new() }
    }
}

impl BucketChange {
    fn rules_after(
        &self,
        mut rules: BTreeMap<String, Merge>,
    ) -> Result<BTreeMap<String, Merge>, Fault> {
        match &self.rule {
            None => {}
            Some((start, None)) => drop(rules.remove(start)),
            Some((start, Some(merge))) => {
                if start.len() > KEY_BYTES_MAX {
                    return refuse(format!(
                        "a prefix cannot exceed the key size limit of {KEY_BYTES_MAX} bytes"
                    ));
                }
                rules.insert(start.clone(), *merge);
            }
        }
        if rules.len() > RULES_MAX {
            return refuse(format!(
                "a bucket can have at most {RULES_MAX} rules; remove one first"
            ));
        }
        Ok(rules)
    }

    fn applied_to(&self, policy: Policy) -> Policy {
        let number =
            |new: Option<u8>, old| new.map_or(old, |number| Some(number).filter(|&n| n > 0));
        let bytes = self.value_bytes_max.map(|bytes| Some(bytes).filter(|&bytes| bytes > 0));
        Policy {
            level: self.level.unwrap_or(policy.level),
            r: number(self.r, policy.r),
            w: number(self.w, policy.w),
            view: self.view.unwrap_or(policy.view),
            value_bytes_max: bytes.unwrap_or(policy.value_bytes_max),
        }
    }
}

fn refuse<T>(text: String) -> Result<T, Fault> {
    Err(Fault::BadBucket { text })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Expiry, Item, WriteContext};
    use crate::hash::Key;

    fn new(name: &str) -> BucketChange {
        BucketChange { name: name.to_owned(), creates: true, ..BucketChange::default() }
    }

    fn with(changes: &[BucketChange]) -> Buckets {
        let mut buckets = Buckets::default();
        for change in changes {
            assert_eq!(buckets.change(change, 3), Ok(true), "{change:?}");
        }
        buckets
    }

    #[test]
    fn a_change_that_comes_twice_changes_nothing_and_one_that_clashes_is_refused() {
        let carts = BucketChange { level: Some(Consistency::Quorum), ..new("carts") };
        let mut buckets = with(std::slice::from_ref(&carts));
        assert_eq!(buckets.change(&carts, 3), Ok(false));
        assert!(matches!(buckets.change(&new("carts"), 3), Err(Fault::BadBucket { .. })));
        let set = BucketChange { creates: false, r: Some(1), ..new("carts") };
        assert_eq!(buckets.change(&set, 3), Ok(true));
        let policy = buckets.policy(BucketId::named("carts")).unwrap();
        assert_eq!((policy.level, policy.r, policy.w), (Consistency::Quorum, Some(1), None));
        let back = BucketChange { r: Some(0), ..set.clone() };
        assert_eq!(buckets.change(&back, 3), Ok(true));
        assert_eq!(buckets.policy(BucketId::named("carts")).unwrap().r, None);
        let absent = BucketChange { creates: false, ..new("absent") };
        assert_eq!(buckets.change(&absent, 3), Err(Fault::NoBucket));
        let too_many = BucketChange { w: Some(4), ..set };
        assert!(matches!(buckets.change(&too_many, 3), Err(Fault::BadLevel { number: 4, .. })));
        assert_eq!(buckets, with(&[carts]));
    }

    /// A restore sets every part of a policy in one change.
    #[test]
    fn one_change_sets_a_level_and_removes_numbers() {
        for &level in Consistency::VARIANTS {
            for (r, kept) in [(0, None), (1, Some(1))] {
                let mut buckets = with(&[BucketChange { r: Some(2), w: Some(2), ..new("b") }]);
                let change = BucketChange { creates: false, level: Some(level), ..new("b") };
                buckets.change(&BucketChange { r: Some(r), w: Some(0), ..change }, 3).unwrap();
                let policy = buckets.policy(BucketId::named("b")).unwrap();
                assert_eq!((policy.level, policy.r, policy.w), (level, kept, None));
            }
        }
    }

    #[test]
    fn a_bucket_keeps_its_level_when_a_number_is_set_and_removed() {
        use Consistency::{Each, Local, Quorum};
        let mut buckets = Buckets::default();
        let mut change = |level, r| {
            buckets.change(&BucketChange { creates: false, level, r, ..new("db1") }, 3)?;
            let policy = buckets.policy(BucketId::named("db1")).unwrap();
            Ok::<_, Fault>((policy.level, policy.r))
        };
        assert_eq!(change(Some(Local), None), Ok((Local, None)));
        assert_eq!(change(None, Some(1)), Ok((Local, Some(1))));
        assert_eq!(change(Some(Each), None), Ok((Each, Some(1))));
        assert_eq!(change(None, Some(0)), Ok((Each, None)));
        assert_eq!(change(Some(Quorum), None), Ok((Quorum, None)));
        assert!(matches!(change(None, Some(255)), Err(Fault::BadLevel { number: 255, .. })));
    }

    #[test]
    fn default_is_there_without_being_created_and_can_be_changed() {
        let mut buckets = Buckets::default();
        assert_eq!(buckets.change(&new(DEFAULT_BUCKET), 3), Ok(false));
        let set = BucketChange { level: Some(Consistency::All), ..BucketChange::default() };
        let set = BucketChange { name: DEFAULT_BUCKET.to_owned(), ..set };
        assert_eq!(buckets.change(&set, 3), Ok(true));
        assert_eq!(buckets.by_name()[DEFAULT_BUCKET].policy.level, Consistency::All);
    }

    #[test]
    fn the_longest_beginning_of_a_key_says_how_its_values_are_merged() {
        let rule = |start: &str, merge| BucketChange {
            name: DEFAULT_BUCKET.to_owned(),
            rule: Some((start.to_owned(), merge)),
            ..BucketChange::default()
        };
        let mut buckets = with(&[
            rule("cart/", Some(Merge::Union)),
            rule("cart/total/", Some(Merge::Max)),
            rule("cart/x", Some(Merge::Min)),
        ]);
        let of = |buckets: &Buckets, key: &'static str| buckets.rule(&Key::plain(key));
        assert_eq!(of(&buckets, "cart/total/7"), Some(Merge::Max));
        assert_eq!(of(&buckets, "cart/total"), Some(Merge::Union));
        assert_eq!(of(&buckets, "cart"), None);
        let elsewhere = Key::new(BucketId::named("carts"), "cart/7".into());
        assert_eq!(buckets.rule(&elsewhere), None);
        assert_eq!(buckets.change(&rule("cart/total/", None), 3), Ok(true));
        assert_eq!(buckets.change(&rule("cart/total/", None), 3), Ok(false));
        assert_eq!(of(&buckets, "cart/total/7"), Some(Merge::Union));
        for number in 2..RULES_MAX {
            let change = rule(&number.to_string(), Some(Merge::Max));
            assert_eq!(buckets.change(&change, 3), Ok(true));
        }
        let refused = buckets.change(&rule("one more", Some(Merge::Max)), 3);
        assert!(matches!(refused, Err(Fault::BadBucket { .. })), "{refused:?}");
    }

    #[test]
    fn a_policy_fills_in_what_the_client_left_open_and_nothing_else() {
        let strict = BucketChange { level: Some(Consistency::Strict), r: Some(2), ..new("strict") };
        let buckets = with(&[strict]);
        let key = Key::new(BucketId::named("strict"), "k".into());
        let read = Request::new(Op::Get { key: key.clone() });
        let mut open = Request { by_policy: true, ..read.clone() };
        buckets.apply_policy(&mut open).unwrap();
        assert_eq!((open.level, open.r, open.by_policy), (Consistency::Strict, Some(2), false));
        let mut named = Request { level: Consistency::One, ..read.clone() };
        buckets.apply_policy(&mut named).unwrap();
        assert_eq!((named.level, named.r), (Consistency::One, None));
        assert_eq!(Buckets::default().apply_policy(&mut open), Err(Fault::NoBucket));
    }

    #[test]
    fn a_value_that_is_too_long_for_its_bucket_is_refused_alone_and_in_a_batch() {
        let buckets = with(&[BucketChange { value_bytes_max: Some(2), ..new("small") }]);
        let key = Key::new(BucketId::named("small"), "k".into());
        let put = |value: &'static str| {
            let (context, expiry) = (WriteContext::Known, Expiry::Never);
            Op::Put { key: key.clone(), value: value.into(), context, expiry }
        };
        let batch = |value: &'static str| {
            let items = vec![Item::new(key.clone(), "a"), Item::new(key.clone(), value)];
            Op::Batch { items, kind: crate::api::BatchKind::Any }
        };
        for (op, is_taken) in
            [(put("ab"), true), (put("abc"), false), (batch("ab"), true), (batch("abc"), false)]
        {
            let done = buckets.apply_policy(&mut Request::new(op));
            assert_eq!(done.is_ok(), is_taken, "{done:?}");
        }
    }

    #[test]
    fn names_are_short_and_plain() {
        for name in ["carts", "a", "user-data_2.x"] {
            assert!(is_bucket_name(name), "{name}");
        }
        for name in ["", "a b", "a/b", "\u{e9}", &"x".repeat(65)] {
            assert!(!is_bucket_name(name), "{name}");
        }
    }
}
