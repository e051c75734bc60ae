//! Parses the names of nodes, and lists and groups of them.

use toml::de::DeValue;

use super::commands::one_or_more;
use super::fields::{Parser, Value};
use crate::scenario::Place;
use crate::scenario::sites::Sites;

/// The nodes and sites that a file may name.
#[derive(Clone, Copy)]
pub(super) struct NodeNames<'a> {
    pub(super) count: usize,
    pub(super) sites: &'a Sites,
}

impl NodeNames<'_> {
    /// The node with this name or number, or the nodes of the site with this name.
    pub(super) fn one<'t>(self, parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Vec<Place>> {
        let found = if let DeValue::Integer(number) = value.get_ref() {
            self.node(&number.to_string())
        } else {
            self.node_or_site(parser.text(value)?)
        };
        parser.read(value.span().start, found)
    }

    /// Distinct nodes, as a list or as a text such as "1,2".
    pub(super) fn list<'t>(self, parser: &Parser<'t>, value: &'t Value<'t>) -> Option<Vec<Place>> {
        let at = value.span().start;
        if let Some(text) = value.get_ref().as_str() {
            return self.list_in_text(parser, at, text);
        }
        let items = one_or_more(value).iter();
        distinct(parser, at, items.map(|item| (item.span().start, self.one(parser, item))))
    }

    /// The groups of a network partition; a node in several groups is a bridge. Unlisted nodes form
    /// another group after a text such as "1,2 | 3", as they do at the prompt of `dev`. After a
    /// list, each of them is alone.
    pub(super) fn groups<'t>(
        self,
        parser: &Parser<'t>,
        value: &'t Value<'t>,
    ) -> Option<Vec<Vec<Place>>> {
        let at = value.span().start;
        if let Some(text) = value.get_ref().as_str() {
            let groups = text.split('|').map(|group| self.list_in_text(parser, at, group));
            let mut groups: Vec<_> = groups.collect::<Option<_>>()?;
            groups.extend(Some(self.unlisted(&groups)).filter(|rest| !rest.is_empty()));
            return Some(groups);
        }
        let list = parser.list(value)?;
        if list.is_empty() {
            parser.error(at, "expected at least one group");
        }
        let lists = list.iter().filter(|group| parser.list(group).is_some());
        Some(lists.filter_map(|group| self.list(parser, group)).collect())
    }

    pub(super) fn unlisted(self, groups: &[Vec<Place>]) -> Vec<Place> {
        (0..self.count).filter(|place| !groups.iter().any(|group| group.contains(place))).collect()
    }

    fn list_in_text(self, parser: &Parser<'_>, at: usize, text: &str) -> Option<Vec<Place>> {
        // One name more than there are nodes is enough for an error.
        let names = text.split([',', ' ']).filter(|name| !name.is_empty()).take(self.count + 1);
        distinct(parser, at, names.map(|name| (at, parser.read(at, self.node_or_site(name)))))
    }

    /// A site comes first, because its name may be a number.
    fn node_or_site(self, name: &str) -> Result<Vec<Place>, String> {
        self.sites.named(name).map_or_else(|| self.node(name), |site| Ok(self.sites.places(site)))
    }

    fn node(self, name: &str) -> Result<Vec<Place>, String> {
        let Self { count, sites } = self;
        let number = name.strip_prefix('n').unwrap_or(name);
        if let Some(place) = (0..count).find(|place| number == (place + 1).to_string()) {
            return Ok(vec![place]);
        }
        let mut all = if count == 1 {
            String::from("the only node is n1")
        } else {
            format!("the nodes are n1 to n{count}")
        };
        if !sites.is_empty() {
            let names: Vec<&str> = (0..sites.len()).map(|site| sites.name(site)).collect();
            all = format!("{all}, and the sites are {}", names.join(", "));
        }
        Err(format!("there is no node {name:?}; {all}"))
    }
}

/// Joins the items of the list at offset `at`. Each has its own offset, and its nodes if it is
/// valid.
fn distinct(
    parser: &Parser<'_>,
    at: usize,
    items: impl Iterator<Item = (usize, Option<Vec<Place>>)>,
) -> Option<Vec<Place>> {
    let (mut places, mut is_valid) = (Vec::new(), true);
    for (at, named) in items {
        is_valid &= named.is_some();
        for place in named.unwrap_or_default() {
            if places.contains(&place) {
                parser.error(at, format!("n{} is listed twice", place + 1));
            } else {
                places.push(place);
            }
        }
    }
    if is_valid && places.is_empty() {
        parser.error(at, "expected at least one node");
    }
    (!places.is_empty()).then_some(places)
}

/// Such as "n1, n2".
pub(crate) fn listed(places: &[Place]) -> String {
    places.iter().map(|place| format!("n{}", place + 1)).collect::<Vec<_>>().join(", ")
}
