//! Words, queries and snippets, and the order in which the indexer applies changes and pages.

use proptest::prelude::*;

use super::analyzer::words;
use super::fields::{Record, Schema};
use super::protocol::{Asker, IndexAnswer, IndexRead, IndexRequest, Refusal, Scope, Task};
use super::query::{Analyzed, Query, parse_with};
use super::selection::Selection;
use super::snippet::snippet;
use super::*;
use crate::api::search::fields::FieldChoice;
use crate::api::search::{IndexSettings, Language, Syntax, TextQuery};
use crate::causality::{Dots, NodeId};
use crate::hash::{BucketId, Key, PartitionId};
use crate::search::naive::NaiveIndex;
use crate::time::Mono;

fn language(name: &str) -> Language {
    Language::all().find(|language| language.name() == name).unwrap()
}

fn query(syntax: Syntax, text: &str) -> TextQuery {
    TextQuery { syntax, text: text.to_owned() }
}

pub(super) fn record(value: &str) -> Record {
    Record::new(value.as_bytes(), &FieldChoice::default()).unwrap()
}

pub(super) fn schema_of(values: &[&str]) -> Schema {
    let mut schema = Schema::new();
    for part in values.iter().flat_map(|value| record(value).parts) {
        schema.entry(part.path.clone()).or_default().insert(part.kind());
    }
    schema
}

fn parse(query: &TextQuery, language: Language) -> Result<(Query, Vec<String>), String> {
    parse_with(query, language, &Schema::new())
}

fn finds(name: &str, query: &TextQuery, text: &str) -> bool {
    let (query, _) = parse(query, language(name)).unwrap();
    query.matches(&Analyzed::of(&record(text), language(name)))
}

#[test]
fn case_and_accents_are_folded_however_they_are_encoded() {
    let folded = |text| words(text).map(|word| word.text).collect::<Vec<_>>().join(" ");
    assert_eq!(folded("Caf\u{e9}, CAFE\u{301}s & x_1"), "cafe cafes x 1");
    assert_eq!(folded("Stra\u{df}e \u{141}\u{f3}d\u{17a} \u{130}zmir"), "strasse lodz izmir");
    assert_eq!(folded("\u{fb01}n \u{ff21}\u{ff11}"), "fin a1");
    assert_eq!(folded("\u{3bf}\u{3b4}\u{3cc}\u{3c2}"), folded("\u{39f}\u{394}\u{39f}\u{3a3}"));
    // The vowel signs and the virama of Devanagari stay inside their word.
    let hindi = "\u{939}\u{93f}\u{928}\u{94d}\u{926}\u{940}";
    assert_eq!(folded(hindi), hindi);
    assert_eq!(folded("\u{ff76}\u{ff9e}"), folded("\u{30ac}"));
}

#[test]
fn words_are_stemmed_by_the_language_and_phrases_are_not() {
    let all = |text| query(Syntax::All, text);
    assert!(finds("english", &all("running"), "He runs"));
    assert!(!finds("none", &all("running"), "He runs"));
    assert!(!finds("english", &all("\"running\""), "He runs"));
    assert!(finds("german", &all("Haus"), "Die H\u{e4}user"));
    assert!(finds("french", &all("cheval"), "les chevaux"));
    let informations = "informa\u{e7}\u{f5}es";
    assert!(finds("portuguese", &all("informa\u{e7}\u{e3}o"), informations));
    assert!(finds("portuguese", &all("informacoes"), informations));
    assert!(finds("portuguese", &all(informations), "INFORMACOES"));
    let (book, books) =
        ("\u{43a}\u{43d}\u{438}\u{433}\u{430}", "\u{41a}\u{43d}\u{438}\u{433}\u{438}");
    assert!(finds("russian", &all(book), books));
}

#[test]
fn any_part_of_a_chinese_or_japanese_text_is_found() {
    let text: Vec<char> =
        "\u{79c1}\u{306f}\u{6771}\u{4eac}\u{306b}\u{4f4f}\u{3080}".chars().collect();
    let whole: String = text.iter().collect();
    for part in (1..=text.len()).flat_map(|length| text.windows(length)) {
        assert!(finds("english", &query(Syntax::All, &String::from_iter(part)), &whole));
    }
    assert!(!finds("none", &query(Syntax::All, "\u{4eac}\u{6771}"), &whole));
}

