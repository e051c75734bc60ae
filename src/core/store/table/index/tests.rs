//! Tests of the index against a sorted map, and of its memory use.

use std::collections::BTreeMap;

use super::*;

fn entry(token: u64, mark: u64) -> Entry {
    Entry::new(Token(token), mark << 2, Location::pending(token ^ mark), true)
}

/// Deterministic, well-spread numbers.
fn spread(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

fn check(index: &Index) {
    let mut total = 0;
    let buckets = || index.regions.iter().flat_map(|region| &region.buckets);
    let mut bounds = buckets().skip(1).map(|bucket| bucket.lowest).chain([u64::MAX]);
    for Bucket { lowest, highest, entries } in buckets() {
        let next = bounds.next().expect("a bound per bucket");
        assert!(*highest < next || next == u64::MAX);
        assert!(entries.is_sorted_by_key(|entry| entry.token));
        assert!(entries.iter().all(|entry| (lowest..=highest).contains(&&entry.token.0)));
        total += entries.len();
    }
    assert_eq!(total, index.len());
}

#[test]
fn an_index_behaves_like_a_sorted_map() {
    // All tokens in one region, a few in most, and all regions but a few empty.
    for apart in [1, u64::MAX / 700, 1 << 45] {
        behaves_like_a_sorted_map(apart);
    }
}

fn behaves_like_a_sorted_map(apart: u64) {
    let mut index = Index::default();
    let mut model = BTreeMap::new();
    let (mut hints, mut last) = (BTreeMap::new(), PositionHint::default());
    for step in 0..20_000_u64 {
        let token = spread(step) % 700 * apart;
        let mark = spread(step) / 700 % 3;
        let key = (token, mark << 2);
        let place = Location::pending(step);
        if spread(step ^ 0xff).is_multiple_of(3) {
            let expected = model.remove(&key);
            let old = expected.unwrap_or(Location::pending(u64::MAX));
            assert_eq!(index.remove(Token(token), old, last).map(|entry| entry.place), expected);
        } else {
            // The position hint is sometimes right and sometimes points to another entry.
            let position_hint = hints.insert(key, last).unwrap_or(last);
            let put = Entry::new(Token(token), mark << 2, Location::pending(!step), true);
            let (old, hint) = index.put(put, position_hint, true);
            assert_eq!(old.map(|entry| entry.place), model.insert(key, place));
            assert!(index.change(put.token, put.place, hint, |entry| entry.place = place));
            assert!(!index.change(put.token, put.place, hint, |_| unreachable!()));
            hints.insert(key, hint);
            last = hint;
        }
        // The hinted entry may have moved, or may now share its token with another.
        let keys = model.range((token, 0)..=(token, u64::MAX)).count();
        assert_eq!(index.find(Token(token)).len(), keys);
        index.prefetch([token, spread(step)].map(Token).into_iter());
        assert_eq!(index.only(Token(token)).is_some(), keys == 1);
    }
    check(&index);
    let (from, to) = (100 * apart, 600 * apart);
    let mut found = Vec::new();
    index.page(Token(from), Token(to), usize::MAX / 2, &mut found);
    let within = model.range((from, 0)..=(to, u64::MAX));
    let mut expected: Vec<_> = within.map(|(key, place)| (key.0, place.0)).collect();
    let mut found: Vec<_> = found.iter().map(|entry| (entry.token.0, entry.place)).collect();
    expected.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, expected);
}

#[test]
fn a_search_finds_where_a_token_begins_however_tokens_are_spread() {
    let even = |index: u64| index * (u64::MAX / 64);
    let close = |index: u64| u64::MAX / 2 + index / 3;
    let skewed = |index: u64| 1_u64.rotate_left(u32::try_from(index).unwrap()) - 1;
    for tokens in [even as fn(u64) -> u64, close, skewed] {
        for count in [0, 1, 2, 3, 17, 64] {
            let entries: Vec<Entry> = (0..count).map(|index| entry(tokens(index), 1)).collect();
            let near = |entry: &Entry| [-1, 0, 1].map(|by| entry.token.0.wrapping_add_signed(by));
            let searched: Vec<u64> = entries.iter().flat_map(near).collect();
            let bucket = Bucket::of(0, entries);
            for token in searched.into_iter().chain([0, 1, u64::MAX / 3, u64::MAX]) {
                let expected = bucket.entries.partition_point(|entry| entry.token.0 < token);
                assert_eq!(bucket.run_of(Token(token)).start, expected, "{token} of {count}");
            }
        }
    }
}

#[test]
fn a_key_takes_about_37_bytes() {
    let mut index = Index::default();
    for number in 0..200_000 {
        index.put(entry(spread(number), number), PositionHint::default(), true);
    }
    check(&index);
    let per_key = index.memory_bytes() / index.len();
    assert!(per_key <= 37, "{per_key} bytes a key");
    let mut entries: Vec<Entry> = index
        .regions
        .iter()
        .flat_map(|region| &region.buckets)
        .flat_map(|bucket| &bucket.entries)
        .copied()
        .collect();
    entries.sort_unstable_by_key(|entry| entry.token);
    let mut built = Index::default();
    entries.chunks(30_000).for_each(|entries| built.extend_sorted(entries));
    assert!(entries.iter().all(|entry| built.find(entry.token) == [*entry]));
    check(&built);
    assert!(built.memory_bytes() / built.len() <= 37);
}

#[test]
fn an_entry_holds_the_dot_of_its_value_or_none() {
    let mut index = Index::default();
    let plain = entry(1, 1);
    assert_eq!(index.event(plain), None);
    for actor in [7, 8, 7].map(Actor) {
        for seq in [1, IS_COLLECTION - 1] {
            let dot = Dot { actor, seq };
            let named = index.with_event(plain, dot);
            assert_eq!(index.event(named), Some(dot));
            assert_eq!((named.fingerprint(), named.place), (plain.fingerprint(), plain.place));
        }
    }
    assert_eq!(index.actors.len(), 2);
    let late = Dot { actor: Actor(7), seq: IS_COLLECTION };
    assert_eq!(index.with_event(plain, late), plain);
    index.actors = (0..u64::from(u16::MAX)).map(Actor).collect();
    let one_too_many = Dot { actor: Actor(u64::MAX), seq: 1 };
    assert_eq!(index.with_event(plain, one_too_many), plain);
}

#[test]
fn keys_of_one_token_stay_together_even_when_there_are_many() {
    let mut index = Index::default();
    for mark in 0..200 {
        index.put(entry(7, mark), PositionHint::default(), true);
        index.put(entry(mark * 1_000, mark), PositionHint::default(), true);
    }
    check(&index);
    assert_eq!(index.find(Token(7)).len(), 200);
    let mut page = Vec::new();
    index.page(Token(1), Token::MAX, 5, &mut page);
    assert_eq!(page.len(), 200);
    page.clear();
    index.page(Token(8), Token(3_000), 2, &mut page);
    let tokens: Vec<u64> = page.iter().map(|entry| entry.token.0).collect();
    assert_eq!(tokens, [1_000, 2_000]);
}

#[test]
fn a_put_replaces_a_lost_entry_of_its_token() {
    let mut index = Index::default();
    index.put(Entry::lost(Token(5)), PositionHint::default(), true);
    assert!(index.find(Token(5))[0].is_corrupt());
    assert_eq!(index.put(entry(5, 2), PositionHint::default(), false).0, None, "it lies beside it");
    assert!(index.put(entry(5, 1), PositionHint::default(), true).0.is_some_and(Entry::is_lost));
    assert_eq!(index.len(), 2);
}
