//! Reads nested RESP replies. No value of these clients contains a line end.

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
pub(crate) fn parse(bytes: &[u8]) -> Vec<Reply> {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.split_terminator("\r\n");
    std::iter::from_fn(|| next(&mut lines)).collect()
}

fn next<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<Reply> {
    Some(match lines.next()?.split_at_checked(1)? {
        ("$" | "*", "-1") | ("_", _) => Reply::Null,
        ("$", _) => Reply::Text(lines.next()?.to_owned()),
        (kind @ ("*" | ">" | "%"), count) => {
            let count = count.parse::<u32>().ok()? * if kind == "%" { 2 } else { 1 };
            Reply::Array((0..count).map(|_| next(lines)).collect::<Option<_>>()?)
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
