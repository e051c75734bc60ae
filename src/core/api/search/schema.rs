//! The schema of a document index, and the arguments of `FT.CREATE` that define it.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::vectors::{Element, Metric, VectorField};
use super::{IndexKind, IndexSettings, Language};
use crate::api::Fault;
use crate::api::collection::Kind;
use crate::hash::{BucketId, Fingerprint};
use crate::limits::VECTOR_DIMENSIONS_MAX;

/// The options that only trade features for memory in Redis, and change nothing here.
const SAVINGS: [&str; 5] = ["MAXTEXTFIELDS", "NOFIELDS", "NOFREQS", "NOHL", "NOOFFSETS"];
/// The options of a field that have no value.
const FLAGS: [&str; 8] = [
    "CASESENSITIVE",
    "INDEXEMPTY",
    "INDEXMISSING",
    "NOINDEX",
    "NOSTEM",
    "SORTABLE",
    "UNF",
    "WITHSUFFIXTRIE",
];
/// The most times that the words of a text count, whatever its weight.
const WEIGHT_MAX: u8 = 16;

/// Which keys an index has, and which of their fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSchema {
    /// The bucket of the keys.
    pub(crate) source: BucketId,
    /// Their type: hash or JSON.
    pub(crate) kind: Kind,
    /// Empty = all keys.
    pub(crate) prefixes: Vec<String>,
    pub(crate) language: Language,
    /// `None` = the usual ones.
    pub(crate) stop_words: Option<Vec<String>>,
    pub(crate) attributes: Vec<Attribute>,
    /// Identifies all of the above.
    pub(super) digest: u64,
}

/// One field of an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attribute {
    /// The field of a hash, or a path in a JSON document.
    pub(crate) identifier: String,
    /// What queries call it.
    pub(crate) name: String,
    pub(crate) kind: AttributeKind,
    /// Its options as `FT.INFO` lists them: those with a value, and those without.
    pub(crate) properties: Vec<(String, String)>,
    pub(crate) flags: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AttributeKind {
    /// Each of its words counts so many times.
    Text(u8),
    /// With the character between two tags.
    Tag(Option<char>),
    Numeric,
    Vector(VectorField),
}

/// The arguments that are left.
struct Words<'a>(&'a [String]);

impl IndexSchema {
    /// Reads the arguments of `FT.CREATE` after the name.
    pub fn parse(source: BucketId, words: &[String]) -> Result<Self, Fault> {
        let mut digest = Fingerprint::default();
        digest.add(&source.0.to_le_bytes());
        for word in words {
            digest.add(&(word.len() as u64).to_le_bytes());
            digest.add(word.as_bytes());
        }
        let mut schema = Self {
            source,
            kind: Kind::Hash,
            prefixes: Vec::new(),
            language: Language::named("english").unwrap_or_default(),
            stop_words: None,
            attributes: Vec::new(),
            digest: digest.finish(),
        };
        let mut words = Words(words);
        while !words.take("SCHEMA") {
            schema.read_option(&mut words)?;
        }
        while !words.0.is_empty() || schema.attributes.is_empty() {
            let attribute = Attribute::read(&mut words, schema.kind)?;
            if schema.attribute(&attribute.name).is_some() {
                return Err(bad(format!("Duplicate field in schema - {}", attribute.name)));
            }
            schema.attributes.push(attribute);
        }
        Ok(schema)
    }

    pub(crate) fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|attribute| attribute.name == name)
    }

    pub(crate) fn settings(&self) -> IndexSettings {
        IndexSettings { kind: IndexKind::Text, language: self.language, ..IndexSettings::default() }
    }

    fn read_option(&mut self, words: &mut Words<'_>) -> Result<(), Fault> {
        match words.next("SCHEMA")?.to_ascii_uppercase().as_str() {
            "ON" => {
                self.kind = words.one_of("ON", &[("HASH", Kind::Hash), ("JSON", Kind::Json)])?;
            }
            "PREFIX" => self.prefixes = words.list("PREFIX")?.to_vec(),
            "STOPWORDS" => {
                let list = words.list("STOPWORDS")?;
                self.stop_words = Some(list.iter().map(|word| word.to_lowercase()).collect());
            }
            "LANGUAGE" => {
                let name = words.next("the language")?;
                let unknown = || unsupported(&format!("the language {name}"));
                self.language = Language::named(name).ok_or_else(unknown)?;
            }
            // It scales all scores alike.
            "SCORE" => _ = words.number::<f64>("SCORE")?,
            option if SAVINGS.contains(&option) => {}
            option => return Err(unsupported(&format!("the option {option}"))),
        }
        Ok(())
    }
}

impl Attribute {
    fn read(words: &mut Words<'_>, on: Kind) -> Result<Self, Fault> {
        let identifier = words.next("a field")?.clone();
        let name = if words.take("AS") { words.next("a name")? } else { &identifier }.clone();
        let mut properties = Vec::new();
        let kind = match words.next(&format!("the type of {name}"))?.to_ascii_uppercase().as_str() {
            "TEXT" => AttributeKind::Text(1),
            "TAG" => AttributeKind::Tag((on == Kind::Hash).then_some(',')),
            "NUMERIC" => AttributeKind::Numeric,
            "VECTOR" => AttributeKind::Vector(read_vector(words, &mut properties)?),
            other => return Err(unsupported(&format!("the type {other} of the field {name}"))),
        };
        let mut attribute = Self { identifier, name, kind, properties, flags: Vec::new() };
        attribute.read_options(words)?;
        Ok(attribute)
    }

