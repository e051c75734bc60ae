//! Finds the nearest neighbours among the vectors of a document index.
//!
//! The vectors are stored with their documents. In memory, a segment has only a sketch of each: one
//! byte for each number, and the length of what that rounding has lost. A sketch bounds a distance
//! from both sides, so only the vectors that may be near enough are read. The result is exact,
//! unless a graph (`graph.rs`) has chosen the sketches to look at.

use std::collections::BTreeMap;

use peerage_core::api::search::vectors::{Metric, VectorField, closeness, product};
use peerage_core::hash::BucketId;
use peerage_core::search::documents::{Nearest, Reach};
use tantivy::schema::{Field, IndexRecordOption, Value};
use tantivy::store::StoreReader;
use tantivy::{DocId, DocSet, SegmentReader, TERMINATED, TantivyDocument, Term};

use super::collector::Collector;
use super::columns::FieldId;
use super::engine::Fields;
use super::graph::{self, GraphSlot, Order, Point};
use super::snapshot::Limit;
use super::vectors::dot;

/// The term in the field `kinds` that marks the documents with vectors.
pub(super) const HAS_VECTORS: &[u8] = b"vectors";
/// A stored vector begins with the position here of the metric of its graph.
const GRAPH_METRICS: [Option<Metric>; 4] =
    [None, Some(Metric::L2), Some(Metric::Ip), Some(Metric::Cosine)];
/// The share of a product that is allowed for the rounding of its own arithmetic.
const SLACK: f64 = 1e-6;

/// Documents, each with a lower and an upper bound on its distance.
pub(super) type Bounds = Vec<(DocId, [f32; 2])>;

/// A vector with its field, and the metric of that field's graph.
type Stored = (FieldId, Option<Metric>, Vec<f32>);

/// The sketches of one segment, by field.
pub(super) struct Sketches {
    stored: Field,
    fields: BTreeMap<FieldId, FieldSketches>,
}

#[derive(Default)]
struct FieldSketches {
    all: Vec<Sketch>,
    /// `None` = the field is to have no graph.
    metric: Option<Metric>,
    graph: GraphSlot,
}

struct Sketch {
    point: Point,
    /// The square of the vector's length.
    square: f64,
    /// The length of the difference between the vector and its sketch.
    error: f64,
}

/// The id of a field of vectors. It covers their shape, because a segment may still hold those of
/// a dropped index whose bucket a new one has taken.
pub(super) fn field_id(bucket: BucketId, name: &str, field: VectorField) -> FieldId {
    let shape = (field.dimensions, field.metric as u8, field.effort.is_some());
    FieldId::new(bucket, &format!("{name} {shape:?}"))
}

/// A vector as its document stores it.
pub(super) fn encode(id: FieldId, field: VectorField, vector: &[f32]) -> Vec<u8> {
    let metric = field.effort.map(|_| field.metric);
    let tag = (0..).zip(GRAPH_METRICS).filter(|it| it.1 == metric).map(|(tag, _)| tag);
    id.value(&tag.chain(vector.iter().flat_map(|number| number.to_le_bytes())).collect::<Vec<u8>>())
}

impl Sketches {
    pub(super) fn new(reader: &SegmentReader, fields: &Fields) -> tantivy::Result<Self> {
        let mut sketches = Self { stored: fields.vectors, fields: BTreeMap::new() };
        let marker = Term::from_field_bytes(fields.kinds, HAS_VECTORS);
        let index = reader.inverted_index(fields.kinds)?;
        let Some(mut marked) = index.read_postings(&marker, IndexRecordOption::Basic)? else {
            return Ok(sketches);
        };
        let store = reader.get_store_reader(1)?;
        while marked.doc() != TERMINATED {
            for (id, metric, vector) in sketches.read(&store, marked.doc())? {
                let field = sketches.fields.entry(id).or_default();
                field.all.push(Sketch::of(marked.doc(), &vector));
                field.metric = metric;
            }
            marked.advance();
        }
        sketches.fields.values_mut().for_each(|field| field.all.shrink_to_fit());
        Ok(sketches)
    }

    /// It includes the graphs that are yet to be built.
    pub(super) fn memory_bytes(&self) -> usize {
        let bytes = |FieldSketches { all, metric, .. }: &FieldSketches| {
            let each = size_of::<Sketch>() + 2 * size_of::<usize>() + all[0].point.numbers.len();
            all.len() * each + metric.map_or(0, |_| graph::memory_bytes(all.len()))
        };
        self.fields.values().map(bytes).sum()
    }

    /// The graphs that this segment is to have.
    pub(super) fn orders(&self, segment: &str) -> impl Iterator<Item = Order> {
        self.fields.iter().filter_map(move |(id, FieldSketches { all, metric, graph })| {
            let metric = metric.filter(|_| graph::is_worthwhile(all.len()))?;
            let points = all.iter().map(|sketch| sketch.point.clone()).collect();
            Some(Order { slot: graph.clone(), name: (segment.to_owned(), id.0), metric, points })
        })
    }

