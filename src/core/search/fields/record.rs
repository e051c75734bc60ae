//! What is indexed of a value: the text whose words are searched, the text that is embedded, and
//! the fields.
//!
//! A field is named by its path, with dots between the names; arrays add nothing to a path. What
//! exceeds a limit is no field, but its words are still searched.

use std::collections::BTreeSet;
use std::ops::Range;

use super::json::{Event, events};
use super::scalar::{self, Kind};
use crate::api::search::Language;
use crate::api::search::fields::{FieldChoice, Sort};
use crate::api::search::vectors::VectorField;
use crate::limits::{
    EMBEDDED_BYTES_MAX, FIELD_DEPTH_MAX, FIELD_NAMES_MAX, FIELD_PATH_BYTES_MAX, FIELD_VALUES_MAX,
};
use crate::search::analyzer::{Stemmed, Word, stemmed, text_hash, truncated};
use crate::search::documents;

/// A value, ready to be indexed.
#[derive(Debug, Default)]
pub struct Record {
    /// Identifies the value.
    pub hash: u64,
    /// A plain value itself, or else the searched strings and numbers, one on each line.
    pub(crate) text: String,
    /// The range of each of them in `text`. A phrase lies within one.
    pub(crate) pieces: Vec<Range<usize>>,
    /// The text that is embedded, if it is not `text`.
    pub(in crate::search) embedded: Option<String>,
    pub parts: Vec<Part>,
    /// In a document index: the vectors, each with its field and the name of that.
    pub vectors: Vec<(String, VectorField, Vec<f32>)>,
    /// Whether some of its fields are left out.
    pub exceeds_limits: bool,
}

/// One value of a field.
#[derive(Clone, Debug)]
pub struct Part {
    pub path: String,
    /// As [`scalar`] encodes it.
    pub value: Vec<u8>,
    /// As it is written.
    pub(crate) text: String,
}

struct Builder<'a> {
    record: Record,
    choice: &'a FieldChoice,
    path: String,
    /// For each open object or array within the depth limit, the length of its own path.
    open: Vec<usize>,
    /// The open objects and arrays beyond that limit.
    too_deep: usize,
    names: BTreeSet<String>,
    /// The strings to embed, for each field that is named for it.
    embedded: Vec<String>,
}

impl Record {
    /// `None` if the value is not UTF-8, or does not fit the schema of its document index.
    pub fn new(value: &[u8], choice: &FieldChoice) -> Option<Self> {
        if let Some(schema) = &choice.schema {
            return documents::record(value, schema);
        }
        let text = str::from_utf8(value).ok()?;
        let Some(events) = events(text) else {
            let text = text.to_owned();
            let pieces = std::iter::once(0..text.len()).collect();
            return Some(Self { hash: text_hash(&text), text, pieces, ..Self::default() });
        };
        let mut builder = Builder {
            record: Self { hash: text_hash(text), ..Self::default() },
            choice,
            path: String::new(),
            open: Vec::new(),
            too_deep: 0,
            names: BTreeSet::new(),
            embedded: vec![String::new(); choice.embedded().len().max(1)],
        };
        events.for_each(|event| builder.on_event(event));
        let embedded = builder.embedded.concat().trim_end().to_owned();
        Some(Self { embedded: Some(embedded), ..builder.record })
    }

    /// The text whose beginning is embedded. Its hash names the vector.
    pub fn embedded(&self) -> &str {
        self.embedded.as_deref().unwrap_or(&self.text)
    }

    /// The strings and numbers whose words are searched. A phrase lies within one.
    pub fn pieces(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().map(|piece| &self.text[piece.clone()])
    }

    /// The encoded numbers, dates and texts of a field.
    pub(crate) fn scalars<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let parts = self.parts.iter().filter(move |part| part.path == path);
        parts.filter(|part| part.kind() != Kind::Object).map(|part| &part.value[..])
    }

    /// The value of a field that comes first in the order.
    pub(crate) fn sort_value<'a>(&'a self, path: &'a str, sort: &Sort) -> Option<&'a [u8]> {
        if sort.is_descending { self.scalars(path).max() } else { self.scalars(path).min() }
    }
}

