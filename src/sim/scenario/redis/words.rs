//! Redis commands as lists of arguments: reading them as redis-cli does, showing them, and what the
//! command table says about them.

use bytes::Bytes;
use peerage_core::wire::commands::{self, Group};

/// The name of a command, and its arguments.
pub(crate) type Words = Vec<Bytes>;

/// The most characters that are shown of one argument, and of a request or reply.
const WORD_CHARS_MAX: usize = 60;
pub(crate) const TEXT_CHARS_MAX: usize = 200;
/// The most commands that the label of a transaction names.
const LABEL_NAMES_MAX: usize = 4;
/// The most words of one command.
const COMMAND_WORDS_MAX: usize = 1 << 20;
const BLOCKING: &str = "BLPOP BRPOP BLMPOP BLMOVE BRPOPLPUSH BZPOPMIN BZPOPMAX BZMPOP";

pub(crate) fn of(words: &[&str]) -> Words {
    words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// Splits a line at its blanks. Double quotes allow escapes such as `\n` and `\xff`, and single
/// quotes only `\'`. The result is never empty.
pub(crate) fn split(line: &str) -> Result<Words, String> {
    let (mut rest, mut words) = (line.as_bytes().trim_ascii(), Words::new());
    while let Some(&first) = rest.first() {
        if words.len() == COMMAND_WORDS_MAX {
            return Err(format!("a command may have at most {COMMAND_WORDS_MAX} arguments"));
        }
        let word;
        (word, rest) = if matches!(first, b'"' | b'\'') {
            quoted(&rest[1..], first)?
        } else {
            let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
            (rest[..end].to_vec(), &rest[end..])
        };
        if rest.first().is_some_and(|next| !next.is_ascii_whitespace()) {
            return Err(String::from("a closing quote must be followed by a space"));
        }
        words.push(word.into_boxed_slice().into());
        rest = rest.trim_ascii_start();
    }
    if words.is_empty() { Err(String::from("the command is empty")) } else { Ok(words) }
}

/// The words as [`split`] reads them, each after a space.
pub(super) fn in_quotes(words: &[Bytes]) -> String {
    let mut text = String::new();
    for word in words {
        text.push_str(" \"");
        text.extend(word.escape_ascii().map(char::from));
        text.push('"');
    }
    text
}

/// The bytes up to the closing quote, and what follows it.
fn quoted(mut rest: &[u8], quote: u8) -> Result<(Vec<u8>, &[u8]), String> {
    let mut word = Vec::new();
    loop {
        let (byte, length) = match *rest {
            [] => return Err(String::from("a quote is not closed")),
            [byte, ..] if byte == quote => return Ok((word, &rest[1..])),
            [b'\\', b'x', high, low, ..] if quote == b'"' => {
                let digits = String::from_utf8_lossy(&[high, low]).into_owned();
                u8::from_str_radix(&digits, 16).map_or((b'x', 2), |byte| (byte, 4))
            }
            [b'\\', letter, ..] if quote == b'"' || letter == quote => {
                let index = b"nrtba".iter().position(|&it| it == letter);
                (index.map_or(letter, |index| b"\n\r\t\x08\x07"[index]), 2)
            }
            [byte, ..] => (byte, 1),
        };
        word.push(byte);
        rest = &rest[length..];
    }
}

/// Whether the command has one of these names, which spaces separate.
pub(crate) fn is(words: &[Bytes], names: &str) -> bool {
    let is_first =
        |name: &str| words.first().is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    names.split(' ').any(is_first)
}

pub(crate) fn name(words: &[Bytes]) -> String {
    printable(&words[0], WORD_CHARS_MAX).to_ascii_uppercase()
}

/// The name of a command, or for a transaction something like `MULTI(HSET ZADD)`.
pub(crate) fn label(commands: &[Words]) -> String {
    let [_, inner @ .., _] = commands else {
        // These forms of SET need the log, so they fail at other times than a plain one.
        let words = &commands[0];
        let option =
            (3..words.len()).find(|&it| is(words, "SET") && is(&words[it..], "NX XX IFEQ GET"));
        return option.map_or_else(|| name(words), |it| format!("SET {}", name(&words[it..])));
    };
    let mut names: Vec<String> = inner.iter().map(|words| name(words)).collect();
    names.sort();
    names.dedup();
    let more = if names.len() > LABEL_NAMES_MAX { " .." } else { "" };
    names.truncate(LABEL_NAMES_MAX);
    format!("MULTI({}{more})", names.join(" "))
}

/// Bytes as one line of text, cut after so many characters.
pub(crate) fn printable(bytes: &[u8], chars_max: usize) -> String {
    let mut text = String::new();
    for chunk in bytes[..bytes.len().min(4 * chars_max + 4)].utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_control() {
                text.extend(letter.to_string().as_bytes().escape_ascii().map(char::from));
            } else {
                text.push(letter);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if let Some((end, _)) = text.char_indices().nth(chars_max) {
        text.replace_range(end.., "..");
    }
    text
}

pub(crate) fn shown(commands: &[Words]) -> String {
    let word = |word: &Bytes| match printable(word, WORD_CHARS_MAX) {
        text if text.is_empty() || text.contains(' ') => format!("'{text}'"),
        text => text,
    };
    let line = |words: &Words| words.iter().map(word).collect::<Vec<_>>().join(" ");
    printable(commands.iter().map(line).collect::<Vec<_>>().join("; ").as_bytes(), TEXT_CHARS_MAX)
}

pub(crate) fn encode(words: &[Bytes], out: &mut Vec<u8>) {
    out.extend(format!("*{}\r\n", words.len()).bytes());
    for word in words {
        out.extend(format!("${}\r\n", word.len()).bytes());
        out.extend_from_slice(word);
        out.extend(b"\r\n");
    }
}

pub(crate) fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// Whether the number of arguments is right, as far as the table knows.
pub(crate) fn has_its_arguments(words: &[Bytes]) -> bool {
    let arity = commands::find(&words[0]).map_or(0, |it| it.arity);
    let bound = usize::from(arity.unsigned_abs());
    if arity > 0 { words.len() == bound } else { words.len() >= bound }
}

pub(crate) fn writes(words: &[Bytes]) -> bool {
    commands::find(&words[0]).is_some_and(|it| matches!(it.group, Group::Write | Group::Removal))
}

/// Whether it may wait for another client.
pub(crate) fn blocks(words: &[Bytes]) -> bool {
    is(words, BLOCKING) || is(words, "XREAD XREADGROUP") && position(words, "BLOCK").is_some()
}

fn position(words: &[Bytes], keyword: &str) -> Option<usize> {
    (1..words.len()).find(|&index| is(&words[index..], keyword))
}

/// The keys that a command names.
pub(crate) fn keys(words: &[Bytes]) -> Vec<&Bytes> {
    let Some(command) = commands::find(&words[0]) else { return Vec::new() };
    if let Some(index) = position(words, "STREAMS").filter(|_| is(words, "XREAD XREADGROUP")) {
        return words[index + 1..].iter().take((words.len() - index) / 2).collect();
    }
    let [first, last, step] =
        <[i8; 3]>::from(command.keys).map(|it| usize::from(it.unsigned_abs()));
    let end = if command.keys.1 < 0 { (words.len() + 1).saturating_sub(last) } else { last + 1 };
    let mut keys: Vec<_> = words.iter().take(end).skip(first.max(1)).step_by(step.max(1)).collect();
    if let Some(index) = command.usage.split(' ').position(|word| word == "numkeys") {
        let count = words.get(index + 1).and_then(|it| number(it));
        keys.extend(words.iter().skip(index + 2).take(count.unwrap_or(0)));
    }
    keys
}

/// Moves the absolute expiry time of a command, if it has one.
pub(super) fn shift_expiry(words: &mut [Bytes], by_ms: i64) {
    let options = if is(words, "SET") {
        3..words.len()
    } else if is(words, "GETEX") {
        2..3
    } else {
        0..0
    };
    for (command, option, unit_ms) in [("EXPIREAT", "EXAT", 1_000), ("PEXPIREAT", "PXAT", 1)] {
        let found =
            options.clone().find(|&index| words.get(index..).is_some_and(|it| is(it, option)));
        let before = found.or(is(words, command).then_some(1));
        if let Some(word) = before.and_then(|index| words.get_mut(index + 1))
            && let Some(time) = number::<i64>(word)
        {
            *word = time.saturating_add(by_ms / unit_ms).max(1).to_string().into();
        }
    }
}
