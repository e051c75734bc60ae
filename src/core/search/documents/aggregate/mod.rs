//! The steps of `FT.AGGREGATE`, which transform the rows of a search one after the other.

mod expression;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::api::collection::Kind;
use crate::api::search::documents::{Documents, Row};
use crate::api::search::schema::AttributeKind;
use crate::ordering::OrderBy;
pub(crate) use expression::Expression;

/// The names under which a row has its key and its score.
const KEY: &str = "__key";
const SCORE: &str = "__score";

/// What is done with the matches of a query.
#[derive(Debug, Default)]
pub(crate) struct Aggregation {
    /// The names of the fields that `LOAD` has asked for.
    pub(crate) loaded: Vec<String>,
    /// Whether it has asked for all.
    pub(crate) loads_all: bool,
    pub(crate) adds_scores: bool,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug)]
pub(crate) enum Step {
    Apply(Expression, String),
    Filter(Expression),
    /// Fields, each with whether it is descending.
    Sort(Vec<(String, bool)>),
    /// The rows to pass over, and the most to keep.
    Limit(usize, usize),
    /// The fields that the rows of a group share, and its reducers with their fields and names.
    Group(Vec<String>, Vec<(Reducer, Option<String>, String)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reducer {
    Count,
    CountDistinct,
    Sum,
    Min,
    Max,
    Average,
}

/// The value of a field in a row.
#[derive(Clone, Debug)]
pub(crate) enum Cell {
    Null,
    Number(f64),
    Text(Bytes),
}

/// A row: its fields, with their names.
pub(crate) type Cells = Vec<(Bytes, Cell)>;

impl Aggregation {
    /// The fields of the documents that its steps read.
    pub(crate) fn inputs(&self) -> BTreeSet<&str> {
        let (mut inputs, mut made) = (BTreeSet::new(), BTreeSet::new());
        for step in &self.steps {
            inputs.extend(step.reads().into_iter().filter(|name| !made.contains(name)));
            match step {
                Step::Apply(_, name) => _ = made.insert(&**name),
                Step::Group(..) => break,
                Step::Filter(_) | Step::Sort(_) | Step::Limit(..) => {}
            }
        }
        inputs
    }

    /// The final rows, and their number before any `LIMIT`.
    pub(crate) fn run(&self, found: &Documents) -> Result<(usize, Vec<Cells>), String> {
        self.check_names(found)?;
        let has_key = self.loaded.iter().any(|it| it == KEY) || self.inputs().contains(KEY);
        let cells = |Row { key, score, fields }: &Row| {
            let own = fields.iter().map(|(name, it)| (name.clone(), self.cell_of(found, name, it)));
            let score = f64::from(i32::try_from(*score).unwrap_or(i32::MAX)) / 1e6;
            let score = self.adds_scores.then(|| (SCORE.into(), Cell::Number(score)));
            let key = has_key.then(|| (KEY.into(), Cell::Text(key.clone())));
            key.into_iter().chain(score).chain(own).collect()
        };
        let mut rows: Vec<Cells> = found.rows.iter().map(cells).collect();
        let mut total = rows.len();
        for step in &self.steps {
            rows = step.run(rows)?;
            if matches!(step, Step::Filter(_) | Step::Group(..)) {
                total = rows.len();
            }
        }
        Ok((total, rows))
    }

    /// A field as the steps get it. Redis reads a sortable text of a hash in lower case, unless it
    /// was loaded.
    fn cell_of(&self, found: &Documents, name: &[u8], value: &Bytes) -> Cell {
        let (name, text) = (str::from_utf8(name).unwrap_or_default(), Cell::Text(value.clone()));
        let attribute = found.schema.attribute(name);
        if found.distance.as_deref() == Some(name)
            || attribute.is_some_and(|it| it.kind == AttributeKind::Numeric)
        {
            return text.number().map_or(text, Cell::Number);
        }
        let has = |flag| attribute.is_some_and(|it| it.has(flag));
        let is_raw = found.schema.kind == Kind::Json
            || self.loads_all
            || self.loaded.iter().any(|loaded| loaded == name);
        if is_raw || !has("SORTABLE") || has("UNF") || has("CASESENSITIVE") {
            return text;
        }
        Cell::Text(String::from_utf8_lossy(value).to_lowercase().into())
    }

    /// Fails if a step reads a field that no row can have.
    fn check_names(&self, found: &Documents) -> Result<(), String> {
        let attributes = found.schema.attributes.iter().map(|it| &it.name);
        let given = attributes.chain(&self.loaded).chain(&found.distance).map(String::as_str);
        let mut known: BTreeSet<&str> = given.chain(self.adds_scores.then_some(SCORE)).collect();
        known.insert(KEY);
        known.extend(self.inputs().into_iter().filter(|_| self.loads_all));
        for step in &self.steps {
            if let Some(name) = step.reads().into_iter().find(|name| !known.contains(name)) {
                return Err(format!("Property `{name}` not loaded nor in schema"));
            }
            match step {
                Step::Apply(_, name) => _ = known.insert(name),
                Step::Group(fields, reducers) => {
                    let names = fields.iter().chain(reducers.iter().map(|(.., name)| name));
                    known = names.map(String::as_str).collect();
                }
                Step::Filter(_) | Step::Sort(_) | Step::Limit(..) => {}
            }
        }
        Ok(())
    }
}

impl Step {
    fn reads(&self) -> Vec<&str> {
        match self {
            Self::Apply(expression, _) | Self::Filter(expression) => expression.fields(),
            Self::Sort(fields) => fields.iter().map(|(name, _)| &**name).collect(),
            Self::Limit(..) => Vec::new(),
            Self::Group(fields, reducers) => {
                let reduced = reducers.iter().flat_map(|(_, field, _)| field);
                fields.iter().chain(reduced).map(String::as_str).collect()
            }
        }
    }

    fn run(&self, mut rows: Vec<Cells>) -> Result<Vec<Cells>, String> {
        match self {
            Self::Apply(expression, name) => {
                let name = Bytes::from(name.clone());
                for row in &mut rows {
                    let result = expression.evaluate(row)?;
                    row.retain(|(other, _)| *other != name);
                    row.push((name.clone(), result));
                }
            }
            Self::Filter(expression) => {
                for row in std::mem::take(&mut rows) {
                    rows.extend(expression.evaluate(&row)?.is_true().then_some(row));
                }
            }
            Self::Sort(fields) => rows.order_by(|left, right| {
                let order = |(name, is_descending): &(String, bool)| {
                    cell(left, name).order(cell(right, name), *is_descending)
                };
                fields.iter().map(order).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
            }),
            Self::Limit(offset, count) => {
                rows = rows.into_iter().skip(*offset).take(*count).collect();
            }
            Self::Group(fields, reducers) => {
                let mut groups: BTreeMap<Vec<Option<Bytes>>, Vec<&Cells>> = BTreeMap::new();
                for row in &rows {
                    let shared = fields.iter().map(|name| cell(row, name).identity()).collect();
                    groups.entry(shared).or_default().push(row);
                }
                let summary = |group: Vec<&Cells>| {
                    let shared = fields.iter().map(|name| (name, cell(group[0], name).clone()));
                    let reduced = reducers.iter().map(|(reducer, field, name)| {
                        (name, reducer.run(&group, field.as_deref().unwrap_or_default()))
                    });
                    shared.chain(reduced).map(|(name, cell)| (name.clone().into(), cell)).collect()
                };
                return Ok(groups.into_values().map(summary).collect());
            }
        }
        Ok(rows)
    }
}

impl Reducer {
    pub(crate) const NAMES: [(&str, Self); 6] = [
        ("count", Self::Count),
        ("count_distinct", Self::CountDistinct),
        ("sum", Self::Sum),
        ("min", Self::Min),
        ("max", Self::Max),
        ("avg", Self::Average),
    ];

    fn run(self, group: &[&Cells], field: &str) -> Cell {
        let cells = || group.iter().map(|row| cell(row, field));
        let numbers = || cells().filter_map(Cell::number);
        let count = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
        Cell::Number(match self {
            Self::Count => count(group.len()),
            Self::CountDistinct => {
                count(cells().filter_map(Cell::identity).collect::<BTreeSet<_>>().len())
            }
            Self::Sum => numbers().sum(),
            Self::Min => numbers().fold(f64::INFINITY, f64::min),
            Self::Max => numbers().fold(f64::NEG_INFINITY, f64::max),
            Self::Average => numbers().sum::<f64>() / count(numbers().count()),
        })
    }
}

impl Cell {
    /// As Redis writes it: a whole number exactly, and another with twelve digits.
    pub(crate) fn shown(&self) -> Option<Bytes> {
        match self {
            Self::Number(number) if number.is_nan() => Some("nan".into()),
            Self::Number(number) if number.fract() != 0.0 => {
                Some(format!("{number:.11e}").parse().unwrap_or(*number).to_string().into())
            }
            Self::Null | Self::Number(_) | Self::Text(_) => self.identity(),
        }
    }

    /// Its exact text.
    fn identity(&self) -> Option<Bytes> {
        match self {
            Self::Null => None,
            Self::Number(number) => Some((number + 0.0).to_string().into()),
            Self::Text(text) => Some(text.clone()),
        }
    }

    fn number(&self) -> Option<f64> {
        match self {
            Self::Null => None,
            Self::Number(number) => Some(*number),
            Self::Text(text) => str::from_utf8(text).ok()?.parse().ok(),
        }
    }

    fn is_true(&self) -> bool {
        match self {
            Self::Null => false,
            Self::Number(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
        }
    }

    /// Numbers come before texts. A missing value comes last in both directions.
    fn order(&self, other: &Self, is_descending: bool) -> Ordering {
        let order = match (self, other) {
            (Self::Null, Self::Null) => return Ordering::Equal,
            (Self::Null, _) => return Ordering::Greater,
            (_, Self::Null) => return Ordering::Less,
            (Self::Number(left), Self::Number(right)) => left.total_cmp(right),
            (Self::Text(left), Self::Text(right)) => left.cmp(right),
            (Self::Number(_), Self::Text(_)) => Ordering::Less,
            (Self::Text(_), Self::Number(_)) => Ordering::Greater,
        };
        if is_descending { order.reverse() } else { order }
    }
}

fn cell<'a>(row: &'a Cells, name: &str) -> &'a Cell {
    row.iter().find(|(own, _)| own == name.as_bytes()).map_or(&Cell::Null, |(_, cell)| cell)
}
