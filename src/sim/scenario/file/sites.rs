//! Parses and writes the `[[site]]` tables of a scenario file.
//!
//! # Sites
//!
//! A file has up to four `[[site]]` tables, and then every node must be in one.
//!
//! | field | meaning |
//! | --- | --- |
//! | `name` | up to 16 letters, digits, `-` and `_`; required |
//! | `nodes` | its nodes; required |
//! | `latency` | the added one-way delay to other sites, up to 1 s; the larger of two applies |
//! | `replicas` | its own replication factor |
//!
//! In a step, the name of a site stands for all its nodes in a list, as in
//! `groups = [["eu"], ["us"]]`, and for its first node elsewhere. A site whose nodes are all
//! `newcomers` gets its replicas soon after the last has started, unless a `set_replicas` step
//! names it. At the end a lost site is removed, and a removed one is added again.
//!
//! On a `log:` key, give `delete` and `expire` the level `quorum`: at `local` they bypass the log,
//! and are not linearizable.

use peerage_core::limits::REPLICAS_MAX;

use super::fields::{Fields, Parser, Value};
use super::literals::{quoted, time_text};
use super::nodes::NodeNames;
use super::write;
use crate::scenario::Place;
use crate::scenario::rehearsal::Cluster;
use crate::scenario::sites::{NAME_BYTES_MAX, SITES_MAX, Sites};

/// The longest one-way delay between sites.
const LATENCY_US_MAX: u64 = 1_000_000;

/// Reads the sites of a cluster of `nodes` nodes. If there are any, each node must be in one.
pub(super) fn read<'t>(
    parser: &Parser<'t>,
    list: Option<&'t Value<'t>>,
    nodes: usize,
    cluster: &mut Cluster,
) -> Sites {
    let (mut sites, mut listed) = (Sites::default(), Vec::<Place>::new());
    let Some(list) = list else { return sites };
    for value in parser.list(list).unwrap_or_default() {
        let Some(mut fields) = Fields::of(parser, "the site", value) else { continue };
        let name = fields.need(parser, "name").and_then(|value| name(parser, value, &sites));
        let places = fields.need(parser, "nodes");
        let names = NodeNames { count: nodes, sites: &Sites::default() };
        let places = places.and_then(|value| names.list(parser, value));
        let places = places.unwrap_or_default();
        let latency_us = fields.take("latency").and_then(|it| parser.time(it, LATENCY_US_MAX));
        if let Some(place) = places.iter().find(|place| listed.contains(place)) {
            parser.error(fields.at, format!("n{} is already in another site", place + 1));
        }
        listed.extend(&places);
        let most = places.len().clamp(1, REPLICAS_MAX.into()) as u64;
        let factor = fields.take("replicas").and_then(|it| parser.number(it, 1, most));
        cluster.factors.extend(factor.map(|it| (parser.line(fields.at), sites.len(), it)));
        if sites.len() == SITES_MAX {
            parser.error(fields.at, format!("a scenario has at most {SITES_MAX} sites"));
        } else if let Some(name) = name.filter(|_| !places.is_empty()) {
            sites.push(name, &places, latency_us.unwrap_or(0));
        }
        fields.end(parser);
    }
    if let Some(place) = (0..nodes).find(|place| !listed.contains(place)) {
        parser.error(list.span().start, format!("n{} is in no site", place + 1));
    }
    sites
}

/// A new name that cannot be taken for a node.
fn name<'t>(parser: &Parser<'t>, value: &'t Value<'t>, sites: &Sites) -> Option<&'t str> {
    let name = parser.name(value)?;
    let is_plain = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    let text = if !is_plain || name.len() > NAME_BYTES_MAX {
        format!("the name of a site has up to {NAME_BYTES_MAX} letters, digits, `-` and `_`")
    } else if name.strip_prefix('n').is_some_and(|rest| rest.parse::<usize>().is_ok()) {
        format!("{name:?} is the name of a node")
    } else if sites.named(name).is_some() {
        format!("site {name:?} is listed twice")
    } else {
        return Some(name);
    };
    parser.error(value.span().start, text);
    None
}

/// The tables of all sites.
pub(super) fn written(sites: &Sites) -> String {
    let table = |site| {
        let (name, nodes) = (quoted(sites.name(site)), write::nodes(&sites.places(site)));
        let latency = quoted(&time_text(sites.latency_us(site)));
        format!("\n[[site]]\nname = {name}\nnodes = {nodes}\nlatency = {latency}\n")
    };
    (0..sites.len()).map(table).collect()
}
