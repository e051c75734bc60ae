//! Refuses a scenario with too many parts before it is parsed. The TOML parser has no limit of its
//! own, and takes a hundred bytes for a comma and a thousand for a table.

use super::ParseError;

/// Enough for about 100,000 steps.
const TOKENS_MAX: usize = 3_500_000;
const TOKENS_PER_TABLE: usize = 8;

pub(super) fn check(text: &str) -> Result<(), ParseError> {
    let (mut rest, mut tokens) = (text.as_bytes(), 0);
    while let Some(&first) = rest.first() {
        let run = |holds: fn(&u8) -> bool| rest.iter().take_while(|&it| holds(it)).count();
        let (length, weight) = match first {
            b'"' | b'\'' => (string_length(rest), 1),
            b'#' => (run(|it| !b"\r\n".contains(it)), 1),
            b' ' | b'\t' => (run(|it| b" \t".contains(it)), 0),
            b'[' if rest.get(1) == Some(&b'[') => (1, 1),
            b'{' | b'[' | b'.' => (1, TOKENS_PER_TABLE),
            _ => (run(|it| it.is_ascii_alphanumeric() || *it == b'_').max(1), 1),
        };
        tokens += weight;
        if tokens > TOKENS_MAX {
            let read = &text.as_bytes()[..text.len() - rest.len()];
            return Err(ParseError {
                line: read.split(|&it| it == b'\n').count(),
                text: "the scenario has too many values; it may have about 100,000 steps".into(),
            });
        }
        rest = &rest[length..];
    }
    Ok(())
}

/// The length of the string with which `bytes` begins, with its quotes.
fn string_length(bytes: &[u8]) -> usize {
    let quote = bytes[0];
    let quotes = if bytes.starts_with(&[quote; 3]) { 3 } else { 1 };
    let mut at = quotes;
    loop {
        match bytes[at..] {
            [] => return at,
            [b'\n', ..] if quotes == 1 => return at,
            [b'\\', b'\\' | b'"', ..] if quote == b'"' => at += 2,
            [byte, ..] if byte == quote && bytes[at..].starts_with(&bytes[..quotes]) => {
                // A multi-line string may end with two quotes of its own.
                let ending = bytes[at..].iter().take(2 * quotes - 1);
                return at + ending.take_while(|&&it| it == quote).count();
            }
            _ => at += 1,
        }
    }
}
