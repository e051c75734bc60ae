//! Approximate search among vectors: one HNSW graph for each large set of them in a segment.
//!
//! A segment never changes, so its graphs need no deletes. A thread of low priority builds them,
//! and until one is ready, its vectors are scanned. So are small sets, and those of which a filter
//! leaves few. A graph only proposes candidates: their scores come from the same code as in a scan.
//!
//! A graph is saved in `text/graphs/`, after a checksum of itself and its vectors. The file is used
//! at the next start if that still matches.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, OnceLock, Weak};

use hnsw_stable::{
    Dtype, Hnsw, HnswConfig, NodeId, Qi8, VectorFamily, VectorRef, VectorStore, VectorStoreMut,
    VectorView,
};
use peerage_core::api::search::vectors::Metric;
use peerage_core::hash::Fingerprint;
use tantivy::DocId;

use super::embedder::lower_priority;
use super::engine::text;
use super::guarded;
use super::vectors::dot;

/// The fewest vectors that get a graph.
const POINTS_MIN: usize = 2_048;
/// The neighbours of each vector, and the candidates among which they are chosen.
const NEIGHBOURS: usize = 16;
const BUILD_EFFORT: usize = 128;
/// The fewest candidates that a search keeps.
const SEARCH_EFFORT_MIN: usize = 100;
/// The memory of a graph for each vector, in bytes.
const POINT_BYTES: usize = 288;

/// A vector with one byte for each number. Its real numbers are these times `step`.
#[derive(Clone, Debug)]
pub(super) struct Point {
    pub(super) doc: DocId,
    pub(super) step: f32,
    pub(super) numbers: Arc<[i8]>,
    /// The product of `numbers` with themselves.
    square: f32,
}

/// The place of a graph in its segment. The builder gives up once the segment is gone.
#[derive(Clone, Default)]
pub(super) struct GraphSlot(Arc<OnceLock<Graph>>);

struct Graph {
    points: Points,
    links: Hnsw<u32, Distance>,
}

/// Their positions are their ids in the graph.
struct Points(Vec<Point>);

/// The library's own distances take twenty times as long as [`dot`].
#[derive(Clone, Copy)]
struct Distance(Metric);

/// A graph that is to be loaded or built.
pub(super) struct Order {
    pub(super) slot: GraphSlot,
    /// Names its file: the id of the segment, and that of the set within it.
    pub(super) name: (String, u64),
    pub(super) metric: Metric,
    pub(super) points: Vec<Point>,
}

/// The thread that builds graphs. It starts with the first, and ends after this is dropped.
#[derive(Default)]
pub(super) struct Builder(Option<Sender<Box<dyn FnOnce() + Send>>>);

/// Whether so many vectors get a graph.
pub(super) fn is_worthwhile(points: usize) -> bool {
    points >= POINTS_MIN
}

/// The memory to reserve for the graph of so many vectors.
pub(super) fn memory_bytes(points: usize) -> usize {
    if is_worthwhile(points) { points * POINT_BYTES } else { 0 }
}

impl GraphSlot {
    /// The positions of at least `count` allowed vectors that are probably the nearest, with their
    /// documents, and the number of all allowed ones. `None` = they must be scanned.
    pub(super) fn search(
        &self,
        query: &Point,
        count: usize,
        allowed: &[bool],
    ) -> Option<(Vec<(usize, DocId)>, usize)> {
        let Graph { points, links } = self.0.get()?;
        let is_allowed = |point: &Point| allowed[point.doc as usize];
        let (total, count) =
            (points.0.iter().filter(|it| is_allowed(it)).count(), count.max(SEARCH_EFFORT_MIN));
        // A search visits the more vectors, the fewer of them are allowed.
        if total * total <= count * NEIGHBOURS * points.0.len() {
            return None;
        }
        let filter = |&at: &u32| is_allowed(&points.0[at as usize]);
        let hits = links.search(points, query, count, Some(&filter)).ok()?;
        let found = hits.iter().map(|hit| (hit.key as usize, points.0[hit.key as usize].doc));
        // Many equal vectors can cut a part of the graph off.
        (hits.len() == count).then(|| (found.collect(), total))
    }
}

impl Builder {
    /// `live` has the ids of all segments. The graphs of other segments are deleted.
    pub(super) fn submit(
        &mut self,
        order: Order,
        folder: PathBuf,
        live: BTreeSet<String>,
    ) -> Result<(), String> {
        if self.0.is_none() {
            let (sender, jobs) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
            let run = move || {
                lower_priority();
                for job in jobs {
                    job();
                }
            };
            std::thread::Builder::new().name("graphs".to_owned()).spawn(run).map_err(text)?;
            self.0 = Some(sender);
        }
        let Order { slot, name: (segment, set), metric, points } = order;
        let (slot, path) = (Arc::downgrade(&slot.0), folder.join(format!("{segment}.{set:x}")));
        let job = move || {
            remove_others(&folder, &live);
            if let Err(error) = guarded(|| fill(&slot, &path, Distance(metric), Points(points))) {
                tracing::warn!("some vectors are scanned, because their graph failed: {error}");
            }
        };
        self.0.as_ref().expect("it was just started").send(Box::new(job)).map_err(text)
    }
}

