//! Reads a JSON text as a flat series of events.
//!
//! `serde_json` checks the text and decodes its strings. Its visitors are not used, because they
//! round long numbers and refuse deep nesting. Nothing here recurses.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use crate::api::collection::quoted_length;

/// A piece of a JSON text. Nulls are left out.
#[derive(Debug)]
pub(super) enum Event<'a> {
    Object,
    Array,
    /// The end of an object or array.
    End,
    Name(Cow<'a, str>),
    String(Cow<'a, str>),
    Number(&'a str),
    Boolean(&'a str),
}

/// The events of an object, an array or a string; `None` if the text is anything else.
pub(super) fn events(text: &str) -> Option<impl Iterator<Item = Event<'_>>> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    text.trim_ascii_start().starts_with(['{', '[', '"']).then_some(())?;
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let mut rest = text;
    Some(std::iter::from_fn(move || {
        loop {
            let length = match rest.bytes().next()? {
                b'"' => quoted_length(rest.as_bytes()),
                b'-' | b'0'..=b'9' | b'a'..=b'z' => {
                    rest.find([',', '}', ']', ' ', '\n', '\r', '\t'])?
                }
                _ => 1,
            };
            let token;
            (token, rest) = rest.split_at_checked(length)?;
            return Some(match token.as_bytes()[0] {
                b'{' => Event::Object,
                b'[' => Event::Array,
                b'}' | b']' => Event::End,
                b'"' if rest.trim_ascii_start().starts_with(':') => Event::Name(decoded(token)),
                b'"' => Event::String(decoded(token)),
                b'-' | b'0'..=b'9' => Event::Number(token),
                b't' | b'f' => Event::Boolean(token),
                _ => continue,
            });
        }
    }))
}

fn decoded(quoted: &str) -> Cow<'_, str> {
    if !quoted.contains('\\') {
        return Cow::Borrowed(&quoted[1..quoted.len() - 1]);
    }
    // Decoding into bytes tolerates half of a surrogate pair, which JavaScript may write.
    let bytes: bytes::Bytes = serde_json::from_str(quoted).unwrap_or_default();
    Cow::Owned(String::from_utf8_lossy(&bytes).into_owned())
}
