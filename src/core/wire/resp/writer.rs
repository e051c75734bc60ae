//! The encoder for RESP2 and RESP3 data types.

use bytes::{BufMut, BytesMut};

use super::Version;
use crate::api::scored::Scored;
use crate::redis::{Evaluated, Type, Value};
use crate::wire::write::{put_decimal, put_length};

/// Writes in the version that a connection has agreed on.
pub(super) struct Writer<'a> {
    pub(super) out: &'a mut BytesMut,
    pub(super) version: Version,
}

/// A result as a client of RESP2 receives it.
pub fn encode_resp2(result: &Evaluated) -> BytesMut {
    let mut out = BytesMut::new();
    Writer { out: &mut out, version: Version::Two }.value(&result.value);
    out
}

impl Writer<'_> {
    /// `+TEXT`
    pub(super) fn simple(&mut self, text: &str) {
        self.out.put_u8(b'+');
        self.line(text);
    }

    /// `-TEXT`; line ends in the text become blanks.
    pub(super) fn error(&mut self, text: &str) {
        self.out.put_u8(b'-');
        self.line(text);
    }

    fn line(&mut self, text: &str) {
        let start = self.out.len();
        self.out.put_slice(text.as_bytes());
        for byte in self.out.get_mut(start..).unwrap_or_default() {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.out.put_slice(b"\r\n");
    }

    /// `:N`
    pub(super) fn number(&mut self, number: u64) {
        self.out.put_u8(b':');
        put_decimal(self.out, number);
        self.out.put_slice(b"\r\n");
    }

    /// `:N` for numbers that may be below zero.
    pub(super) fn signed(&mut self, number: i64) {
        self.out.put_slice(if number < 0 { b":-" } else { b":" });
        put_decimal(self.out, number.unsigned_abs());
        self.out.put_slice(b"\r\n");
    }

    /// `$LENGTH` and the bytes.
    pub(super) fn bulk(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + 16);
        self.header(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// What precedes the bytes of a bulk string.
    pub(super) fn bulk_head(&mut self, length: usize) {
        self.header(b'$', length);
    }

    /// The null reply.
    pub(super) fn null(&mut self) {
        self.out.put_slice(match self.version {
            Version::Two => b"$-1\r\n",
            Version::Three => b"_\r\n",
        });
    }

    /// The head of an array; its elements follow.
    pub(super) fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// The head of a set; its elements follow.
    pub(super) fn set(&mut self, length: usize) {
        self.header(if self.version == Version::Two { b'*' } else { b'~' }, length);
    }

    /// The head of a map of `pairs` names and values, which follow one after the other.
    pub(super) fn map(&mut self, pairs: usize) {
        match self.version {
            Version::Two => self.header(b'*', pairs * 2),
            Version::Three => self.header(b'%', pairs),
        }
    }

    /// The head of a message that answers no command; its elements follow.
    pub(super) fn push(&mut self, length: usize) {
        self.header(if self.version == Version::Two { b'*' } else { b'>' }, length);
    }

    /// The result of a command.
    pub(super) fn value(&mut self, value: &Value) {
        let is_two = self.version == Version::Two;
        match value {
            Value::NullArray | Value::Blocked(..) if is_two => self.out.put_slice(b"*-1\r\n"),
            Value::Null | Value::NullArray | Value::Blocked(..) => self.null(),
            Value::Integer(number) => self.signed(*number),
            Value::Receivers(_) => self.number(0),
            Value::Bulk(bytes) => self.bulk(bytes),
            Value::Typed(kind, plain) => self.typed(*kind, plain),
            Value::ByVersion(both) => self.value(if is_two { &both.0 } else { &both.1 }),
            Value::Scored(scored) => self.scored(scored),
            Value::Simple(text) => self.simple(text),
            Value::Error(text) => self.error(text),
            Value::Array(items) | Value::Set(items) => {
                let head = if matches!(value, Value::Set(_)) { Self::set } else { Self::array };
                head(self, items.len());
                for item in items {
                    self.value(item);
                }
            }
            Value::Map(pairs) | Value::Pairs(pairs) | Value::NestedMap(pairs) => {
                let is_nested = matches!(
                    (value, is_two),
                    (Value::Pairs(_), false) | (Value::NestedMap(_), true)
                );
                let head = if is_nested { Self::array } else { Self::map };
                head(self, pairs.len());
                for (name, item) in pairs {
                    if is_nested {
                        self.array(2);
                    }
                    self.value(name);
                    self.value(item);
                }
            }
        }
    }

    fn scored(&mut self, scored: &Scored) {
        let (pairs, is_two) = (scored.pairs(), self.version == Version::Two);
        self.array(if is_two { 2 * pairs.len() } else { pairs.len() });
        for (name, score) in pairs {
            if is_two {
                self.bulk(name);
                self.bulk(score);
            } else {
                self.array(2);
                self.bulk(name);
                self.out.put_u8(b',');
                self.out.put_slice(score);
                self.out.put_slice(b"\r\n");
            }
        }
    }

    fn typed(&mut self, kind: Type, plain: &Value) {
        match (self.version, kind, plain) {
            (Version::Three, Type::Boolean, _) => {
                self.out.put_slice(if *plain == Value::flag(true) { b"#t" } else { b"#f" });
            }
            (Version::Three, Type::Double | Type::BigNumber, Value::Bulk(text)) => {
                self.out.put_u8(if kind == Type::Double { b',' } else { b'(' });
                self.out.put_slice(text);
            }
            (Version::Three, Type::Verbatim(format), Value::Bulk(text)) => {
                self.header(b'=', text.len() + 4);
                self.out.put_slice(&format);
                self.out.put_u8(b':');
                self.out.put_slice(text);
            }
            _ => return self.value(plain),
        }
        self.out.put_slice(b"\r\n");
    }

    /// Text that people read; a bulk string where the protocol knows no verbatim ones.
    pub(super) fn verbatim(&mut self, text: &str) {
        match self.version {
            Version::Two => self.bulk(text.as_bytes()),
            Version::Three => {
                self.header(b'=', text.len() + 4);
                self.out.put_slice(b"txt:");
                self.out.put_slice(text.as_bytes());
                self.out.put_slice(b"\r\n");
            }
        }
    }

    #[inline]
    fn header(&mut self, kind: u8, length: usize) {
        match u8::try_from(length) {
            Ok(digit @ ..10) => self.out.extend_from_slice(&[kind, b'0' + digit, b'\r', b'\n']),
            Ok(short @ 10..100) => {
                let (tens, ones) = (b'0' + short / 10, b'0' + short % 10);
                self.out.extend_from_slice(&[kind, tens, ones, b'\r', b'\n']);
            }
            _ if let Ok(hundreds @ ..10) = u8::try_from(length / 100) => {
                let [rest, ..] = (length % 100).to_le_bytes();
                let [hundreds, tens, ones] = [hundreds, rest / 10, rest % 10].map(|it| b'0' + it);
                self.out.extend_from_slice(&[kind, hundreds, tens, ones, b'\r', b'\n']);
            }
            _ => {
                self.out.put_u8(kind);
                put_length(self.out, length);
                self.out.put_slice(b"\r\n");
            }
        }
    }
}
