//! The cost of compiling a script, which is paid before the compiler runs.
//!
//! The compiler cannot be interrupted, and three things make it slower than linear: names and
//! constants that collide in its hash tables, lists of pending jumps that it appends to by walking
//! them, and the search for a name through the locals of all enclosing functions. One pass over the
//! tokens prices the worst case of each. Source: `llex.c`, `lcode.c` and `lparser.c` of Lua 5.1.5.

use std::collections::BTreeSet;

use crate::api::Fault;
use crate::redis::eval::Meter;

const BYTE_STEPS: u64 = 4;

pub(in crate::redis::script) fn spend(meter: &Meter, source: &[u8]) -> Result<(), Fault> {
    meter.spend(BYTE_STEPS * source.len() as u64)?;
    let (mut rest, mut distinct) = (source, BTreeSet::new());
    let (mut depth, mut jumps) = (0_u64, 0_u64);
    while !rest.is_empty() {
        let (length, is_word) = token(rest);
        let word;
        (word, rest) = rest.split_at(length.min(rest.len()));
        match word {
            b"function" | b"do" | b"if" | b"repeat" => depth += 1,
            b"end" | b"until" => depth = depth.saturating_sub(1),
            b"and" | b"or" | b"elseif" | b"break" => {
                jumps += 1;
                meter.spend(jumps / 8)?;
            }
            _ => {}
        }
        if is_word {
            distinct.insert(word);
            let collisions = distinct.len() as u64 * (1 + word.len() as u64 / 64) / 8;
            meter.spend(collisions + 8 * depth)?;
        }
    }
    Ok(())
}

/// The length of the first token or comment, and whether it is a name, a number or a string.
fn token(source: &[u8]) -> (usize, bool) {
    let run = |from: usize, accepts: fn(u8) -> bool| {
        from + source.iter().skip(from).take_while(|&&byte| accepts(byte)).count()
    };
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    match source {
        [b'-', b'-', comment @ ..] => {
            let long = long_string(comment).map(|length| 2 + length);
            (long.unwrap_or_else(|| run(2, |byte| !matches!(byte, b'\n' | b'\r'))), false)
        }
        [b'[', ..] => long_string(source).map_or((1, false), |length| (length, true)),
        [quote @ (b'"' | b'\''), ..] => {
            let mut end = 1;
            while let Some(byte) = source.get(end).filter(|&byte| byte != quote) {
                end += 1 + usize::from(*byte == b'\\');
            }
            (end + 1, true)
        }
        [b'0'..=b'9', ..] => {
            let mut end = run(0, |byte| byte.is_ascii_digit() || byte == b'.');
            // Lua takes a zero byte for either part of an exponent.
            if matches!(source.get(end), Some(b'e' | b'E' | 0)) {
                end += 1 + usize::from(matches!(source.get(end + 1), Some(b'+' | b'-' | 0)));
            }
            (run(end, is_in_name), true)
        }
        [first, ..] if is_in_name(*first) => (run(0, is_in_name), true),
        _ => (1, false),
    }
}

/// The length of a string such as `[==[ ... ]==]`, if one starts here.
fn long_string(source: &[u8]) -> Option<usize> {
    let level = |bracket: u8, from: &[u8]| {
        let level = from.strip_prefix(&[bracket])?.iter().take_while(|&&byte| byte == b'=').count();
        (from.get(1 + level) == Some(&bracket)).then_some(level)
    };
    let opened = level(b'[', source)?;
    let end = (opened + 2..source.len()).find(|&at| level(b']', &source[at..]) == Some(opened));
    Some(end.map_or(source.len(), |end| end + opened + 2))
}
