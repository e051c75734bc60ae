//! The policy that a bucket has during and after a restore.
//!
//! | case | policy |
//! | --- | --- |
//! | the bucket is missing, or an empty Redis database without a policy | that of the backup |
//! | a part of the backup is restored | its own |
//! | it has become convergent, and can hold the types of the backup | its own |
//! | otherwise | that of the backup, if that has one |
//!
//! The policy of the backup is fitted to the cluster. A bucket with keys keeps `single_partition`
//! and `convergent`, nothing is convergent under a primary, and `r` and `w` are at most the
//! replicas.

use peerage_client::Call;
use peerage_core::api::Mode;

use super::census::Census;
use super::selection::Selection;
use super::siblings::SiblingPolicy;
use crate::tools::backup::bucket::{Bucket, Settings};
use crate::tools::backup::status::Status;
use crate::tools::backup::verify::Contents;
use crate::tools::host::Host;
use crate::tools::parts::STORED_GROWTH;
use crate::tools::text::counted;

/// The settings of a bucket over time. `None` stands for a bucket that the cluster does not list.
#[derive(Debug)]
pub(super) struct Policy {
    saved: Option<Settings>,
    current: Option<Settings>,
    /// While the keys are written, and afterwards.
    during: Option<Settings>,
    after: Option<Settings>,
    pub(super) is_kept: bool,
}

/// What decides the policy of a bucket.
pub(super) struct Facts<'a> {
    pub(super) status: &'a Status,
    /// Its settings in the backup and in the cluster.
    pub(super) saved: Option<&'a Settings>,
    pub(super) current: Option<&'a Settings>,
    pub(super) census: &'a Census,
    pub(super) is_empty: bool,
    pub(super) is_partial: bool,
}

impl Policy {
    /// Chooses the policy, and adds each change that the user must confirm to `warnings`.
    pub(super) fn choose(facts: &Facts<'_>, warnings: &mut Vec<String>) -> Self {
        let Facts { saved, current, census, is_empty, is_partial, .. } = *facts;
        let [was_convergent, is_convergent] =
            [saved, current].map(|it| it.is_some_and(|it| it.convergent));
        let stays_convergent =
            is_convergent && !was_convergent && (census.ordered_types.count == 0 || !is_empty);
        let is_kept = is_partial && (current.is_some() || !is_empty)
            || stays_convergent
            || saved.is_none() && !is_convergent;
        let after = match saved {
            _ if is_kept => current.cloned(),
            Some(saved) => Some(fitted(saved, facts, warnings)),
            None => current.map(|it| Settings { convergent: false, ..it.clone() }),
        };
        let mut during = after.clone();
        if let Some(during) = during.as_mut().filter(|_| !is_kept) {
            warnings.extend(current.map(|it| during.differences(it)).unwrap_or_default());
            // These settings could refuse what the bucket held when they were made.
            during.value_bytes_max = None;
            during.linearizable &= current.is_some_and(|it| it.linearizable);
            during.allow_mult &= current.is_some_and(|it| it.allow_mult);
        }
        Self { saved: saved.cloned(), current: current.cloned(), during, after, is_kept }
    }

    /// Lifts the bucket's limit on values while keys are written, if it is in the way. Returns it.
    pub(super) fn lift_limit(&mut self, string_bytes: usize, census: &Census) -> Option<u64> {
        let bytes = string_bytes.max(census.longest_collection_bytes * STORED_GROWTH);
        self.during.as_mut()?.value_bytes_max.take_if(|limit| *limit < bytes as u64)
    }

    /// Whether a setting is on while the keys are written.
    pub(super) fn has(&self, setting: fn(&Settings) -> bool) -> bool {
        self.during.as_ref().is_some_and(setting)
    }

    /// Whether the bucket ends with other settings than the backup has.
    pub(super) fn differs_from_backup(&self) -> bool {
        self.after != self.saved
    }

    pub(super) fn siblings(&self, mode: Mode) -> SiblingPolicy {
        let [saved, after] =
            [&self.saved, &self.after].map(|it| it.as_ref().map_or(&[][..], |it| &it.rules[..]));
        if mode != Mode::Masterless || self.has(|it| it.linearizable || it.single_partition) {
            SiblingPolicy::Ordered
        } else if saved == after {
            SiblingPolicy::SameRules
        } else {
            SiblingPolicy::OtherRules
        }
    }

    /// The requests that prepare the bucket `name` for its keys.
    pub(super) fn changes_before(&self, name: &str, exists: bool) -> Vec<Call> {
        let is_new = self.current.is_none() && (self.during.is_some() || !exists);
        let create = is_new.then(|| Call::write("BUCKET_CREATE").text("bucket", name));
        let changes = self.during.iter().flat_map(|it| it.changes(name, self.current.as_ref()));
        create.into_iter().chain(changes).collect()
    }

    /// The requests that follow its keys.
    pub(super) fn changes_after(&self, name: &str) -> Vec<Call> {
        self.after.iter().flat_map(|it| it.changes(name, self.during.as_ref())).collect()
    }
}

/// Gives today's default level to the buckets that have the default of an earlier release, as an
/// upgrade of their cluster would.
pub(super) fn follow_default_level(host: &Host, contents: &mut Contents, selection: &Selection) {
    if !contents.header.has_old_default_levels() {
        return;
    }
    for (Bucket { name, settings }, _) in &mut contents.buckets {
        if let Some(Settings { level, .. }) = settings
            && ["sloppy", "local"].contains(&level.as_str())
            && selection.has_bucket(name)
        {
            host.note(&format!(
                "restore: bucket {name} had the former default level, which now stands for \
                 strict; `peerage bucket set {name} --level {level}` chooses it again"
            ));
            *level = String::from("strict");
        }
    }
}

/// The settings of the backup, as far as the cluster and the bucket can take them.
fn fitted(saved: &Settings, facts: &Facts<'_>, warnings: &mut Vec<String>) -> Settings {
    let Facts { status, current, is_empty, .. } = *facts;
    let replicas = status.replicas.min(status.owners);
    let [r, w] = [saved.r, saved.w].map(|it| it.map(|number| number.min(replicas)));
    if (r, w) != (saved.r, saved.w) {
        let replicas = counted(replicas, "replica");
        warnings.push(format!("r and w are lowered to the {replicas} of this cluster"));
    }
    let mut wanted = Settings { r, w, ..saved.clone() };
    let is_single = current.is_some_and(|it| it.single_partition);
    // A restore must not undo the Redis mode.
    wanted.single_partition |= is_single && !wanted.convergent && status.redis_mode == "standalone";
    if !is_empty && wanted.single_partition != is_single {
        wanted.single_partition = is_single;
        warnings.push(format!("single_partition stays {is_single}, as it has keys"));
    }
    let has_primary = status.mode != Mode::Masterless;
    let is_convergent = current.is_some_and(|it| it.convergent);
    if has_primary && std::mem::take(&mut wanted.convergent) {
        warnings.push("it is not convergent here, because a primary orders all writes".into());
    } else if !is_empty && wanted.convergent != is_convergent {
        wanted.convergent = is_convergent;
        warnings.push(format!("convergent stays {is_convergent}, as it has keys"));
    }
    if (wanted.single_partition || has_primary) && std::mem::take(&mut wanted.allow_mult) {
        warnings.push("allow_mult is off here, because its writes are ordered".into());
    }
    wanted
}
