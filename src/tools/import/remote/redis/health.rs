//! Watches a server while it is read: how much it can buffer, and whether its data can be trusted.
//!
//! Redis counts the replies that wait for a client towards `maxmemory`, and makes room for them by
//! evicting keys or refusing writes. So the replies in flight take only a share of what is free.
//!
//! The import measures values first, and stays within the server's *room*: its free memory,
//! `client-output-buffer-limit` or `maxmemory-clients`, whichever is least.
//!
//! * A pipeline asks for an eighth of the room, and at most 8 MiB.
//! * A value above half of the room is read in pieces. Without `--follow` it is read twice, and
//!   left out if it keeps changing.
//! * A collection is left out if its elements average over half of the room, or a quarter in a
//!   stream.
//! * The import stops if Redis evicts a key or has less than 128 KiB free.
//! * `--follow` does not start if a new replication backlog would take over half of the free
//!   memory.
//!
//! Redis does not tell the size of single elements. A collection that exceeds the room is therefore
//! read as if each had 1 MiB, which is slow; a few larger ones among small ones can still exceed
//! it. Nor does Redis tell who caused an eviction. To copy a cache that is always full, raise its
//! `maxmemory`, or accept evictions and refused writes with `--allow-eviction`.

use std::io;

use super::server::{Info, Reply, Server};
use crate::tools::text::counted;

/// The bounds on the replies to one pipeline, in bytes.
const BATCH_BYTES_MIN: usize = 8 * 1024;
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Their size if the free memory is unknown or is to be ignored.
const CAUTIOUS_BATCH_BYTES: usize = 128 * 1024;
/// What a server without limits is asked for between two inspections.
const UNWATCHED_BYTES: usize = 8 * BATCH_BYTES_MAX;
/// With less free memory, a connection's own buffers can fill a server.
const FREE_BYTES_MIN: usize = 128 * 1024;
/// A primary pings its replicas every 10 s by default.
const LINK_SILENCE_SECONDS_MAX: usize = 30;
const REMEDY: &str =
    "raise its maxmemory, or accept evictions and refused writes with --allow-eviction";

/// What is known of a server. It outlasts a connection.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Health {
    /// Whether the user accepts that the server runs out of memory.
    pub(super) may_evict: bool,
    /// The first and the latest reply to INFO, if the user may run it.
    first: Option<Info>,
    pub(super) latest: Option<Info>,
    /// The lowest limit on the replies of one client, and that on the buffers of all.
    reply_bytes_max: Option<usize>,
    client_bytes_max: Option<usize>,
    knows_limits: bool,
    /// Bytes that were asked for since the latest INFO, and those that have not arrived yet.
    asked_bytes: usize,
    unanswered_bytes: usize,
    /// Whether the previous request was not answered either.
    was_unanswered: bool,
    /// Whether it is a replica whose link to its primary was down, or cannot be seen.
    pub(super) is_stale: bool,
}

/// How many bytes of replies a server can hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// For a pipeline.
    pub(super) batch_bytes: usize,
    /// For a reply on its own.
    pub(super) single_bytes: usize,
    /// Whether it has a limit, or may have one.
    pub(super) is_limited: bool,
}

impl Server {
    /// Reads the limits of a server whose keys will be read.
    pub(super) fn watch(&mut self, may_evict: bool) -> io::Result<()> {
        let (info, buffers) = (self.info()?, self.setting("client-output-buffer-limit")?);
        let words = buffers.iter().flat_map(|it| it.split(' '));
        let hard_and_soft = words.skip_while(|&word| word != "normal").skip(1).take(2);
        let clients = self.setting("maxmemory-clients")?.unwrap_or_default();
        let memory = info.as_ref().map_or(0, |it| it.size("maxmemory"));
        let clients = match clients.strip_suffix('%') {
            Some(percent) => percent.parse().ok().map(|it| (memory / 100).saturating_mul(it)),
            None => clients.parse().ok(),
        };
        self.health = Health {
            may_evict,
            is_stale: info.is_none() && self.greets_with("role", b"replica")?,
            first: info,
            reply_bytes_max: hard_and_soft
                .filter_map(|it| it.parse().ok())
                .filter(|&it| it > 0)
                .min(),
            client_bytes_max: clients.filter(|&it| it > 0),
            knows_limits: buffers.is_some(),
            ..Health::default()
        };
        self.inspect()
    }

    /// Fails if reading on would harm the server, or could miss writes.
    pub(super) fn inspect(&mut self) -> io::Result<()> {
        if self.health.first.is_some() {
            self.health.latest =
                Some(self.info()?.ok_or_else(|| io::Error::other("it no longer allows INFO"))?);
        }
        self.health.asked_bytes = 0;
        self.health.check().map_err(io::Error::other)
    }

