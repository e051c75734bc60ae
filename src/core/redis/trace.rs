//! The commands that scripts have called, as MONITOR shows them.
//!
//! A script may run on another node, and more than once. So its trace travels with the messages
//! that it publishes: those reach the coordinator only from the run that was committed, and are not
//! stored for retries. The trace is the last message, so a script cannot publish one in its place.

use bytes::Bytes;

use super::{Arguments, Evaluated};
use crate::limits::MONITORED_COMMAND_BYTES_MAX;

const CHANNEL: &[u8] = b"(trace)";

#[derive(Debug, Default)]
pub(super) struct Trace {
    /// The lines of each command of the transaction.
    lines: Vec<String>,
    bytes: usize,
}

impl Trace {
    /// Adds a call by the script whose command has the index `statement`.
    #[cold]
    pub(super) fn add(&mut self, statement: usize, call: Arguments<'_>) {
        const TRUNCATED: &str = " \"... (truncated)\"\n";
        if self.lines.len() <= statement {
            self.lines.resize(statement + 1, String::new());
        }
        let lines = &mut self.lines[statement];
        if self.bytes < MONITORED_COMMAND_BYTES_MAX {
            let line = quoted(&mut (0..call.len()).map(|index| call.at(index))) + "\n";
            self.bytes += line.len();
            lines.push_str(&line);
        } else if !lines.ends_with(TRUNCATED) {
            lines.push_str(TRUNCATED);
        }
    }

    pub(super) fn to_message(&self) -> (Bytes, Bytes) {
        let encoded = postcard::to_stdvec(&self.lines).expect("it is encoded into memory");
        (Bytes::from_static(CHANNEL), encoded.into())
    }
}

/// Takes the trace out of the messages of a traced transaction.
pub(crate) fn extract(result: &mut Evaluated) {
    if let Some((_, encoded)) = result.published.pop_if(|message| message.0 == CHANNEL) {
        result.trace = postcard::from_bytes(&encoded).unwrap_or_default();
    }
}

/// Takes the messages of a transaction, and leaves its trace.
pub(crate) fn take_messages(
    published: &mut Vec<(Bytes, Bytes)>,
    is_traced: bool,
) -> Vec<(Bytes, Bytes)> {
    let trace = published.pop_if(|message| is_traced && message.0 == CHANNEL);
    std::mem::replace(published, Vec::from_iter(trace))
}

/// The words of a command, each in quotes and after a space.
pub(crate) fn quoted(words: &mut dyn Iterator<Item = &[u8]>) -> String {
    let (mut line, mut room) = (String::new(), MONITORED_COMMAND_BYTES_MAX);
    for word in words {
        line.push_str(" \"");
        for &byte in word.iter().take(room) {
            match byte {
                b'\'' => line.push('\''),
                0x07 => line.push_str("\\a"),
                0x08 => line.push_str("\\b"),
                _ => line.extend(byte.escape_ascii().map(char::from)),
            }
        }
        let Some(left) = room.checked_sub(word.len().max(1)) else {
            return line + "... (truncated)\"";
        };
        room = left;
        line.push('"');
    }
    line
}