    fn read_options(&mut self, words: &mut Words<'_>) -> Result<(), Fault> {
        let mut weight = 1.0_f64;
        loop {
            match &mut self.kind {
                AttributeKind::Text(_) if words.take("WEIGHT") => {
                    weight = words.number("WEIGHT")?;
                }
                AttributeKind::Text(_) if words.take("PHONETIC") => {
                    return Err(unsupported("the option PHONETIC"));
                }
                AttributeKind::Tag(separator) if words.take("SEPARATOR") => {
                    *separator = Some(words.number("SEPARATOR, which is one character")?);
                }
                AttributeKind::Text(_)
                | AttributeKind::Tag(_)
                | AttributeKind::Numeric
                | AttributeKind::Vector(_) => {
                    let Some(flag) = FLAGS.into_iter().find(|flag| words.take(flag)) else { break };
                    self.flags.push(flag.to_owned());
                }
            }
        }
        if let AttributeKind::Text(times) = &mut self.kind {
            *times = (1..WEIGHT_MAX).find(|&it| weight < f64::from(it) + 0.5).unwrap_or(WEIGHT_MAX);
            self.properties.push(("WEIGHT".to_owned(), weight.to_string()));
        } else if let AttributeKind::Tag(separator) = self.kind {
            self.properties.push(("SEPARATOR".to_owned(), separator.into_iter().collect()));
        }
        Ok(())
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }
}

impl AttributeKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Text(_) => "TEXT",
            Self::Tag(_) => "TAG",
            Self::Numeric => "NUMERIC",
            Self::Vector(_) => "VECTOR",
        }
    }
}

/// Reads what follows `VECTOR`. Of its tuning, only `EF_RUNTIME` has an effect.
fn read_vector(
    words: &mut Words<'_>,
    shown: &mut Vec<(String, String)>,
) -> Result<VectorField, Fault> {
    let algorithm = words.one_of("VECTOR", &[("FLAT", "FLAT"), ("HNSW", "HNSW")])?;
    shown.push(("algorithm".to_owned(), algorithm.to_owned()));
    let (mut options, mut element, mut dimensions, mut metric) =
        (Words(words.list(algorithm)?), None, None, None);
    let mut effort = 0;
    while !options.0.is_empty() {
        let option = options.next("an option")?.to_ascii_uppercase();
        let value = options.0.first().map(|it| it.to_ascii_uppercase()).unwrap_or_default();
        match option.as_str() {
            "TYPE" => element = Some(options.one_of(&option, &Element::NAMES)?),
            "DIM" => dimensions = Some(options.number(&option)?),
            "DISTANCE_METRIC" => metric = Some(options.one_of(&option, &Metric::NAMES)?),
            "EF_RUNTIME" => effort = options.number::<u16>(&option)?.into(),
            "M" | "EF_CONSTRUCTION" | "EPSILON" | "INITIAL_CAP" | "BLOCK_SIZE" => {
                options.number::<f64>(&option)?;
            }
            _ => return Err(unsupported(&format!("the vector option {option}"))),
        }
        let name = match option.as_str() {
            "TYPE" => "data_type".to_owned(),
            "M" => option,
            _ => option.to_ascii_lowercase(),
        };
        shown.push((name, value));
    }
    let dimensions = dimensions.filter(|it| (1..=VECTOR_DIMENSIONS_MAX).contains(it));
    let (Some(element), Some(dimensions), Some(metric)) = (element, dimensions, metric) else {
        return Err(bad(format!(
            "a vector field needs TYPE, DISTANCE_METRIC, and DIM from 1 to {VECTOR_DIMENSIONS_MAX}"
        )));
    };
    Ok(VectorField { dimensions, element, metric, effort: (algorithm == "HNSW").then_some(effort) })
}

impl<'a> Words<'a> {
    /// Passes the next word if it is this one, in any case.
    fn take(&mut self, word: &str) -> bool {
        let is_next = self.0.first().is_some_and(|next| next.eq_ignore_ascii_case(word));
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    fn next(&mut self, what: &str) -> Result<&'a String, Fault> {
        self.0.split_off_first().ok_or_else(|| bad(format!("the definition lacks {what}")))
    }

    fn number<T: FromStr>(&mut self, option: &str) -> Result<T, Fault> {
        let word = self.next(&format!("the value of {option}"))?;
        word.parse().ok().ok_or_else(|| bad(format!("{word} is no valid value of {option}")))
    }

    /// A count, and so many words.
    fn list(&mut self, option: &str) -> Result<&'a [String], Fault> {
        let count: usize = self.number(option)?;
        self.0.split_off(..count).ok_or_else(|| bad(format!("{option} lacks its {count} words")))
    }

    fn one_of<T: Copy>(&mut self, option: &str, values: &[(&str, T)]) -> Result<T, Fault> {
        let word = self.next(&format!("the value of {option}"))?;
        let found = values.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
        found.map(|&(_, value)| value).ok_or_else(|| {
            let names: Vec<&str> = values.iter().map(|&(name, _)| name).collect();
            let instead = format!("use one of {}", names.join(", "));
            Fault::NotSupported { what: format!("{option} {word}"), instead }
        })
    }
}

pub(crate) fn bad(text: String) -> Fault {
    Fault::BadRequest { text }
}

/// The refusal of a feature of Redis's search module.
pub(crate) fn unsupported(what: &str) -> Fault {
    let instead = "docs/commands.md lists the options of the FT commands".to_owned();
    Fault::NotSupported { what: what.to_owned(), instead }
}
