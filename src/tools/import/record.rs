//! Ordinary records, such as `{"id":1,"name":"Ada"}`, which are stored whole under one of their
//! fields.

use std::collections::BTreeSet;

use peerage_core::api::collection::{Kind, put_quoted};

use crate::tools::json_lines::{Column, EXPIRY_FIELD, Fields, Line, Record, Schema, missing_key};
use crate::tools::text;

/// The key of a record that has no field `key`.
pub(super) const ID: &str = "id";

/// How a whole record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// A string with the record as a JSON object.
    Json,
    /// A hash with the record's fields.
    Hash,
}

/// How the objects of a JSON file become writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parser<'a> {
    pub(super) schema: Schema<'a>,
    /// Set if records are stored whole.
    pub(super) form: Option<Form>,
    /// Whether that was concluded from the first records, which had no value.
    pub(super) is_inferred: bool,
}

impl Parser<'_> {
    /// Adds the names of the fields that have no effect to `ignored`.
    pub(super) fn parse(self, text: &str, ignored: &mut BTreeSet<String>) -> Result<Line, String> {
        let Some(form) = self.form else { return Line::parse_noting(text, self.schema, ignored) };
        let text = text.trim_start_matches('\u{feff}').trim();
        let fields: Fields<'_> =
            serde_json::from_str(text).map_err(|error| format!("not a JSON object ({error})"))?;
        if self.is_inferred && fields.get("value")?.is_some() {
            return Err(String::from(
                "it has a value, unlike the first records; --records json stores it whole too",
            ));
        }
        let field = |name: Option<&str>| -> Result<Option<Vec<u8>>, String> {
            let raw = name.map(|name| fields.get(name)).transpose()?.flatten();
            Ok(raw.map(text::bytes_of).transpose()?.flatten())
        };
        let key_name = self.schema.names().0;
        let key = field(Some(key_name))?.filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| missing_key(key_name))?;
        let value = match form {
            Form::Json => text::compact(text).into_bytes(),
            Form::Hash => {
                let mut members = Vec::new();
                for (name, raw) in fields.all() {
                    members.extend(text::bytes_of(raw)?.map(|value| (name, value)));
                }
                object(members)
            }
        };
        let (ttl, bucket) = (field(self.schema.ttl.named())?, field(self.schema.bucket.named())?);
        let expiry = field((self.schema.ttl == Column::Usual).then_some(EXPIRY_FIELD))?;
        let [ttl, bucket, expiry] =
            [&ttl, &bucket, &expiry].map(|it| it.as_deref().map(String::from_utf8_lossy));
        let line = Line::checked(Record { key, value }, ttl.as_deref(), bucket.as_deref())?;
        Line { kind: form.kind(), ..line }.with_expiry(expiry.as_deref())
    }

    pub(super) fn notes(self, ignored: &BTreeSet<String>) -> Vec<String> {
        let names = ignored.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let ignored = (!ignored.is_empty()).then(|| {
            let names = text::printable_cut(names.as_bytes(), 200);
            format!("ignored the fields {names}; --records stores records whole")
        });
        self.is_inferred.then(|| note(self.schema.names().0)).into_iter().chain(ignored).collect()
    }
}

impl Form {
    pub(super) fn kind(self) -> Option<&'static str> {
        (self == Self::Hash).then_some(Kind::Hash.name())
    }
}

/// A JSON object of strings.
pub(super) fn object(
    members: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
) -> Vec<u8> {
    let mut text = vec![b'{'];
    for (name, value) in members {
        text.extend((text.len() > 1).then_some(b','));
        put_quoted(&mut text, name.as_ref().as_bytes());
        text.push(b':');
        put_quoted(&mut text, value.as_ref());
    }
    text.push(b'}');
    text
}

/// Tells the user that records were found to have no value.
pub(super) fn note(key: &str) -> String {
    format!(
        "the records have no value, so each is stored whole as JSON under its {key:?}; see \
         --records, --key-column and --value-column"
    )
}
