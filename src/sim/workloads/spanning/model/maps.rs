//! Hashes, sorted sets and streams, each as a map from a field, member or id to a number.

use std::collections::BTreeMap;

use peerage_core::ordering::OrderBy;

use super::{Answer, Keyspace, OLD_ID, Value, WRONG_TYPE, list, or_nil, parse};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Type {
    Hash,
    SortedSet,
    Stream,
}

type Map = BTreeMap<u64, u64>;

impl Keyspace {
    pub(super) fn run_on_maps(&mut self, words: &[&str]) -> Answer {
        Ok(match words {
            ["HVALS", key] => {
                let mut values: Vec<u64> = self.map(key, Type::Hash)?.into_values().collect();
                values.sort_unstable();
                list(values)
            }
            ["HSET", key, pairs @ ..] => {
                self.add(key, Type::Hash, pairs.chunks(2).map(|it| (it[0], it[1])))?
            }
            ["HINCRBY", key, field, by] => {
                let old = self.map(key, Type::Hash)?.remove(&parse(field)).unwrap_or(0);
                let new = (old + parse(by)).to_string();
                self.add(key, Type::Hash, [(*field, new.as_str())])?;
                new
            }
            ["ZRANGE", key, ..] => list(self.ranking(key)?.into_iter().flatten()),
            ["ZADD", key, pairs @ ..] => {
                self.add(key, Type::SortedSet, pairs.chunks(2).map(|it| (it[1], it[0])))?
            }
            ["ZUNIONSTORE", to, "2", one, other] => {
                let mut union = self.map(one, Type::SortedSet)?;
                for (member, score) in self.map(other, Type::SortedSet)? {
                    *union.entry(member).or_default() += score;
                }
                let count = union.len();
                *self.cell(to) = (count > 0).then_some((Value::Map(Type::SortedSet, union), None));
                count.to_string()
            }
            ["BZPOPMIN", keys @ .., _timeout] => self.pop_lowest(keys)?,
            ["XRANGE", key, "-", "+"] => self.entries(key)?,
            ["XADD", key, id, "f", value] => {
                if self.map(key, Type::Stream)?.range(parse(id)..).next().is_some() {
                    return Err(OLD_ID);
                }
                self.add(key, Type::Stream, [(*id, *value)])?;
                format!("{id}-0")
            }
            ["XREAD", .., one, other, "0", "0"] => {
                let mut streams = Vec::new();
                for key in [one, other].into_iter().filter(|key| self.has(key)) {
                    streams.push(format!("[{key} {}]", self.entries(key)?));
                }
                if streams.is_empty() { or_nil(None) } else { list(streams) }
            }
            _ => unreachable!("the workload does not send {words:?}"),
        })
    }

    fn map(&self, key: &str, wanted: Type) -> Answer<Map> {
        match self.value(key) {
            None => Ok(Map::new()),
            Some(Value::Map(found, map)) if *found == wanted => Ok(map.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// Replies how many pairs are new.
    fn add<'a>(
        &mut self,
        key: &str,
        wanted: Type,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Answer {
        let mut map = self.map(key, wanted)?;
        let before = map.len();
        map.extend(pairs.into_iter().map(|(name, value)| (parse(name), parse(value))));
        let added = map.len() - before;
        self.update(key, Value::Map(wanted, map));
        Ok(added.to_string())
    }

    /// The members of a sorted set with their scores, in order.
    fn ranking(&self, key: &str) -> Answer<Vec<[u64; 2]>> {
        let mut pairs: Vec<[u64; 2]> =
            self.map(key, Type::SortedSet)?.into_iter().map(Into::into).collect();
        pairs.order_by_key(|&[member, score]| (score, member.to_string()));
        Ok(pairs)
    }

    fn pop_lowest(&mut self, keys: &[&str]) -> Answer {
        let Some(key) = keys.iter().find(|key| self.has(key)) else { return Ok(or_nil(None)) };
        let ([member, score], mut rest) = (self.ranking(key)?[0], self.map(key, Type::SortedSet)?);
        rest.remove(&member);
        if rest.is_empty() {
            *self.cell(key) = None;
        } else {
            self.update(key, Value::Map(Type::SortedSet, rest));
        }
        Ok(format!("[{key} {member} {score}]"))
    }

    fn entries(&self, key: &str) -> Answer {
        let stream = self.map(key, Type::Stream)?;
        Ok(list(stream.iter().map(|(id, value)| format!("[{id}-0 [f {value}]]"))))
    }
}
