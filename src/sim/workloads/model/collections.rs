//! What one Redis server does to lists, sets, hashes, sorted sets and streams.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::ordering::OrderBy;

use super::keyspace::{Answer, Entry, Keyspace, Value, parse};
use super::replies::{OLD_ID, WRONG_TYPE, list, or_nil, sorted};

/// The fields of a hash with their values, or the members of a sorted set with their scores.
type Map = BTreeMap<String, u64>;

impl Keyspace {
    pub(super) fn run_on_collections(&mut self, words: &[&str]) -> Answer {
        Ok(match words {
            ["LRANGE", key, "0", "-1"] => list(self.elements(key)?),
            ["RPUSH", key, new @ ..] => self.push(key, new)?.to_string(),
            ["LMOVE" | "BLMOVE", from, to, "LEFT", "RIGHT", ..] => {
                let elements = self.elements(from)?;
                let Some(first) = elements.first() else { return Ok(or_nil(None)) };
                self.push(to, &[first])?;
                or_nil(self.pop(from)?)
            }
            ["BLPOP", keys @ .., _timeout] => {
                let Some(key) = keys.iter().find(|it| self.has(it)) else {
                    return Ok(or_nil(None));
                };
                format!("[{key} {}]", or_nil(self.pop(key)?))
            }
            ["SMEMBERS", key] => list(self.members(key)?),
            ["SADD", key, new @ ..] => {
                let mut members = self.members(key)?;
                let added = new.iter().filter(|&&it| members.insert(it.into())).count();
                self.update(key, members.len(), Value::Set(members));
                added.to_string()
            }
            ["SUNION", one, other] => list(&self.members(one)? | &self.members(other)?),
            ["SUNIONSTORE", to, one, other] => {
                let union = &self.members(one)? | &self.members(other)?;
                self.store(to, union.len(), Value::Set(union))
            }
            _ => self.run_on_maps(words)?,
        })
    }

    fn run_on_maps(&mut self, words: &[&str]) -> Answer {
        Ok(match words {
            ["HVALS", key] => sorted(self.fields(key)?.values().map(u64::to_string)),
            ["HGETALL", key] => {
                sorted(self.fields(key)?.into_iter().flat_map(|(name, it)| [name, it.to_string()]))
            }
            ["HSET", key, pairs @ ..] => {
                let pairs = pairs.chunks(2).map(|it| (it[0], it[1]));
                self.add(key, self.fields(key)?, pairs, Value::Hash)
            }
            ["HINCRBY", key, field, by] => {
                let fields = self.fields(key)?;
                let sum = (fields.get(*field).unwrap_or(&0) + parse(by)).to_string();
                self.add(key, fields, [(*field, sum.as_str())], Value::Hash);
                sum
            }
            ["ZRANGE", key, ..] => {
                list(self.ranking(key)?.iter().map(|(member, score)| format!("{member} {score}")))
            }
            ["ZADD", key, pairs @ ..] => {
                let pairs = pairs.chunks(2).map(|it| (it[1], it[0]));
                self.add(key, self.scores(key)?, pairs, Value::SortedSet)
            }
            ["ZUNIONSTORE", to, "2", one, other] => {
                let mut union = self.scores(one)?;
                for (member, score) in self.scores(other)? {
                    *union.entry(member).or_default() += score;
                }
                self.store(to, union.len(), Value::SortedSet(union))
            }
            ["BZPOPMIN", keys @ .., _timeout] => {
                let Some(key) = keys.iter().find(|it| self.has(it)) else {
                    return Ok(or_nil(None));
                };
                let (member, score) = self.ranking(key)?.remove(0);
                let mut rest = self.scores(key)?;
                rest.remove(&member);
                self.update(key, rest.len(), Value::SortedSet(rest));
                format!("[{key} {member} {score}]")
            }
            ["XRANGE", key, "-", "+"] => self.entries(key)?,
            ["XADD", key, id, "f", value] => {
                let mut stream = self.stream(key)?;
                if stream.range(parse(id)..).next().is_some() {
                    return Err(OLD_ID);
                }
                stream.insert(parse(id), parse(value));
                self.update(key, stream.len(), Value::Stream(stream));
                format!("{id}-0")
            }
            ["XREAD", .., one, other, "0", "0"] => {
                let mut streams = Vec::new();
                for key in [one, other].into_iter().filter(|key| self.has(key)) {
                    streams.push(format!("[{key} {}]", self.entries(key)?));
                }
                if streams.is_empty() { or_nil(None) } else { list(streams) }
            }
            _ => unreachable!("no workload sends {words:?}"),
        })
    }

