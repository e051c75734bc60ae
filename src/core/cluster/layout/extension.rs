//! Feature levels, and the part of a layout that exists from level 2 on.
//!
//! A level-1 layout is encoded exactly as the first release encoded it, so its hash never changes.
//! A layout of level 2 or 3 is the same bytes followed by the [`Extension`]. At level 3 its
//! `partitioning`, its `sites`, the sites' part of the ring state and its `fields` follow that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Layout;
use super::partitioning::Partitioning;
use super::sites::Site;
use crate::api::Mode;
use crate::api::conversion::Conversion;
use crate::api::redis_settings::RedisSettings;
use crate::api::search::Indexes;
use crate::api::search::fields::FieldChoice;
use crate::causality::NodeId;
use crate::cluster::ring::RingState;
use crate::hash::BucketId;

/// The feature level of the first release: a fixed ring, and no [`Extension`].
pub const LEVEL_1: u32 = 1;
/// The feature level that adds the [`Extension`], and with it ring changes.
pub const LEVEL_2: u32 = 2;
/// The feature level that adds shard messages, records and single-partition buckets.
pub(crate) const LEVEL_3: u32 = 3;
/// The feature level that adds retired actors, and reports of replicas that are behind.
pub(crate) const LEVEL_4: u32 = 4;
/// The feature level that changes how replicas merge, compare and remove versions.
pub(crate) const LEVEL_5: u32 = 5;
/// The feature level at which a bucket may have the consistency level `available`.
pub(crate) const LEVEL_6: u32 = 6;
/// The newest level that this version reads. New clusters start at it.
pub const LEVEL_MAX: u32 = LEVEL_6;

/// The fields of a layout that exist from feature level 2 on. A level-1 layout has the default.
///
/// The encoding is positional: once a level is released, its fields and their order are frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extension {
    /// The running ring change and those that are queued.
    pub(crate) ring: RingState,
    pub(crate) mode: Mode,
    /// The node that gets a head start in the first election: the one that was started with
    /// `--primary`, or else the one that proposed a bootstrap from a peer list.
    pub(crate) first_primary: Option<NodeId>,
    /// The buckets whose reads and writes all go through the log.
    pub(crate) linearizable: BTreeSet<BucketId>,
    /// The search settings of the buckets.
    pub(crate) indexes: Indexes,
    /// Empty below level 3. The layout encodes it, after the other fields.
    #[serde(skip)]
    pub(crate) partitioning: Partitioning,
    /// Empty below level 3 and without sites. The layout encodes it, after `partitioning`.
    #[serde(skip)]
    pub(crate) sites: Vec<Site>,
    /// The buckets that name the fields to search or embed. Empty below level 3.
    #[serde(skip)]
    pub(crate) fields: BTreeMap<BucketId, FieldChoice>,
    /// The default below level 4. The layout encodes it, after `fields`.
    #[serde(skip)]
    pub(crate) redis: RedisSettings,
    /// Empty below level 4. The layout encodes it, after `redis`.
    #[serde(skip)]
    pub(crate) conversions: BTreeMap<BucketId, Conversion>,
    /// Empty below level 5. The layout encodes it, after `conversions`.
    #[serde(skip)]
    pub(crate) allow_mult: BTreeSet<BucketId>,
}

impl Layout {
    /// Whether the features of level 2 are on. Until then nothing may be written or sent that the
    /// first release cannot read.
    #[inline]
    pub fn has_level_2(&self) -> bool {
        self.feature_level >= LEVEL_2
    }
}

#[easy_ext::ext(ExtensionExt)]
pub impl Extension {
    fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    fn partitioning(&self) -> &Partitioning {
        &self.partitioning
    }
}
