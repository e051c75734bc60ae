//! Typed access to the fields of a JSON request. Each field may appear at most once.
//!
//! Unknown fields are ignored, because clients send fields of their own. A client detects that a
//! node does not know a newer field from the answer, which lacks what the field asked for. A
//! condition (`if_match`) is refused on a command that takes none, because ignoring it would change
//! what the request does.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::text;
use crate::api::{Consistency, Expiry, Fault, OnlyIf, RequestId, TTL_WORDS};
use crate::causality::SessionToken;
use crate::limits::{COMMAND_KEYS_MAX, TIMEOUT_MS_MAX};
use crate::wire::check::{self, from_base64};

/// Every field that a request may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Cmd,
    Key,
    Value,
    Items,
    Keys,
    Debug,
    Context,
    Siblings,
    R,
    W,
    Level,
    Require,
    Encoding,
    RequestId,
    FirstTry,
    TimeoutMs,
    Limit,
    Cursor,
    Prefix,
    Pattern,
    Values,
    Bucket,
    Type,
    Collection,
    Ttl,
    ExpiresAtMs,
    KeepTtl,
    UpperBound,
    Occupied,
    IfMatch,
    IfAbsent,
    IfValue,
    By,
    Linearizable,
    SinglePartition,
    Convergent,
    Evict,
    AllowMult,
    Snapshot,
    WaitMs,
    Session,
    Token,
    User,
    Previous,
    OnlyIf,
    Distinct,
    View,
    ValueBytesMax,
    Merge,
    Query,
    Mode,
    Phrase,
    Term,
    Text,
    After,
    Threshold,
    Fresh,
    AllowPartial,
    Search,
    Language,
    Embedder,
    Filter,
    Sort,
    CountBy,
    SearchFields,
    EmbedFields,
    SearchPrefixes,
    FtIndex,
    Contents,
    Summarize,
    Upload,
    Part,
    Last,
    MayRepeat,
    Inspect,
    Cancel,
    Unordered,
}

/// Fields in the order of their slots, with their names.
const FIELDS: [(Field, &str); 77] = [
    (Field::Cmd, "cmd"),
    (Field::Key, "key"),
    (Field::Value, "value"),
    (Field::Items, "items"),
    (Field::Keys, "keys"),
    (Field::Debug, "debug"),
    (Field::Context, "context"),
    (Field::Siblings, "siblings"),
    (Field::R, "r"),
    (Field::W, "w"),
    (Field::Level, "level"),
    (Field::Require, "require"),
    (Field::Encoding, "encoding"),
    (Field::RequestId, "request_id"),
    (Field::FirstTry, "first_try"),
    (Field::TimeoutMs, "timeout_ms"),
    (Field::Limit, "limit"),
    (Field::Cursor, "cursor"),
    (Field::Prefix, "prefix"),
    (Field::Pattern, "pattern"),
    (Field::Values, "values"),
    (Field::Bucket, "bucket"),
    (Field::Type, "type"),
    (Field::Collection, "collection"),
    (Field::Ttl, "ttl"),
    (Field::ExpiresAtMs, "expires_at_ms"),
    (Field::KeepTtl, "keep_ttl"),
    (Field::UpperBound, "upper_bound"),
    (Field::Occupied, "occupied"),
    (Field::IfMatch, "if_match"),
    (Field::IfAbsent, "if_absent"),
    (Field::IfValue, "if_value"),
    (Field::By, "by"),
    (Field::Linearizable, "linearizable"),
    (Field::SinglePartition, "single_partition"),
    (Field::Convergent, "convergent"),
    (Field::Evict, "evict"),
    (Field::AllowMult, "allow_mult"),
    (Field::Snapshot, "snapshot"),
    (Field::WaitMs, "wait_ms"),
    (Field::Session, "session"),
    (Field::Token, "token"),
    (Field::User, "user"),
    (Field::Previous, "previous"),
    (Field::OnlyIf, "only_if"),
    (Field::Distinct, "distinct"),
    (Field::View, "view"),
    (Field::ValueBytesMax, "value_bytes_max"),
    (Field::Merge, "merge"),
    (Field::Query, "query"),
    (Field::Mode, "mode"),
    (Field::Phrase, "phrase"),
    (Field::Term, "term"),
    (Field::Text, "text"),
    (Field::After, "after"),
    (Field::Threshold, "threshold"),
    (Field::Fresh, "fresh"),
    (Field::AllowPartial, "allow_partial"),
    (Field::Search, "search"),
    (Field::Language, "language"),
    (Field::Embedder, "embedder"),
    (Field::Filter, "filter"),
    (Field::Sort, "sort"),
    (Field::CountBy, "count_by"),
    (Field::SearchFields, "search_fields"),
    (Field::EmbedFields, "embed_fields"),
    (Field::SearchPrefixes, "search_prefixes"),
    (Field::FtIndex, "ft_index"),
    (Field::Contents, "contents"),
    (Field::Summarize, "summarize"),
    (Field::Upload, "upload"),
    (Field::Part, "part"),
    (Field::Last, "last"),
    (Field::MayRepeat, "may_repeat"),
    (Field::Inspect, "inspect"),
    (Field::Cancel, "cancel"),
    (Field::Unordered, "unordered"),
];

