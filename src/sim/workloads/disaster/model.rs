//! The writes to a hash and a sorted set, and every state that these have had. Repeating a write
//! changes nothing.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Words, words};

/// The names that a collection can have, and how many of them one write sets.
const NAMES: usize = 60;
const WRITTEN_NAMES: usize = 12;
/// The length of a value of the hash if pages have their usual size.
const VALUE_BYTES: usize = 1_000;

/// Another hash is renamed, and its name is used again. One of the two must keep its fields.
pub(super) const ROTATION: [&str; 2] =
    ["RENAMENX log:{disaster}current log:{disaster}former", "HSET log:{disaster}current new 1"];
pub(super) const ROTATED_READS: [&str; 2] =
    ["HEXISTS log:{disaster}current 0", "HEXISTS log:{disaster}former 0"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Collection {
    Hash,
    SortedSet,
}

/// For each name, the number of the write that has set it.
type State = BTreeMap<usize, usize>;

pub(super) struct Model {
    /// Of each collection, the state before the first write and after each.
    states: [Vec<State>; 2],
    writes: usize,
    value_bytes: usize,
}

impl Collection {
    pub(super) const BOTH: [Self; 2] = [Self::Hash, Self::SortedSet];

    pub(super) fn key(self) -> String {
        format!("log:{{disaster}}{self:?}")
    }

    pub(super) fn read(self) -> Words {
        let command = ["HMGET", "ZMSCORE"][self as usize].to_owned();
        [command, self.key()].into_iter().chain((0..NAMES).map(|name| name.to_string())).collect()
    }
}

impl Model {
    /// `page_bytes` is 0 for the usual size.
    pub(super) fn new(page_bytes: usize) -> Self {
        let value_bytes = if page_bytes == 0 { VALUE_BYTES } else { page_bytes / 2 };
        Self { states: [(); 2].map(|()| vec![State::new()]), writes: 0, value_bytes }
    }

    pub(super) fn fill_rotated(&self) -> Words {
        let pairs = (0..6).flat_map(|name| [name.to_string(), "v".repeat(self.value_bytes + 1)]);
        words("HSET log:{disaster}current").into_iter().chain(pairs).collect()
    }

    pub(super) fn draw_write(&mut self, random: &mut Xoshiro256PlusPlus) -> Vec<Words> {
        self.writes += 1;
        let Self { writes, value_bytes, .. } = *self;
        let [mut hash, mut set] = self.states.each_ref().map(|it| it[it.len() - 1].clone());
        let [hash_key, set_key] = Collection::BOTH.map(Collection::key);
        let (deleted, old) = (random.random_range(0..NAMES), writes.saturating_sub(3));
        let mut lines = vec![
            format!("HDEL {hash_key} {deleted}"),
            format!("ZREMRANGEBYSCORE {set_key} 0 {old}"),
        ];
        hash.remove(&deleted);
        set.retain(|_, score| *score > old);
        for name in (0..WRITTEN_NAMES).map(|_| random.random_range(0..NAMES)) {
            lines.push(format!("HSET {hash_key} {name} {writes:0value_bytes$}"));
            lines.push(format!("ZADD {set_key} {writes} {name}"));
            hash.insert(name, writes);
            set.insert(name, writes);
        }
        self.states.iter_mut().zip([hash, set]).for_each(|(states, state)| states.push(state));
        lines.iter().map(|line| words(line)).collect()
    }

    /// Checks that a read shows the newest state.
    pub(super) fn check(&mut self, collection: Collection, reply: &Reply) -> Result<(), String> {
        self.go_back(collection, reply, self.states[collection as usize].len() - 1)
    }

    /// Goes on from the state that a read shows, which must have at least so many writes.
    pub(super) fn go_back(
        &mut self,
        collection: Collection,
        reply: &Reply,
        writes: usize,
    ) -> Result<(), String> {
        let Reply::Array(values) = reply else {
            return Err(format!("the {collection:?} reads as {reply:?}"));
        };
        let number = |it: &Reply| if let Reply::Text(text) = it { text.parse().ok() } else { None };
        let shown: State =
            values.iter().enumerate().filter_map(|(name, it)| Some((name, number(it)?))).collect();
        let states = &mut self.states[collection as usize];
        let found = states.iter().rposition(|state| *state == shown);
        let Some(index) = found.filter(|&index| index >= writes) else {
            return Err(format!(
                "the {collection:?} is {shown:?}: the state after {found:?} writes, not {writes}"
            ));
        };
        states.truncate(index + 1);
        Ok(())
    }
}
