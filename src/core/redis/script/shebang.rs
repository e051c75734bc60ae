//! The optional first line of a script, such as `#!lua flags=no-writes`.

use super::convert::line;
use crate::redis::{Refusal, error};

/// The flags that lift restrictions which Peerage does not have, or has for other reasons.
const IGNORED_FLAGS: [&str; 4] =
    ["allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The line is read before the script pays for anything.
const LINE_BYTES_MAX: usize = 1024;

pub(super) fn first_line(source: &[u8]) -> Option<String> {
    let end = source.iter().take(LINE_BYTES_MAX).position(|&byte| byte == b'\n')?;
    Some(line(&source[..end]))
}

/// Whether a script declares that it may write; `None` if it has no such line.
pub(super) fn may_write(source: &[u8]) -> Result<Option<bool>, Refusal> {
    if !source.starts_with(b"#!") {
        return Ok(None);
    }
    let first = first_line(source).ok_or_else(|| error("Invalid script shebang"))?;
    let mut words = first.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|&engine| engine != "#!lua") {
        return Err(error(&format!("Unexpected engine in script shebang: {engine}")));
    }
    let mut may_write = true;
    for word in words {
        let flags = word.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| error(&format!("Unknown lua shebang option: {word}")))?;
        for flag in flags.split(',').filter(|_| !flags.is_empty()) {
            if flag != "no-writes" && !IGNORED_FLAGS.contains(&flag) {
                return Err(error(&format!("Unexpected flag in script shebang: {flag}")));
            }
            may_write &= flag != "no-writes";
        }
    }
    Ok(Some(may_write))
}
