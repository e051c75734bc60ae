//! The newline-JSON encodings of bytes: strings, base64 for bytes that are not UTF-8, and compact
//! JSON text. Numbers never pass through a float, so they stay exactly as written.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::value::RawValue;

/// Base64 with padding (RFC 4648 section 4), as the protocol uses it.
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64.
pub fn from_base64(text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|error| format!("not base64 ({error})"))
}

/// URL-safe base64 without padding (RFC 4648 section 5), as used for tokens.
pub(crate) fn base64_url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes URL-safe base64.
pub(crate) fn from_base64_url(text: &str) -> Result<Vec<u8>, String> {
    URL_SAFE_NO_PAD.decode(text).map_err(|error| format!("not base64 ({error})"))
}

/// `text` as a JSON string, with its quotes.
pub fn json_string(text: &str) -> String {
    serde_json::to_string(text).expect("a string is always valid JSON")
}

/// Removes the white space between the tokens of valid JSON; strings and numbers are unchanged.
pub fn compact(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut quoted = false;
    let mut escaped = false;
    for character in json.chars() {
        if quoted {
            quoted = escaped || character != '"';
            escaped = !escaped && character == '\\';
        } else if character.is_ascii_whitespace() {
            continue;
        } else {
            quoted = character == '"';
        }
        text.push(character);
    }
    text
}

/// The bytes of a JSON value used as a key or value: a string's text, or else the compact JSON
/// text. `None` for `null`, which counts as missing.
pub fn bytes_of(value: &RawValue) -> Result<Option<Vec<u8>>, String> {
    let json = value.get().trim();
    if json == "null" {
        return Ok(None);
    }
    if !json.starts_with('"') {
        return Ok(Some(compact(json).into_bytes()));
    }
    serde_json::from_str::<String>(json)
        .map(|text| Some(text.into_bytes()))
        .map_err(|error| format!("a string that is not valid Unicode ({error})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_compact(json: &str, expected: &str) {
        let raw: Box<RawValue> = serde_json::from_str(json).unwrap();
        assert_eq!(compact(raw.get()), expected);
    }

    #[test]
    fn compact_text_keeps_numbers_and_strings_as_they_were_written() {
        check_compact(
            r#"{ "a" : [ 1.0 , -0e5, 12345678901234567890123 ] }"#,
            r#"{"a":[1.0,-0e5,12345678901234567890123]}"#,
        );
        check_compact(r#" "two  words \" \\" "#, r#""two  words \" \\""#);
        check_compact("[ \"a\\\\\" , \"b c\"\t,\r\n null ]", "[\"a\\\\\",\"b c\",null]");
    }

    #[test]
    fn a_value_that_is_no_string_is_its_compact_text_and_null_is_missing() {
        let of = |json: &str| bytes_of(&serde_json::from_str::<Box<RawValue>>(json).unwrap());
        assert_eq!(of(r#""\u0041b""#).unwrap().unwrap(), b"Ab");
        assert_eq!(of("{ \"a\": 1.50 }").unwrap().unwrap(), b"{\"a\":1.50}");
        assert_eq!(of("null"), Ok(None));
        assert!(of(r#""\ud800""#).is_err());
    }

    #[test]
    fn base64_round_trips() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(from_base64(&base64(&bytes)).unwrap(), bytes);
        assert!(from_base64("not base64!").is_err());
    }
}
