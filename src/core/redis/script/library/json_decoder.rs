//! `cjson.decode`. Unlike a strict parser of JSON it accepts any bytes in a string, and the numbers
//! that C does, such as `0x1f`, `+1`, `inf` and `nan`.

use crate::limits::SCRIPT_NESTING_MAX;
use crate::redis::script::guard::{Checked, Failure, Guard};
use crate::redis::script::vm::Object;

/// The letter after a backslash, and the byte that they stand for.
pub(super) const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (b'b', 8),
    (b'f', 12),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
];

#[derive(Clone, Copy)]
enum Token<'a> {
    Scalar(Object<'a>),
    /// Punctuation, or 0 for the end of the text.
    Mark(u8),
    /// What is wrong with the text at this point.
    Invalid(&'static str),
}

struct Decoder<'g, 'a> {
    guard: &'g Guard<'a>,
    text: &'g [u8],
    at: usize,
    /// Where the last token starts, or where it is invalid.
    reported: usize,
}

pub(super) fn decode<'a>(guard: &Guard<'a>, text: &[u8]) -> Checked<Object<'a>> {
    if text.len() >= 2 && text[..2].contains(&0) {
        return Err(Failure::message("JSON parser does not support UTF-16 or UTF-32"));
    }
    guard.spend(text.len() / 4)?;
    let mut decoder = Decoder { guard, text, at: 0, reported: 0 };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    decoder.expect(0, "the end").map(|()| value)
}

