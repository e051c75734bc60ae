//! What a restore will do to a cluster, worked out before anything is written.
//!
//! The user must confirm a plan with warnings: one that replaces or deletes keys, changes a policy
//! (`policy.rs`) or drops siblings (`siblings.rs`).

use std::collections::BTreeMap;

use peerage_client::Call;
use peerage_core::api::{Consistency, FUNCTIONS_BUCKET};
use peerage_core::limits::{SIBLING_BYTES_MAX, SIBLINGS_MAX};

use super::census::Census;
use super::extra::ExtraKeys;
use super::policy::{Facts, Policy};
use super::selection::Selection;
use super::siblings::{Kept, SiblingPolicy};
use crate::tools::backup::bucket::{self, Bucket, Settings};
use crate::tools::backup::status::{self, Status};
use crate::tools::backup::verify::Contents;
use crate::tools::client::{Client, ReadLevel, WriteLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::pages;
use crate::tools::parts::Limits;
use crate::tools::text::counted;

/// A restore that the cluster can take.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) status: Status,
    pub(super) selection: Selection,
    /// The levels of the writes, and of the reads before them.
    pub(super) write_level: WriteLevel,
    pub(super) read_level: ReadLevel,
    /// The smallest `value_bytes_max` of the nodes that are written to.
    pub(super) value_bytes_max: usize,
    /// The buckets, by their names in the backup.
    pub(super) buckets: BTreeMap<String, Target>,
    pub(super) warnings: Vec<String>,
}

/// One bucket of the cluster that is restored.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) exists: bool,
    pub(super) policy: Policy,
    pub(super) siblings: SiblingPolicy,
    pub(super) census: Census,
    /// The number of keys to delete.
    pub(super) extra: u64,
    warnings: Vec<String>,
}

impl Plan {
    /// An empty plan for the cluster behind the `nodes` addresses of `client`.
    pub(super) fn new(
        client: &mut Client,
        nodes: usize,
        selection: Selection,
        level: &WriteLevel,
    ) -> Result<Self, Failure> {
        let (status, mut value_bytes_max) = (status::read(client)?, u64::MAX);
        for place in 0..nodes {
            let mut node = client.fork(place)?;
            if status::read(&mut node)?.cluster != status.cluster {
                let text = "the nodes of --addr belong to different clusters; name those of one";
                return Err(Failure::Failed(String::from(text)));
            }
            let limit = node.call(&Call::read("INFO"))?.number("value_bytes_max");
            value_bytes_max = value_bytes_max.min(limit.unwrap_or(u64::MAX));
        }
        // After a write to a majority, a read at `local` may still find the old value.
        let default = if status.sites.len() > 1 { Consistency::Each } else { Consistency::Quorum };
        Ok(Self {
            status,
            selection,
            write_level: level.or(default),
            read_level: level.to_read_first(default),
            value_bytes_max: usize::try_from(value_bytes_max).unwrap_or(usize::MAX),
            buckets: BTreeMap::new(),
            warnings: Vec::new(),
        })
    }

    /// Adds the selected buckets, and returns the keys to delete.
    pub(super) fn add_buckets(
        &mut self,
        client: &mut Client,
        contents: &Contents,
        mut censuses: BTreeMap<String, Census>,
    ) -> Result<ExtraKeys, Failure> {
        let (listed, mut extra) = (bucket::listed(client)?, ExtraKeys::new(&client.host));
        for (source, saved) in self.sources(contents, &listed)? {
            let mut census = censuses.remove(&source).unwrap_or_default();
            // These keys existed, so they are not deleted.
            for omission in contents.omitted.iter().filter(|it| it.bucket == source) {
                census.names.insert(&omission.key);
            }
            let name = self.selection.into.clone().unwrap_or_else(|| source.clone());
            let current = listed.iter().find(|it| it.name == name);
            let current = current.and_then(|it| it.settings.as_ref());
            let mut target = self.target(client, name, [saved, current], census, &mut extra)?;
            let has_policy = saved.is_some() && self.selection.prefix.is_empty();
            if target.census.keys + target.extra == 0 && !has_policy {
                continue;
            }
            let fitted = self.fit_values(&mut target).and_then(|()| Self::check_types(&target));
            fitted
                .map_err(|why| Failure::Failed(format!("bucket {source} of the backup {why}")))?;
            let warnings = target.warnings.drain(..);
            self.warnings.extend(warnings.map(|text| format!("bucket {}: {text}", target.name)));
            self.buckets.insert(source, target);
        }
        let selection = &self.selection;
        if selection.is_partial() && self.sum(|it| it.census.keys) == 0 {
            let place = selection.bucket.as_deref().unwrap_or("any bucket");
            let text = format!("the backup has no keys{} in {place}", selection.qualifier());
            if !selection.deletes_extra {
                return Err(Failure::Failed(text));
            }
            client.host.note(&format!("restore: {text}"));
        }
        Ok(extra)
    }

    pub(super) fn sum(&self, count: fn(&Target) -> u64) -> u64 {
        self.buckets.values().map(count).sum()
    }

    /// A line for each bucket.
    pub(super) fn steps(&self) -> Vec<String> {
        let step = |(source, target): (&String, &Target)| {
            let Target { name, policy, census, extra, .. } = target;
            let keys = counted(census.keys - census.expired, "key") + &self.selection.qualifier();
            let origin = if source == name { String::new() } else { format!(" from {source}") };
            let keeps_policy = policy.is_kept && policy.differs_from_backup();
            let actions = [
                (!target.exists).then(|| String::from("create it")),
                (*extra > 0).then(|| format!("delete {}", counted(extra, "key"))),
                Some(format!("write {keys}{origin}")),
                (census.expired > 0).then(|| format!("skip {} expired", census.expired)),
                keeps_policy.then(|| String::from("keep its policy instead of the backup's")),
            ];
            let actions: Vec<_> = actions.into_iter().flatten().collect();
            format!("bucket {name}: {}", actions.join(", "))
        };
        self.buckets.iter().map(step).collect()
    }

