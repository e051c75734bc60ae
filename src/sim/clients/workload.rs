//! The random workload, generated from the clients' random stream.
//!
//! Values identify their write: `w17` is the value of write 17 and of no other. A few are long, so
//! that records span many sectors and small segments.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::RngExt as _;

use crate::api::Level;
use crate::hash::Key;
use crate::sim::scenario::{Context, Forgery, ONLY_IF, Operation, Request};
use crate::sim::world::network::Place;
use crate::sim::world::{Happening, World};

/// With `moves_on`, the active window covers one key in this many.
const MOVES: usize = 6;
/// Maximum size of a random value: larger than the largest disk page.
pub(in crate::sim) const VALUE_BYTES_MAX: usize = 9_000;

impl World {
    /// Starts all clients that generate random operations.
    pub(in crate::sim) fn begin_work(&mut self) {
        self.start_pipelines();
        self.start_transactions();
        self.start_resp_clients();
        for client in 0..self.clients.len() {
            if self.clients[client].draws {
                self.think(client);
            }
        }
    }

    /// Stops every client after its current operation, and cancels pending client faults.
    pub(in crate::sim) fn end_work(&mut self) {
        for client in &mut self.clients {
            client.draws = false;
            client.next_is_half = None;
        }
    }

    /// Schedules a client's next operation after a random think time.
    pub(in crate::sim) fn think(&mut self, client: usize) {
        let longest = self.scenario.options.pause_us();
        let delay = if self.searcher() == Some(client) {
            self.searcher_pause_us(client)
        } else {
            self.chance.client.random_range(1..=longest)
        };
        self.schedule(delay, Happening::Client { client });
    }

    /// A client begins its next operation.
    pub(in crate::sim) fn on_client(&mut self, client: usize) {
        if self.poll_pipeline(client)
            || self.poll_transactions(client)
            || self.wake_resp(client)
            || !self.clients[client].draws
            || !self.clients[client].is_idle()
        {
            return;
        }
        if self.searcher() == Some(client) {
            self.search(client);
        } else if self.is_driven(client) {
            self.drive(client);
        } else if let Some((request, level)) = self.draw_ordered() {
            let via = self.draw_via(client);
            self.on_operation(Operation { client, via, request, level, expect: None });
        } else {
            let via = self.draw_via(client);
            let mut level = self.draw_level();
            let request = match self.draw_regret(client) {
                Some(key) => Request::Delete { key, context: Context::LastRead },
                None => self.draw_request(),
            };
            if matches!(request, Request::Bulk { .. }) && self.is_hasty() {
                level = Level::One;
            }
            self.on_operation(Operation { client, via, request, level, expect: None });
        }
    }

    /// Picks a node: usually the current one, occasionally another.
    pub(in crate::sim) fn draw_via(&mut self, client: usize) -> Option<Place> {
        let roams = self.scenario.options.roams;
        let stays = self.is_connected(client) && self.chance.client.random_range(0..10_u8) >= roams;
        let connected = self.clients[client].connected.map(|(place, _)| place);
        let nodes = self.machines.len();
        connected.filter(|_| stays).or_else(|| Some(self.chance.client.random_range(0..nodes)))
    }

    fn draw_request(&mut self) -> Request {
        let looks = self.scenario.options.looks;
        if looks > 0 && self.chance.client.random_range(0..1_000) < looks {
            return self.draw_look();
        }
        if self.chance.client.random_range(0..100_u8) < self.scenario.options.bulks {
            return self.draw_bulk();
        }
        let key = self.draw_key();
        if self.scenario.options.ends > 0 && self.chance.client.random_range(0..10_u8) == 0 {
            let ttl_us = self.draw_ttl();
            let only_if = ONLY_IF[self.chance.client.random_range(0..ONLY_IF.len())];
            return Request::Expire { key, ttl_us, only_if };
        }
        match self.chance.client.random_range(0..92_u8) {
            0..25 => Request::Get { key, siblings: true },
            25..40 => Request::Get { key, siblings: false },
            40..80 => {
                let context = self.draw_context();
                let ttl_us = self.draw_ttl();
                Request::Set { key, value: self.draw_value(1), context, ttl_us }
            }
            _ => Request::Delete { key, context: self.draw_context() },
        }
    }

    /// Occasionally returns the key that the client has just read, to be deleted.
    fn draw_regret(&mut self, client: usize) -> Option<Key> {
        let regrets = self.scenario.options.regrets;
        let learned = self.clients[client].learned.take().filter(|_| regrets > 0)?;
        (self.chance.client.random_range(0..10) < regrets).then_some(learned)
    }

