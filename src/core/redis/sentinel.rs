//! What the codec and the shards share of the Sentinel protocol.

pub(crate) const SWITCH_MASTER: &str = "+switch-master";
pub(crate) const DOWN: &str = "+sdown";
pub(crate) const UP: &str = "-sdown";
pub(crate) const REPLICA: &str = "+slave";
pub(crate) const RECONFIGURED: &str = "+slave-reconf-done";

/// The further channels and patterns to which libraries subscribe on a Sentinel.
const OTHER_TOPICS: [&str; 7] = [
    "+odown",
    "-odown",
    "+sentinel",
    "+replica-reconf-done",
    "switch-master",
    "[-+]sdown",
    "[-+]odown",
];

/// Whether a node publishes on this channel as a Sentinel. The messages of clients are dropped.
pub(crate) fn is_sentinel_channel(name: &[u8]) -> bool {
    [SWITCH_MASTER, DOWN, UP, REPLICA, RECONFIGURED].iter().any(|it| it.as_bytes() == name)
}

/// Whether only a Sentinel client would subscribe to this channel or pattern.
pub(crate) fn is_sentinel_topic(name: &[u8]) -> bool {
    is_sentinel_channel(name) || OTHER_TOPICS.iter().any(|it| it.as_bytes() == name)
}

/// Splits HOST:PORT, and removes the brackets of an IPv6 address.
pub(crate) fn host_and_port(addr: &str) -> [&str; 2] {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, "0"));
    [host.trim_matches(['[', ']']), port]
}
