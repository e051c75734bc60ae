//! The trees against a plain vector, with tiny pages.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::api::collection::Trees;
use crate::causality::{Actor, Dot};

const PAGE_BYTES: usize = 96;

/// The pages of a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pages(pub(crate) BTreeMap<PageId, Bytes>, u64);

impl Pages {
    pub(crate) fn source(&self) -> impl FnMut(PageId) -> Result<Option<StoredPage>, Miss> {
        |id| Ok(self.0.get(&id).map(|page| StoredPage::decode(id, page.clone())))
    }

    /// Stores a collection in pages, and returns its head.
    pub(crate) fn store(&mut self, paged: Paged) -> Bytes {
        self.1 += 1;
        let sealed = paged.seal(Generation::of_key(Dot { actor: Actor(1), seq: self.1 }));
        for (id, page) in sealed.pages {
            match page {
                Some(page) => {
                    assert_eq!(StoredPage::decode(id, page.bytes().clone()), page);
                    self.0.insert(id, page.bytes().clone());
                }
                None => assert!(self.0.remove(&id).is_some() || id.number == 0),
            }
        }
        for id in sealed.detached.into_iter().flat_map(|id| self.below(id)).collect::<Vec<_>>() {
            self.0.remove(&id);
        }
        sealed.head
    }

    /// A page and all pages below it.
    fn below(&self, id: PageId) -> BTreeSet<PageId> {
        let children = children(id, self.0[&id].clone());
        children.into_iter().flat_map(|(child, _)| self.below(child)).chain([id]).collect()
    }
}

fn cell((key, value): &Pair) -> Cell<'_> {
    (key, value)
}

/// Mostly short bytes, and sometimes more than a page with a long common prefix.
fn word(random: &mut Xoshiro256PlusPlus) -> Bytes {
    let prefix = "p".repeat(if random.random_ratio(1, 20) { 3 * PAGE_BYTES } else { 0 });
    format!("{prefix}{}", random.random_range(0..600)).into()
}

/// Makes one change to a tree and to its model. Tree 0 is a list, and tree 1 has keys.
fn change(paged: &mut Paged, pages: &Pages, model: &mut [Vec<Pair>; 2], seed: u64) {
    let (random, source) = (&mut Xoshiro256PlusPlus::seed_from_u64(seed), &mut pages.source());
    let tree = Tree(random.random_range(0..2));
    let (model, key, value) = (&mut model[tree.0], word(random), word(random));
    let rank = [0, model.len(), random.random_range(0..=model.len())][random.random_range(0..3)];
    let found = model.binary_search_by(|(other, _)| other.cmp(&key));
    match (tree.0, random.random_range(0..100)) {
        (_, 0..=5) => {
            let count = if random.random_ratio(1, 15) { random.random_range(0..300) } else { 1 };
            paged.remove_range(source, tree, rank..rank + count).unwrap();
            model.drain(rank..model.len().min(rank + count));
        }
        (0, 6..=15) if rank < model.len() => {
            let pair = (Bytes::new(), value);
            let old = paged.put(source, tree, (Place::Rank(rank), cell(&pair))).unwrap();
            assert_eq!(old, Some(std::mem::replace(&mut model[rank], pair).1));
        }
        (0, _) => {
            model.insert(rank, (Bytes::new(), value));
            paged.insert_at(source, tree, (rank, cell(&model[rank]))).unwrap();
        }
        (_, 6..=25) => {
            assert_eq!(
                paged.remove(source, tree, &key),
                Ok(found.ok().map(|it| model.remove(it).1))
            );
        }
        (_, _) => {
            let (rank, pair) = (found.unwrap_or_else(|rank| rank), (key.clone(), value));
            assert_eq!(paged.rank(source, tree, &key), Ok(rank));
            let old = paged.put(source, tree, (Place::Key(&key), cell(&pair)));
            assert_eq!(old, Ok(found.ok().map(|it| model.remove(it).1)));
            model.insert(rank, pair);
        }
    }
    assert_eq!(paged.len(tree), model.len());
    let end = model.len().min(rank + 9);
    assert_eq!(paged.range(source, tree, rank..rank + 9).unwrap(), model[rank.min(end)..end]);
}

