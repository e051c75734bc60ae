//! One failure during a ring change stops nothing: invariant R4.
//!
//! Ring probers first store enough data for a copy to take seconds. They then send plain commands
//! and commands of the log through every working member, and none may fail while the promise of
//! `oracle.rs` holds. Random seeds get their ring change and their failure from
//! `scenario/ring_failure.rs`.

mod oracle;

use std::ops::Range;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, Words, words};
use crate::machines::Family;
use crate::scenario::Place;
use oracle::Oracle;

const UNINTERRUPTED: &str = "R4 one failure during a ring change stops nothing";
/// Keys of each kind, enough to reach most partitions.
const KEYS: u32 = 24;
/// The data that is stored first: so many pipelines, each with so many values of this size.
const LOAD_PIPELINES: usize = 8;
const LOAD_VALUES: usize = 8;
const LOAD_VALUE_BYTES: usize = 4_000;

#[derive(Debug, Default)]
pub(crate) struct RingProbers {
    connections: Range<usize>,
    probes: Vec<Option<Probe>>,
    /// The pipelines sent so far.
    sent: usize,
    oracle: Oracle,
}

/// A pipeline that waits for its replies.
#[derive(Debug)]
struct Probe {
    via: Place,
    began_us: u64,
    /// The name and the key of its last command.
    name: String,
}

impl RingProbers {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { probes: connections.clone().map(|_| None).collect(), connections, ..Self::default() }
    }

    fn send(&mut self, io: &mut Io<'_>, client: usize) -> Option<Probe> {
        let mut random = io.env.rng_now(Family::Wire, client, 3);
        let via = *self.oracle.working_members().choose(&mut random)?;
        let mut commands = vec![words("SELECT 1"), words("KV.CONSISTENCY LEVEL strict")];
        if self.sent < LOAD_PIPELINES {
            let value = "x".repeat(LOAD_VALUE_BYTES);
            let set = |index| words(&format!("SET log:ring{}.{index} {value}", self.sent));
            commands.extend((0..LOAD_VALUES).map(set));
        } else {
            commands.push(draw_command(&mut random, self.sent));
        }
        self.sent += 1;
        let name = commands.last()?[..2].join(" ");
        io.send_resp(client, via, &commands).then_some(Probe { via, began_us: io.env.now_us, name })
    }
}

impl ClientFamily for RingProbers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(probe) = &self.probes[index] else { return };
        let client = self.connections.start + index;
        self.oracle.sample(io);
        let error = match io.poll_resp(client) {
            Poll::Waiting if self.oracle.working_members().contains(&probe.via) => return,
            Poll::Waiting | Poll::Lost => Some(String::from("no reply")),
            Poll::Answered(replies) => replies
                .into_iter()
                .find_map(|reply| if let Reply::Error(error) = reply { Some(error) } else { None }),
        };
        if self.oracle.promises(probe.via, probe.began_us) {
            if self.oracle.has_failure_in_change {
                io.env.books.check("R4");
            }
            if let Some(error) = &error {
                let text = format!("{} through n{}: {error}", probe.name, probe.via + 1);
                io.truth.violate(UNINTERRUPTED, text);
            }
        }
        if error.is_some() {
            io.hang_up(client);
        }
        self.probes[index] = None;
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        self.oracle.sample(io);
        for (index, client) in self.connections.clone().enumerate() {
            self.advance(io, index);
            if self.probes[index].is_none() {
                self.probes[index] = self.send(io, client);
            }
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.probes.fill_with(|| None);
    }
}

fn draw_command(random: &mut impl rand::Rng, value: usize) -> Words {
    let key = format!("log:ring{}", random.random_range(0..KEYS));
    words(&match random.random_range(0..9_u8) {
        0 => format!("SET {key} {value}"),
        1 => format!("MSET {key} {value} {key}other {value}"),
        2 => format!("GET {key}"),
        3 => format!("DEL {key}"),
        4 => format!("SETNX {key} {value}"),
        5 => format!("HSET {key}hash field {value}"),
        _ => format!("INCR {key}counter"),
    })
}
