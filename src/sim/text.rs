//! Formats durations and line numbers for messages.

/// Formats a duration.
pub fn span(us: u64) -> String {
    match us {
        0 => String::from("0 s"),
        1..1_000 => format!("{us} us"),
        1_000..1_000_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
        1_000_000.. => format!("{}.{} s", us / 1_000_000, us % 1_000_000 / 100_000),
    }
}

/// Puts a line of the file, if it is known, before a message.
pub(crate) fn at_line(line: Option<usize>, text: &str) -> String {
    line.map_or_else(|| text.to_owned(), |line| format!("line {line}: {text}"))
}