#[test]
fn the_trees_agree_with_a_vector_and_leak_no_page() {
    let mut deepest = 0;
    for seed in 0..12 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (mut pages, mut payload, mut model) =
            (Pages::default(), Bytes::new(), [vec![], vec![]]);
        for _ in 0..100 {
            let mut paged = Paged::open(Kind::Stream, payload, PAGE_BYTES);
            for _ in 0..random.random_range(1..20) {
                change(&mut paged, &pages, &mut model, random.random());
            }
            deepest = paged.pages.roots.iter().map(|root| root.page.level).fold(deepest, u8::max);
            payload = if paged.needs_pages(u64::MAX) {
                pages.store(paged)
            } else {
                paged.inline(&mut pages.source()).unwrap()
            };
        }
        let mut paged = Paged::open(Kind::Stream, payload, PAGE_BYTES);
        let inline = Trees::decode(&paged.inline(&mut pages.source()).unwrap());
        assert!((0..2).all(|it| inline.range(Tree(it), 0..usize::MAX).eq(&model[it])));
        assert!((2..=4).contains(&(inline.encode().len() - paged.bytes())), "besides two counts");
        assert!(pages.below(paged.head.generation.anchor()).iter().eq(pages.0.keys()));
        for tree in [Tree(0), Tree(1)] {
            paged.remove_range(&mut pages.source(), tree, 0..usize::MAX).unwrap();
        }
        pages.store(paged);
        assert_eq!(pages.0, BTreeMap::new());
    }
    assert!((4..12).contains(&deepest), "{deepest}");
}

/// A list of so many elements of 100 bytes, in pages of the usual size.
fn list(length: usize) -> (Pages, Paged) {
    let page_bytes = crate::limits::COLLECTION_PAGE_BYTES;
    let (mut pages, mut paged) = (Pages::default(), Paged::open(Kind::List, "".into(), page_bytes));
    let pair = (Bytes::new(), vec![b'e'; 100].into());
    for rank in 0..length {
        paged.insert_at(&mut pages.source(), Tree(0), (rank, cell(&pair))).unwrap();
    }
    let head = pages.store(paged);
    (pages, Paged::open(Kind::List, head, page_bytes))
}

#[test]
fn a_push_and_a_trim_touch_few_pages_of_a_long_list() {
    let (pages, mut paged) = list(20_000);
    assert!(pages.0.len() < 20_000 / 19, "pushes leave the pages full");
    let mut reads = 0;
    let source = &mut |id| {
        reads += 1;
        pages.source()(id)
    };
    paged.insert_at(source, Tree(0), (20_000, (b"", b"last"))).unwrap();
    paged.remove_range(source, Tree(0), 5..19_000).unwrap();
    assert!(paged.written_bytes() < 20_000 && !paged.detached.is_empty());
    assert!(reads <= 7, "{reads}");
}

#[test]
fn a_lost_stale_or_cut_page_is_damage_and_never_a_shorter_collection() {
    let (old, mut paged) = list(3_000);
    let mut pages = old.clone();
    for rank in 0..3_000 {
        let pair = (Bytes::new(), vec![b'n'; 100].into());
        paged.put(&mut old.source(), Tree(0), (Place::Rank(rank), cell(&pair))).unwrap();
    }
    let paged = Paged::open(Kind::List, pages.store(paged), PAGE_BYTES);
    let ids = pages.0.keys().sample(&mut Xoshiro256PlusPlus::seed_from_u64(1), 10);
    for &id in ids.into_iter().chain([&paged.head.generation.anchor()]) {
        let cut = pages.0[&id].slice(..pages.0[&id].len().saturating_sub(102));
        for wrong in [None, Some(old.0[&id].clone()), Some(cut)] {
            let wrong = wrong.map(|page| StoredPage::decode(id, page));
            let source = &mut |it| if it == id { Ok(wrong.clone()) } else { pages.source()(it) };
            assert_eq!(paged.clone().range(source, Tree(0), 0..usize::MAX), Err(Miss::Damaged));
        }
    }
}

