//! Reads nested RESP replies.

use std::borrow::Cow;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Null,
    /// A string or a number.
    Text(String),
    /// The error line, without its `-`.
    Error(String),
    Array(Vec<Self>),
}

/// All replies in `bytes`. A node writes only whole replies.
pub(crate) fn parse(mut bytes: &[u8]) -> Vec<Reply> {
    std::iter::from_fn(|| next(&mut bytes)).collect()
}

/// Takes so many bytes and the line end after them.
fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<Cow<'a, str>> {
    let (text, tail) = rest.split_at_checked(length)?;
    *rest = tail.get(2..)?;
    Some(String::from_utf8_lossy(text))
}

fn next(rest: &mut &[u8]) -> Option<Reply> {
    let length = rest.windows(2).position(|pair| pair == b"\r\n")?;
    let line = take(rest, length)?;
    Some(match line.split_at_checked(1)? {
        ("$" | "*", "-1") | ("_", _) => Reply::Null,
        ("$", length) => Reply::Text(take(rest, length.parse().ok()?)?.into_owned()),
        (kind @ ("*" | ">" | "%"), count) => {
            let count = count.parse::<u32>().ok()? * if kind == "%" { 2 } else { 1 };
            Reply::Array((0..count).map(|_| next(rest)).collect::<Option<_>>()?)
        }
        ("-", line) => Reply::Error(line.to_owned()),
        (_, text) => Reply::Text(text.to_owned()),
    })
}

impl Reply {
    /// The elements of an array; otherwise none.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// The number that it holds; null is 0.
    pub(crate) fn number(&self) -> Option<u64> {
        match self {
            Self::Null => Some(0),
            Self::Text(text) => text.parse().ok(),
            Self::Error(_) | Self::Array(_) => None,
        }
    }
}