    /// A copy of a collection, which is empty if the key is absent.
    fn read<T: Clone + Default>(&self, key: &str, pick: fn(&Value) -> Option<&T>) -> Answer<T> {
        self.value(key).map_or_else(|| Ok(T::default()), |it| pick(it).cloned().ok_or(WRONG_TYPE))
    }

    fn elements(&self, key: &str) -> Answer<Vec<String>> {
        self.read(key, |value| if let Value::List(it) = value { Some(it) } else { None })
    }

    fn members(&self, key: &str) -> Answer<BTreeSet<String>> {
        self.read(key, |value| if let Value::Set(it) = value { Some(it) } else { None })
    }

    fn fields(&self, key: &str) -> Answer<Map> {
        self.read(key, |value| if let Value::Hash(it) = value { Some(it) } else { None })
    }

    fn scores(&self, key: &str) -> Answer<Map> {
        self.read(key, |value| if let Value::SortedSet(it) = value { Some(it) } else { None })
    }

    fn stream(&self, key: &str) -> Answer<BTreeMap<u64, u64>> {
        self.read(key, |value| if let Value::Stream(it) = value { Some(it) } else { None })
    }

    /// Replaces a collection by one of this length, and keeps its TTL. An empty one is deleted.
    fn update(&mut self, key: &str, length: usize, value: Value) {
        let ttl = self.0.remove(key).and_then(|entry| entry.ttl);
        self.0.extend((length > 0).then(|| (key.into(), Entry { value, ttl })));
    }

    /// The same without the TTL. Replies with the length.
    fn store(&mut self, key: &str, length: usize, value: Value) -> String {
        self.0.remove(key);
        self.update(key, length, value);
        length.to_string()
    }

    fn push(&mut self, key: &str, new: &[&str]) -> Answer<usize> {
        let mut elements = self.elements(key)?;
        elements.extend(new.iter().map(|&it| it.into()));
        let length = elements.len();
        self.update(key, length, Value::List(elements));
        Ok(length)
    }

    fn pop(&mut self, key: &str) -> Answer<Option<String>> {
        let mut elements = self.elements(key)?.into_iter();
        let first = elements.next();
        self.update(key, elements.len(), Value::List(elements.collect()));
        Ok(first)
    }

    /// Stores a map with further pairs, and replies how many of them are new.
    fn add<'a>(
        &mut self,
        key: &str,
        mut map: Map,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
        wrap: fn(Map) -> Value,
    ) -> String {
        let before = map.len();
        map.extend(pairs.into_iter().map(|(name, value)| (name.into(), parse(value))));
        let length = map.len();
        self.update(key, length, wrap(map));
        (length - before).to_string()
    }

    /// The members of a sorted set with their scores, in order.
    fn ranking(&self, key: &str) -> Answer<Vec<(String, u64)>> {
        let mut pairs: Vec<_> = self.scores(key)?.into_iter().collect();
        pairs.order_by_key(|(member, score)| (*score, member.clone()));
        Ok(pairs)
    }

    fn entries(&self, key: &str) -> Answer {
        Ok(list(self.stream(key)?.iter().map(|(id, value)| format!("[{id}-0 [f {value}]]"))))
    }
}
