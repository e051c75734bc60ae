//! Checks the candidates of `FT.SEARCH` against their current values, and picks what is returned.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::source::{hash_field, record};
use super::{Parsed, Reach, parse};
use crate::api::collection::{Kind, members};
use crate::api::search::Score;
use crate::api::search::documents::{DocumentSearch, Projection, Row};
use crate::api::search::schema::IndexSchema;
use crate::api::search::vectors::closeness;
use crate::redis::eval::Meter;
use crate::redis::json::{Path, Shape};
use crate::search::analyzer::bytes_hash;
use crate::search::protocol::Current;
use crate::search::query::Analyzed;
use crate::search::selection::Place;

/// From this dialect on, a path returns an array of all that it selects.
const DIALECT_WITH_ARRAYS: u8 = 3;

/// Asks for the rows of some candidates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Show {
    pub(crate) search: DocumentSearch,
    pub(crate) schema: IndexSchema,
    pub(crate) candidates: Vec<Current>,
}

/// A candidate that still matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shown {
    /// Without its key and score.
    pub(crate) row: Row,
    /// In a search for neighbours: how close it is, and its place in the order that was asked for.
    pub(crate) neighbour: Option<(Score, Place)>,
    /// If it has changed since it was ranked by a field or a distance: its new place in that
    /// ranking, and its new hash.
    pub(crate) moved: Option<(Place, u64)>,
}

/// Where a returned field comes from.
enum Column<'a> {
    Distance,
    HashField(&'a str),
    Path(Path<'a>),
}

impl Show {
    pub(in crate::search) fn run(&self) -> Vec<Option<Shown>> {
        let Ok(parsed) = parse(&self.search.query, &self.schema, &self.search.options) else {
            return Vec::new();
        };
        let columns = self.columns(&parsed);
        let show = |it: &Current| self.show(&parsed, &columns, it.values.first()?, it.text_hash);
        self.candidates.iter().map(show).collect()
    }

    /// The fields to return with their names, apart from those of a whole hash.
    fn columns<'a>(&'a self, parsed: &'a Parsed) -> Vec<(&'a str, Column<'a>)> {
        let (alias, is_json) = (alias_of(parsed), self.schema.kind == Kind::Json);
        let Projection { has_distance, fields, is_whole } = &self.search.projection;
        let distance = alias.filter(|_| *has_distance).map(|name| (name, name));
        let named = fields.iter().map(|(field, name)| (&**field, &**name));
        let whole = (*is_whole && is_json).then_some(("$", "$"));
        let mut names = BTreeSet::new();
        let wanted = distance.into_iter().chain(named).chain(whole).filter(|it| names.insert(it.1));
        let column = |field: &'a str| {
            let identifier = self.schema.attribute(field).map_or(field, |it| &it.identifier);
            if Some(field) == alias {
                Some(Column::Distance)
            } else if is_json {
                Path::parse(identifier.as_bytes(), &Meter::default()).ok().map(Column::Path)
            } else {
                Some(Column::HashField(identifier))
            }
        };
        wanted.filter_map(|(field, name)| Some((name, column(field)?))).collect()
    }

    /// `indexed` is the hash of the value that the index has.
    fn show(
        &self,
        parsed: &Parsed,
        columns: &[(&str, Column<'_>)],
        payload: &Bytes,
        indexed: u64,
    ) -> Option<Shown> {
        let (hash, mut distance, mut shown) = (bytes_hash(payload), 0.0, Shown::default());
        if hash != indexed || parsed.nearest.is_some() {
            let record = record(payload, &self.schema)?;
            let analyzed = || Analyzed::of(&record, self.schema.language);
            if hash != indexed && !parsed.query.matches(&analyzed()) {
                return None;
            }
            let sort = self.search.sort.as_ref();
            let field = sort.and_then(|it| it.field.as_deref());
            let field = field.filter(|&field| Some(field) != alias_of(parsed));
            let mut place =
                sort.zip(field).map(|(it, by)| Place::of(it, record.sort_value(by, it)));
            if let Some(nearest) = &parsed.nearest {
                distance = nearest.distance(&record)?;
                let closeness = closeness(distance);
                let asked =
                    if sort.is_some_and(|it| it.is_descending) { -closeness } else { closeness };
                shown.neighbour =
                    Some((closeness, place.clone().unwrap_or(Place::Score(Reverse(asked)))));
                if place.is_none() || matches!(nearest.reach, Reach::Count(_)) {
                    place = Some(Place::Score(Reverse(closeness)));
                }
            }
            shown.moved = place.filter(|_| hash != indexed).map(|place| (place, hash));
        }
        let value = |column: &Column<'_>| match column {
            Column::Distance => Some(distance.to_string().into()),
            Column::HashField(field) => hash_field(payload, field).map(Bytes::copy_from_slice),
            Column::Path(path) => self.selected(path, payload),
        };
        let field = |(name, column): &(&str, _)| Some(((*name).to_owned().into(), value(column)?));
        let mut fields: Vec<(Bytes, Bytes)> = columns.iter().filter_map(field).collect();
        if self.search.projection.is_whole && self.schema.kind == Kind::Hash {
            let is_new = |name: &[u8]| columns.iter().all(|it| it.0.as_bytes() != name);
            let all = members(Kind::Hash, payload).filter(|(name, _)| is_new(name));
            fields.extend(all.map(|it| (payload.slice_ref(it.0), payload.slice_ref(it.1))));
        }
        Some(Shown { row: Row { fields, ..Row::default() }, ..shown })
    }

    /// What a path selects, as Redis writes it in a row.
    fn selected(&self, path: &Path<'_>, document: &[u8]) -> Option<Bytes> {
        let nodes = path.select(document, &Meter::default()).ok()?;
        let first = nodes.first()?;
        if self.search.options.dialect >= DIALECT_WITH_ARRAYS {
            let texts: Vec<&[u8]> = nodes.iter().map(|node| node.text).collect();
            return Some([&b"["[..], &texts.join(&b','), b"]"].concat().into());
        }
        match first.shape() {
            Shape::Null => None,
            Shape::Boolean => Some(u8::from(first.is_true()).to_string().into()),
            Shape::String => Some(first.string().into_owned().into()),
            Shape::Number | Shape::Array | Shape::Object => Some(first.text.to_vec().into()),
        }
    }
}

fn alias_of(parsed: &Parsed) -> Option<&str> {
    parsed.nearest.as_ref()?.alias.as_deref()
}
