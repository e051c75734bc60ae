//! Reads seeds in the forms in which people write them.

use std::net::{Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;

use crate::tools::redaction::redact_address;

/// The cluster port of a node with the default settings.
const CLUSTER_PORT_DEFAULT: u16 = 7379;

/// The `HOST:CLUSTER_PORT` of every seed in these lists, whose separators are commas or spaces.
pub(super) fn parse(lists: &[String]) -> Result<Vec<String>, String> {
    let words = lists.iter().flat_map(|list| list.split(',')).flat_map(str::split_whitespace);
    let seeds: Vec<String> = words.map(address).collect::<Result<_, _>>()?;
    // An unset shell variable must not make the node form a cluster of its own.
    if seeds.is_empty() && !lists.is_empty() { Err(invalid("")) } else { Ok(seeds) }
}

fn address(word: &str) -> Result<String, String> {
    if is_port(word) {
        return Err(format!("invalid seed {word:?}; on this host, use --seed 127.0.0.1:{word}"));
    }
    let (host, port) = word.rsplit_once(':').unwrap_or((word, ""));
    if is_port(port) && (is_name(host) || is_ipv6(host)) {
        Ok(word.to_owned())
    } else if is_name(word) {
        Ok(format!("{word}:{CLUSTER_PORT_DEFAULT}"))
    } else if let Ok(ip) = word.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(SocketAddr::from((ip, CLUSTER_PORT_DEFAULT)).to_string())
    } else if word.contains('@') {
        Err(invalid(word))
    } else if is_port(port) && host.rsplit_once(':').is_some_and(|(_, port)| is_port(port)) {
        Err(format!("{}. For a cluster with a primary, use --peers {word}", invalid(word)))
    } else {
        Err(invalid(word))
    }
}

fn is_port(text: &str) -> bool {
    text.parse::<NonZeroU16>().is_ok()
}

/// Whether `text` can be a host name or an IPv4 address.
fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.contains([':', '/', '@', '=', ';', '[', ']', '"'])
}

fn is_ipv6(text: &str) -> bool {
    let text = text.trim_matches(['[', ']']);
    text.split_once('%').map_or(text, |(ip, _scope)| ip).parse::<Ipv6Addr>().is_ok()
}

fn invalid(word: &str) -> String {
    let word = redact_address(word);
    format!("invalid seed {word:?}; expected HOST:CLUSTER_PORT, as in --seed 127.0.0.1:7379")
}
