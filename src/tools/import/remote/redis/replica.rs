//! Receives the commands of one primary as its replica, and notes what they change.
//!
//! The snapshot that replication begins with is discarded, and commands are read as fast as they
//! come, so the primary need not buffer them while the copy is slow. An offset is acknowledged only
//! once its changes are stored in Peerage, so `WAIT` tells the truth.
//!
//! `FAILOVER` promotes a replica whose offset equals the primary's, whereas `WAIT` accepts a higher
//! one. So one byte more is acknowledged: that is never the end of a command.

use std::io::{self, BufRead, Read};
use std::time::Duration;

use peerage_core::limits::{FOLLOWED_KEYS_BYTES_MAX, KEY_BYTES_MAX};

use super::changes::{Change, Changes};
use super::command_keys::CommandKeys;
use super::server::{Head, Server, not_redis, parse};
use crate::tools::host::Progress;
use crate::tools::import::databases::Databases;
use crate::tools::import::rdb::END_MARK_BYTES;
use crate::tools::import::remote::connection::{closed, silent};
use crate::tools::import::remote::unexpected;

/// The longest wait for input before other duties are seen to.
const POLL_PERIOD: Duration = Duration::from_millis(50);
/// The longest time between two acknowledgements, as for a replica of Redis.
const ACK_PERIOD: Duration = Duration::from_secs(1);
/// A primary pings every 10 s by default; its replicas give up after this silence.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// The link to one primary.
pub(super) struct Replica<'a> {
    server: Server,
    stream: Stream<'a>,
}

/// What outlasts a connection.
pub(super) struct Stream<'a> {
    context: Context<'a>,
    commands: CommandKeys,
    /// The primary's replication id, and the offset of the last command that was noted.
    id: String,
    offset: u64,
    is_snapshot_due: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) primary: usize,
    pub(super) changes: &'a Changes,
    pub(super) databases: &'a Databases,
    pub(super) progress: &'a Progress,
}

impl<'a> Replica<'a> {
    /// Becomes a replica. Every change from now on will be received.
    pub(super) fn start(primary: &Server, context: Context<'a>) -> io::Result<Self> {
        let open = || Server::open(&primary.addr, &primary.login);
        let mut server = open()?;
        let info = server.info()?.ok_or_else(|| io::Error::other("it refuses INFO"))?;
        if info.get("role") != Some("master") {
            return Err(io::Error::other("it is a replica itself; name its primary"));
        }
        primary.health.check_backlog()?;
        let mut stream = Stream::new(context, CommandKeys::new(open()?)?);
        server.retrying(|server| stream.synchronize(server))?;
        context.changes.lock().started.insert(context.primary, stream.offset);
        Ok(Self { server, stream })
    }

    /// Receives changes until the import ends.
    pub(super) fn run(self) {
        let Self { mut server, mut stream } = self;
        let mut is_linked = true;
        while !stream.context.changes.lock().is_over {
            let result = server.retrying(|server| {
                if !is_linked && !stream.context.changes.lock().is_over {
                    stream.synchronize(server)?;
                }
                let result = stream.receive(server);
                is_linked = result.is_ok();
                result
            });
            if let Err(error) = result {
                stream.context.changes.lock().error.get_or_insert(error.to_string());
                return;
            }
        }
    }
}

impl<'a> Stream<'a> {
    pub(super) fn new(context: Context<'a>, commands: CommandKeys) -> Self {
        Self { context, commands, id: String::new(), offset: 0, is_snapshot_due: false }
    }

    /// Asks for the commands after the last one, or for all future ones if those are gone.
    pub(super) fn synchronize(&mut self, server: &mut Server) -> io::Result<()> {
        server.call(&[b"REPLCONF", b"capa", b"eof"])?.text()?;
        let (is_first, next) = (self.id.is_empty(), (self.offset + 1).to_string());
        let (id, next) = if is_first { ("?", "-1") } else { (self.id.as_str(), next.as_str()) };
        server.send(&[b"PSYNC", id.as_bytes(), next.as_bytes()])?;
        let line = next_line(server)?;
        match String::from_utf8_lossy(&line).split(' ').collect::<Vec<_>>()[..] {
            ["+CONTINUE", ..] if !is_first => self.is_snapshot_due = false,
            ["+FULLRESYNC", id, offset] if is_first || id == self.id => {
                // Redis's offsets are signed, which leaves room to add to them.
                let offset = parse::<i64>(offset.as_bytes()).and_then(|it| it.try_into().ok());
                self.offset = offset.ok_or_else(not_redis)?;
                (self.id, self.is_snapshot_due) = (id.to_owned(), true);
                self.note((!is_first).then_some(Change::Everything));
            }
            ["+FULLRESYNC" | "-NOMASTERLINK", ..] => {
                return Err(io::Error::other("it has failed over"));
            }
            _ => return Err(unexpected(&line)),
        }
        Ok(())
    }