impl Part {
    pub fn kind(&self) -> Kind {
        Kind::of(&self.value)
    }

    /// Its words with their stems.
    pub fn words(&self, language: Language) -> impl Iterator<Item = Stemmed> {
        let spelling = self.spelling();
        let whole =
            spelling.map(|it| (Word { range: 0..it.len(), text: it.to_owned() }, Vec::new()));
        whole.into_iter().chain(stemmed(spelling.map_or(&self.text, |_| ""), language))
    }

    /// The one word of a number or date, by which a prefix finds it; `None` for other kinds.
    pub(crate) fn spelling(&self) -> Option<&str> {
        let is_typed = matches!(self.kind(), Kind::Number | Kind::Date);
        self.text.split(' ').next().filter(|_| is_typed)
    }
}

impl Builder<'_> {
    fn on_event(&mut self, event: Event<'_>) {
        match event {
            Event::Object | Event::Array if self.open.len() >= FIELD_DEPTH_MAX => {
                self.too_deep += 1;
                self.record.exceeds_limits = true;
            }
            Event::Object => {
                self.add_part("", |_| vec![Kind::Object as u8]);
                self.open.push(self.path.len());
            }
            Event::Array => self.open.push(self.path.len()),
            Event::End if self.too_deep > 0 => self.too_deep -= 1,
            Event::End => self.path.truncate(self.open.pop().unwrap_or(0)),
            Event::Name(_) if self.too_deep > 0 => {}
            Event::Name(name) => {
                self.path.truncate(self.open.last().copied().unwrap_or(0));
                self.path.extend((!self.path.is_empty()).then_some('.'));
                // Enough of it to exceed the limit.
                self.path.push_str(truncated(&name, FIELD_PATH_BYTES_MAX + 4));
            }
            Event::String(text) => self.add_string(&text),
            Event::Number(text) => {
                self.add_words(text);
                self.add_part(text, scalar::of_number);
            }
            Event::Boolean(text) => self.add_part(text, scalar::of_string),
        }
    }

    fn add_string(&mut self, text: &str) {
        self.add_words(text);
        self.add_part(text, scalar::of_string);
        if let Some(at) = chosen(self.choice.embedded(), &self.path)
            && !text.is_empty()
            && self.embedded[at].len() < EMBEDDED_BYTES_MAX
        {
            self.embedded[at].extend([truncated(text, EMBEDDED_BYTES_MAX), "\n"]);
        }
    }

    fn add_words(&mut self, text: &str) {
        let all = &mut self.record.text;
        if !text.is_empty() && chosen(&self.choice.searched, &self.path).is_some() {
            all.extend((!all.is_empty()).then_some('\n'));
            self.record.pieces.push(all.len()..all.len() + text.len());
            all.push_str(text);
        }
    }

    fn add_part(&mut self, text: &str, encode: fn(&str) -> Vec<u8>) {
        if self.path.is_empty() || self.too_deep > 0 {
            return;
        }
        let is_new = !self.names.contains(&self.path);
        if self.path.len() > FIELD_PATH_BYTES_MAX
            || self.record.parts.len() >= FIELD_VALUES_MAX
            || is_new && self.names.len() >= FIELD_NAMES_MAX
        {
            self.record.exceeds_limits = true;
            return;
        }
        self.names.extend(is_new.then(|| self.path.clone()));
        let (path, value) = (self.path.clone(), encode(text));
        self.record.parts.push(Part { path, value, text: text.to_owned() });
    }
}

/// The position of the first name that is the path or an object around it; 0 without names.
fn chosen(names: &[String], path: &str) -> Option<usize> {
    let includes = |name: &String| {
        path.strip_prefix(name.as_str()).is_some_and(|it| it.is_empty() || it.starts_with('.'))
    };
    if names.is_empty() { Some(0) } else { names.iter().position(includes) }
}