/// The fields of one object, as unparsed JSON.
#[derive(Debug)]
pub(super) struct Fields<'a>([Option<&'a RawValue>; FIELDS.len()]);

impl<'a> Fields<'a> {
    /// Parses a JSON object. `malformed` gives the fault for any other text.
    #[inline]
    pub(super) fn parse(text: &'a str, malformed: impl FnOnce() -> Fault) -> Result<Self, Fault> {
        serde_json::from_str(text).map_err(|error| {
            // Values stay unparsed, so a duplicate is the only data error within an object.
            let has_duplicate = error.is_data() && text.trim_start().starts_with('{');
            if has_duplicate { bad(TWICE.to_owned()) } else { malformed() }
        })
    }

    /// The raw text of a field; `null` counts as missing.
    pub(super) fn raw(&self, field: Field) -> Option<&'a str> {
        let slot = FIELDS.iter().position(|(known, _)| *known == field)?;
        let text = self.0.get(slot)?.as_ref()?.get();
        (text != "null").then_some(text)
    }

    /// The characters of a string field.
    pub(super) fn text(&self, field: Field) -> Result<Option<Cow<'a, str>>, Fault> {
        self.typed::<Text<'a>>(field, "a string").map(|text| text.map(|text| text.0))
    }

    /// A list of strings, or one string in which commas separate them.
    pub(super) fn names(&self, field: Field) -> Result<Option<Vec<String>>, Fault> {
        let Ok(Some(text)) = self.text(field) else {
            return self.typed(field, "a list of strings");
        };
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        Ok(Some(names.map(str::to_owned).collect()))
    }

    /// A flag; missing = false.
    pub(super) fn flag(&self, field: Field) -> Result<bool, Fault> {
        self.switch(field).map(Option::unwrap_or_default)
    }

    /// A flag that may be left as it is.
    pub(super) fn switch(&self, field: Field) -> Result<Option<bool>, Fault> {
        self.typed(field, "true or false")
    }

    /// A number from 0 to 255.
    pub(super) fn small(&self, field: Field) -> Result<Option<u8>, Fault> {
        self.typed(field, "a number from 0 to 255")
    }

    /// A count that fits in a `u32`.
    pub(super) fn count(&self, field: Field) -> Result<Option<u32>, Fault> {
        self.typed(field, "a number from 0 to 4294967295")
    }

    /// A list with unparsed elements; `None` if it is missing or not a list.
    pub(super) fn list(&self, field: Field) -> Option<Vec<&'a RawValue>> {
        self.raw(field).and_then(|raw| serde_json::from_str(raw).ok()).map(|List(items)| items)
    }

    /// The request's consistency level, if given.
    pub(super) fn level(&self) -> Result<Option<Consistency>, Fault> {
        let Some(name) = self.text(Field::Level)? else { return Ok(None) };
        check::level(&name).map(Some)
    }

    /// The numbers `r` and `w`, if given.
    pub(super) fn numbers(&self) -> Result<[Option<u8>; 2], Fault> {
        Ok([self.small(Field::R)?, self.small(Field::W)?])
    }

    /// The request's timeout in milliseconds, if given.
    pub(super) fn timeout_ms(&self) -> Result<Option<u32>, Fault> {
        let Some(ms) = self.count(Field::TimeoutMs)? else { return Ok(None) };
        if ms == 0 || ms > TIMEOUT_MS_MAX {
            return Err(bad(format!("timeout_ms must be between 1 and {TIMEOUT_MS_MAX}")));
        }
        Ok(Some(ms))
    }

    /// The expiry of the value that a SET writes, which may be the one that the key has.
    pub(super) fn expiry_of_set(&self) -> Result<Expiry, Fault> {
        let has_time = || self.raw(Field::Ttl).or(self.raw(Field::ExpiresAtMs)).is_some();
        if self.flag(Field::KeepTtl)? && !has_time() { Ok(Expiry::Kept) } else { self.expiry() }
    }

    /// The expiry from `expires_at_ms`, or from `ttl`: seconds, with at most three decimals.
    pub(super) fn expiry(&self) -> Result<Expiry, Fault> {
        if self.flag(Field::KeepTtl)? {
            let text = "keep_ttl applies only to a SET that has no ttl or expires_at_ms";
            return Err(bad(text.to_string()));
        }
        if let Some(raw) = self.raw(Field::ExpiresAtMs) {
            let at_ms = raw.parse().ok().filter(|_| self.raw(Field::Ttl).is_none());
            let text = "expires_at_ms must be milliseconds since the Unix epoch, without a ttl";
            return at_ms.map(Expiry::At).ok_or_else(|| bad(text.to_string()));
        }
        let Some(raw) = self.raw(Field::Ttl) else { return Ok(Expiry::Never) };
        Expiry::after_seconds(raw).ok_or_else(|| bad(format!("ttl must be {TTL_WORDS}")))
    }

    /// The condition on a value's current expiry: the options of EXPIRE in Redis.
    pub(super) fn only_if(&self) -> Result<OnlyIf, Fault> {
        let text = self.text(Field::OnlyIf)?.unwrap_or_default();
        check::only_if(text.split_ascii_whitespace().map(str::as_bytes))
    }

    /// The id of this request, if the client gave one.
    pub(super) fn request_id(&self) -> Result<Option<RequestId>, Fault> {
        let Some(text) = self.text(Field::RequestId)? else { return Ok(None) };
        let id = RequestId::from_text(&text).ok_or_else(|| {
            bad("request_id must be 32 hexadecimal digits, not all zero".to_string())
        })?;
        Ok(Some(id))
    }

    /// The context token, if given. An empty token means that the client has seen nothing.
    pub(super) fn context(&self) -> Result<Option<Bytes>, Fault> {
        let Some(text) = self.text(Field::Context)? else { return Ok(None) };
        check::context(text.as_bytes()).map(Some)
    }

    /// The session token, if the client uses a session.
    pub(super) fn session(&self) -> Result<Option<Box<SessionToken>>, Fault> {
        let Some(text) = self.text(Field::Session)? else { return Ok(None) };
        check::session(text.as_bytes()).map(Box::new).map(Some)
    }

    /// Whether keys and values are base64 in the request and its reply.
    pub(super) fn is_base64(&self) -> Result<bool, Fault> {
        let Some(name) = self.text(Field::Encoding)? else { return Ok(false) };
        match name.as_ref() {
            "base64" => Ok(true),
            "utf8" | "utf-8" => Ok(false),
            _ => Err(bad(format!("unknown encoding {name:?}; use base64 or utf8"))),
        }
    }

    /// The scan cursor: a number, or a string of digits as replies return it.
    pub(super) fn cursor(&self) -> Result<u64, Fault> {
        let Some(raw) = self.raw(Field::Cursor) else { return Ok(0) };
        raw.trim_matches('"').parse().map_err(|_not_a_number| check::bad_cursor())
    }

    fn typed<T: Deserialize<'a>>(&self, field: Field, what: &str) -> Result<Option<T>, Fault> {
        let Some(raw) = self.raw(field) else { return Ok(None) };
        serde_json::from_str(raw).map(Some).map_err(|_other_type| {
            let name = FIELDS.iter().find(|(known, _)| *known == field).map_or("", |known| known.1);
            bad(format!("{name} must be {what}"))
        })
    }
}

