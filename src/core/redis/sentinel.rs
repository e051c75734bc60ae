//! What the codec and the shards share of the Sentinel protocol.

/// The channel on which a new master is announced.
pub(crate) const SWITCH_MASTER: &[u8] = b"+switch-master";

/// Splits HOST:PORT, and removes the brackets of an IPv6 address.
pub(crate) fn host_and_port(addr: &str) -> [&str; 2] {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, "0"));
    [host.trim_matches(['[', ']']), port]
}