#[test]
fn operators_bind_as_in_boolean_algebra() {
    let texts = ["a", "b", "c", "a b", "b a", "a c", "b c", "a b c", "abc"];
    for (syntax, text, expected) in [
        (Syntax::All, "a b", "a b,b a,a b c"),
        (Syntax::All, "a AND b OR c", "c,a b,b a,a c,b c,a b c"),
        (Syntax::All, "a (b OR c)", "a b,b a,a c,a b c"),
        (Syntax::All, "a NOT b", "a,a c"),
        (Syntax::All, "-b a -\"a c\"", "a"),
        (Syntax::All, "a NOT (b OR c)", "a"),
        (Syntax::All, "\"a b\"", "a b,a b c"),
        (Syntax::All, "a-b", "a b,a b c"),
        (Syntax::All, "ab*", "abc"),
        (Syntax::All, "a or b", ""),
        (Syntax::Any, "a b -c", "a,b,a b,b a"),
        (Syntax::Any, "abc b AND c", "b c,a b c,abc"),
        (Syntax::Phrase, "B, (c", "b c,a b c"),
        (Syntax::Prefix, "AB", "abc"),
    ] {
        let query = query(syntax, text);
        let found: Vec<&str> =
            texts.into_iter().filter(|text| finds("none", &query, text)).collect();
        assert_eq!(found.join(","), expected, "{text}");
    }
}

#[test]
fn a_malformed_query_gives_a_warning_or_an_error() {
    let outcome = |text: &str| match parse(&query(Syntax::All, text), Language::default()) {
        Ok((_, warnings)) => format!("warning: {}", warnings.join(";")),
        Err(error) => format!("error: {error}"),
    };
    for (text, expected) in [
        ("(a", "warning: a bracket is not closed"),
        ("a)", "warning: a closing bracket"),
        ("\"a b", "warning: a quotation mark"),
        ("OR a AND", "warning: an AND, OR or NOT lacks a word"),
        ("", "error: the query has no words"),
        ("() * !", "error: the query has no words"),
        ("NOT a", "error: NOT needs"),
        ("a OR -b", "error: NOT needs"),
        (&format!("{}a{}", "(".repeat(1_000), ")".repeat(1_000)), "error: the query nests"),
        (&"a ".repeat(3_000), "error: the query has 6000 bytes"),
    ] {
        assert!(outcome(text).starts_with(expected), "{text}: {}", outcome(text));
    }
}

#[test]
fn a_snippet_shows_the_densest_matches() {
    let text = format!(
        "fox {}Caf\u{e9}: the Foxes saw a dog. {}",
        "filler ".repeat(60),
        "end ".repeat(90)
    );
    let (query, _) = parse(&query(Syntax::All, "fox dog"), language("english")).unwrap();
    let snippet = snippet(&record(&text), Some(&query), language("english"));
    let marked =
        |&(start, end): &(usize, usize)| snippet.text.chars().take(end).skip(start).collect();
    assert_eq!(snippet.highlights.iter().map(marked).collect::<Vec<String>>(), ["Foxes", "dog"]);
    assert!(snippet.text.starts_with("filler") && snippet.text.ends_with("end"), "{snippet:?}");
}

proptest! {
    #[test]
    fn no_query_and_no_text_causes_a_panic(
        query_text in "([ab\u{e9}\u{6771}\u{301}()\"* -]|OR |NOT |AND |\\PC){0,30}",
        text in "([ab\u{e9}\u{6771}\u{301} ]|a{150}|\\PC){0,200}",
    ) {
        let parsed = parse(&query(Syntax::Any, &query_text), language("english")).ok();
        let record = record(&text);
        let snippet = snippet(&record, parsed.as_ref().map(|it| &it.0), language("english"));
        prop_assert!(record.text.contains(&snippet.text));
        let length = snippet.text.chars().count();
        prop_assert!(snippet.highlights.iter().all(|&(start, end)| start < end && end <= length));
    }
}

