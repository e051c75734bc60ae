//! A node's reply. The fields of its JSON object are kept as raw text, so that parsing changes no
//! value or number.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::json;

/// The error code of a read of a missing key.
const NOT_FOUND: &str = "not_found";

/// A reply from a node, or an object nested in one.
#[derive(Debug, serde::Deserialize)]
#[serde(transparent)]
pub struct Answer(BTreeMap<String, Box<RawValue>>);

impl Answer {
    /// The object as compact JSON, with values unchanged and fields sorted by name.
    pub fn to_json(&self) -> String {
        let fields = self
            .0
            .iter()
            .map(|(name, raw)| format!("{}:{}", json::json_string(name), json::compact(raw.get())));
        format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
    }

    /// Whether the request succeeded.
    pub fn is_ok(&self) -> bool {
        self.claim("ok")
    }

    /// Whether the reply is "key not found", which does not count as a refusal.
    pub fn is_not_found(&self) -> bool {
        self.text("code").as_deref() == Some(NOT_FOUND)
    }

    /// Whether the field is `true`.
    pub fn claim(&self, name: &str) -> bool {
        self.raw(name).is_some_and(|raw| raw.get() == "true")
    }

    /// The field's raw JSON; `null` counts as missing.
    pub fn raw(&self, name: &str) -> Option<&RawValue> {
        self.0.get(name).map(AsRef::as_ref).filter(|raw| raw.get() != "null")
    }

    /// The field, if it is a string.
    pub fn text(&self, name: &str) -> Option<String> {
        self.raw(name).and_then(|raw| serde_json::from_str(raw.get()).ok())
    }

    /// The field, if it is a `u64` or a string that contains one.
    pub fn number(&self, name: &str) -> Option<u64> {
        let raw = self.raw(name)?.get();
        raw.trim_matches('"').parse().ok()
    }

    /// The field's elements, if it is an array.
    pub fn list(&self, name: &str) -> Option<Vec<Box<RawValue>>> {
        self.raw(name).and_then(|raw| serde_json::from_str(raw.get()).ok())
    }

    /// The field's elements, if it is an array of objects.
    pub fn objects(&self, name: &str) -> Option<Vec<Self>> {
        self.raw(name).and_then(|raw| serde_json::from_str(raw.get()).ok())
    }

    /// The key or value in the field, decoded from base64 if this object has that encoding.
    pub fn bytes(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        self.raw(name).map(|raw| self.decoded(raw)).transpose()
    }

    /// A key or value from this object, decoded from base64 if the object has that encoding.
    pub fn decoded(&self, raw: &RawValue) -> Result<Vec<u8>, String> {
        let bytes = json::bytes_of(raw)?.unwrap_or_default();
        if self.text("encoding").as_deref() != Some("base64") {
            return Ok(bytes);
        }
        let text = std::str::from_utf8(&bytes).map_err(|error| error.to_string())?;
        json::from_base64(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(json: &str) -> Answer {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn integers_are_read_without_float_rounding() {
        let answer =
            answer(r#"{"ok":true,"next":18446744073709551615,"cursor":"9007199254740993"}"#);
        assert!(answer.is_ok());
        assert_eq!(answer.number("next"), Some(u64::MAX));
        assert_eq!(answer.number("cursor"), Some(9_007_199_254_740_993));
        assert_eq!(answer.number("ok"), None);
    }

    #[test]
    fn values_are_decoded_as_their_object_says() {
        let plain = answer(r#"{"key":"YQ==","value":{"n": 1.0},"none":null}"#);
        assert_eq!(plain.bytes("key").unwrap().unwrap(), b"YQ==");
        assert_eq!(plain.bytes("value").unwrap().unwrap(), b"{\"n\":1.0}");
        assert_eq!(plain.bytes("none"), Ok(None));
        let binary = answer(r#"{"key":"YQ==","value":"/w==","encoding":"base64"}"#);
        assert_eq!(binary.bytes("key").unwrap().unwrap(), b"a");
        assert_eq!(binary.bytes("value").unwrap().unwrap(), b"\xff");
        assert!(answer(r#"{"value":"?","encoding":"base64"}"#).bytes("value").is_err());
    }
}
