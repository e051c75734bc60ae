//! Measures the work of matching a Lua pattern, before Lua's library does it.
//!
//! Matching backtracks, so it can take exponential time, and it recurses without a bound. Neither
//! can be interrupted once it runs. So the same search runs here first and pays for every step; the
//! result that the script sees is still Lua's. A malformed pattern fails to match here, and Lua
//! reports it. Source: the Lua 5.1 reference manual, section 5.4.1.

use std::ops::Range;

use crate::api::Fault;
use crate::redis::aborted;
use crate::redis::eval::Meter;

/// The most repetitions and captures that may be open at once.
const DEPTH_MAX: usize = 200;
/// The end of the capture `()`, which is closed and equals no text.
const POSITION: Option<usize> = Some(usize::MAX);

/// The searches of one call to `find`, `match`, `gmatch` or `gsub`.
pub(super) struct Search<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    is_plain: bool,
    is_anchored: bool,
    meter: &'a Meter,
    /// The start of each capture, and its end once it is closed.
    captures: Vec<(usize, Option<usize>)>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    /// The pattern is literal text.
    Plain,
    /// A leading `^` ties the match to the start of the search.
    Anchorable,
    /// A leading `^` is an ordinary character, as in `gmatch`.
    Floating,
}

/// Where a match ends, if there is one.
type Match = Result<Option<usize>, Fault>;

impl<'a> Search<'a> {
    pub(super) fn new(
        mode: Mode,
        (text, mut pattern): (&'a [u8], &'a [u8]),
        meter: &'a Meter,
    ) -> Result<Self, Fault> {
        meter.spend(pattern.len() as u64)?;
        let is_plain = mode == Mode::Plain;
        if !is_plain {
            // A pattern ends at a zero byte.
            pattern = pattern.split(|&byte| byte == 0).next().unwrap_or_default();
        }
        let is_anchored = mode == Mode::Anchorable && pattern.starts_with(b"^");
        let pattern = &pattern[usize::from(is_anchored)..];
        Ok(Self { text, pattern, is_plain, is_anchored, meter, captures: Vec::new() })
    }

    pub(super) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// The first match that starts at the offset `from` or after it.
    pub(super) fn next_match(&mut self, from: usize) -> Result<Option<Range<usize>>, Fault> {
        for at in from..=self.text.len() {
            self.captures.clear();
            let end =
                if self.is_plain { self.literal(at, self.pattern)? } else { self.rest(at, 0, 0)? };
            if end.is_some() || self.is_anchored {
                return Ok(end.map(|end| at..end));
            }
        }
        Ok(None)
    }

    /// The captures of the last match, or the match itself if it has none. A capture of a position
    /// is an `Err` with that position.
    pub(super) fn captures(
        &self,
        found: Range<usize>,
    ) -> impl Iterator<Item = Result<&'a [u8], usize>> {
        let whole = self.captures.is_empty().then_some((found.start, Some(found.end)));
        self.captures.iter().copied().chain(whole).map(|(start, end)| match end {
            POSITION => Err(start + 1),
            end => Ok(&self.text[start..end.unwrap_or(start)]),
        })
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
                        Some(&(start, Some(end))) if Some(end) != POSITION => {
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
        self.meter.spend(4 + before.len() as u64 / 8)?;
        let is_position = self.pattern[item..].starts_with(b"()");
        if is_position {
            self.captures.push((at, POSITION));
        } else if self.pattern[item] == b'(' {
            self.captures.push((at, None));
        } else if let Some(open) = self.captures.iter_mut().rfind(|(_, end)| end.is_none()) {
            open.1 = Some(at);
        }
        let end = self.rest(at, item + 1 + usize::from(is_position), depth + 1)?;
        if end.is_none() {
            self.captures = before;
        }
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
                let Some(&byte) = rest.get(length) else {
                    return self.meter.spend(length as u64 / 2).map(|()| None);
                };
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
            let mut search =
                Search::new(Mode::Anchorable, (&text, pattern.as_bytes()), &meter).unwrap();
            let (mut ours, mut at) = (0, 0);
            while let Some(found) = search.next_match(at).unwrap() {
                ours += 1;
                at = if search.is_anchored() { usize::MAX } else { found.end.max(found.start + 1) };
            }
            let gsub = lua.load("local text, sought = ... return select(2, text:gsub(sought, ''))");
            let theirs = gsub.call::<usize>((lua.create_string(&text).unwrap(), pattern.as_str()));
            if let Ok(theirs) = theirs {
                prop_assert_eq!(ours, theirs, "{}", pattern);
            }
        }
    }
}
