//! Parses the `pin`, `[[bucket]]` and `[[zone]]` tables of a scenario file.
//!
//! # Pinning a key
//!
//! With more nodes than copies, the seed decides which nodes hold a key.
//! `pin = {key = "cart", replicas = [2, 3, 4]}` chooses the `replicas` of one `key` for every seed,
//! until the ring changes. Within a site, they are in order of preference. Keys with its hash tag,
//! such as `{cart}:total`, share them. `pin` cannot be combined with zones, a site's own `replicas`
//! or a primary.
//!
//! # Buckets and zones
//!
//! A `[[bucket]]` has a `name`, where `db1` is database 1. It takes the policies `level`, `r`, `w`,
//! `view`, `value_bytes_max`, `linearizable`, `single_partition`, `convergent`, `evict`,
//! `allow_mult` and `search`, and `merge` rules such as `merge."cart/" = "union"`. A `[[zone]]` has
//! a `name` and its `nodes`.
//!
//! A bucket, a zone, a site's own `replicas`, a Redis command or recorded traffic makes the run a
//! rehearsal. A rehearsal defaults to 1,024 partitions, and sends steps such as `set` as Redis
//! commands. Disks, messages, convergence and your expectations are checked, but replies are not
//! compared with a model. It cannot have random clients or contexts, and cannot be shrunk.

use peerage_core::api::{Consistency, Merge, is_bucket_name};
use peerage_core::hash::DEFAULT_BUCKET;
use peerage_core::hash::Key;
use serde_json::json;

use super::fields::{Fields, Parser, Value};
use super::nodes::NodeNames;
use crate::scenario::options::Options;
use crate::scenario::pin::Pin;
use crate::scenario::rehearsal::Cluster;

/// Whether every cluster has this bucket.
fn is_built_in(name: &str) -> bool {
    name == DEFAULT_BUCKET || (1..16).any(|number| name == format!("db{number}"))
}

impl Cluster {
    pub(crate) fn has_bucket(&self, name: &str) -> bool {
        is_built_in(name) || self.lists(name)
    }

    fn lists(&self, bucket: &str) -> bool {
        self.bucket_changes.iter().any(|(_, change)| change["bucket"] == bucket)
    }

    /// Checks the form of a policy. Whether its parts go together is for the cluster to say.
    pub(super) fn read_bucket<'t>(&mut self, parser: &Parser<'t>, value: &'t Value<'t>) {
        let Some(mut fields) = Fields::of(parser, "the bucket", value) else { return };
        let Some(name) = fields.need(parser, "name").and_then(|it| parser.name(it)) else { return };
        if !is_bucket_name(name) {
            parser.error(
                fields.at,
                "the name of a bucket has up to 64 letters, digits, `.`, `-` and `_`",
            );
        } else if self.lists(name) {
            parser.error(fields.at, format!("bucket {name:?} is listed twice"));
        }
        let command = if is_built_in(name) { "BUCKET_SET" } else { "BUCKET_CREATE" };
        let mut change = json!({"cmd": command, "bucket": name});
        let levels: Vec<_> = Consistency::VARIANTS.iter().map(|level| level.name()).collect();
        for (field, words) in [
            ("level", &levels[..]),
            ("view", &["winner", "siblings"]),
            ("search", &["off", "text"]),
        ] {
            if let Some(word) = fields.take(field).and_then(|it| parser.word(it, field, words)) {
                change[field] = word.into();
            }
        }
        for (field, max) in [("r", 15), ("w", 15), ("value_bytes_max", u32::MAX.into())] {
            if let Some(number) = fields.take(field).and_then(|it| parser.number(it, 1, max)) {
                change[field] = number.into();
            }
        }
        for field in ["linearizable", "single_partition", "convergent", "evict", "allow_mult"] {
            if let Some(flag) = fields.take(field).and_then(|it| parser.flag(it)) {
                change[field] = flag.into();
            }
        }
        let line = parser.line(fields.at);
        self.bucket_changes.push((line, change));
        let rules = fields.take("merge").and_then(|it| Fields::of(parser, "`merge`", it));
        let names = [Merge::Union, Merge::Json, Merge::Max, Merge::Min].map(Merge::name);
        for (prefix, rule) in rules.iter().flat_map(|rules| rules.table) {
            let (prefix, rule) = (prefix.get_ref(), parser.word(rule, "merge rule", &names));
            let change =
                json!({"cmd": "BUCKET_SET", "bucket": name, "prefix": prefix, "merge": rule});
            self.bucket_changes.push((line, change));
        }
        fields.end(parser);
    }

    /// Reads `pin`, after the sites and zones.
    pub(super) fn read_pin<'t>(
        &self,
        parser: &Parser<'t>,
        value: &'t Value<'t>,
        options: &Options,
    ) -> Option<Pin> {
        let at = value.span().start;
        if value.get_ref().is_array() {
            let text = "`pin` is one table with `key` and `replicas`; to put more keys on those \
                        nodes, give them a hash tag, as in {cart}:total";
            parser.error(at, text);
            return None;
        }
        let mut fields = Fields::of(parser, "`pin`", value)?;
        let names = NodeNames { count: options.nodes, sites: options.sites() };
        let key = fields.need(parser, "key").and_then(|value| parser.name(value));
        let places = fields.need(parser, "replicas").and_then(|value| names.list(parser, value));
        fields.end(parser);
        if !self.zones.is_empty() || !self.factors.is_empty() {
            parser.error(at, "`pin` cannot be combined with zones or a site's own `replicas`");
            return None;
        }
        let pin = Pin { key: Key::plain(key?.to_owned()), replicas: places? };
        parser.read(at, pin.check(options).map(|()| pin))
    }

    pub(super) fn read_zone<'t>(
        &mut self,
        parser: &Parser<'t>,
        value: &'t Value<'t>,
        options: &Options,
    ) {
        let Some(mut fields) = Fields::of(parser, "the zone", value) else { return };
        let name = fields.need(parser, "name").and_then(|it| parser.name(it));
        let names = NodeNames { count: options.nodes, sites: options.sites() };
        let places = fields.need(parser, "nodes").and_then(|value| names.list(parser, value));
        if let Some((name, places)) = name.zip(places) {
            if let Some(place) =
                self.zones.iter().flat_map(|it| &it.1).find(|it| places.contains(it))
            {
                parser.error(fields.at, format!("n{} is already in another zone", place + 1));
            } else if self.zones.iter().any(|zone| zone.0 == name) {
                parser.error(fields.at, format!("zone {name:?} is listed twice"));
            } else if name.len() > 64 || name.contains(char::is_control) {
                parser.error(fields.at, "the name of a zone is up to 64 bytes of plain text");
            }
            self.zones.push((name.to_owned(), places));
        }
        fields.end(parser);
    }
}
