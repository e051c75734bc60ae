//! The templates for streams. They leave out `*` ids, and idle times are compared with thresholds
//! of 0 or several minutes, so that the clock decides nothing.

use crate::harness::Value;

/// Ids that `XADD` with `0-*` and `1-*` makes, and a few others.
pub(crate) const IDS: [&str; 12] =
    ["0", "0-1", "0-1", "0-2", "0-2", "0-3", "0-4", "1", "1-1", "9", "18446744073709551615", "1-x"];
pub(crate) const BOUNDS: [&str; 8] = ["-", "-", "+", "+", "(0", "(0-2", "(0-0", "(-"];

/// Those that a transaction may contain.
pub(crate) const LOCAL: &[(u32, &str)] = &[
    (8, "XADD $stream (0-*|0-*|0-*|1-*|$id) $field $value (a $value|a||)"),
    (2, "XADD $stream (NOMKSTREAM|) (MAXLEN $index|MINID = $id|MAXLEN ~ 0|) (LIMIT 500||) 1-* a b"),
    (2, "XTRIM $stream (MAXLEN $index|MINID $id|MAXLEN ~ 1|MINID ~ 9|LIMIT 0) (LIMIT 500|FOO||)"),
    (3, "(XLEN $stream|XDEL $stream $id|XDEL $stream $id $id)"),
    (3, "(XRANGE|XREVRANGE) $stream $bound $bound (COUNT $index|COUNT||)"),
    (1, "XSETID $stream $id (ENTRIESADDED $index|) (MAXDELETEDID $id|FOO|)"),
    (2, "= XREAD (COUNT $index|NOACK||) STREAMS $stream ($id|$stream $id $id|$stream 0)"),
    (2, "XGROUP CREATE $stream (g|g|h) (0|$last|$id) (MKSTREAM|) (ENTRIESREAD $index|FOO||)"),
    (1, "XGROUP SETID $stream (g|h) (0|$last|$id) (ENTRIESREAD $index|)"),
    (2, "XGROUP (CREATECONSUMER $stream g a|DELCONSUMER $stream g $field|DESTROY $stream g)"),
    (
        12,
        "XGROUP CREATE {t}stream g 0 MKSTREAM ; XADD {t}stream 0-* a $value ; \
         XADD {t}stream 0-* b $value ; (XDEL {t}stream $id ; ||)\
         XREADGROUP GROUP g $field (COUNT 1|) (NOACK|||) STREAMS {t}stream >",
    ),
    (3, "= XREADGROUP GROUP g $field (COUNT $index|) STREAMS $stream (>|0|$id|$last|$stream > 0)"),
    (2, "XACK $stream g $id ($id|)"),
    (3, "XPENDING $stream g (||- + 9|$bound $bound $index|- + 9 $field|IDLE 500000 - + 9|- +)"),
    (
        4,
        "XCLAIM $stream g $field (0|0|500000|x) $id ($id|) (IDLE 1000000|TIME 1000|IDLE x|) \
         (RETRYCOUNT $index|LASTID $id|) (FORCE|) (JUSTID|)",
    ),
    (3, "XAUTOCLAIM $stream g $field (0|0|500000) (0|$bound) (COUNT $index|) (JUSTID|)"),
    (3, "XINFO (GROUPS $stream|GROUPS $stream|CONSUMERS $stream g)"),
    (2, "XINFO STREAM $stream (FULL|FULL COUNT $index|FOO|)"),
];

/// `BLOCK`, which does not wait in a transaction, and what is refused before it is queued.
pub(crate) const OTHERS: &[(u32, &str)] = &[
    (1, "= MULTI ; XREAD BLOCK (0|10|-1|0.5) STREAMS $stream ($id|$last) ; EXEC"),
    (1, "= MULTI ; XREADGROUP GROUP g $field BLOCK (0|10) STREAMS $stream > ; EXEC"),
    (1, "(XGROUP FOO|XGROUP CREATE $stream g|XINFO GROUPS|XINFO FOO $stream)"),
];

/// Compares the replies of XINFO or XPENDING, except for times and the size of the radix tree.
pub(crate) fn agrees(name: &str, ours: &Value, redis: &Value) -> bool {
    /// Only a time is as large.
    const YEAR_2001_MS: i64 = 1_000_000_000_000;
    let mut ours = ours.clone();
    // Debian's Redis is older than these fields.
    let is_newer = |it: &Value| ["inactive", "active-time"].map(Value::text).contains(it);
    if let Value::Array(fields) = &mut ours
        && let Some(at) = fields.iter().position(is_newer)
    {
        fields.drain(at..at + 2);
    }
    let ours = &ours;
    match (ours, redis) {
        (Value::Int(ours), Value::Int(redis)) => ours == redis || *ours.min(redis) > YEAR_2001_MS,
        (Value::Array(ours), Value::Array(redis)) if ours.len() == redis.len() => {
            let is_masked = |index: usize| match &ours[..=index] {
                [.., Value::Bulk(label), Value::Int(_)] if name == "XINFO" => {
                    label[..] == *b"idle" || label.starts_with(b"radix-tree")
                }
                [Value::Bulk(_), Value::Bulk(_), Value::Int(_)] => name == "XPENDING",
                _ => false,
            };
            (0..ours.len()).all(|at| is_masked(at) || agrees(name, &ours[at], &redis[at]))
        }
        _ => ours == redis,
    }
}