impl<'a> Decoder<'_, 'a> {
    fn value(&mut self, token: Token<'a>, depth: usize) -> Checked<Object<'a>> {
        match token {
            Token::Scalar(value) => Ok(value),
            Token::Mark(b'[' | b'{') if depth == SCRIPT_NESTING_MAX => {
                Err(Failure::Message(format!(
                    "Found too many nested data structures ({}) at character {}",
                    depth + 1,
                    self.at
                )))
            }
            Token::Mark(b'[') => self.table(b']', depth + 1),
            Token::Mark(b'{') => self.table(b'}', depth + 1),
            Token::Mark(_) | Token::Invalid(_) => Err(self.unexpected(&token, "value")),
        }
    }

    /// The rest of an array or object, up to the mark `end`.
    fn table(&mut self, end: u8, depth: usize) -> Checked<Object<'a>> {
        let (table, mut token) = (self.guard.table(0)?, self.token()?);
        if matches!(token, Token::Mark(mark) if mark == end) {
            return Ok(Object::Table(table));
        }
        for index in 1.. {
            if end == b']' {
                self.guard.push(table, index, self.value(token, depth)?)?;
            } else {
                let Token::Scalar(name @ Object::Text(_)) = token else {
                    return Err(self.unexpected(&token, "object key string"));
                };
                self.expect(b':', "colon")?;
                let first = self.token()?;
                self.guard.set(table, name, self.value(first, depth)?)?;
            }
            token = match self.token()? {
                Token::Mark(b',') => self.token()?,
                Token::Mark(mark) if mark == end => break,
                other @ (Token::Mark(_) | Token::Scalar(_) | Token::Invalid(_)) => {
                    let kind = if end == b']' { "array" } else { "object" };
                    return Err(self.unexpected(&other, &format!("comma or {kind} end")));
                }
            };
        }
        Ok(Object::Table(table))
    }

    fn expect(&mut self, wanted: u8, name: &str) -> Checked {
        let token = self.token()?;
        let is_wanted = matches!(token, Token::Mark(mark) if mark == wanted);
        if is_wanted { Ok(()) } else { Err(self.unexpected(&token, name)) }
    }

    fn token(&mut self) -> Checked<Token<'a>> {
        self.guard.spend(1)?;
        while matches!(self.peek(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.reported = self.at;
        let mut word = |length, value| {
            self.at += length;
            Ok(Token::Scalar(value))
        };
        match self.text[self.reported..] {
            [] | [0, ..] => Ok(Token::Mark(0)),
            [b't', b'r', b'u', b'e', ..] => word(4, Object::Boolean(true)),
            [b'f', b'a', b'l', b's', b'e', ..] => word(5, Object::Boolean(false)),
            [b'n', b'u', b'l', b'l', ..] => word(4, Object::NULL),
            [mark @ (b'[' | b']' | b'{' | b'}' | b',' | b':'), ..] => {
                self.at += 1;
                Ok(Token::Mark(mark))
            }
            [b'"', ..] => self.string(),
            [b'0'..=b'9' | b'+' | b'-', ..] => self.number("invalid number"),
            [b'i' | b'I' | b'n' | b'N', ..] => self.number("invalid token"),
            _ => Ok(Token::Invalid("invalid token")),
        }
    }

    fn string(&mut self) -> Checked<Token<'a>> {
        let mut bytes = Vec::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let plain = rest.iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
            bytes.extend_from_slice(&rest[..plain]);
            self.at += plain;
            let escape = ESCAPES.iter().find(|(letter, _)| *letter == self.peek(1));
            let problem = match (self.peek(0), escape) {
                (b'"', _) => break,
                (0, _) => "unexpected end of string",
                (_, Some(&(_, byte))) => {
                    bytes.push(byte);
                    self.at += 2;
                    continue;
                }
                _ if self.peek(1) != b'u' => "invalid escape code",
                _ => match self.unicode_escape() {
                    Some(character) => {
                        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                        self.at += 6 * character.len_utf16();
                        continue;
                    }
                    None => "invalid unicode escape code",
                },
            };
            self.reported = self.at;
            return Ok(Token::Invalid(problem));
        }
        self.at += 1;
        self.guard.string(bytes).map(Token::Scalar)
    }

    /// The character that one escape such as `\u00e9` stands for, or a pair of them.
    fn unicode_escape(&self) -> Option<char> {
        let unit = |offset: usize| {
            let digits = self.text.get(self.at + offset..)?.strip_prefix(b"\\u")?.get(..4)?;
            let add = |unit, &digit: &u8| Some(unit << 4 | char::from(digit).to_digit(16)? as u16);
            digits.iter().try_fold(0_u16, add)
        };
        char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()
    }

    /// Takes the longest start of the text that is a number.
    fn number(&mut self, problem: &'static str) -> Checked<Token<'a>> {
        let rest = &self.text[self.at..];
        let sign = usize::from(matches!(rest[0], b'+' | b'-'));
        let run = |from: usize, accepts: fn(&u8) -> bool| {
            from + rest.iter().skip(from).take_while(|byte| accepts(byte)).count()
        };
        let starts = |word: &str| {
            rest.get(sign..sign + word.len())
                .is_some_and(|it| it.eq_ignore_ascii_case(word.as_ref()))
        };
        let (end, number) = if starts("0x") && self.peek(sign + 2).is_ascii_hexdigit() {
            let end = run(sign + 2, u8::is_ascii_hexdigit);
            let digits = rest[sign + 2..end].iter().filter_map(|&it| char::from(it).to_digit(16));
            let number = digits.fold(0.0, |number, digit| 16.0 * number + f64::from(digit));
            (end, Some(if rest[0] == b'-' { -number } else { number }))
        } else {
            let word = ["infinity", "inf", "nan"].into_iter().find(|word| starts(word));
            let mut end = run(sign, u8::is_ascii_digit);
            if self.peek(end) == b'.' {
                end = run(end + 1, u8::is_ascii_digit);
            }
            let exponent = end + 1 + usize::from(matches!(self.peek(end + 1), b'+' | b'-'));
            if matches!(self.peek(end), b'e' | b'E') && self.peek(exponent).is_ascii_digit() {
                end = run(exponent, u8::is_ascii_digit);
            }
            let end = word.map_or(end, |word| sign + word.len());
            // A number with many digits can need long arithmetic to be rounded correctly.
            self.guard.spend(if end > 19 { 16 * end } else { 4 })?;
            (end, std::str::from_utf8(&rest[..end]).ok().and_then(|text| text.parse().ok()))
        };
        self.at += end;
        Ok(number.map_or(Token::Invalid(problem), |number| Token::Scalar(Object::Number(number))))
    }

    fn peek(&self, offset: usize) -> u8 {
        self.text.get(self.at + offset).copied().unwrap_or(0)
    }

    fn unexpected(&self, token: &Token<'a>, wanted: &str) -> Failure {
        let found = match token {
            Token::Invalid(problem) => problem,
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(b',') => "T_COMMA",
            Token::Mark(_) => "T_END",
            Token::Scalar(Object::Text(_)) => "T_STRING",
            Token::Scalar(Object::Number(_)) => "T_NUMBER",
            Token::Scalar(Object::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
        };
        let position = self.reported + 1;
        Failure::Message(format!("Expected {wanted} but found {found} at character {position}"))
    }
}