/// An indexer with one slot, fed by hand.
struct Rig {
    inbox: Inbox,
    indexer: Indexer<NaiveIndex>,
}

const SLOT: Slot = (PartitionId(0), BucketId(0));

impl Rig {
    /// A slot whose walk has asked for its first page.
    fn walking(queue_bytes: usize) -> (Self, protocol::PageRequest) {
        let indexer = Indexer::new(NaiveIndex::default(), Checkpoint::default());
        let mut rig = Self { inbox: Inbox::new(queue_bytes), indexer };
        let indexing = Indexing::default();
        rig.feed(Feed::Open { slot: SLOT, indexing, is_empty: false, recovered: None });
        let request = rig.page_request();
        (rig, request)
    }

    fn feed(&mut self, feed: Feed) {
        self.inbox.push(Job::Feed(feed));
    }

    fn change(&mut self, key: &'static str, value: &'static str) {
        self.inbox.push(Job::Change(SLOT.0, Dots::new(), vec![document(key, value)]));
    }

    fn step(&mut self) -> Option<Outgoing> {
        let mut out = Vec::new();
        self.indexer.step(Mono(0), self.inbox.take(), &mut out);
        out.pop()
    }

    fn page_request(&mut self) -> protocol::PageRequest {
        let Some(Outgoing::Page(request)) = self.step() else { panic!("it walks") };
        request
    }

    /// A write to the paged collection `k`.
    fn change_head(&mut self) {
        self.inbox.push(Job::Change(SLOT.0, Dots::new(), vec![head()]));
    }

    fn text(&mut self, text: Option<&'static str>) {
        self.feed(Feed::Text(SLOT.0, Key::plain("k"), text.map(|text| document("k", text))));
    }

    fn ask_for_terms(&mut self) {
        let settings = IndexSettings::default();
        let scope = Scope {
            bucket: SLOT.1,
            settings,
            partitions: vec![SLOT.0],
            unix_ms: 0,
            prefixes: Vec::new(),
            selection: Selection::default(),
        };
        let task = Task::Terms { prefix: String::new(), after: String::new(), limit: 9 };
        let wanted = protocol::Clocks::new();
        let read = IndexRead { scope, task, fresh: true, wanted, needs_vectors: true };
        let asker = Asker { node: NodeId::default(), call: 0, via: 0 };
        let request = IndexRequest::Read(Box::new(read));
        self.inbox.push(Job::Ask(Ask { asker, deadline: Mono(1), request }));
    }

    /// The indexed words, or why there are none.
    fn terms(&mut self) -> Result<Vec<String>, Refusal> {
        self.ask_for_terms();
        self.answer()
    }

    fn answer(&mut self) -> Result<Vec<String>, Refusal> {
        let Some(Outgoing::Inquiry(inquiry)) = self.step() else { panic!("it answers") };
        let (IndexAnswer::Read { refused, findings }, None) = inquiry.run(|find| find()) else {
            panic!("it reads");
        };
        refused.first().map_or(Ok(findings.statistics.terms.into_keys().collect()), |it| Err(it.1))
    }
}

fn document(key: &'static str, value: &'static str) -> Document {
    Document::new(Key::plain(key), vec![(value.into(), 0)])
}

fn head() -> Document {
    Document { has_head: true, ..document("k", "") }
}

#[test]
fn walks_and_fresh_searches_wait_for_one_read_of_a_paged_collection() {
    let (mut rig, request) = Rig::walking(1 << 20);
    rig.feed(Feed::Page(request, Some((vec![head()], None))));
    assert!(matches!(rig.step(), Some(Outgoing::Text(..))));
    assert_eq!(rig.terms(), Err(Refusal::Indexing));
    rig.text(Some("old"));
    assert_eq!(rig.terms().unwrap(), ["old"]);

    (0..3).for_each(|_| rig.change_head());
    assert!(rig.step().is_none() && rig.indexer.awaits_texts());
    rig.ask_for_terms();
    assert!(matches!(rig.step(), Some(Outgoing::Text(..))));
    assert!(rig.step().is_none());
    rig.text(Some("new"));
    rig.change_head();
    assert_eq!(rig.answer().unwrap(), ["new"], "a later write does not hold it up");
}