    /// What the next request may ask for.
    pub(super) fn room(&mut self) -> io::Result<Room> {
        self.health.learn_limit();
        let Room { batch_bytes, is_limited, .. } = self.health.room();
        if self.health.asked_bytes >= if is_limited { batch_bytes / 2 } else { UNWATCHED_BYTES } {
            self.inspect()?;
        }
        Ok(self.health.room())
    }

    /// Runs an exchange whose replies take about so many bytes.
    pub(super) fn using_room<T>(
        &mut self,
        bytes: usize,
        exchange: impl FnOnce(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        self.health.asked_bytes = self.health.asked_bytes.saturating_add(bytes);
        let result = exchange(self);
        match &result {
            Err(error) if error.kind() != io::ErrorKind::ResourceBusy => {
                self.health.unanswered_bytes = bytes;
            }
            Ok(_) | Err(_) => self.health.was_unanswered = false,
        }
        result
    }

    fn setting(&mut self, name: &str) -> io::Result<Option<String>> {
        let pair = self.call(&[b"CONFIG", b"GET", name.as_bytes()])?.array().ok();
        let value = pair.and_then(|mut pair| pair.pop()).map(Reply::text).transpose()?;
        Ok(value.and_then(|it| String::from_utf8(it).ok()))
    }
}

impl Health {
    /// The keys that the server has evicted since it was first seen.
    pub(super) fn evicted(&self) -> usize {
        let count = |info: &Option<Info>| info.as_ref().map_or(0, |it| it.size("evicted_keys"));
        count(&self.latest).saturating_sub(count(&self.first))
    }

    /// Fails if the backlog that a first replica makes the server keep would not fit.
    pub(super) fn check_backlog(&self) -> io::Result<()> {
        let Some(info) = self.latest.as_ref().filter(|_| !self.may_evict) else { return Ok(()) };
        let bytes = info.size("repl_backlog_size");
        if info.size("repl_backlog_active") == 0
            && free_bytes(info).is_some_and(|it| it / 2 < bytes)
        {
            return Err(io::Error::other(format!(
                "its replication backlog of {bytes} bytes would take over half of its free \
                 memory; lower repl-backlog-size, {REMEDY}"
            )));
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        let (Some(first), Some(now)) = (&self.first, &self.latest) else { return Ok(()) };
        let has_changed = |name| first.get(name) != now.get(name);
        self.is_stale |= now.is_replica()
            && (now.get("master_link_status") != Some("up")
                || now.size("master_last_io_seconds_ago") > LINK_SILENCE_SECONDS_MAX);
        if has_changed("role") || now.is_replica() && has_changed("master_replid") {
            return Err(String::from("it has failed over; import from the new primary"));
        } else if now.get("shutdown_in_milliseconds").is_some() {
            return Err(String::from("it is shutting down"));
        }
        match (self.evicted(), free_bytes(now)) {
            _ if self.may_evict => Ok(()),
            (count @ 1.., _) => {
                Err(format!("it has evicted {} during the import; {REMEDY}", counted(count, "key")))
            }
            (0, Some(free @ ..FREE_BYTES_MIN)) => {
                Err(format!("it has only {free} bytes of free memory for replies; {REMEDY}"))
            }
            (0, _) => Ok(()),
        }
    }

    /// A server that hides its limits shows them by closing the connection twice in a row.
    fn learn_limit(&mut self) {
        let bytes = std::mem::take(&mut self.unanswered_bytes);
        if bytes > 0 && std::mem::replace(&mut self.was_unanswered, true) && !self.knows_limits {
            self.reply_bytes_max = Some(bytes.max(8 * BATCH_BYTES_MIN));
        }
    }

    fn room(&self) -> Room {
        let info = self.latest.as_ref();
        let in_use = info.map_or(0, |it| it.size("mem_clients_normal"));
        let clients = self.client_bytes_max.map(|it| it.saturating_sub(in_use));
        let buffers = self.reply_bytes_max.into_iter().chain(clients).min().unwrap_or(usize::MAX);
        let (batch, single) = match info.map(free_bytes) {
            None => (CAUTIOUS_BATCH_BYTES, usize::MAX),
            Some(None) => (usize::MAX, usize::MAX),
            Some(Some(free)) if self.may_evict => (CAUTIOUS_BATCH_BYTES.max(free / 8), usize::MAX),
            Some(Some(free)) => (free / 8, free / 2),
        };
        Room {
            batch_bytes: batch.min(buffers / 8).clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX),
            single_bytes: single.min(buffers / 2).max(BATCH_BYTES_MIN),
            is_limited: batch.min(buffers) < usize::MAX,
        }
    }
}

/// The memory below `maxmemory`, if that is set. A replica leaves eviction to its primary.
fn free_bytes(info: &Info) -> Option<usize> {
    let used = info.size("used_memory").saturating_sub(info.size("mem_not_counted_for_evict"));
    let limit = info.size("maxmemory");
    (limit > 0 && !info.is_replica()).then(|| limit.saturating_sub(used))
}
