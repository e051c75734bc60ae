//! A few keys that one client overwrites with growing numbers, and what each may hold.

use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, words};
use crate::machines::Family;
use crate::scenario::Place;
use crate::world::{POLL_US, World};

pub(super) const KEYS: usize = 8;
/// Time limit for a request with its retries, which may have to wait for a rebuild.
pub(super) const PATIENCE_US: u64 = 90_000_000;

pub(super) struct Registers {
    pub(super) random: Xoshiro256PlusPlus,
    pub(super) all: [Register; KEYS],
    client: usize,
}

pub(super) struct Register {
    pub(super) name: String,
    /// Whether it is written through the log.
    pub(super) is_logged: bool,
    /// The last acknowledged number; 0 stands for no value.
    pub(super) value: u64,
    pub(super) acknowledged_us: u64,
}

impl Register {
    pub(super) fn key(&self) -> Key {
        Key::plain(self.name.clone())
    }

    pub(super) fn replicas(&self, world: &World) -> Vec<Place> {
        let layout = world.truth.ring.newest.as_ref().expect("the cluster has bootstrapped");
        let replicas = layout.replica_set(world.truth.partition(&self.key()));
        replicas.iter().map(|node| world.hosts.places[node]).collect()
    }

    pub(super) fn mismatch(&self, found: u64) -> String {
        format!("{} reads as {found}, but {} was acknowledged", self.name, self.value)
    }
}

impl Registers {
    pub(super) fn new(world: &World) -> Self {
        let client = world.clients.checkers().start;
        let all = std::array::from_fn(|index| Register {
            name: format!("log:register{index}"),
            is_logged: index % 2 == 1,
            value: 0,
            acknowledged_us: 0,
        });
        Self { random: world.env.rng_now(Family::Process, client, 10), all, client }
    }

    /// Writes the next number, until that is acknowledged.
    pub(super) fn write(
        &mut self,
        world: &mut World,
        index: usize,
        level: &str,
    ) -> Result<(), String> {
        let Register { name, is_logged, value, .. } = &self.all[index];
        let command = format!("{} {name} {}", if *is_logged { "GETSET" } else { "SET" }, value + 1);
        self.insist(world, level, &command)?;
        self.all[index].value += 1;
        self.all[index].acknowledged_us = world.env.now_us;
        Ok(())
    }

    /// Reads until that succeeds.
    pub(super) fn read(
        &mut self,
        world: &mut World,
        index: usize,
        level: &str,
    ) -> Result<u64, String> {
        let reply = self.insist(world, level, &format!("GET {}", self.all[index].name))?;
        reply.number().ok_or_else(|| format!("{} reads as {reply:?}", self.all[index].name))
    }

    /// Repeats a command through random nodes until it succeeds.
    fn insist(&mut self, world: &mut World, level: &str, command: &str) -> Result<Reply, String> {
        let end_us = world.env.now_us + PATIENCE_US;
        loop {
            let via = self.random.random_range(0..world.hosts.len());
            match self.call(world, via, level, command) {
                Ok(reply) => return Ok(reply),
                Err(error) if world.env.now_us >= end_us => {
                    return Err(format!("{command} at {level} keeps failing with {error}"));
                }
                Err(_) => world.run_until(world.env.now_us + POLL_US),
            }
        }
    }

    /// Sends a command once.
    pub(super) fn call(
        &self,
        world: &mut World,
        via: Place,
        level: &str,
        command: &str,
    ) -> Result<Reply, String> {
        let pipeline = [words(&format!("KV.CONSISTENCY LEVEL {level}")), words(command)];
        let mut is_open = world.with_clients(|_, io| {
            io.hang_up(self.client);
            io.send_resp(self.client, via, &pipeline)
        });
        while is_open {
            match world.with_clients(|_, io| io.poll_resp(self.client)) {
                Poll::Waiting => world.run_until(world.env.now_us + 500),
                Poll::Lost => is_open = false,
                Poll::Answered(mut replies) => {
                    let reply = replies.pop().expect("each command has a reply");
                    return if let Reply::Error(error) = reply { Err(error) } else { Ok(reply) };
                }
            }
        }
        Err(String::from("no reply"))
    }
}