/// The bytes of a key or value: base64 decoded, or as [`text::bytes_of`] says.
pub(super) fn bytes_of(line: &Bytes, raw: &str, base64: bool) -> Result<Bytes, Fault> {
    let bytes = text::bytes_of(line, raw).ok_or_else(super::request::invalid_json)?;
    if !base64 {
        return Ok(bytes);
    }
    if !raw.starts_with('"') {
        return Err(bad("with encoding base64, keys and values must be strings".to_string()));
    }
    from_base64(&bytes).ok_or_else(|| bad("a key or value is not valid base64".to_string()))
}

pub(super) fn bad(text: String) -> Fault {
    Fault::BadRequest { text }
}

struct Text<'a>(Cow<'a, str>);

impl<'de> Deserialize<'de> for Text<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextVisitor;
        impl<'de> Visitor<'de> for TextVisitor {
            type Value = Text<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }
            fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(Text(Cow::Borrowed(text)))
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                Ok(Text(Cow::Owned(text.to_string())))
            }
        }
        deserializer.deserialize_str(TextVisitor)
    }
}

/// The elements of an array. One that is too long for any command keeps only one element too many.
struct List<'a>(Vec<&'a RawValue>);

impl<'de> Deserialize<'de> for List<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ListVisitor;
        impl<'de> Visitor<'de> for ListVisitor {
            type Value = List<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an array")
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
                let mut items = Vec::new();
                while items.len() <= COMMAND_KEYS_MAX {
                    let Some(item) = array.next_element()? else { return Ok(List(items)) };
                    items.push(item);
                }
                while array.next_element::<IgnoredAny>()?.is_some() {}
                Ok(List(items))
            }
        }
        deserializer.deserialize_seq(ListVisitor)
    }
}

const TWICE: &str = "a field appears twice";

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FieldsVisitor;
        impl<'de> Visitor<'de> for FieldsVisitor {
            type Value = Fields<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut fields = Fields([None; FIELDS.len()]);
                let mut unknown = BTreeSet::new();
                while let Some(Text(name)) = map.next_key::<Text<'de>>()? {
                    let value: &RawValue = map.next_value()?;
                    let slot = FIELDS.iter().position(|(_, known)| *known == name);
                    let fresh = match slot.and_then(|slot| fields.0.get_mut(slot)) {
                        Some(place) => place.replace(value).is_none(),
                        None => unknown.insert(name),
                    };
                    if !fresh {
                        return Err(A::Error::custom(TWICE));
                    }
                }
                Ok(fields)
            }
        }
        deserializer.deserialize_map(FieldsVisitor)
    }
}
