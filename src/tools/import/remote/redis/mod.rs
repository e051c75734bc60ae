//! Copies a Redis server, or every primary of a Redis Cluster, with SCAN.
//!
//! The servers are only read. A key that exists throughout is copied; one that changes meanwhile is
//! copied with one of its values.

mod census;
mod changes;
mod cluster;
mod command_keys;
mod fetch;
mod follow;
mod functions;
#[cfg(test)]
mod fuzz;
mod health;
mod lag;
mod pieces;
mod replica;
mod request;
mod server;

use std::collections::BTreeSet;
use std::io;

use super::Remote;
use crate::tools::import::check::{Counts, Target};
use crate::tools::import::databases::Databases;
use crate::tools::import::sink::Sink;
use crate::tools::pages::DATABASES;
use cluster::Slots;
pub(crate) use follow::CutOver;
use request::Step;
pub(crate) use server::{Login, Reply, Server};

/// Most keys that are read at a time.
const PAGE_KEYS: usize = 1_000;
/// The room that a key gets in a reply to SCAN. The longest keys then take that of a single reply.
const LISTED_KEY_BYTES: usize = 1_024;

/// Runs between two pages, and ends the copy if it fails.
type Check<'a> = &'a dyn Fn() -> io::Result<()>;

/// A server or a cluster to copy.
pub(in crate::tools::import) struct Redis {
    /// The primaries, and after them any server that a redirect has named.
    servers: Vec<Server>,
    primaries: usize,
    /// The slots of a cluster at the start.
    slots: Option<Slots>,
    databases: Databases,
    /// The databases that have held keys during the import.
    known: BTreeSet<u64>,
    /// How the next keys are first asked for, going by the types of the previous ones.
    first_step: Step,
    /// Set if changes are copied too, until a signal comes.
    pub(in crate::tools::import) cut_over: Option<CutOver>,
}

impl Redis {
    pub(super) fn open(
        addr: &str,
        login: &Login,
        databases: Databases,
        may_evict: bool,
    ) -> io::Result<Self> {
        let mut first = Server::open(addr, login)?;
        let slots = first.retrying(cluster::find)?;
        first.retrying(|it| it.select(databases.single().unwrap_or(0)))?;
        let mut servers = vec![first];
        if let Some(slots) = &slots {
            let open = |addr: &String| {
                Server::open(addr, login)
                    .map_err(|error| io::Error::other(format!("its primary {addr}: {error}")))
            };
            servers = cluster::primaries(slots).into_iter().map(open).collect::<io::Result<_>>()?;
        }
        if servers.is_empty() {
            return Err(io::Error::other("the cluster has no slots assigned"));
        }
        for server in &mut servers {
            server.retrying(|it| it.watch(may_evict))?;
        }
        Ok(Self {
            primaries: servers.len(),
            servers,
            slots,
            databases,
            known: BTreeSet::new(),
            first_step: Step::Start,
            cut_over: None,
        })
    }

    fn is_followed(&self) -> bool {
        self.cut_over.is_some()
    }

    /// Copies the keys of a database, or only those that are `new_to` its bucket in this import.
    /// Returns how many the servers have listed.
    fn copy_keys(
        &mut self,
        database: u64,
        sink: &mut Sink<'_, '_>,
        check: Check<'_>,
        new_to: Option<&str>,
    ) -> io::Result<u64> {
        let mut listed = 0;
        for primary in 0..self.primaries {
            let mut next = Some(b"0".to_vec());
            while let Some(cursor) = next.filter(|_| !sink.is_stopped()) {
                check()?;
                let (cursor, mut keys) = self.servers[primary].retrying(|server| {
                    server.select(database)?;
                    scan(server, &cursor)
                })?;
                listed += keys.len() as u64;
                keys.retain(|key| new_to.is_none_or(|bucket| !sink.ledger.has(bucket, key)));
                let absent = self.fetch(primary, database, keys, sink)?;
                // Redis still counts a hash whose fields have all expired.
                if let Some(bucket) = new_to {
                    for key in absent {
                        sink.ledger.add_left_out(bucket, &key.name);
                    }
                }
                next = Some(cursor).filter(|cursor| cursor != b"0");
            }
        }
        Ok(listed)
    }
}

impl Remote for Redis {
    fn copy(&mut self, target: &mut Target, sink: &mut Sink<'_, '_>) -> io::Result<Counts> {
        let since = if let Some(cut_over) = self.cut_over.clone() {
            self.follow(&cut_over, target, sink)?
        } else {
            let since = self.census()?;
            self.read_all(sink)?;
            since
        };
        if !sink.settle() {
            return Ok(Counts::new());
        }
        self.copy_functions(sink)?;
        self.reconcile(since.as_ref(), sink)
    }

    /// A database that the source has emptied is not listed, so all of them count.
    fn buckets(&self, _sink: &Sink<'_, '_>) -> BTreeSet<String> {
        let all = (0..u64::from(DATABASES))
            .chain(self.known.iter().copied())
            .chain(self.databases.single());
        all.filter(|&it| self.databases.includes(it)).map(|it| self.databases.bucket(it)).collect()
    }

    fn read_all(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        self.report_open_slots(sink)?;
        for database in self.list_databases(sink)? {
            self.copy_keys(database, sink, &|| Ok(()), None)?;
        }
        self.report_open_slots(sink)?;
        self.check_slots()
    }
}

/// The next cursor, and a page of keys.
fn scan(server: &mut Server, cursor: &[u8]) -> io::Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let count = (server.room()?.batch_bytes / LISTED_KEY_BYTES).min(PAGE_KEYS);
    let scan =
        |it: &mut Server| it.call(&[b"SCAN", cursor, b"COUNT", count.to_string().as_bytes()]);
    let [cursor, keys] = server.using_room(count * LISTED_KEY_BYTES, scan)?.items()?;
    Ok((cursor.text()?, keys.array()?.into_iter().map(Reply::text).collect::<io::Result<_>>()?))
}