/// Loads a graph, or builds and saves it.
fn fill(
    slot: &Weak<OnceLock<Graph>>,
    path: &Path,
    distance: Distance,
    points: Points,
) -> Result<(), String> {
    let saved = fs::read(path).unwrap_or_default();
    let links = match saved.split_first_chunk() {
        Some((sum, mut bytes)) if *sum == points.checksum(bytes) => {
            Hnsw::load_from(distance, &mut bytes).map_err(text)?
        }
        Some(_) | None => {
            let config = HnswConfig::new(points.dim(), points.0.len()).label_operation_locks(1);
            let links = Hnsw::new(distance, config.m(NEIGHBOURS).ef_construction(BUILD_EFFORT));
            for (at, point) in (0..).zip(&points.0) {
                if slot.strong_count() == 0 {
                    return Ok(());
                }
                links.insert(&points, at, point).map_err(text)?;
            }
            let mut bytes = Vec::new();
            links.save_to(&mut bytes).map_err(text)?;
            // Without its file, the graph is built again at the next start.
            let _ = path.parent().map(fs::create_dir);
            let _ = fs::write(path, [&points.checksum(&bytes)[..], &bytes].concat());
            links
        }
    };
    slot.upgrade().inspect(|slot| _ = slot.set(Graph { points, links }));
    Ok(())
}

fn remove_others(folder: &Path, live: &BTreeSet<String>) {
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.file_stem().and_then(|stem| stem.to_str()).is_some_and(|it| !live.contains(it)) {
            // The next graph tries again.
            let _ = fs::remove_file(path);
        }
    }
}

impl Point {
    pub(super) fn new(doc: DocId, step: f32, numbers: Arc<[i8]>) -> Self {
        Self { doc, step, square: dot(&numbers, &numbers), numbers }
    }
}

impl Points {
    fn checksum(&self, graph: &[u8]) -> [u8; 8] {
        let mut sum = Fingerprint::default();
        sum.add(graph);
        for Point { doc, numbers, .. } in &self.0 {
            sum.add(&doc.to_le_bytes());
            sum.add(&numbers.iter().map(|number| number.cast_unsigned()).collect::<Vec<u8>>());
        }
        sum.finish().to_le_bytes()
    }
}

impl VectorStore for Points {
    type Family = Distance;
    type Vector<'a> = &'a Point;

    fn dim(&self) -> usize {
        self.0.first().map_or(0, |point| point.numbers.len())
    }

    fn vector(&self, id: NodeId) -> Option<&Point> {
        self.0.get(id.as_usize())
    }
}

impl VectorStoreMut for Points {
    /// The points are inserted in their order, so each is already where the graph wants it.
    fn set(&self, _id: NodeId, _vector: &Point) -> hnsw_stable::Result<()> {
        Ok(())
    }
}

impl VectorRef for &Point {
    fn len(self) -> usize {
        self.numbers.len()
    }

    fn is_empty(self) -> bool {
        self.numbers.is_empty()
    }
}

impl VectorView<Distance> for &Point {
    fn view(&self) -> &Point {
        self
    }
}

impl VectorFamily for Distance {
    type Ref<'a> = &'a Point;
    const DTYPE: Dtype = Qi8::DTYPE;
}

impl hnsw_stable::Metric for Distance {
    type Family = Self;

    fn distance(&self, left: &Point, right: &Point) -> f32 {
        let scaled = |product: f32, one: &Point, other: &Point| {
            f64::from(product) * f64::from(one.step) * f64::from(other.step)
        };
        let product = scaled(dot(&left.numbers, &right.numbers), left, right);
        self.0.of_product(product, [left, right].map(|it| scaled(it.square, it, it)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_distance_of_points_is_that_of_their_vectors() {
        let left = Point::new(0, 0.5, [127, -3, 40].into());
        let right = Point::new(1, 2.0, [-9, 127, 11].into());
        for metric in [Metric::L2, Metric::Ip, Metric::Cosine] {
            let wanted = metric.distance(&[63.5, -1.5, 20.0], &[-18.0, 254.0, 22.0]);
            let found = hnsw_stable::Metric::distance(&Distance(metric), &left, &right);
            assert_eq!(found.to_bits(), wanted.to_bits());
        }
    }
}
