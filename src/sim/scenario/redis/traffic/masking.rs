//! Replaces the values in recorded commands.
//!
//! A mask has the length of its value, equal values get equal masks, and a number stays a number.
//! Masks come from a keyed hash whose key is not kept, so a guess cannot be checked against them.
//!
//! What decides a command's course stays: keys, fields, channels, groups, patterns, options,
//! scores, coordinates, the sources of scripts and their numeric arguments.

use bytes::Bytes;
use ring::hmac;

use crate::scenario::redis::words;

/// The step of a command with one value.
const ONCE: usize = usize::MAX;
/// Commands, the index of their first value, and the step to the next.
const VALUES: [(&str, usize, usize); 8] = [
    ("ECHO PING KV.SEARCH", 1, ONCE),
    ("SET SETNX GETSET APPEND KV.PUT PUBLISH SPUBLISH LPOS ZRANK ZREVRANK", 2, ONCE),
    ("GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO", 2, ONCE),
    (
        "LPUSH RPUSH LPUSHX RPUSHX SADD SREM SISMEMBER SMISMEMBER ZREM ZSCORE ZMSCORE PFADD GEOPOS \
      GEOHASH",
        2,
        1,
    ),
    ("MSET MSETNX", 2, 2),
    ("RESTORE", 3, ONCE),
    ("SETEX PSETEX SETRANGE HSETNX LSET LREM LINSERT SMOVE ZINCRBY", 3, 1),
    ("HSET HMSET", 3, 2),
];
const LEX_RANGES: &str = "ZRANGEBYLEX ZREVRANGEBYLEX ZLEXCOUNT ZREMRANGEBYLEX ZRANGE ZRANGESTORE";

pub(super) fn mask(command: &mut [Bytes], key: &hmac::Key) {
    // The bracket of a range stays.
    let kept = usize::from(words::is(command, LEX_RANGES));
    for index in value_indexes(command) {
        let (start, value) = command[index].split_at(kept);
        let word = [start, masked(value, key).as_slice()].concat();
        command[index] = word.into();
    }
}

fn value_indexes(command: &[Bytes]) -> Vec<usize> {
    let (is, end) = (|names: &str| words::is(command, names), command.len());
    let is_at = |index: usize, names: &str| words::is(&command[index..], names);
    let every = |first: usize, step: usize| (first..end).step_by(step).collect::<Vec<_>>();
    let mut indexes = if let Some(&(_, first, step)) = VALUES.iter().find(|it| is(it.0)) {
        every(first, step)
    } else if is("ZADD GEOADD") {
        let first = (2..end).find(|&it| !is_at(it, "NX XX GT LT CH INCR")).unwrap_or(end);
        if is("ZADD") { every(first + 1, 2) } else { every(first + 2, 3) }
    } else if is("XADD") {
        let is_option = |index: usize| {
            is_at(index, "NOMKSTREAM MAXLEN MINID LIMIT")
                || index > 2 && is_at(index - 1, "MAXLEN MINID LIMIT ~ =")
        };
        every((2..end).find(|&it| !is_option(it)).unwrap_or(end) + 2, 2)
    } else if is("GEODIST") {
        (2..end.min(4)).collect()
    } else if is("EVAL EVAL_RO EVALSHA EVALSHA_RO FCALL FCALL_RO") {
        (3 + words::keys(command).len()..end).filter(|&it| !is_number(&command[it])).collect()
    } else if is(LEX_RANGES) && (!is("ZRANGE ZRANGESTORE") || (4..end).any(|it| is_at(it, "BYLEX")))
    {
        let first = 1 + words::keys(command).len();
        (first..end).filter(|&it| matches!(command[it].first(), Some(b'[' | b'('))).collect()
    } else {
        Vec::new()
    };
    if is("SET KV.SEARCH GEOSEARCH GEOSEARCHSTORE") {
        let first = if is("SET GEOSEARCHSTORE") { 4 } else { 3 };
        indexes.extend((first..end).filter(|&it| is_at(it - 1, "IFEQ FILTER FROMMEMBER")));
    }
    indexes
}

fn is_number(word: &[u8]) -> bool {
    let mut parts = word.strip_prefix(b"-").unwrap_or(word).splitn(2, |&it| it == b'.');
    parts.all(|part| !part.is_empty() && part.iter().all(u8::is_ascii_digit))
}

fn masked(value: &[u8], key: &hmac::Key) -> Vec<u8> {
    let (tag, is_number) = (hmac::sign(key, value), is_number(value));
    let replace = |(&byte, &random): (&u8, &u8)| match byte {
        b'-' | b'.' if is_number => byte,
        // A leading 0 is no integer to Redis, and a leading 9 may overflow.
        _ if is_number => b'1' + random % 8,
        _ => b'a' + random % 26,
    };
    value.iter().zip(tag.as_ref().iter().cycle()).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_alike_and_the_rest_stays() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"key");
        let hidden = String::from_utf8(masked(b"private", &key)).unwrap();
        assert!(hidden.len() == 7 && hidden != "private");
        for line in [
            "set k private IFEQ private EX 5",
            "MSET a private b private",
            "HSET k f private g private",
            "LINSERT k BEFORE private private",
            "ZADD k XX CH 1 private 2 private",
            "GEOADD k NX 1 2 private 3 4 private",
            "GEOSEARCH k FROMMEMBER private BYRADIUS 1 km",
            "XADD k NOMKSTREAM MAXLEN ~ 5 LIMIT 9 * f private g private",
            "XADD limit 1-1 f private",
            "EVAL source 2 a b 30 private",
            "ZRANGE k [private + BYLEX",
            "ZRANGE k (1 5 BYSCORE",
            "ZADD",
        ] {
            let mut command = words::split(line).unwrap();
            mask(&mut command, &key);
            assert_eq!(command, words::split(&line.replace("private", &hidden)).unwrap());
        }
        let number = words::number::<i64>(&masked(b"-9000000000000000000", &key));
        assert!(number.is_some_and(|it| it < 0 && it % 10 != 0));
    }
}
