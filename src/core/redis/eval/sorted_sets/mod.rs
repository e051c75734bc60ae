//! The commands on sorted sets.
//!
//! | where | what |
//! | --- | --- |
//! | `members` | commands that name members or pick them at random |
//! | `ranges`, `pops` | commands on ranges of ranks, scores or names; on the two ends |
//! | `combine` | unions, intersections and differences |
//! | `access`, `reply` | keeping both trees in step; members and scores in replies |
//!
//! Scores have 17 significant digits, as in Redis 7.0. A score of `-0` always becomes `0`, as it
//! does only in Redis's small sets. A `BYLEX` range over different scores, which Redis leaves
//! unspecified, selects by name.

mod access;
mod combine;
pub(in crate::redis) mod geo;
mod members;
mod pops;
mod ranges;
mod reply;

use super::collections::count;
use super::ranks::End::{Back, Front};
use super::scans::scan;
use super::sets::Operator::{Difference, Intersection, Union};
use crate::api::collection::Kind::SortedSet;
use crate::redis::blocking::Blocks;
use crate::redis::commands::{Command, read, removal, write};
use ranges::By::{Name, Rank, Score};

const COMBINE_USAGE: &str =
    "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]";
const STORE_USAGE: &str =
    "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX]";

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("zadd", -4, |keyspace, it| members::add(keyspace, it, false)).says(
        "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]",
        "adds members or changes their scores",
    ),
    read("zcard", 2, |keyspace, it| count(keyspace, it, SortedSet))
        .says("key", "returns the number of members"),
    read("zcount", 4, |keyspace, it| ranges::count(keyspace, it, Score))
        .says("key min max", "counts the members in a range of scores"),
    read("zdiff", -3, |keyspace, it| combine::list(keyspace, it, Difference))
        .counted_keys(1)
        .says("numkeys key [key ...] [WITHSCORES]", "returns what only the first set has"),
    write("zdiffstore", -4, |keyspace, it| combine::store(keyspace, it, Difference))
        .counted_keys(2)
        .keys(1, 1, 1)
        .says("destination numkeys key [key ...]", "stores the result of ZDIFF"),
    write("zincrby", 4, |keyspace, it| members::add(keyspace, it, true))
        .says("key increment member", "adds to a score; returns the new one"),
    read("zinter", -3, |keyspace, it| combine::list(keyspace, it, Intersection))
        .counted_keys(1)
        .says(COMBINE_USAGE, "returns the members that all sets have"),
    read("zintercard", -3, combine::count_intersection)
        .counted_keys(1)
        .says("numkeys key [key ...] [LIMIT limit]", "counts the members that all sets have"),
    write("zinterstore", -4, |keyspace, it| combine::store(keyspace, it, Intersection))
        .counted_keys(2)
        .keys(1, 1, 1)
        .says(STORE_USAGE, "stores the result of ZINTER"),
    read("zlexcount", 4, |keyspace, it| ranges::count(keyspace, it, Name))
        .says("key min max", "counts the members in a range of names"),
    removal("zmpop", -4, pops::pop_many)
        .counted_keys(1)
        .says("numkeys key [key ...] MIN|MAX [COUNT count]", "pops from the first set found"),
    read("zmscore", -3, members::scores)
        .says("key member [member ...]", "like ZSCORE, for several members"),
    removal("zpopmax", -2, |keyspace, it| pops::pop(keyspace, it, Back))
        .says("key [count]", "removes the members with the highest scores and returns them"),
    removal("zpopmin", -2, |keyspace, it| pops::pop(keyspace, it, Front))
        .says("key [count]", "removes the members with the lowest scores and returns them"),
    read("zrandmember", -2, members::random)
        .says("key [count [WITHSCORES]]", "returns random members"),
    read("zrange", -4, |keyspace, it| ranges::list(keyspace, it, None)).says(
        "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
        "returns the members in a range of ranks, scores or names",
    ),
    read("zrangebylex", -4, |keyspace, it| ranges::list(keyspace, it, Some((Name, Front))))
        .says("key min max [LIMIT offset count]", "like ZRANGE with BYLEX"),
    read("zrangebyscore", -4, |keyspace, it| ranges::list(keyspace, it, Some((Score, Front))))
        .says("key min max [WITHSCORES] [LIMIT offset count]", "like ZRANGE with BYSCORE"),
    write("zrangestore", -5, ranges::store).keys(1, 2, 1).says(
        "destination source start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count]",
        "stores the result of ZRANGE",
    ),
    read("zrank", -3, |keyspace, it| members::rank(keyspace, it, Front))
        .says("key member [WITHSCORE]", "returns the rank of a member, from the lowest score"),
    removal("zrem", -3, members::remove)
        .says("key member [member ...]", "removes members; returns how many existed"),
    removal("zremrangebylex", 4, |keyspace, it| ranges::remove(keyspace, it, Name))
        .says("key min max", "removes the members in a range of names"),
    removal("zremrangebyrank", 4, |keyspace, it| ranges::remove(keyspace, it, Rank))
        .says("key start stop", "removes the members in a range of ranks"),
    removal("zremrangebyscore", 4, |keyspace, it| ranges::remove(keyspace, it, Score))
        .says("key min max", "removes the members in a range of scores"),
    read("zrevrange", -4, |keyspace, it| ranges::list(keyspace, it, Some((Rank, Back))))
        .says("key start stop [WITHSCORES]", "like ZRANGE with REV"),
    read("zrevrangebylex", -4, |keyspace, it| ranges::list(keyspace, it, Some((Name, Back))))
        .says("key max min [LIMIT offset count]", "like ZRANGE with BYLEX and REV"),
    read("zrevrangebyscore", -4, |keyspace, it| ranges::list(keyspace, it, Some((Score, Back))))
        .says("key max min [WITHSCORES] [LIMIT offset count]", "like ZRANGE with BYSCORE and REV"),
    read("zrevrank", -3, |keyspace, it| members::rank(keyspace, it, Back))
        .says("key member [WITHSCORE]", "returns the rank of a member, from the highest score"),
    read("zscan", -3, |keyspace, it| scan(keyspace, it, SortedSet))
        .says("key cursor [MATCH pattern] [COUNT count]", "returns a page of matching members"),
    read("zscore", 3, members::score).says("key member", "returns a score, or null"),
    read("zunion", -3, |keyspace, it| combine::list(keyspace, it, Union))
        .counted_keys(1)
        .says(COMBINE_USAGE, "returns the members of any of the sets"),
    write("zunionstore", -4, |keyspace, it| combine::store(keyspace, it, Union))
        .counted_keys(2)
        .keys(1, 1, 1)
        .says(STORE_USAGE, "stores the result of ZUNION"),
];

/// The handlers never wait: they return a null if there is nothing to pop.
pub(in crate::redis) const BLOCKING: &[Command] = &[
    removal("bzmpop", -5, pops::blocking_pop_many)
        .counted_keys(2)
        .blocks(Blocks::PopMany)
        .says("timeout numkeys key [key ...] MIN|MAX [COUNT count]", "the blocking form of ZMPOP"),
    removal("bzpopmax", -3, |keyspace, it| pops::blocking_pop(keyspace, it, Back))
        .keys(1, -2, 1)
        .blocks(Blocks::Pop)
        .says("key [key ...] timeout", "the blocking form of ZPOPMAX"),
    removal("bzpopmin", -3, |keyspace, it| pops::blocking_pop(keyspace, it, Front))
        .keys(1, -2, 1)
        .blocks(Blocks::Pop)
        .says("key [key ...] timeout", "the blocking form of ZPOPMIN"),
];
