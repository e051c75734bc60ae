//! The random workload, generated from the clients' random stream.
//!
//! Values identify their write: `w17` is the value of write 17 and of no other. A few are long, so
//! that records span many sectors and small segments.

use std::collections::BTreeSet;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::machines::Env;
use crate::scenario::keyspace::VALUE_BYTES_MAX;
use crate::scenario::options::Options;
use crate::scenario::{Context, Forgery, ONLY_IF, Place, Request};

/// With `sliding_keys`, the active window covers one key in this many.
const MOVES: usize = 6;

/// Draws one operation.
pub(crate) struct Workload<'a> {
    pub(crate) rng: &'a mut Xoshiro256PlusPlus,
    pub(crate) options: &'a Options,
    keys: &'a [Key],
    /// Number of writes so far.
    writes: u64,
    elapsed_us: u64,
    /// Whether the client mostly uses `local`.
    pub(crate) is_local: bool,
    /// Whether the client mostly uses `available`.
    pub(crate) is_available: bool,
}

impl<'a> Workload<'a> {
    pub(super) fn new(env: &'a mut Env, client: usize, keys: &'a [Key], writes: u64) -> Self {
        let is_local = env.options.local_clients.contains(client);
        let is_available = env.options.available_clients.contains(client);
        let elapsed_us = env.elapsed_us();
        Self {
            rng: &mut env.rng.client,
            options: &env.options,
            keys,
            writes,
            elapsed_us,
            is_local,
            is_available,
        }
    }

    /// An operation of a client that is connected to `node`, and the node to send it to. It
    /// occasionally deletes the key that the client has just read.
    pub(super) fn draw(
        &mut self,
        node: Option<Place>,
        just_read: &mut Option<Key>,
    ) -> (Place, (Request, Consistency)) {
        let ordered = self.draw_ordered();
        let via = self.draw_via(node);
        if let Some(ordered) = ordered {
            return (via, ordered);
        }
        let level = self.draw_level();
        let request =
            match just_read.take().filter(|_| self.draw_tenths(self.options.delete_after_read)) {
                Some(key) => Request::Delete { key, context: Context::LastRead },
                None => self.draw_request(),
            };
        let is_at_one = matches!(request, Request::Bulk { .. })
            && self.draw_tenths(self.options.batches_at_one);
        (via, (request, if is_at_one { Consistency::One } else { level }))
    }

    /// Picks a node: usually the current one, occasionally another.
    pub(super) fn draw_via(&mut self, node: Option<Place>) -> Place {
        node.filter(|_| self.rng.random_range(0..10_u8) >= self.options.switch_node)
            .unwrap_or_else(|| self.rng.random_range(0..self.options.nodes))
    }

    fn draw_tenths(&mut self, tenths: u8) -> bool {
        tenths > 0 && self.rng.random_range(0..10) < tenths
    }

