//! The RESP connections of racers, probers and subscribers.
//!
//! A client sends a pipeline and is woken whenever replies arrive. It must also poll on a timer,
//! because nothing wakes it when its node dies or stays silent.

pub(crate) mod replies;

use std::fmt::Write as _;

use super::io::Io;
use crate::machines::SimEvent;
use crate::scenario::Place;
use replies::Reply;

/// After this long without all its replies, a client hangs up.
pub(crate) const TIMEOUT_US: u64 = 10_000_000;

/// The arguments of one command.
pub(crate) type Words = Vec<String>;

/// What a connection has received and not yet read.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    replies: Vec<Reply>,
    expected: usize,
    sent_us: u64,
}

/// The state of the last pipeline of a connection.
#[derive(Debug)]
pub(crate) enum Poll {
    Waiting,
    Answered(Vec<Reply>),
    /// The connection is closed, and the outcome unknown.
    Lost,
}

/// Splits a command at its spaces.
pub(crate) fn words(line: &str) -> Words {
    line.split(' ').map(String::from).collect()
}

impl Io<'_> {
    /// Sends a pipeline to a node. Returns `false` if the node accepts no connection.
    pub(crate) fn send_resp(&mut self, client: usize, via: Place, commands: &[Words]) -> bool {
        if !self.connect(client, Some(via)) {
            return false;
        }
        let mut text = String::new();
        for words in commands {
            write!(text, "*{}\r\n", words.len()).expect("writing to a String cannot fail");
            for word in words {
                write!(text, "${}\r\n{word}\r\n", word.len())
                    .expect("writing to a String cannot fail");
            }
        }
        self.send(client, text.into());
        let (expected, sent_us) = (commands.len(), self.env.now_us);
        self.connections[client].inbox = Some(Inbox { replies: Vec::new(), expected, sent_us });
        true
    }

    /// Takes the bytes that a node writes to a client, if that is one of these.
    pub(crate) fn receive_resp(&mut self, client: usize, bytes: &[u8]) -> bool {
        let Some(inbox) = &mut self.connections[client].inbox else { return false };
        inbox.replies.extend(replies::parse(bytes));
        if inbox.replies.len() >= inbox.expected {
            self.env.schedule(self.env.wire_us(client), SimEvent::Client { client });
        }
        true
    }

    /// Takes the replies to the last pipeline, if all have arrived.
    pub(crate) fn poll_resp(&mut self, client: usize) -> Poll {
        let inbox = self.connections[client].inbox.get_or_insert_default();
        let sent_us = inbox.sent_us;
        if inbox.replies.len() >= inbox.expected {
            Poll::Answered(std::mem::take(&mut inbox.replies))
        } else if self.keeps_waiting(client, sent_us) {
            Poll::Waiting
        } else {
            self.hang_up(client);
            Poll::Lost
        }
    }

    /// Whether replies to a pipeline that was sent at this time can still be expected.
    pub(crate) fn keeps_waiting(&self, client: usize, sent_us: u64) -> bool {
        self.is_connected(client) && self.env.now_us - sent_us < TIMEOUT_US
    }

    /// Takes whatever has arrived on a connection.
    pub(crate) fn drain_resp(&mut self, client: usize) -> Vec<Reply> {
        let inbox = self.connections[client].inbox.as_mut();
        inbox.map(|inbox| std::mem::take(&mut inbox.replies)).unwrap_or_default()
    }
}