    /// The allowed documents that may be among the first `depth` matches.
    pub(super) fn bounds(
        &self,
        (id, nearest): (FieldId, &Nearest),
        (allowed, depth): (&[bool], usize),
        limit: Limit,
    ) -> tantivy::Result<Bounds> {
        let Some(field) = self.fields.get(&id) else { return Ok(Vec::new()) };
        let (wanted, mut bounds) = (Sketch::of(0, &nearest.vector), Vec::new());
        let bound = |own: &Sketch| (own.point.doc, own.bounds(&wanted, nearest.of.metric));
        if let (Reach::Count(_), Some(effort)) = (nearest.reach, nearest.of.effort)
            && let Some((found, _)) = field.graph.search(&wanted.point, effort.max(depth), allowed)
        {
            return Ok(found.into_iter().map(|(at, _)| bound(&field.all[at])).collect());
        }
        for (step, own) in (0..).zip(&field.all) {
            limit.check_at(step)?;
            bounds.extend(allowed[own.point.doc as usize].then(|| bound(own)));
        }
        Ok(bounds)
    }

    /// Offers the documents whose distance may be at most `radius`, and counts the others if any
    /// distance matches.
    pub(super) fn offer(
        &self,
        reader: &SegmentReader,
        (id, nearest): (FieldId, &Nearest),
        (bounds, radius): (&Bounds, f32),
        found: &mut Collector<'_>,
        limit: Limit,
    ) -> tantivy::Result<()> {
        let mut store = None;
        for &(doc, [lowest, _]) in bounds {
            if lowest > radius {
                found.total += u64::from(matches!(nearest.reach, Reach::Count(_)));
                continue;
            }
            limit.check()?;
            let store = match &store {
                Some(store) => store,
                None => store.insert(reader.get_store_reader(1)?),
            };
            for (.., vector) in self.read(store, doc)?.into_iter().filter(|it| it.0 == id) {
                let distance = nearest.of.metric.distance(&vector, &nearest.vector);
                if distance <= nearest.radius() {
                    found.offer(doc, closeness(distance));
                }
            }
        }
        Ok(())
    }

    fn read(&self, store: &StoreReader, doc: DocId) -> tantivy::Result<Vec<Stored>> {
        let document: TantivyDocument = store.get(doc)?;
        let decode = |bytes: &[u8]| {
            let (id, [tag, numbers @ ..]) = FieldId::split(bytes)? else { return None };
            let vector = numbers.as_chunks().0.iter().map(|&it| f32::from_le_bytes(it)).collect();
            Some((id, *GRAPH_METRICS.get(usize::from(*tag))?, vector))
        };
        Ok(document.get_all(self.stored).filter_map(|value| decode(value.as_bytes()?)).collect())
    }
}

/// A distance within which the first `depth` matches lie.
pub(super) fn radius(nearest: &Nearest, bounds: &[Bounds], depth: usize) -> f32 {
    let mut highest: Vec<f32> = bounds.iter().flatten().map(|(_, [_, high])| *high).collect();
    if matches!(nearest.reach, Reach::Count(_)) && (1..=highest.len()).contains(&depth) {
        *highest.select_nth_unstable_by(depth - 1, f32::total_cmp).1
    } else {
        nearest.radius()
    }
}

impl Sketch {
    #[expect(clippy::cast_possible_truncation, reason = "it is scaled to the range of a byte")]
    fn of(doc: DocId, vector: &[f32]) -> Self {
        let largest = vector.iter().fold(0.0, |most: f32, it| most.max(it.abs()));
        let (step, mut lost) = ((largest / f32::from(i8::MAX)).max(f32::MIN_POSITIVE), 0.0);
        let round = |&number: &f32| {
            let rounded = (number / step).round() as i8;
            lost += (f64::from(number) - f64::from(rounded) * f64::from(step)).powi(2);
            rounded
        };
        let point = Point::new(doc, step, vector.iter().map(round).collect());
        Self { point, square: product(vector, vector), error: lost.sqrt() }
    }

    /// The margin of the product follows from the Cauchy-Schwarz inequality.
    fn bounds(&self, other: &Self, metric: Metric) -> [f32; 2] {
        let steps = f64::from(self.point.step) * f64::from(other.point.step);
        let estimate = f64::from(dot(&self.point.numbers, &other.point.numbers)) * steps;
        let (own, theirs) = (self.square.sqrt(), other.square.sqrt());
        let margin = self.error * theirs + other.error * (own + self.error) + SLACK * own * theirs;
        let distance = |product| metric.of_product(product, [self.square, other.square]);
        [estimate + margin, estimate - margin].map(distance)
    }
}