    fn draw_request(&mut self) -> Request {
        let looks = self.options.scans;
        if looks > 0 && self.rng.random_range(0..1_000) < looks {
            return self.draw_look();
        }
        if self.rng.random_range(0..100_u8) < self.options.batch_percent {
            return self.draw_bulk();
        }
        let key = self.draw_key();
        if self.options.ttl_percent > 0 && self.rng.random_range(0..10_u8) == 0 {
            let ttl_us = self.draw_ttl();
            let only_if = ONLY_IF[self.rng.random_range(0..ONLY_IF.len())];
            return Request::Expire { key, ttl_us, only_if };
        }
        match self.rng.random_range(0..92_u8) {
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

    fn draw_key(&mut self) -> Key {
        let mut number = self.draw_number();
        if self.options.skewed {
            // With 26 keys, the first gets a third of the requests and the second half gets 1/25.
            for _ in 0..2 {
                number = self.rng.random_range(0..=number);
            }
        }
        self.keys[number].clone()
    }

    /// Picks a key index. With `sliding_keys`, it comes from a sliding window, so that only
    /// background repair makes the earlier keys converge.
    fn draw_number(&mut self) -> usize {
        let (keys, options) = (self.keys.len(), &self.options);
        if !options.sliding_keys {
            return self.rng.random_range(0..keys);
        }
        let at_a_time = keys.div_ceil(MOVES);
        let past_us = u128::from(self.elapsed_us);
        let first = past_us * (keys - at_a_time) as u128 / u128::from(options.duration_us.max(1));
        let first = usize::try_from(first).unwrap_or(keys).min(keys - at_a_time);
        self.rng.random_range(first..first + at_a_time)
    }

    fn draw_look(&mut self) -> Request {
        match self.rng.random_range(0..4_u8) {
            0 => Request::Scan { limit: [3, 10, 100][self.rng.random_range(0..3)] },
            1 => Request::Count,
            _ => Request::Explain { key: self.draw_key() },
        }
    }

    /// The value of the write whose number is `ahead` past the last one.
    pub(crate) fn draw_value(&mut self, ahead: u64) -> Bytes {
        let mut value = format!("w{}", self.writes + ahead);
        let large = self.options.large;
        if large > 0 && self.rng.random_range(0..1_000) < large {
            let length = self.rng.random_range(500..VALUE_BYTES_MAX);
            value.push_str(&".".repeat(length));
        }
        Bytes::from(value)
    }

    /// The TTL of the next value; 0 means no expiry.
    pub(crate) fn draw_ttl(&mut self) -> u64 {
        let (ends, longest_us) = (self.options.ttl_percent, self.options.ttl_us);
        if ends == 0 || self.rng.random_range(0..100_u8) >= ends {
            return 0;
        }
        self.rng.random_range(1..=longest_us.div_ceil(1_000)) * 1_000
    }

    fn draw_context(&mut self) -> Context {
        let forgeries = self.options.forged_contexts;
        if forgeries > 0 && self.rng.random_range(0..1_000) < forgeries {
            let all = [Forgery::OtherCluster, Forgery::Future, Forgery::OtherKey, Forgery::Damaged];
            return Context::Forged(all[self.rng.random_range(0..all.len())]);
        }
        match self.rng.random_range(0..10_u8) {
            0 => Context::Empty,
            1..7 => Context::LastRead,
            _ => Context::Absent,
        }
    }

    fn draw_level(&mut self) -> Consistency {
        use Consistency::{All, One, Quorum, Sloppy, Strict};
        const USUAL: [Consistency; 10] =
            [One, Sloppy, Sloppy, Quorum, Quorum, Strict, Strict, Strict, Strict, All];
        match self.rng.random_range(0..10_u8) {
            2..7 if self.is_available => Consistency::Available,
            1..7 if self.is_local => Consistency::Local,
            9 if self.is_local => Consistency::Each,
            1..6 if self.options.sessions => One,
            tenth => USUAL[usize::from(tenth)],
        }
    }

    fn draw_bulk(&mut self) -> Request {
        let tagged = self.rng.random::<bool>();
        let most = [6, 6, 6, 40][self.rng.random_range(0..4)];
        let keys: BTreeSet<Key> = (0..self.rng.random_range(2..most))
            .map(|_| {
                let number = self.draw_number();
                self.keys[if tagged { number / 3 * 3 } else { number }].clone()
            })
            .collect();
        let items = (1..).zip(keys).map(|(ahead, key)| (key, self.draw_value(ahead))).collect();
        let isolated = self.rng.random_range(0..10_u8) == 0;
        Request::Bulk { items, isolated, ttl_us: self.draw_ttl() }
    }
}

/// Maps a number to one of `keys` keys, without using randomness.
pub(crate) fn key_of_write(number: u64, keys: usize) -> Key {
    let keys = u64::try_from(keys.max(2)).expect("a count fits 64 bits");
    key(usize::try_from(number % keys).expect("less than a count"))
}

/// A third of the keys share a hash tag, so that single-partition batches occur too.
pub(crate) fn key(number: usize) -> Key {
    Key::plain(if number.is_multiple_of(3) {
        format!("{{t}}{number}")
    } else {
        format!("k{number}")
    })
}
