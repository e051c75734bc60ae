//! Measures the work of matching a Lua pattern, before Lua's library does it.
//!
//! Matching backtracks, so it can take exponential time, and it recurses without a bound. Neither
//! can be interrupted once it runs. So the same search runs here first and pays for every step; the
//! result that the script sees is still Lua's. A malformed pattern fails to match here, and Lua
//! reports it. Source: the Lua 5.1 reference manual, section 5.4.1.

use crate::api::Fault;
use crate::redis::aborted;
use crate::redis::eval::Meter;

/// The most repetitions and captures that may be open at once.
const DEPTH_MAX: usize = 200;
/// The capture `()`, which is closed and equals no text.
const POSITION: (usize, Option<usize>) = (1, Some(0));

/// The search of one call to `find`, `match`, `gmatch` or `gsub`.
pub(super) struct Search<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    is_plain: bool,
    is_anchored: bool,
    finds_all: bool,
    meter: &'a Meter,
    /// The start of each capture, and its end once it is closed.
    captures: Vec<(usize, Option<usize>)>,
}

/// Where a match ends, if there is one.
type Match = Result<Option<usize>, Fault>;

impl<'a> Search<'a> {
    /// The mode is `plain` or `first` for one match, `all` for `gsub` and `each` for `gmatch`.
    pub(super) fn new(
        mode: &[u8],
        (text, pattern): (&'a [u8], &'a [u8]),
        meter: &'a Meter,
    ) -> Self {
        let is_plain = mode == b"plain";
        let is_anchored = !is_plain && mode != b"each" && pattern.starts_with(b"^");
        let pattern = &pattern[usize::from(is_anchored)..];
        let finds_all = mode == b"all" || mode == b"each";
        Self { text, pattern, is_plain, is_anchored, finds_all, meter, captures: Vec::new() }
    }

    /// Searches from `start`, which counts from 1, or from the end if it is negative.
    pub(super) fn count_matches(mut self, start: i64) -> Result<usize, Fault> {
        self.meter.spend(self.pattern.len() as u64)?;
        // A pattern ends at a zero byte, unless `find` takes it for plain text.
        if let Some(end) = self.pattern.iter().position(|&byte| byte == 0)
            && !self.is_plain
        {
            self.meter.spend(self.text.len() as u64 * (1 + self.pattern.len() as u64 / 64))?;
            self.pattern = &self.pattern[..end];
        }
        let distance = usize::try_from(start.unsigned_abs()).unwrap_or(usize::MAX);
        let length = self.text.len();
        let mut at = if start < 0 {
            length.saturating_sub(distance)
        } else {
            distance.saturating_sub(1).min(length)
        };
        let mut matches = 0;
        while at <= length {
            self.captures.clear();
            let end =
                if self.is_plain { self.literal(at, self.pattern)? } else { self.rest(at, 0, 0)? };
            matches += usize::from(end.is_some());
            if self.is_anchored || end.is_some() && !self.finds_all {
                break;
            }
            at = end.unwrap_or(0).max(at + 1);
        }
        Ok(matches)
    }

    fn literal(&self, at: usize, wanted: &[u8]) -> Match {
        let equal = self.text[at..].iter().zip(wanted).take_while(|(a, b)| a == b).count();
        self.meter.spend(1 + equal as u64 / 4)?;
        Ok((equal == wanted.len()).then_some(at + equal))
    }

