//! The tantivy index against the scanned map of the simulator and against the BM25 formula, and the
//! file of vectors.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::api::search::fields::{FieldChoice, Sort};
use peerage_core::api::search::{Embedder, IndexKind, IndexSettings, Language, Syntax, TextQuery};
use peerage_core::hash::{BucketId, Key, PartitionId};
use peerage_core::search::naive::NaiveIndex;
use peerage_core::search::protocol::{Findings, Ranking, Scope, Statistics, Task};
use peerage_core::search::query::parse_with;
use peerage_core::search::selection::Selection;
use peerage_core::search::{Document, TextIndex};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::engine::Engine;
use super::vectors::{Vector, VectorId, Vectors};

const LEFT_MS: u64 = 600_000;
const WORDS: [&str; 8] = ["run", "runs", "Running", "rung", "cat", "cats", "\u{6771}", "\u{4eac}"];

fn settings() -> IndexSettings {
    let language = Language::all().find(|language| language.name() == "english").unwrap();
    IndexSettings { kind: IndexKind::Text, language, embedder: Embedder::Sentence }
}

fn scope(partitions: impl IntoIterator<Item = u16>, unix_ms: u64) -> Scope {
    let partitions = partitions.into_iter().map(PartitionId).collect();
    let (prefixes, selection) = (Vec::new(), Selection::default());
    Scope { bucket: BucketId(0), settings: settings(), partitions, unix_ms, prefixes, selection }
}

/// Counts and then ranks over these scopes, as a coordinator would.
fn search(index: &impl TextIndex, scopes: &[Scope], query: &TextQuery) -> Ranking {
    let gather = |task: &Task| {
        let mut sum = Findings::default();
        for scope in scopes {
            sum.add(index.snapshot(LEFT_MS).read(scope, task).unwrap());
        }
        sum
    };
    let text = Some((query.clone(), gather(&Task::Count(query.clone())).statistics));
    let mut ranking = gather(&Task::Rank { text, meaning: None, depth: 1_000 }).by_text;
    ranking.best.sort_by_key(|candidate| candidate.text_hash);
    ranking.truncate(1_000);
    ranking
}

fn random_document(random: &mut Xoshiro256PlusPlus) -> (PartitionId, Document) {
    let number: u16 = random.random_range(0..120);
    let key = Key::new(BucketId(u32::from(number.is_multiple_of(5))), number.to_string().into());
    let values = (0..random.random_range(0..3)).map(|sibling| {
        let words = (0..random.random_range(0..8)).map(|_| WORDS[random.random_range(0..8)]);
        let mut text = format!("{} s{sibling}", words.collect::<Vec<_>>().join(" ")).into_bytes();
        text.extend(random.random_bool(0.05).then_some(0xff));
        (text.into(), [0, 0, 10, 20][random.random_range(0..4)])
    });
    (PartitionId(number % 4), Document::new(key, values.collect()))
}

fn random_query(random: &mut Xoshiro256PlusPlus) -> TextQuery {
    let extras = ["OR", "OR", "NOT", "(", ")", "\"", "run*", "c*"];
    let parts = (0..random.random_range(1..7)).map(|_| {
        let choices = if random.random_bool(0.6) { WORDS } else { extras };
        choices[random.random_range(0..8)]
    });
    let text = parts.collect::<Vec<_>>().join(" ");
    TextQuery { syntax: if random.random() { Syntax::All } else { Syntax::Any }, text }
}

#[test]
fn tantivy_finds_what_a_scan_finds_and_scores_do_not_depend_on_the_cover() {
    let folder = tempfile::tempdir().unwrap();
    let (mut engine, _) = Engine::start(folder.path());
    let (mut naive, mut random) = (NaiveIndex::default(), Xoshiro256PlusPlus::seed_from_u64(1));
    let mut hits = 0;
    for round in 0..12 {
        for _ in 0..50 {
            let (partition, document) = random_document(&mut random);
            engine.replace(partition, (settings(), &FieldChoice::default()), &document).unwrap();
            naive.replace(partition, (settings(), &FieldChoice::default()), &document).unwrap();
        }
        let slot = (PartitionId(round % 8), BucketId(0));
        engine.clear(slot).and_then(|()| engine.commit()).unwrap();
        naive.clear(slot).and_then(|()| naive.commit()).unwrap();
        for slot in (0..4).map(|number| (PartitionId(number), BucketId(0))) {
            assert_eq!(engine.inventory(slot), naive.inventory(slot));
        }
        for _ in 0..30 {
            let (query, now) = (random_query(&mut random), [9, 10, 25][random.random_range(0..3)]);
            if parse_with(&query, settings().language, &BTreeMap::new()).is_err() {
                continue;
            }
            let found = search(&engine, &[scope(0..4, now)], &query);
            let scanned = search(&naive, &[scope(0..4, now)], &query);
            let documents = |ranking: &Ranking| -> BTreeSet<(Key, u64)> {
                ranking.best.iter().map(|it| (it.key.clone(), it.text_hash)).collect()
            };
            assert_eq!(
                (documents(&found), found.total),
                (documents(&scanned), scanned.total),
                "{query:?}"
            );
            let cover = [scope([0, 2], now), scope([1], now), scope([3], now)];
            assert_eq!(search(&engine, &cover, &query), found, "{query:?}");
            hits += found.total;
            let limited = [Scope { prefixes: vec!["1".into(), "42".into()], ..scope(0..4, now) }];
            let mut own = documents(&found);
            own.retain(|(key, _)| key.bytes.starts_with(b"1") || key.bytes == "42");
            assert_eq!(documents(&search(&engine, &limited, &query)), own, "{query:?}");
            assert_eq!(documents(&search(&naive, &limited, &query)), own, "{query:?}");
        }
        for (prefix, after, limit) in [("", "", 99), ("ru", "run", 2), ("", "cats", 3)] {
            let task = Task::Terms { prefix: prefix.into(), after: after.into(), limit };
            assert_eq!(
                engine.snapshot(LEFT_MS).read(&scope(1..3, 10), &task),
                naive.snapshot(LEFT_MS).read(&scope(1..3, 10), &task)
            );
        }
    }
    assert!(hits > 1_000, "{hits}");
}

