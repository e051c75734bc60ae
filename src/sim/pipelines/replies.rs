//! Reads the RESP2 replies to a pipeline. No key or value of one contains a line end.

use super::model::{Command, SOME_TTL, list, nil};

/// One reply.
#[derive(Clone, Debug)]
pub(super) enum Reply {
    /// A string, a number or null.
    Scalar(String),
    Array(Vec<String>),
    /// The error line, without its `-`.
    Error(String),
}

/// All replies in `bytes`. A node writes only whole replies.
pub(super) fn parse(bytes: &[u8]) -> Vec<Reply> {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.split_terminator("\r\n");
    let mut replies = Vec::new();
    while let Some(line) = lines.next() {
        replies.push(if let Some(error) = line.strip_prefix('-') {
            Reply::Error(error.to_owned())
        } else if let Some(count) = line.strip_prefix('*') {
            let count = count.parse().unwrap_or(0);
            let item = || Some(scalar(lines.next()?, &mut lines));
            Reply::Array(std::iter::from_fn(item).take(count).collect())
        } else {
            Reply::Scalar(scalar(line, &mut lines))
        });
    }
    replies
}

fn scalar<'a>(line: &str, rest: &mut impl Iterator<Item = &'a str>) -> String {
    match line.split_at_checked(1).unwrap_or_default() {
        ("$", "-1") => nil(),
        ("$", _) => rest.next().unwrap_or_default().to_owned(),
        (_, text) => text.to_owned(),
    }
}

impl Reply {
    /// This reply to `command` as the model would write it.
    pub(super) fn text(&self, command: &Command) -> String {
        match self {
            Self::Scalar(ttl) if matches!(command, Command::Ttl(_)) && !ttl.starts_with('-') => {
                String::from(SOME_TTL)
            }
            Self::Scalar(text) | Self::Error(text) => text.clone(),
            Self::Array(items) => {
                let mut items = items.clone();
                if matches!(command, Command::Keys(..)) {
                    items.sort();
                }
                list(items)
            }
        }
    }
}
