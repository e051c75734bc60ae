//! The sites of `dev`: the values of `--sites` and `--latency`, and sites as names for their nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use peerage_core::cluster::check_site_name;

use super::NODES_MAX;
use crate::cli::settings::units;

/// Longest one-way delay. With more, a round trip would exceed the default timeout of a read.
const LATENCY_MS_MAX: u64 = 400;

/// The site of each node, in the order of the nodes. It is empty in a cluster without sites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sites(pub(super) Vec<String>);

impl Sites {
    /// Parses `NAME:NODES,NAME:NODES`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut sites: Vec<String> = Vec::new();
        for part in text.split(',').map(str::trim) {
            let Some((name, count)) = part.split_once(':') else {
                return Err(String::from("expected NAME:NODES for each site, such as eu:3,us:3"));
            };
            let name = site_name(name)?;
            if sites.contains(&name) {
                return Err(format!("site {name} is named twice"));
            }
            let count = count.parse().ok().filter(|count| (1..=NODES_MAX).contains(count));
            let count = count.ok_or_else(|| format!("site {name} needs 1 to {NODES_MAX} nodes"))?;
            sites.extend(std::iter::repeat_n(name, usize::from(count)));
        }
        if sites.len() > usize::from(NODES_MAX) {
            return Err(format!("that is {} nodes; dev starts at most {NODES_MAX}", sites.len()));
        }
        Ok(Self(sites))
    }

    /// The numbers of the nodes that a word at the prompt names: one node, or those of a site.
    pub(super) fn nodes(&self, word: &str) -> Result<Vec<usize>, String> {
        if let Some(numbers) = self.by_name().remove(word.trim_matches('"')) {
            return Ok(numbers);
        }
        match node_number(word) {
            Ok(number) => Ok(vec![number]),
            Err(why) if self.0.is_empty() || word.is_empty() => Err(why),
            Err(why) => Err(format!("{why} or a site; the sites are {}", self.names())),
        }
    }

    /// The site of the node that `join WORD` starts.
    pub(super) fn to_join(&self, word: &str) -> Result<Option<String>, String> {
        match (self.0.is_empty(), word.is_empty()) {
            (true, true) => Ok(None),
            (true, false) => Err(String::from("join takes a site only if dev has --sites")),
            (false, true) => Err(format!("join needs a site: a new one, or {}", self.names())),
            (false, false) => site_name(word).map(Some),
        }
    }

    /// The site of node `number`, counted from 1.
    pub(super) fn of(&self, number: usize) -> Option<&str> {
        self.0.get(number - 1).map(String::as_str)
    }

    /// The numbers of each site's nodes.
    pub(super) fn by_name(&self) -> BTreeMap<&str, Vec<usize>> {
        let mut sites = BTreeMap::<_, Vec<_>>::new();
        for (site, number) in self.0.iter().zip(1..) {
            sites.entry(site.as_str()).or_default().push(number);
        }
        sites
    }

    fn names(&self) -> String {
        self.by_name().into_keys().collect::<Vec<_>>().join(", ")
    }
}

/// Parses the one-way delay between sites.
pub(super) fn latency(text: &str) -> Result<Duration, String> {
    match units::milliseconds(text)? {
        ms @ 0..=LATENCY_MS_MAX => Ok(Duration::from_millis(ms)),
        _ => Err(format!("expected at most {LATENCY_MS_MAX} milliseconds")),
    }
}

/// Parses a node number, written as 2, n2 or "n2".
pub(super) fn node_number(word: &str) -> Result<usize, String> {
    let digits = word.trim().trim_matches('"').trim_start_matches('n');
    digits.parse().map_err(|_not_a_number| {
        if word.is_empty() {
            String::from("missing node number")
        } else if word.contains(',') {
            format!("{word:?} is a list; repeat the command for each node number")
        } else {
            format!("{word:?} is not a node number")
        }
    })
}

fn site_name(word: &str) -> Result<String, String> {
    if node_number(word).is_ok() {
        return Err(format!("{word} would name a node at the prompt; give the site another name"));
    }
    check_site_name(word).map(|()| word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_stands_for_its_nodes() {
        let sites = Sites::parse("us:2, eu:3").unwrap();
        assert_eq!(sites.nodes("eu"), Ok(vec![3, 4, 5]));
        assert_eq!(sites.nodes("n2"), Ok(vec![2]));
        let unknown = "\"ap\" is not a node number or a site; the sites are eu, us";
        assert_eq!(sites.nodes("ap").unwrap_err(), unknown);
    }

    #[test]
    fn invalid_sites_are_refused_with_the_reason() {
        let refusals = [
            ("eu", "NAME:NODES"),
            ("eu:3,", "NAME:NODES"),
            ("eu:0", "needs 1 to 9 nodes"),
            ("eu:three", "needs 1 to 9 nodes"),
            ("eu:1,eu:2", "named twice"),
            ("eu:5,us:5", "10 nodes"),
            ("n1:3", "would name a node"),
            (":3", "name"),
            ("a|b:3", "name"),
        ];
        for (text, reason) in refusals {
            assert!(Sites::parse(text).unwrap_err().contains(reason), "{text}");
        }
        assert!(latency("2s").is_err());
    }
}
