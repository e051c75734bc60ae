//! Copies a Redis server, or every primary of a Redis Cluster, with SCAN.
//!
//! The servers are only read. A key that exists throughout is copied; one that changes meanwhile is
//! copied with one of its values.

mod changes;
mod command_keys;
mod fetch;
mod follow;
mod replica;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use peerage_client::tls::common::host_of;

use crate::cli::import::databases::Databases;
use crate::cli::import::sink::Sink;
pub(super) use server::Login;
use server::{Reply, Server, not_redis};

/// Keys that are read at a time. The server buffers their values until they are read.
const PAGE_KEYS: usize = 1_000;
/// The databases that are tried if the user may not run INFO.
const PROBED_DATABASES_MAX: u64 = 1_024;

/// The primary of each range of slots.
type Slots = BTreeMap<(i64, i64), String>;
/// Runs between two pages, and ends the copy if it fails.
type Check<'a> = &'a dyn Fn() -> io::Result<()>;

/// A server or a cluster to copy.
pub(in crate::cli::import) struct Redis {
    /// The primaries, and after them any server that a redirect has named.
    servers: Vec<Server>,
    primaries: usize,
    /// The slots of a cluster at the start.
    slots: Option<Slots>,
    databases: Databases,
    /// While changes are followed, the fingerprints of the copied keys of each database.
    copied: Option<BTreeMap<u64, BTreeSet<u64>>>,
}

impl Redis {
    pub(super) fn open(addr: &str, login: &Login, databases: Databases) -> io::Result<Self> {
        let mut first = Server::open(addr, login)?;
        let slots = match first.info()? {
            Some(info) if info.get("cluster_enabled") == Some("1") => Some(slots(&mut first)?),
            Some(_) => None,
            None => slots(&mut first).ok(),
        };
        first.select(databases.single().unwrap_or(0))?;
        let mut servers = vec![first];
        if let Some(slots) = &slots {
            let open = |addr: &String| {
                Server::open(addr, login)
                    .map_err(|error| io::Error::other(format!("its primary {addr}: {error}")))
            };
            servers = primaries(slots).into_iter().map(open).collect::<io::Result<_>>()?;
        }
        if servers.is_empty() {
            return Err(io::Error::other("the cluster has no slots assigned"));
        }
        Ok(Self { primaries: servers.len(), servers, slots, databases, copied: None })
    }

    /// Copies every key once.
    pub(in crate::cli::import) fn copy(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        for database in self.list_databases(sink)? {
            self.copy_database(database, sink, &|| Ok(()))?;
        }
        self.check_slots(|before, now| before == now)
    }

    /// The databases to copy. Whatever else the servers hold is reported as left out.
    fn list_databases(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<BTreeSet<u64>> {
        let mut found = BTreeMap::new();
        for server in &mut self.servers[..self.primaries] {
            let Some(info) = server.retrying(Server::info)? else {
                found.extend(probe_databases(server)?);
                continue;
            };
            found.extend(info.databases());
            if let Some(count) = info.get("number_of_libraries").filter(|&count| count != "0") {
                sink.put(Err(format!("the libraries of functions ({count} in FUNCTION LIST)")));
            }
        }
        for (&database, &keys) in found.iter().filter(|(it, _)| self.databases.leaves_out(**it)) {
            sink.put(Err(Databases::left_out(database, keys)));
        }
        let all = found.into_keys().chain([self.databases.single().unwrap_or(0)]);
        Ok(all.filter(|&database| self.databases.includes(database)).collect())
    }

    fn copy_database(
        &mut self,
        database: u64,
        sink: &mut Sink<'_, '_>,
        check: Check<'_>,
    ) -> io::Result<()> {
        for primary in 0..self.primaries {
            let mut next = Some(b"0".to_vec());
            while let Some(cursor) = next.filter(|_| !sink.is_stopped()) {
                check()?;
                let (cursor, keys) = self.servers[primary].retrying(|server| {
                    server.select(database)?;
                    scan(server, &cursor)
                })?;
                self.fetch(primary, database, keys, sink)?;
                next = Some(cursor).filter(|cursor| cursor != b"0");
            }
        }
        Ok(())
    }

    /// Fails if a cluster has changed in a way that can hide keys.
    fn check_slots(&mut self, is_same: impl Fn(&Slots, &Slots) -> bool) -> io::Result<()> {
        match &self.slots {
            Some(before) if !is_same(before, &self.servers[0].retrying(slots)?) => {
                Err(io::Error::other(
                    "the Redis Cluster moved slots or failed over; keys may be missing",
                ))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The next cursor, and a page of keys.
fn scan(server: &mut Server, cursor: &[u8]) -> io::Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let reply = server.call(&[b"SCAN", cursor, b"COUNT", PAGE_KEYS.to_string().as_bytes()])?;
    let [cursor, keys]: [Reply; 2] = reply.array()?.try_into().map_err(|_other| not_redis())?;
    Ok((cursor.text()?, keys.array()?.into_iter().map(Reply::text).collect::<io::Result<_>>()?))
}

/// The databases that hold keys, and about how many, found without INFO.
fn probe_databases(server: &mut Server) -> io::Result<Vec<(u64, u64)>> {
    let mut found = Vec::new();
    for database in 0..PROBED_DATABASES_MAX {
        if server.select(database).is_err() {
            break;
        }
        let (cursor, keys) = scan(server, b"0")?;
        if cursor != b"0" || !keys.is_empty() {
            found.push((database, keys.len() as u64));
        }
    }
    Ok(found)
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

fn primaries(slots: &Slots) -> BTreeSet<&String> {
    slots.values().collect()
}

/// An address that a server has named. Without a host it means that server's own.
fn announced(addr: &str, server: &Server) -> String {
    match addr.rsplit_once(':').unwrap_or_default() {
        ("" | "?", port) => format!("{}:{port}", host_of(&server.addr)),
        (host, port) if host.contains(':') => format!("[{host}]:{port}"),
        _ => addr.to_owned(),
    }
}
