//! Random operations on ordered keys: a few contended locks, counters, registers and pairs.
//!
//! Outside primary-secondary mode and linearizable buckets it draws only what is promised to be
//! linearizable there: no plain SET, and a plain DELETE only of a lock.

use peerage_core::api::{Consistency, Mode};
use peerage_core::hash::Key;
use rand::RngExt as _;

use crate::clients::workload::Workload;
use crate::scenario::keyspace::{LINEARIZABLE, ORDINARY};
use crate::scenario::ordered::{Conditional, Verb};
use crate::scenario::{Context, Request};

impl Workload<'_> {
    /// The next operation of a random client, if it is to be on an ordered key.
    pub(crate) fn draw_ordered(&mut self) -> Option<(Request, Consistency)> {
        let has_primary = self.options.mode == Mode::PrimarySecondary;
        let share = self.options.conditional;
        if !has_primary && (share == 0 || self.draw_below(100) >= share) {
            return None;
        }
        let orders_all = has_primary || self.draw_below(3) == 0;
        let prefix = if orders_all { LINEARIZABLE } else { ORDINARY };
        let number = self.draw_below(2);
        let key = |kind: &str| Key::plain(format!("{prefix}:{kind}{number}"));
        let request = match self.draw_below(if orders_all { 16 } else { 12 }) {
            0..4 => self.draw_on_lock(key("lock")),
            4..8 => self.draw_on_counter(key("counter")),
            8..12 => self.draw_on_register(key("register")),
            12 if has_primary && self.draw_below(3) == 0 => Request::Scan { limit: 1_000 },
            _ => self.draw_on_pair(["a", "b"].map(|it| key(&format!("{{pair{number}}}{it}")))),
        };
        let is_read = matches!(request, Request::Get { .. });
        let level = match self.draw_below(10) {
            0 if orders_all || is_read => Consistency::One,
            1 => Consistency::All,
            _ if is_read && !orders_all && self.is_available => Consistency::Available,
            _ if is_read && !orders_all => Consistency::Strict,
            // A conditional write goes through the log at `local` too.
            _ if self.is_local && matches!(request, Request::Conditional(_)) => Consistency::Local,
            2..4 => Consistency::Quorum,
            _ => Consistency::Strict,
        };
        Some((request, level))
    }

    fn draw_below(&mut self, end: u8) -> u8 {
        self.rng.random_range(0..end)
    }

    fn draw_write(&mut self, verb: Verb, key: Key) -> Request {
        let (value, ttl_us) = (self.draw_value(1), self.draw_ttl());
        Request::Conditional(Conditional { value, ttl_us, ..Conditional::new(verb, key) })
    }

    fn draw_on_lock(&mut self, key: Key) -> Request {
        match self.draw_below(10) {
            0..5 => self.draw_write(Verb::SetIfAbsent, key),
            5..8 => Request::Delete { key, context: Context::Absent },
            _ => Request::Get { key, siblings: true },
        }
    }

    fn draw_on_counter(&mut self, key: Key) -> Request {
        match self.draw_below(10) {
            0..6 => Request::Conditional(Conditional::new(Verb::Increment, key)),
            6 => Request::Expire { key, ttl_us: 600_000_000, only_if: "" },
            7 => Request::Expire { key, ttl_us: self.draw_ttl(), only_if: "" },
            _ => Request::Get { key, siblings: true },
        }
    }

    fn draw_on_register(&mut self, key: Key) -> Request {
        match self.draw_below(10) {
            0..3 => self.draw_write(Verb::SetIfMatch, key),
            3..5 => self.draw_write(Verb::GetSet, key),
            5 => Request::Conditional(Conditional::new(Verb::GetDelete, key)),
            6 => Request::Conditional(Conditional::new(Verb::DeleteIfMatch, key)),
            _ => Request::Get { key, siblings: true },
        }
    }

    fn draw_on_pair(&mut self, keys: [Key; 2]) -> Request {
        let key = keys[usize::from(self.draw_below(2))].clone();
        match self.draw_below(10) {
            0..3 => {
                let items = (1..).zip(keys).map(|(ahead, key)| (key, self.draw_value(ahead)));
                Request::Bulk { items: items.collect(), isolated: true, ttl_us: 0 }
            }
            3 => {
                Request::Set { key, value: self.draw_value(1), context: Context::Absent, ttl_us: 0 }
            }
            4 => Request::Delete { key, context: Context::Absent },
            5..7 => Request::Get { key, siblings: false },
            _ => {
                let many = Conditional::new(Verb::GetMany, key);
                Request::Conditional(Conditional { keys: keys.into(), ..many })
            }
        }
    }
}
