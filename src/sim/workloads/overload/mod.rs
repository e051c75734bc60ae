//! Flooders: Redis clients that offer far more work than the nodes can do at once.
//!
//! At each interval, every flooder that has all its replies sends one long pipeline. The pipelines
//! of a flood have one kind of command, and go to one node or to several. Nodes are slow only if
//! the scenario charges them for their work (`machines/cpu.rs`), so small floods overload them.
//!
//! Their keys are named so that the causal oracle leaves them alone. Their commands are not in
//! the tally, where they would outweigh those of all other clients.

mod oracle;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::ops::Range;

use rand::RngExt as _;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::{self, Reply};
use crate::machines::Family;
use crate::scenario::Place;

/// The size of a large value, which fits the smallest segment.
const LARGE_BYTES: usize = 8 * 1024;
/// A pipeline of large values has so many times fewer commands.
const LARGE_DIVISOR: usize = 8;
/// The random-stream key for the nodes of a flood.
const TARGETS: u64 = 0x0066_6c6f_6f64;

#[derive(Debug, Default)]
pub(crate) struct Flooders {
    connections: Range<usize>,
    each: Vec<Flooder>,
    /// The floods that have begun.
    floods: u64,
    /// The commands that have succeeded.
    completed: u64,
}

#[derive(Clone, Debug, Default)]
struct Flooder {
    /// The replies that have yet to come, without those to the commands that set it up.
    awaited: usize,
    setup_replies: usize,
    /// When it last got a reply, or began to wait for one.
    heard_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Set,
    Large,
    Delete,
    Hash,
    Script,
    Publish,
}

impl Kind {
    /// In the order of the floods.
    const ALL: [Self; 6] =
        [Self::Set, Self::Large, Self::Delete, Self::Hash, Self::Script, Self::Publish];

    fn command(self, key: &str, value: u64) -> String {
        match self {
            Self::Set => format!("SET {key} {value}"),
            Self::Large => format!("SET {key} {value:0LARGE_BYTES$}"),
            Self::Delete => format!("DEL {key}"),
            Self::Hash => format!("HSET {key}h field {value}"),
            Self::Script => {
                format!("EVAL \"return redis.call('hincrby', KEYS[1], 'runs', 1)\" 1 {key}h")
            }
            Self::Publish => format!("PUBLISH flood {value}"),
        }
    }
}

impl Flooders {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { each: vec![Flooder::default(); connections.len()], connections, ..Self::default() }
    }

    fn flood(&mut self, io: &mut Io<'_>) {
        let position = io.env.options.seed.wrapping_add(self.floods) % Kind::ALL.len() as u64;
        let kind = Kind::ALL[usize::try_from(position).expect("there are few kinds")];
        self.floods += 1;
        let divisor = if kind == Kind::Large { LARGE_DIVISOR } else { 1 };
        let commands = io.env.options.flood_commands.div_ceil(divisor);
        let mut random = io.env.rng_now(Family::Wire, 0, TARGETS);
        let first = random.random_range(0..io.hosts.len());
        let stride = usize::from(random.random::<bool>());
        for index in 0..self.each.len() {
            if self.each[index].awaited == 0 {
                let via = (first + index * stride) % io.hosts.len();
                self.send(io, (index, via), kind, 0..commands);
            }
        }
    }

    /// Sends a command for each of these keys of a flooder, if the node accepts the connection.
    fn send(
        &mut self,
        io: &mut Io<'_>,
        (index, via): (usize, Place),
        kind: Kind,
        keys: Range<usize>,
    ) {
        let (client, now_us) = (self.connections.start + index, io.env.now_us);
        if keys.is_empty() || !io.connect(client, Some(via)) {
            return;
        }
        let (flooder, mut text) = (&mut self.each[index], String::new());
        if flooder.awaited == 0 {
            text = String::from("SELECT 1\r\n");
            if io.env.options.floods_at_quorum {
                text.push_str("KV.CONSISTENCY LEVEL quorum\r\n");
            }
            (flooder.setup_replies, flooder.heard_us) = (text.lines().count(), now_us);
        }
        flooder.awaited += keys.len();
        for key in keys {
            let command = kind.command(&format!("log:flood{index}.{key}"), now_us);
            write!(text, "{command}\r\n").expect("writing to a String cannot fail");
        }
        io.send(client, text.into());
    }
}

impl ClientFamily for Flooders {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        let due_us = io.env.now_us.saturating_sub(oracle::silence_us_max(io));
        for (client, flooder) in self.connections.clone().zip(&mut self.each) {
            if flooder.awaited > 0 && (flooder.heard_us <= due_us || !io.is_connected(client)) {
                oracle::on_silence(io, client, flooder.heard_us);
                io.hang_up(client);
                *flooder = Flooder::default();
            }
        }
        let interval_us = io.env.options.flood_interval_us;
        if interval_us > 0 && io.env.elapsed_us() >= (self.floods + 1) * interval_us {
            self.flood(io);
        }
    }

    fn receive(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        if !self.connections.contains(&client) {
            return false;
        }
        let flooder = &mut self.each[client - self.connections.start];
        flooder.heard_us = io.env.now_us;
        for reply in replies::parse(bytes) {
            if flooder.setup_replies > 0 {
                flooder.setup_replies -= 1;
                continue;
            }
            let Some(awaited) = flooder.awaited.checked_sub(1) else {
                io.truth.violate("V1 a request gets only one reply", format!("{reply:?}"));
                break;
            };
            flooder.awaited = awaited;
            self.completed += u64::from(!matches!(reply, Reply::Error(_)));
        }
        true
    }

    fn overhear(&self, io: &mut Io<'_>, client: usize, bytes: &[u8]) {
        oracle::check_replies(io, client, bytes);
    }
}
