//! The primaries of a Redis Cluster, and the changes among them that can hide keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use peerage_client::tls::common::host_of;

use super::Redis;
use super::server::{Reply, Server, not_redis};
use crate::tools::import::sink::Sink;

/// The place of the first slot in a line of CLUSTER NODES.
const SLOTS_COLUMN: usize = 8;

/// The primary of each range of slots.
pub(super) type Slots = BTreeMap<(i64, i64), String>;

impl Redis {
    /// Fails if slots have other primaries now. Followed primaries may exchange them.
    pub(super) fn check_slots(&mut self) -> io::Result<()> {
        let Some(before) = &self.slots else { return Ok(()) };
        let now = self.servers[0].retrying(slots)?;
        if now == *before || self.is_followed() && primaries(&now).is_subset(&primaries(before)) {
            return Ok(());
        }
        Err(io::Error::other("the Redis Cluster moved slots or failed over; keys may be missing"))
    }

    /// Reports the slots that are on their way, unless both of their servers are followed.
    pub(super) fn report_open_slots(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        if self.slots.is_none() {
            return Ok(());
        }
        for server in &mut self.servers[..self.primaries] {
            let Ok(nodes) = server.retrying(|it| it.call(&[b"CLUSTER", b"NODES"]))?.text() else {
                sink.put(Err(String::from(
                    "any keys of moving slots: the user may not run CLUSTER NODES",
                )));
                continue;
            };
            let nodes = String::from_utf8_lossy(&nodes);
            let has_slots = |id| {
                nodes.lines().any(|it| it.starts_with(id) && it.split(' ').count() > SLOTS_COLUMN)
            };
            for (slot, other) in nodes.split_whitespace().filter_map(open_slot) {
                if self.cut_over.is_none() || !has_slots(other) {
                    sink.put(Err(format!(
                        "any keys that were moving with slot {slot}; import again after the move"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The slots of the cluster that a server belongs to, if any.
pub(super) fn find(server: &mut Server) -> io::Result<Option<Slots>> {
    match server.info()? {
        Some(info) if info.size("cluster_enabled") == 0 => Ok(None),
        None if !server.greets_with("mode", b"cluster")? => Ok(slots(server).ok()),
        Some(_) | None => slots(server).map(Some).map_err(|error| {
            io::Error::new(error.kind(), format!("a Redis Cluster needs CLUSTER SLOTS: {error}"))
        }),
    }
}

/// The slot and the other server in `[SLOT->-ID]` or `[SLOT-<-ID]`.
fn open_slot(word: &str) -> Option<(u16, &str)> {
    let inside = word.strip_prefix('[')?.strip_suffix(']')?;
    let (slot, id) = inside.split_once("->-").or(inside.split_once("-<-"))?;
    Some((slot.parse().ok()?, id))
}

fn slots(server: &mut Server) -> io::Result<Slots> {
    let mut slots = Slots::new();
    for range in server.call(&[b"CLUSTER", b"SLOTS"])?.array()? {
        let range = range.array()?;
        let [Reply::Integer(first), Reply::Integer(last), Reply::Array(primary), ..] = &range[..]
        else {
            return Err(not_redis());
        };
        let [host, Reply::Integer(port), ..] = &primary[..] else { return Err(not_redis()) };
        let host = if let Reply::Text(host) = host { host.as_slice() } else { &[] };
        let addr = format!("{}:{port}", String::from_utf8_lossy(host));
        slots.insert((*first, *last), announced(&addr, server));
    }
    Ok(slots)
}

pub(super) fn primaries(slots: &Slots) -> BTreeSet<&String> {
    slots.values().collect()
}

/// An address that a server has named. Without a host it means that server's own.
pub(super) fn announced(addr: &str, server: &Server) -> String {
    match addr.rsplit_once(':').unwrap_or_default() {
        ("" | "?", port) => format!("{}:{port}", host_of(&server.addr)),
        (host, port) if host.contains(':') => format!("[{host}]:{port}"),
        _ => addr.to_owned(),
    }
}
