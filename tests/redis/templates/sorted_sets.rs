//! The templates for sorted sets.
//!
//! Redis defines ranges of names only where all scores are equal, so those have a key of their own.

/// Those that a transaction may contain.
pub(crate) const LOCAL: &[(u32, &str)] = &[
    (16, "ZADD $zset $index $field ($score $field|$index $value $index $field|$float $value|)"),
    (6, "ZADD $zset (NX|XX|GT|LT|) (GT|lt|XX|||) (CH|INCR|) $score $field ($index $field|1||)"),
    (3, "ZINCRBY $zset ($score|$float|$int|NX) $field"),
    (3, "(ZREM|ZMSCORE) $zset $field ($field|)"),
    (4, "(ZSCORE|ZRANK|ZREVRANK) $zset $field"),
    (2, "(ZCARD $zset|ZSCAN $zset 0|ZSCAN $zset 0 MATCH [ab]*|ZSCAN $zset 0 COUNT 0)"),
    (1, "ZRANDMEMBER $zset (100|0|x|-9223372036854775808) (WITHSCORES|FOO|)"),
    (3, "(ZPOPMIN|ZPOPMAX) $zset ($index|$index|$bad|1 1||)"),
    (2, "= ZMPOP (2|2|2|1|0|9) $zset $zset (MIN|max) (COUNT $index|COUNT 2|COUNT|)"),
    (
        4,
        "(ZRANGE|ZRANGE|ZREVRANGE) $zset ($index|0|$int) ($index|-1|$bad) \
         (REV|LIMIT 1 -1|LIMIT 0 1|||) (WITHSCORES|)",
    ),
    (3, "ZRANGE $zset $edge $edge BYSCORE (REV|) (LIMIT $index $index|BYLEX||) (WITHSCORES|)"),
    (
        4,
        "(ZRANGEBYSCORE $zset -inf|ZREVRANGEBYSCORE $zset +inf|ZRANGEBYSCORE $zset $edge) $edge \
         (WITHSCORES|) (LIMIT $index $index|LIMIT 1 $int|LIMIT 1|REV||)",
    ),
    (3, "(ZCOUNT|ZCOUNT|ZREMRANGEBYSCORE) $zset $edge $edge"),
    (1, "ZREMRANGEBYRANK $zset ($index|$int) ($index|$bad)"),
    (
        2,
        "= ZRANGESTORE $zset $zset (0 -1|$index $index|$edge $edge BYSCORE) (REV|) \
         (LIMIT 1 2|WITHSCORES|||)",
    ),
    (3, "ZADD {t}names 0 $field 0 $field 0 $field"),
    (2, "(ZLEXCOUNT|ZLEXCOUNT|ZREMRANGEBYLEX) {t}names $lex $lex"),
    (2, "(ZRANGEBYLEX|ZREVRANGEBYLEX) {t}names $lex $lex (LIMIT $index $index|WITHSCORES||)"),
    (2, "= (ZRANGE|ZRANGESTORE $zset) {t}names $lex $lex BYLEX (REV|) (LIMIT 1 2|)"),
    (
        4,
        "(ZUNION|ZINTER) (2|2|2|2|1|0|9) $zset $zset (WEIGHTS $score $index|WEIGHTS 0 inf||) \
         (AGGREGATE MIN|AGGREGATE max|AGGREGATE SUM|AGGREGATE FOO||) (WITHSCORES|WITHSCORES|)",
    ),
    (
        3,
        "= (ZUNIONSTORE|ZINTERSTORE) $zset (3 $zset|2|2|x) $zset $zset \
         (WEIGHTS $index $score|WEIGHTS 0.1 3 -1||) (AGGREGATE MIN|AGGREGATE MAX|WITHSCORES|||)",
    ),
    (2, "= (ZDIFF|ZDIFFSTORE $zset) (2|2|1|0) $zset $zset (WITHSCORES|WEIGHTS 1 1||)"),
    (1, "ZINTERCARD (2|2|0|9) $zset $zset (LIMIT 1|LIMIT 0|LIMIT -1|WITHSCORES|)"),
];

/// The blocking commands, which do not wait in a transaction.
pub(crate) const BLOCKING: &[(u32, &str)] = &[
    (2, "= MULTI ; (BZPOPMIN|BZPOPMAX) $zset ($zset|) $timeout ; EXEC"),
    (1, "= MULTI ; BZMPOP $timeout (2|2|0|9) $zset $zset (MIN|MAX) (COUNT $index|) ; EXEC"),
];

pub(crate) const SCORES: &[&str] = &[
    "0", "-0", "1", "+2", "0.1", "-2.5", "1e-5", "1e17", "5e18", "1e308", "5e-324", "inf", "-inf",
    "Infinity", "0x1.8p1", "0x", "1e999", "1e-999", "1e", "nan",
];
pub(crate) const SCORE_BOUNDS: &[&str] = &[
    "-inf", "+inf", "(-inf", "(inf", "0", "(0", "-0", "1", "(1", "-3", "(-2.5", "4", "(", "\"\"",
    "~2", "1e999", "nan", "[1",
];
pub(crate) const NAME_BOUNDS: &[&str] =
    &["-", "-", "+", "+", "[a", "(a", "[ab", "(b", "[c", "[", "(", "a", "+a"];
