//! Finds out which databases hold keys, and at the end whether all of those keys were read.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::server::{Reply, Server};
use super::{Redis, scan};
use crate::tools::import::check::Counts;
use crate::tools::import::databases::Databases;
use crate::tools::import::sink::Sink;
use crate::tools::text::counted;

/// The databases that are tried if the user may not run INFO.
const PROBED_DATABASES_MAX: u64 = 1_024;

/// What the primaries held when they were last inspected.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Census {
    /// For each database, its keys and those of them without a TTL.
    keys: BTreeMap<u64, (u64, u64)>,
    /// For each primary, the number of writes since its last snapshot, and the time of that.
    writes: Vec<[usize; 2]>,
}

impl Census {
    fn proves_writes_after(&self, earlier: &Self) -> bool {
        let mut pairs = self.writes.iter().zip(&earlier.writes);
        pairs.any(|(now, before)| now != before && now[0] > 0)
    }
}

impl Redis {
    /// Inspects every primary. `None` if the user may not run INFO.
    pub(super) fn census(&mut self) -> io::Result<Option<Census>> {
        let mut census = Census::default();
        for server in &mut self.servers[..self.primaries] {
            server.retrying(Server::inspect)?;
            let Some(info) = &server.health.latest else { return Ok(None) };
            for (database, keys, expiring) in info.databases() {
                let (all, lasting) = census.keys.entry(database).or_default();
                *all = all.saturating_add(keys);
                *lasting = lasting.saturating_add(keys.saturating_sub(expiring));
            }
            census.writes.push(
                ["rdb_changes_since_last_save", "rdb_last_save_time"].map(|it| info.size(it)),
            );
        }
        Ok(Some(census))
    }

    /// The databases to copy, with any that were emptied since. Whatever else the servers hold is
    /// reported as left out.
    pub(super) fn list_databases(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<BTreeSet<u64>> {
        let mut found = BTreeMap::new();
        for server in &mut self.servers[..self.primaries] {
            if let Some(info) = server.retrying(Server::info)? {
                found.extend(info.databases().map(|(database, keys, _)| (database, keys)));
                continue;
            }
            sink.warn("the user may not run INFO, so evictions and failovers go unnoticed");
            if self.databases.only.is_none() && !server.retrying(|it| probe(it, &mut found))? {
                sink.put(Err(String::from(
                    "any databases that the user may not SELECT; allow INFO and SELECT, or choose \
                     one with --database",
                )));
            }
        }
        for (database, keys) in found {
            if self.known.insert(database) && self.databases.leaves_out(database) {
                sink.put(Err(Databases::left_out(database, keys)));
            }
        }
        let all = self.known.iter().copied().chain([self.databases.single().unwrap_or(0)]);
        Ok(all.filter(|&database| self.databases.includes(database)).collect())
    }

    /// Compares the numbers of keys with those that were read, and copies any key that was missed.
    /// The copy has every write up to the census `since`.
    pub(super) fn reconcile(
        &mut self,
        since: Option<&Census>,
        sink: &mut Sink<'_, '_>,
    ) -> io::Result<Counts> {
        let mut counts = Counts::new();
        let has_writes =
            |now: &Option<Census>| since.map(|it| &it.writes) != now.as_ref().map(|it| &it.writes);
        for database in self.list_databases(sink)? {
            let (bucket, before) = (self.databases.bucket(database), self.census()?);
            let stated =
                before.as_ref().map(|it| it.keys.get(&database).copied().unwrap_or_default());
            let (mut count, lasting) = stated.unwrap_or_default();
            if stated.is_none() || count != sink.ledger.count(&bucket) || has_writes(&before) {
                let listed = self.copy_keys(database, sink, &|| Ok(()), Some(&bucket))?;
                count = if stated.is_some() { count } else { listed };
            }
            // Redis counts expired keys until it removes them, so only the others prove a loss.
            let hidden = lasting.saturating_sub(sink.ledger.count(&bucket));
            if hidden > 0 && !sink.is_stopped() && self.census()? == before {
                let keys = counted(hidden, "key");
                sink.put(Err(format!(
                    "{keys} of database {database} that INFO counts, but that cannot be read"
                )));
            }
            counts.insert(bucket, count);
        }
        let now = self.census()?;
        if since.zip(now.as_ref()).is_some_and(|(since, now)| now.proves_writes_after(since)) {
            sink.put(Err(String::from(if self.is_followed() {
                "any writes that Redis took after the signal; stop its writers first"
            } else {
                "any writes that Redis took during the copy; stop its writers, or use --follow"
            })));
        } else if has_writes(&now) {
            sink.warn("Redis saved a snapshot meanwhile, which resets its count of writes");
        }
        self.report_health(sink);
        Ok(counts)
    }

    fn report_health(&self, sink: &mut Sink<'_, '_>) {
        for Server { addr, health, .. } in &self.servers {
            if health.is_stale {
                sink.put(Err(format!(
                    "any writes that the replica {addr} lacks: its link to its primary is down, \
                     or the user may not see it with INFO; import from the primary"
                )));
            }
            if health.evicted() > 0 {
                sink.warn(&format!("{addr} has evicted {}", counted(health.evicted(), "key")));
            }
        }
    }
}

/// Finds the databases that hold keys, and about how many, without INFO. Returns whether the user
/// was allowed to look at all of them.
fn probe(server: &mut Server, found: &mut BTreeMap<u64, u64>) -> io::Result<bool> {
    for database in 0..PROBED_DATABASES_MAX {
        if let Reply::Error(error) = server.try_select(database)? {
            return Ok(error.starts_with(b"ERR"));
        }
        let (cursor, keys) = scan(server, b"0")?;
        if cursor != b"0" || !keys.is_empty() {
            found.insert(database, keys.len() as u64);
        }
    }
    Ok(false)
}