    fn draw_key(&mut self) -> Key {
        let mut number = self.draw_number();
        if self.scenario.options.skewed {
            // With 26 keys, the first gets a third of the requests and the second half gets 1/25.
            for _ in 0..2 {
                number = self.chance.client.random_range(0..=number);
            }
        }
        self.keys[number].clone()
    }

    /// Picks a key index. With `moves_on`, it comes from a sliding window, so that only background
    /// repair makes the earlier keys converge.
    fn draw_number(&mut self) -> usize {
        let (keys, options) = (self.keys.len(), &self.scenario.options);
        if !options.moves_on {
            return self.chance.client.random_range(0..keys);
        }
        let at_a_time = keys.div_ceil(MOVES);
        let past_us = u128::from(self.now_us.saturating_sub(self.born_us));
        let first = past_us * (keys - at_a_time) as u128 / u128::from(options.duration_us.max(1));
        let first = usize::try_from(first).unwrap_or(keys).min(keys - at_a_time);
        self.chance.client.random_range(first..first + at_a_time)
    }

    fn draw_look(&mut self) -> Request {
        match self.chance.client.random_range(0..4_u8) {
            0 => Request::Scan { limit: [3, 10, 100][self.chance.client.random_range(0..3)] },
            1 => Request::Count,
            _ => Request::Explain { key: self.draw_key() },
        }
    }

    /// The value of the write whose number is `ahead` past the last one.
    pub(in crate::sim) fn draw_value(&mut self, ahead: u64) -> Bytes {
        let mut value = format!("w{}", self.writes + ahead);
        let large = self.scenario.options.large;
        if large > 0 && self.chance.client.random_range(0..1_000) < large {
            let length = self.chance.client.random_range(500..VALUE_BYTES_MAX);
            value.push_str(&".".repeat(length));
        }
        Bytes::from(value)
    }

    /// The TTL of the next value; 0 means no expiry.
    pub(in crate::sim) fn draw_ttl(&mut self) -> u64 {
        let (ends, longest_us) = (self.scenario.options.ends, self.scenario.options.ttl_us);
        if ends == 0 || self.chance.client.random_range(0..100_u8) >= ends {
            return 0;
        }
        self.chance.client.random_range(1..=longest_us.div_ceil(1_000)) * 1_000
    }

    fn draw_context(&mut self) -> Context {
        let forgeries = self.scenario.options.forgeries;
        if forgeries > 0 && self.chance.client.random_range(0..1_000) < forgeries {
            let all = [Forgery::OtherCluster, Forgery::Future, Forgery::OtherKey, Forgery::Damaged];
            return Context::Forged(all[self.chance.client.random_range(0..all.len())]);
        }
        match self.chance.client.random_range(0..10_u8) {
            0 => Context::Empty,
            1..7 => Context::LastRead,
            _ => Context::Absent,
        }
    }

    fn draw_level(&mut self) -> Level {
        match self.chance.client.random_range(0..10_u8) {
            0 => Level::One,
            1..6 if self.scenario.options.sessions => Level::One,
            1..4 => Level::Sloppy,
            4..8 => Level::Quorum,
            8 => Level::Strict,
            _ => Level::All,
        }
    }

    fn is_hasty(&mut self) -> bool {
        let hasty = self.scenario.options.hasty;
        hasty > 0 && self.chance.client.random_range(0..10) < hasty
    }

    fn draw_bulk(&mut self) -> Request {
        let tagged = self.chance.client.random::<bool>();
        let most = [6, 6, 6, 40][self.chance.client.random_range(0..4)];
        let keys: BTreeSet<Key> = (0..self.chance.client.random_range(2..most))
            .map(|_| {
                let number = self.draw_number();
                self.keys[if tagged { number / 3 * 3 } else { number }].clone()
            })
            .collect();
        let items = (1..).zip(keys).map(|(ahead, key)| (key, self.draw_value(ahead))).collect();
        let isolated = self.chance.client.random_range(0..10_u8) == 0;
        Request::Bulk { items, isolated, ttl_us: self.draw_ttl() }
    }
}

/// Maps a number to one of `keys` keys, without using randomness.
pub(in crate::sim) fn key_of_write(number: u64, keys: usize) -> Key {
    let keys = u64::try_from(keys.max(2)).expect("a count fits 64 bits");
    key(usize::try_from(number % keys).expect("less than a count"))
}

/// A third of the keys share a hash tag, so that single-partition batches occur too.
pub(in crate::sim) fn key(number: usize) -> Key {
    Key::plain(if number.is_multiple_of(3) {
        format!("{{t}}{number}")
    } else {
        format!("k{number}")
    })
}
