//! The part of a layout beyond its members, its table and the basic policies of its buckets.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::partitioning::Partitioning;
use super::sites::Site;
use crate::api::Mode;
use crate::api::conversion::Conversion;
use crate::api::redis_settings::RedisSettings;
use crate::api::search::Indexes;
use crate::api::search::documents::DocumentIndexes;
use crate::causality::NodeId;
use crate::cluster::ring::RingState;
use crate::hash::BucketId;

/// The state of ring changes, the mode, the sites and further settings of the buckets.
///
/// It is stored by position. `encoding.rs` appends the fields that serde skips.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    #[serde(skip)]
    pub(crate) partitioning: Partitioning,
    /// Empty if every member is in the site `default`.
    #[serde(skip)]
    pub(crate) sites: Vec<Site>,
    /// The buckets that name the fields to search, or those to embed.
    #[serde(skip)]
    pub(crate) fields: BTreeMap<BucketId, (Vec<String>, Vec<String>)>,
    #[serde(skip)]
    pub(crate) redis: RedisSettings,
    /// The last conversion of each bucket that has had one.
    #[serde(skip)]
    pub(crate) conversions: BTreeMap<BucketId, Conversion>,
    /// The buckets in which a write without a context becomes a sibling.
    #[serde(skip)]
    pub(crate) allow_mult: BTreeSet<BucketId>,
    /// The buckets whose index has only the keys with certain prefixes.
    #[serde(skip)]
    pub(crate) search_prefixes: BTreeMap<BucketId, Vec<String>>,
    /// The indexes of the `FT` commands.
    #[serde(skip)]
    pub(crate) documents: DocumentIndexes,
}

impl Extension {
    pub fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    pub fn partitioning(&self) -> &Partitioning {
        &self.partitioning
    }
}