fn random_record(random: &mut Xoshiro256PlusPlus) -> (PartitionId, Document) {
    let scalars =
        ["-3", "0", "2.5", "\"7\"", "10", "\"2024-03-01\"", "\"cat runs\"", "\"Cats\"", "{}"];
    let (partition, mut document) = random_document(random);
    document.values.truncate(1);
    for (value, _) in &mut document.values {
        let mut list = || {
            let items = (0..random.random_range(0..3)).map(|_| scalars[random.random_range(0..9)]);
            items.collect::<Vec<_>>().join(",")
        };
        *value = format!(r#"{{"a":[{}],"b":{{"c":[{}]}}}}"#, list(), list()).into();
    }
    (partition, document)
}

#[test]
fn tantivy_filters_sorts_pages_and_counts_as_a_scan_does() {
    let folder = tempfile::tempdir().unwrap();
    let (mut engine, _) = Engine::start(folder.path());
    let (mut naive, mut random) = (NaiveIndex::default(), Xoshiro256PlusPlus::seed_from_u64(2));
    let queries = "*,a:>0,a:!=7,b.c:-3..7,a:cat,-b.c:*,a:=Cats OR run,b.c:2024,cat -a:10,a:ru*,\
                   b.c:\"cat runs\",\"runs cats\",a:1*,b:* (a:<3 OR b.c:>=D)";
    let queries: Vec<&str> = queries.split(',').collect();
    let (choice, mut pages) = (FieldChoice::default(), 0);
    for _ in 0..10 {
        for _ in 0..40 {
            let (partition, document) = random_record(&mut random);
            engine.replace(partition, (settings(), &choice), &document).unwrap();
            naive.replace(partition, (settings(), &choice), &document).unwrap();
        }
        engine.commit().and_then(|()| naive.commit()).unwrap();
        let both = |scope: &Scope, task: &Task| {
            let [found, scanned] = [
                engine.snapshot(LEFT_MS).read(scope, task),
                naive.snapshot(LEFT_MS).read(scope, task),
            ]
            .map(|it| {
                let mut findings = it.unwrap();
                findings.details.sorted.iter_mut().for_each(|(_, it)| it.score = 0);
                findings
            });
            assert_eq!(found, scanned, "{task:?} {scope:?}");
            found.details
        };
        let names = Task::Fields(["a", "b", "b.c", "d"].map(String::from).into());
        both(&Scope { prefixes: vec!["11".into()], ..scope(0..3, 15) }, &names);
        let schema = both(&scope(0..3, 15), &names).schema;
        for text in &queries {
            let sort = ["a", "-a", "-b.c", "_key", "-_key", "d"][random.random_range(0..6)];
            let filter = random.random_bool(0.3).then(|| queries[random.random_range(0..14)]);
            let mut scope = scope(0..3, 15);
            scope.selection = Selection {
                schema: schema.clone(),
                filters: filter.into_iter().map(String::from).collect(),
                sort: Sort::parse(sort).ok(),
                counted: vec!["a".into(), "b.c".into()],
                ..Selection::default()
            };
            let query = TextQuery { syntax: Syntax::All, text: (*text).to_owned() };
            let text = Some((query, Statistics::default()));
            let task = Task::Rank { text, meaning: None, depth: 9 };
            while let Some((place, last)) = both(&scope, &task).sorted.pop() {
                scope.selection.after = Some((place, last.key.token));
                pages += 1;
            }
        }
    }
    assert!(pages > 150, "{pages}");
}

#[test]
fn a_score_is_bm25_over_the_live_documents() {
    let folder = tempfile::tempdir().unwrap();
    let (mut engine, _) = Engine::start(folder.path());
    for (key, text) in
        [("a", "cat cat cat"), ("a", "cats cat dog"), ("b", "dog"), ("c", "bird dog")]
    {
        let document = Document::new(Key::plain(key), vec![(text.into(), 0)]);
        engine.replace(PartitionId(0), (settings(), &FieldChoice::default()), &document).unwrap();
    }
    engine.commit().unwrap();
    // One of three documents has the word, twice in three words; the mean length is two.
    let idf = (1.0_f32 + 2.5 / 1.5).ln();
    let expected = super::to_score(idf * 2.0 * 2.2 / (2.0 + 1.2 * (0.25 + 0.75 * 1.5)));
    for text in ["cat", "ca*"] {
        let query = TextQuery { syntax: Syntax::All, text: text.into() };
        let score = search(&engine, &[scope([0], 0)], &query).best[0].score;
        assert!((score - expected).abs() < 100, "{text}: {score} is not {expected}");
    }
}

#[test]
fn a_crash_keeps_the_last_commit_and_a_query_stops_at_its_deadline() {
    let folder = tempfile::tempdir().unwrap();
    let (mut engine, _) = Engine::start(folder.path());
    for key in ["committed", "lost"] {
        engine.commit().unwrap();
        let document = Document::new(Key::plain(key), vec![("cat".into(), 0)]);
        engine.replace(PartitionId(3), (settings(), &FieldChoice::default()), &document).unwrap();
    }
    drop(engine);
    let (engine, checkpoint) = Engine::start(folder.path());
    assert_eq!(checkpoint.0, [((PartitionId(3), BucketId(0)), None)]);
    let query = TextQuery { syntax: Syntax::All, text: "ca*".into() };
    assert_eq!(search(&engine, &[scope([3], 0)], &query).total, 1);
    assert!(engine.snapshot(0).read(&scope([3], 0), &Task::Count(query)).is_err());
}

#[test]
fn vectors_survive_a_restart_but_not_corruption_or_another_model() {
    let folder = tempfile::tempdir().unwrap();
    let ids = [1, 2, 3].map(|hash| VectorId::new(Embedder::Word, hash));
    let kept = |model| ids.map(|id| Vectors::open(folder.path(), model, 2).contains(id));
    let mut vectors = Vectors::open(folder.path(), 7, 2);
    vectors.extend(ids.map(|id| (id, Vector::quantized(&[600_000, -800_000]))).into());
    let cosine = vectors.cosine(ids[0], &Vector::quantized(&[1_000_000, 0])).unwrap();
    assert!((cosine - 600_000).abs() < 5_000, "{cosine}");
    assert_eq!(kept(7), [true; 3]);
    let path = folder.path().join("vectors");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[8 + 8] ^= 1;
    bytes.pop();
    std::fs::write(&path, bytes).unwrap();
    assert_eq!(kept(7), [false, true, false]);
    assert_eq!(kept(8), [false; 3]);
}

#[test]
fn a_sweep_drops_only_unused_vectors() {
    let folder = tempfile::tempdir().unwrap();
    let ids = [1, 2, 3].map(|hash| VectorId::new(Embedder::Sentence, hash));
    let mut vectors = Vectors::open(folder.path(), 7, 1);
    vectors.extend(ids.map(|id| (id, Vector::quantized(&[1]))).into());
    vectors.sweep([ids[1], ids[1]].into_iter());
    assert_eq!(ids.map(|id| Vectors::open(folder.path(), 7, 1).contains(id)), [false, true, false]);
}

/// Stored indexes hold words that tantivy has folded, so queries must be folded in the same way.
#[test]
fn every_letter_and_number_is_folded_as_tantivy_folds_it() {
    use tantivy::tokenizer::{
        AsciiFoldingFilter, RawTokenizer, TokenFilter, TokenStream, Tokenizer,
    };
    use unicode_normalization::UnicodeNormalization;

    let mut tokenizer = AsciiFoldingFilter.transform(RawTokenizer::default());
    let mut by_tantivy =
        |word: &str| tokenizer.token_stream(word).next().unwrap().text.to_ascii_lowercase();
    let mut changed = 0;
    for character in (char::MIN..=char::MAX).filter(|it| it.is_alphanumeric()) {
        let text = character.to_string();
        let Some(word) = peerage_core::search::analyzer::words(&text).next() else { continue };
        assert_eq!(word.text, by_tantivy(&word.text), "{character} is not folded completely");
        let is_normalised = text.nfkd().flat_map(char::to_lowercase).eq([character]);
        // The final sigma has a rule of its own.
        if is_normalised && character != '\u{3c2}' {
            assert_eq!(word.text, by_tantivy(&text), "{character}");
            changed += usize::from(word.text != text);
        }
    }
    assert!(changed > 250, "only {changed} characters were folded");
}