    /// Matches the pattern from its byte `item` on against the text from `at` on.
    fn rest(&mut self, mut at: usize, mut item: usize, depth: usize) -> Match {
        if depth > DEPTH_MAX {
            return Err(aborted(String::from("the script used a pattern that is too complex")));
        }
        loop {
            self.meter.spend(2)?;
            let (end, length) = match self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(' | b')', ..] => return self.capture(at, item, depth),
                [b'%', b'b', open, close, ..] => (self.balanced(at, (open, close))?, 4),
                [b'%', b'f', b'[', ..] => {
                    let Some(class) = self.class(item + 2)? else { return Ok(None) };
                    let before = at.checked_sub(1).map_or(0, |at| self.text[at]);
                    let next = self.text.get(at).copied().unwrap_or(0);
                    ((!is_in(class, before) && is_in(class, next)).then_some(at), 2 + class.len())
                }
                [b'%', digit @ b'1'..=b'9', ..] => {
                    match self.captures.get(usize::from(digit - b'1')) {
                        Some(&(start, Some(end))) if start <= end => {
                            (self.literal(at, &self.text[start..end])?, 2)
                        }
                        Some(_) | None => return Ok(None),
                    }
                }
                _ => {
                    let Some(class) = self.class(item)? else { return Ok(None) };
                    let next = item + class.len();
                    if let Some(&suffix @ (b'?' | b'*' | b'+' | b'-')) = self.pattern.get(next) {
                        return self.repeated((class, suffix), (at, next + 1), depth);
                    }
                    (self.accepts(class, at)?.then_some(at + 1), class.len())
                }
            };
            let Some(end) = end else { return Ok(None) };
            (at, item) = (end, item + length);
        }
    }

    fn capture(&mut self, at: usize, item: usize, depth: usize) -> Match {
        let before = self.captures.clone();
        self.meter.spend(8)?;
        let is_position = self.pattern[item..].starts_with(b"()");
        if is_position {
            self.captures.push(POSITION);
        } else if self.pattern[item] == b'(' {
            self.captures.push((at, None));
        } else if let Some(open) = self.captures.iter_mut().rfind(|(_, end)| end.is_none()) {
            open.1 = Some(at);
        }
        let end = self.rest(at, item + 1 + usize::from(is_position), depth + 1)?;
        self.captures = before;
        Ok(end)
    }

    /// Tries each number of repetitions in the order in which Lua does, then the rest from `item`.
    fn repeated(
        &mut self,
        (class, suffix): (&[u8], u8),
        (at, item): (usize, usize),
        depth: usize,
    ) -> Match {
        let (least, most) =
            (usize::from(suffix == b'+'), if suffix == b'?' { 1 } else { usize::MAX });
        let mut count = 0;
        loop {
            if suffix == b'-'
                && let Some(end) = self.rest(at + count, item, depth + 1)?
            {
                return Ok(Some(end));
            }
            if count == most || !self.accepts(class, at + count)? {
                break;
            }
            count += 1;
        }
        for count in (least..=count).rev().filter(|_| suffix != b'-') {
            if let Some(end) = self.rest(at + count, item, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn balanced(&self, at: usize, (open, close): (u8, u8)) -> Match {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for (index, &byte) in self.text.iter().enumerate().skip(at + 1) {
            self.meter.spend(1)?;
            depth = if byte == close { depth - 1 } else { depth + usize::from(byte == open) };
            if depth == 0 {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }

    /// The part of the pattern from `item` on that stands for one byte; `None` if it is malformed.
    fn class(&self, item: usize) -> Result<Option<&'a [u8]>, Fault> {
        let rest: &'a [u8] = &self.pattern[item..];
        let mut length = if rest[0] == b'%' { 2 } else { 1 };
        if rest[0] == b'[' {
            length += usize::from(rest.get(1) == Some(&b'^'));
            // The first element may be a bracket.
            loop {
                let Some(&byte) = rest.get(length) else { return Ok(None) };
                length += 1 + usize::from(byte == b'%');
                if rest.get(length) == Some(&b']') {
                    break;
                }
            }
            length += 1;
            self.meter.spend(length as u64 / 2)?;
        }
        Ok(rest.get(..length))
    }

    fn accepts(&self, class: &[u8], at: usize) -> Result<bool, Fault> {
        self.meter.spend(1 + class.len() as u64 / 4)?;
        Ok(self.text.get(at).is_some_and(|&byte| is_in(class, byte)))
    }
}

fn is_in(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_of_kind(*letter, byte),
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => class == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_in, rest) = match set {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_of_kind(*letter, byte), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if is_in {
            return true;
        }
        set = rest;
    }
}

fn is_of_kind(letter: u8, byte: u8) -> bool {
    let is_of_kind = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == b'\x0b',
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_of_kind != letter.is_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ITEMS: [&str; 24] = [
        "a", "b", ".", "%d", "%A", "[ab]", "[^a]", "[]a-c]", "[%d-]", "*", "+", "-", "?", "(", ")",
        "(a*)", "()", "%1", "%bab", "%f[%a]", "^", "$", "%", "[",
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: prop::test_runner::RngSeed::Fixed(42),
            failure_persistence: None,
            cases: 3_000,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_search_finds_as_many_matches_as_lua(
            items in prop::collection::vec(prop::sample::select(&ITEMS[..]), 0..5),
            text in prop::collection::vec(prop::sample::select(&b"aab1]-"[..]), 0..8),
        ) {
            let (lua, pattern, meter) = (mlua::Lua::new(), items.concat(), Meter::default());
            let ours = Search::new(b"all", (&text, pattern.as_bytes()), &meter).count_matches(1);
            let gsub = lua.load("local text, sought = ... return select(2, text:gsub(sought, ''))");
            let theirs = gsub.call::<usize>((lua.create_string(&text).unwrap(), pattern.as_str()));
            if let Ok(theirs) = theirs {
                prop_assert_eq!(ours, Ok(theirs), "{}", pattern);
            }
        }
    }
}