#[test]
fn a_walk_over_cold_pages_starts_again_only_a_few_times() {
    const LENGTH: usize = 50_000;
    let (mut pages, mut list) = (Pages::default(), Paged::open(Kind::List, Bytes::new(), 1_024));
    for rank in 0..LENGTH {
        let pair = (Bytes::new(), format!("{rank:040}").into());
        list.insert_at(&mut pages.source(), Tree(0), (rank, cell(&pair))).unwrap();
    }
    let head = pages.store(list);
    assert!(pages.0.len() > 1_000);
    for is_forward in [true, false] {
        let mut warm = BTreeSet::new();
        let ends = |_| {
            let (mut list, known) = (Paged::open(Kind::List, head.clone(), 1_024), warm.clone());
            let source = &mut |id| {
                warm.insert(id);
                if known.contains(&id) { pages.source()(id) } else { Err(Miss::Cold) }
            };
            let mut ranks = (0..LENGTH).map(|it| if is_forward { it } else { LENGTH - 1 - it });
            ranks.all(|rank| list.get(source, Tree(0), Place::Rank(rank)).is_ok())
        };
        assert!((0..30).any(ends), "forward: {is_forward}");
    }
}

#[test]
fn removing_by_key_does_the_same_as_removing_by_rank() {
    let (mut pages, mut hash) = (Pages::default(), Paged::open(Kind::Hash, "".into(), PAGE_BYTES));
    let mut keys: Vec<_> = (0..200_u64).map(u64::to_be_bytes).collect();
    for key in &keys {
        hash.put(&mut pages.source(), Tree(0), (Place::Key(key), (key, b"value"))).unwrap();
    }
    let mut by_key = Paged::open(Kind::Hash, pages.store(hash), PAGE_BYTES);
    let mut by_rank = by_key.clone();
    for last in (0..keys.len()).rev() {
        let rank = [0, last, last / 3][last % 3];
        by_key.remove(&mut pages.source(), Tree(0), &keys.remove(rank)).unwrap();
        by_rank.remove_range(&mut pages.source(), Tree(0), rank..rank + 1).unwrap();
        assert_eq!(by_key, by_rank);
    }
}

#[test]
fn a_head_reads_back_as_it_was_written() {
    for front in [0, 1, -1, 300, i64::MIN, i64::MAX] {
        let head = Head {
            generation: Generation::of_key(Dot { actor: Actor(u64::MAX), seq: 77 }),
            version: u32::MAX,
            bytes: 1 << 30,
            lengths: [1, 127, 128, 0, 20_000, 6],
            changes: Changes { added: 7, removed: 800, front, in_middle: 9 },
            ..Head::default()
        };
        let stored = head.encode();
        assert_eq!(Head::decode(Kind::List, &stored), Some(head));
        assert_eq!(Head::decode(Kind::List, &stored[..stored.len() - 1]), None);
    }
}

/// The fuzzer found such a collection in a backup, whose restore then never ended.
#[test]
fn reading_a_collection_whose_keys_are_out_of_order_comes_to_an_end() {
    let value = vec![b'v'; crate::limits::COLLECTION_PART_BYTES];
    for keys in ["aab", "acbd", "abac", "bcad", "cbad"] {
        let mut pages = Pages::default();
        let mut paged = Paged::open(Kind::Hash, "".into(), PAGE_BYTES);
        for (rank, key) in keys.bytes().enumerate() {
            paged.insert_at(&mut pages.source(), Tree(0), (rank, (&[key], &value))).unwrap();
        }
        let head = pages.store(paged);
        let page = |number| pages.0.iter().find(|it| it.0.number == number).map(|it| it.1.clone());
        let next = |cursor: &Bytes| part_of_copy((Kind::Hash, &head), cursor, &mut &page)?.1;
        let parts = std::iter::successors(Some(Bytes::new()), next).take(10).count();
        assert!(parts <= keys.len(), "{keys}");
    }
}

/// The fuzzer found such a collection in a backup.
#[test]
fn a_tree_that_names_one_page_with_two_sizes_is_damaged() {
    let (mut pages, mut list) = (Pages::default(), Paged::open(Kind::List, "".into(), PAGE_BYTES));
    for rank in 0..12 {
        list.insert_at(&mut pages.source(), Tree(0), (rank, (b"", &[b'v'; 16]))).unwrap();
    }
    let mut list = Paged::open(Kind::List, pages.store(list), PAGE_BYTES);
    list.load_root(&mut pages.source(), Tree(0)).unwrap();
    let root = list.pages.root(Tree(0));
    let first = root.child(0);
    root.insert_child(1, b"", Child { pairs: first.pairs + 1, ..first });
    list.head.lengths[0] = root.pairs();
    let source = &mut pages.source();
    assert_eq!(list.range(source, Tree(0), 0..usize::MAX), Err(Miss::Damaged));
    assert_eq!(list.get(source, Tree(0), Place::Rank(first.pairs)), Err(Miss::Damaged));
}