#[test]
fn a_collection_that_cannot_be_read_is_tried_again_and_at_last_skipped() {
    let (mut rig, request) = Rig::walking(1 << 20);
    rig.feed(Feed::Page(request, Some((vec![document("k", "old")], None))));
    rig.change_head();
    for _ in 1..crate::limits::INDEX_COLLECTION_ATTEMPTS_MAX {
        rig.text(None);
        assert_eq!(rig.terms(), Err(Refusal::Stale));
    }
    rig.text(None);
    assert!(rig.terms().unwrap().is_empty() && !rig.indexer.awaits_texts());
    let mut out = Vec::new();
    rig.indexer.step(Mono(0).plus_ms(60_000), Work::default(), &mut out);
    assert!(matches!(out[..], [Outgoing::Text(..)]), "{out:?}");
    rig.text(Some("repaired"));
    assert_eq!(rig.terms().unwrap(), ["repaired"]);
}

#[test]
fn a_page_does_not_undo_a_change_that_overtook_it() {
    let (mut rig, request) = Rig::walking(1 << 20);
    rig.change("k", "new");
    assert_eq!(rig.terms(), Err(Refusal::Indexing));
    rig.feed(Feed::Page(request, Some((vec![document("k", "old"), document("l", "other")], None))));
    assert_eq!(rig.terms().unwrap(), ["new", "other"]);
}

#[test]
fn an_overflow_restarts_the_walk_and_its_old_page_is_ignored() {
    let (mut rig, old) = Rig::walking(1);
    rig.change("k", "queued");
    rig.change("k", "dropped");
    let new = rig.page_request();
    rig.feed(Feed::Page(old, Some((vec![document("k", "queued")], None))));
    assert_eq!(rig.terms(), Err(Refusal::Indexing));
    rig.feed(Feed::Page(new, Some((vec![document("k", "dropped")], None))));
    assert_eq!(rig.terms().unwrap(), ["dropped"]);
}

#[test]
fn a_walk_indexes_only_what_differs_and_removes_what_is_gone() {
    let (mut rig, request) = Rig::walking(1 << 20);
    let page = || vec![document("k", "kept"), document("l", "old"), document("m", "gone")];
    rig.feed(Feed::Page(request, Some((page(), None))));
    assert_eq!(rig.terms().unwrap(), ["gone", "kept", "old"]);
    rig.feed(Feed::Lost(SLOT));
    let request = rig.page_request();
    rig.feed(Feed::Page(request, Some((page(), None))));
    assert!(rig.step().is_none() && !rig.indexer.has_uncommitted());
    rig.feed(Feed::Lost(SLOT));
    let request = rig.page_request();
    rig.feed(Feed::Page(request, Some((vec![document("k", "kept"), document("l", "new")], None))));
    assert_eq!(rig.terms().unwrap(), ["kept", "new"]);
}

#[test]
fn a_flooded_bucket_neither_delays_nor_invalidates_another() {
    let (mut rig, request) = Rig::walking(1 << 20);
    rig.feed(Feed::Page(request, Some((Vec::new(), None))));
    for _ in 0..40 {
        let flood =
            Document::new(Key::new(BucketId(1), "k".into()), vec![(vec![0; 1 << 16].into(), 0)]);
        rig.inbox.push(Job::Change(SLOT.0, Dots::new(), vec![flood]));
    }
    rig.change("k", "new");
    assert_eq!(rig.terms().unwrap(), ["new"]);
    assert!(rig.inbox.backlog() > 10);
}

#[test]
fn the_snippet_of_a_long_value_shows_a_match_at_its_end() {
    let (query, _) = parse(&query(Syntax::All, "happiness"), language("english")).unwrap();
    let text = format!("{}so Happy", "filler ".repeat(200_000));
    let snippet = snippet(&record(&text), Some(&query), language("english"));
    assert!(snippet.text.ends_with("so Happy") && snippet.highlights.len() == 1, "{snippet:?}");
}