    /// Receives commands for a while, and acknowledges those whose changes are stored.
    pub(super) fn receive(&mut self, server: &mut Server) -> io::Result<()> {
        let Context { primary, changes, progress, .. } = self.context;
        let stored = || {
            let state = changes.lock();
            (!state.is_over).then(|| state.stored.get(&primary).copied().unwrap_or(0))
        };
        if self.is_snapshot_due {
            skip_snapshot(server, &|| stored().is_none())?;
            self.is_snapshot_due = false;
        }
        let (started, mut acknowledged) = (progress.elapsed(), None);
        let mut heard_at = None;
        while let Some(offset) = stored() {
            let now = progress.elapsed();
            if acknowledged.is_none_or(|(old, at)| old != offset || now >= at + ACK_PERIOD) {
                server.send(&[b"REPLCONF", b"ACK", (offset + 1).to_string().as_bytes()])?;
                acknowledged = Some((offset, now));
            }
            if server.connection.has_input_within(POLL_PERIOD)? {
                let before = server.position;
                let changes = match read_command(server)? {
                    Some(words) => self.commands.changes(&words)?,
                    None => vec![Change::Everything],
                };
                self.offset += server.position - before;
                self.note(changes);
                heard_at = Some(now);
            }
            // Returning now and then renews the attempts to reconnect.
            if now >= started + SILENCE_MAX {
                return heard_at.map(drop).ok_or_else(silent);
            }
        }
        Ok(())
    }

    fn note(&self, found: impl IntoIterator<Item = Change>) {
        let Context { primary, changes, databases, progress } = self.context;
        let mut state = changes.lock();
        for change in found {
            let database = match &change {
                Change::Key(key) => Some(key.database),
                Change::Database(database) => Some(*database),
                Change::Everything | Change::LeftOut(_) => None,
            };
            let change = match database {
                Some(database) if databases.leaves_out(database) => Change::LeftOut(format!(
                    "the changes of database {database}: --bucket takes one database"
                )),
                Some(database) if !databases.includes(database) => continue,
                Some(_) | None => change,
            };
            state.waiting.add(primary, change, progress.elapsed());
        }
        state.received.insert(primary, self.offset);
    }
}

/// The next line with text. A primary sends empty ones while it prepares a snapshot.
fn next_line(server: &mut Server) -> io::Result<Vec<u8>> {
    loop {
        let line = server.line()?;
        if !line.is_empty() {
            return Ok(line);
        }
    }
}

/// Discards a snapshot, which begins with its length or with the mark that ends it.
fn skip_snapshot(server: &mut Server, is_over: &dyn Fn() -> bool) -> io::Result<()> {
    let mut line = Vec::new();
    while line.is_empty() && !is_over() {
        line = server.line()?;
    }
    let mark = line.strip_prefix(b"$EOF:").filter(|mark| mark.len() == END_MARK_BYTES);
    let length = line.strip_prefix(b"$").and_then(parse).or(mark.map(|_| u64::MAX));
    let mut input = server.connection.input().take(length.unwrap_or(0));
    // Nothing follows the mark until the first acknowledgement.
    let mut tail = Vec::new();
    while input.limit() > 0 && mark != Some(&tail[..]) && !is_over() {
        let bytes = input.fill_buf()?;
        let count = bytes.len();
        if count == 0 {
            return Err(closed());
        }
        tail.extend_from_slice(&bytes[count.saturating_sub(END_MARK_BYTES)..]);
        tail.drain(..tail.len().saturating_sub(END_MARK_BYTES));
        input.consume(count);
    }
    if length.is_some() || is_over() { Ok(()) } else { Err(unexpected(&line)) }
}

/// The words of a command, unless they are too many. Those too long for a key are cut short.
fn read_command(server: &mut Server) -> io::Result<Option<Vec<Vec<u8>>>> {
    let Head::Array(count) = server.head()? else { return Err(not_redis()) };
    let (mut words, mut room) = (Vec::new(), Some(FOLLOWED_KEYS_BYTES_MAX));
    for _ in 0..count {
        let Head::Bulk(length) = server.head()? else { return Err(not_redis()) };
        let word = server.bulk_start(length, KEY_BYTES_MAX + 1)?;
        room = room.and_then(|room| room.checked_sub(size_of_val(&word) + word.len()));
        words.extend(room.map(|_| word));
    }
    Ok(room.map(|_| words))
}