    /// The limits while keys are written, when those of the buckets are out of the way.
    pub(super) fn limits(&self) -> Limits {
        let convergent = self.buckets.values().filter(|it| it.policy.has(|it| it.convergent));
        Limits {
            value_bytes_max: self.value_bytes_max,
            buckets: BTreeMap::new(),
            convergent: convergent.map(|it| it.name.clone()).collect(),
        }
    }

    /// The selected buckets, with their settings in the backup. One that it lacks had no keys.
    fn sources<'a>(
        &self,
        contents: &'a Contents,
        listed: &[Bucket],
    ) -> Result<BTreeMap<String, Option<&'a Settings>>, Failure> {
        let saved = || contents.buckets.iter().map(|(bucket, _)| bucket);
        let mut sources = BTreeMap::new();
        if self.selection.deletes_extra {
            let implicit = pages::databases().chain([String::from(FUNCTIONS_BUCKET)]);
            let names = listed.iter().map(|it| it.name.clone()).chain(implicit);
            sources.extend(names.map(|name| (name, None)));
        }
        sources.extend(saved().map(|it| (it.name.clone(), it.settings.as_ref())));
        sources.retain(|name, _| self.selection.has_bucket(name));
        if let Some(name) = self.selection.bucket.as_ref().filter(|_| sources.is_empty()) {
            let names = saved().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
            let text = format!("the backup has no keys in {name}; its buckets are: {names}");
            return Err(Failure::Failed(text));
        }
        Ok(sources)
    }

    /// Looks at what the bucket `name` holds, and chooses its policy.
    fn target(
        &self,
        client: &mut Client,
        name: String,
        [saved, current]: [Option<&Settings>; 2],
        mut census: Census,
        extra_keys: &mut ExtraKeys,
    ) -> Result<Target, Failure> {
        let Self { status, selection, read_level, .. } = self;
        let mut count = |call: Call| -> Result<Option<u64>, Failure> {
            let call = read_level.apply(call).text("bucket", &name);
            Ok(retry::read_bucket(client, &call)?.and_then(|it| it.number("count")))
        };
        let all = count(Call::read("COUNT"))?;
        let mut held = all.unwrap_or(0);
        let (is_empty, is_partial) = (held == 0, selection.is_partial());
        if !is_empty && !selection.prefix.is_empty() {
            held = count(selection.filter(Call::read("COUNT")))?.unwrap_or(0);
        }
        let (mut warnings, mut extra) = (Vec::new(), 0);
        if held > 0 && selection.is_exact {
            warnings.push(String::from("if it holds that key, the key is replaced"));
        } else if held > 0 {
            let keys = counted(held, "key") + &selection.qualifier();
            warnings.push(format!("it holds {keys}; any that the backup has are replaced"));
        }
        if held > 0 && selection.deletes_extra {
            let narrow = |scan| read_level.apply(selection.filter(scan));
            let found =
                extra_keys.find(client, &name, std::mem::take(&mut census.names), &narrow)?;
            extra = found.count;
            warnings.extend((extra > 0).then(|| format!("{found} will be deleted")));
        }
        let facts = Facts { status, saved, current, census: &census, is_empty, is_partial };
        let policy = Policy::choose(&facts, &mut warnings);
        let siblings = policy.siblings(status.mode);
        Ok(Target { name, exists: all.is_some(), policy, siblings, census, extra, warnings })
    }

    /// Warns of the siblings that are dropped, and fails if a value is too long for the nodes.
    fn fit_values(&self, target: &mut Target) -> Result<(), String> {
        let Target { census, warnings, policy, siblings, .. } = target;
        let mut bytes = census.longest_string_bytes;
        for (conflict, (keys, shown_bytes)) in &census.conflicts {
            match siblings.keeps(*conflict) {
                Kept::All => {}
                Kept::Newest => warnings.push(format!(
                    "a key takes {SIBLINGS_MAX} siblings or {} MiB of them; older ones are dropped \
                     from {keys}",
                    SIBLING_BYTES_MAX >> 20
                )),
                Kept::Shown(why) => {
                    bytes = bytes.max(*shown_bytes);
                    let kept = "only the value that a read shows is kept";
                    warnings.push(format!("{why}; {kept} for {keys}"));
                }
            }
        }
        if let Some(limit) = policy.lift_limit(bytes, census) {
            warnings.push(format!(
                "its value_bytes_max of {limit} is lifted meanwhile; set it again if the restore \
                 is interrupted"
            ));
        }
        if bytes > self.value_bytes_max {
            let advice = format!("start the nodes with --value-bytes-max {bytes} or more");
            return Err(format!("has a value of {bytes} bytes; {advice}"));
        }
        Ok(())
    }

    /// Fails if the bucket cannot hold the types of its keys.
    fn check_types(Target { name, policy, census, .. }: &Target) -> Result<(), String> {
        if census.has_unknown_type {
            Err(String::from("has a type that this version does not know; use a newer one"))
        } else if policy.has(|it| it.convergent) && census.ordered_types.count > 0 {
            Err(format!(
                "has lists, sorted sets, streams or JSON documents in {}, which the convergent \
                 bucket {name} cannot hold; choose other keys with --prefix, or another bucket \
                 with --into",
                census.ordered_types
            ))
        } else {
            Ok(())
        }
    }
}
