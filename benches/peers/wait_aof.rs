//! The load generator's driver for replicated Redis. Each write goes out together with a `WAITAOF`,
//! and counts as done once the primary and enough replicas have it on disk.

use std::collections::VecDeque;

use peerage::load::{Operation, Outcome, Resp, Wire};

use crate::commands::Commands;

/// One connection to the primary.
#[derive(Debug)]
pub(crate) struct WaitAof {
    commands: Commands,
    replicas: usize,
    command: String,
    /// For each unanswered request, whether it is a write.
    writes: VecDeque<bool>,
}

impl WaitAof {
    pub(crate) fn new(commands: Commands, replicas: usize) -> Self {
        // The last argument is a timeout in milliseconds.
        let words = ["WAITAOF", "1", &replicas.to_string(), "5000"];
        let words = words.map(|word| format!("${}\r\n{word}\r\n", word.len()));
        Self {
            commands,
            replicas,
            command: format!("*4\r\n{}", words.concat()),
            writes: VecDeque::new(),
        }
    }

    /// Parses the reply to `WAITAOF`: the numbers of primaries and of replicas that have synced.
    fn take_counts(&self, bytes: &[u8]) -> Result<Option<(usize, Outcome)>, String> {
        if !bytes.starts_with(b"*") {
            return Resp.take(bytes);
        }
        let mut line_ends = (1..).zip(bytes).filter(|&(_, &byte)| byte == b'\n');
        let Some((length, _)) = line_ends.nth(2) else { return Ok(None) };
        let reply = String::from_utf8_lossy(&bytes[..length]);
        let synced = reply.strip_prefix("*2\r\n:1\r\n:").and_then(|rest| rest.trim().parse().ok());
        let outcome = match synced {
            Some(synced) if self.replicas <= synced => Outcome::Done,
            _ => Outcome::Failed(format!("WAITAOF timed out: {reply:?}")),
        };
        Ok(Some((length, outcome)))
    }
}

impl Wire for WaitAof {
    fn put(&mut self, operation: &Operation<'_>, out: &mut Vec<u8>) {
        self.commands.put(operation, out);
        let is_write = !matches!(operation, Operation::Get { .. });
        if is_write {
            out.extend_from_slice(self.command.as_bytes());
        }
        self.writes.push_back(is_write);
    }

    fn take(&mut self, bytes: &[u8]) -> Result<Option<(usize, Outcome)>, String> {
        let Some((mut length, mut outcome)) = Resp.take(bytes)? else { return Ok(None) };
        if self.writes.front() == Some(&true) {
            let Some((more, synced)) = self.take_counts(&bytes[length..])? else { return Ok(None) };
            length += more;
            if outcome == Outcome::Done {
                outcome = synced;
            }
        }
        self.writes.pop_front();
        Ok(Some((length, outcome)))
    }
}
