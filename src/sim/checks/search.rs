//! Invariant F2: on a quiescent cluster, every node answers a search as one index over a scan of
//! the data would.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::api::search::{IndexSettings, Syntax, TextQuery};
use peerage_core::hash::{BucketId, Key, PartitionId};
use peerage_core::limits::SEARCH_HITS_MAX;
use peerage_core::ordering::CollectMap;
use peerage_core::search::naive::{NaiveIndex, number_in};
use peerage_core::search::protocol::{Findings, Scope, Task};
use peerage_core::search::selection::Selection;
use peerage_core::search::{Document, TextIndex};

use super::converged::await_steady_values;
use crate::clients::search::searcher::has_index;
use crate::clients::search::{Found, Probe};
use crate::scenario::Place;
use crate::world::World;

const F2: &str = "F2 a search matches a scan when idle";
/// The time in which a cluster at rest must answer a search, and the time between two checks.
const REST_US: u64 = 40_000_000;
const POLL_US: u64 = 50_000;

/// The siblings of each key, the one that GET shows first.
type Values = BTreeMap<Key, Vec<Bytes>>;

/// Compares the searches of every node with one index over the final values.
pub(crate) fn search_at_rest(world: &mut World) {
    let Some(client) = world.clients.json.iter().position(|it| it.searcher.is_some()) else {
        return;
    };
    let values = await_steady_values(world, true);
    if values.len() > SEARCH_HITS_MAX {
        return;
    }
    let query = TextQuery { syntax: Syntax::Any, text: "w* w1* w2*".to_owned() };
    let statistics = scan(&values, &Task::Count(query.clone())).statistics;
    let text = Some((query.clone(), statistics));
    let ranked = scan(&values, &Task::Rank { text, meaning: None, depth: usize::MAX }).by_text.best;
    let ranked = ranked.iter().map(|it| format!("{} {}", it.key.bytes.escape_ascii(), it.score));
    let ranked: Vec<String> = ranked.collect();
    let all = Task::Terms { prefix: String::new(), after: String::new(), limit: SEARCH_HITS_MAX };
    let terms = scan(&values, &all).statistics.terms;
    for place in 0..world.hosts.len() {
        if !has_index(&world.hosts[place]) {
            continue;
        }
        let fields =
            format!(r#""cmd":"SEARCH","mode":"any","query":"{}","limit":1000"#, query.text);
        let Some(found) = search_until_answered(world, client, place, &fields) else { return };
        world.env.books.check("F1 F2 F3");
        let hits = found.hits.iter();
        let hits =
            hits.map(|hit| format!("{} {:.0}", hit.key.as_bytes().escape_ascii(), hit.score * 1e6));
        let hits: Vec<String> = hits.collect();
        if hits != ranked || found.total != ranked.len() as u64 {
            let (node, total) = (place + 1, found.total);
            world.truth.violate(F2, format!("n{node} finds {total}: {hits:?}, not {ranked:?}"));
        }
        let Some(found) = search_until_answered(world, client, place, r#""cmd":"TERMS""#) else {
            return;
        };
        let listed: BTreeMap<_, _> =
            found.terms.into_iter().map(|it| (it.term, it.count)).collect_map();
        if listed != terms {
            world.truth.violate(F2, format!("n{} lists {listed:?}, not {terms:?}", place + 1));
        }
        page_at_rest(world, (client, place), &values);
    }
}

/// Pages through the values that have an odd number, from the highest down.
fn page_at_rest(world: &mut World, (client, place): (usize, Place), values: &Values) {
    let mut expected = Vec::new();
    for (key, siblings) in values {
        let odd = siblings.first().and_then(|it| number_in(it)).filter(|it| it % 2 == 1);
        expected.extend(odd.map(|number| (Reverse(number), key)));
    }
    if expected.is_empty() {
        return;
    }
    expected.sort();
    let (matches, limit) = (expected.len() as u64, 1 + expected.len() / 3);
    let search = format!(
        r#""cmd":"SEARCH","query":"odd:true","sort":"-n","count_by":"odd","limit":{limit}"#
    );
    let (mut listed, mut cursor) = (Vec::new(), String::new());
    // Each page but the last has a match.
    for _ in 0..=matches {
        let fields = format!(r#"{search},"cursor":"{cursor}""#);
        let Some(found) = search_until_answered(world, client, place, &fields) else { return };
        listed.extend(found.hits.iter().map(|hit| hit.key.as_bytes().escape_ascii().to_string()));
        let counted: u64 = found.counts.values().flatten().map(|it| it.count).sum();
        if counted != matches {
            world.truth.violate(F2, format!("n{} counts {counted}, not {matches}", place + 1));
        }
        let Some(next) = found.cursor else { break };
        cursor = next;
    }
    let expected = expected.iter().map(|(_, key)| key.bytes.escape_ascii().to_string());
    let expected: Vec<String> = expected.collect();
    if listed != expected {
        world
            .truth
            .violate(F2, format!("n{} pages through {listed:?}, not {expected:?}", place + 1));
    }
}

fn search_until_answered(
    world: &mut World,
    client: usize,
    place: Place,
    fields: &str,
) -> Option<Found> {
    let end_us = world.env.now_us + REST_US;
    world.clients.json[client].last_search = None;
    while world.clients.json[client].last_search.is_none() && world.env.now_us < end_us {
        if world.clients.json[client].is_idle() {
            let probe = Probe::new(client, world.env.now_us, Consistency::One);
            world.with_clients(|clients, io| probe.send(io, &mut clients.json, place, fields));
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    if world.clients.json[client].last_search.is_none() {
        world.truth.violate(F2, format!("n{} does not answer {fields}", place + 1));
    }
    world.clients.json[client].last_search.take()
}

/// Runs a task over the final values.
fn scan(values: &Values, task: &Task) -> Findings {
    let (mut index, settings) = (NaiveIndex::default(), IndexSettings::default());
    let partitions = vec![PartitionId(0)];
    let scope = Scope {
        bucket: BucketId::default(),
        settings,
        partitions,
        unix_ms: 0,
        prefixes: Vec::new(),
        selection: Selection::default(),
    };
    let mut run = || {
        for (key, values) in values {
            let document =
                Document::new(key.clone(), values.iter().map(|it| (it.clone(), 0)).collect());
            index.replace(PartitionId(0), (settings, &scope.selection.choice), &document)?;
        }
        index.commit().and_then(|()| index.snapshot(0).read(&scope, task))
    };
    run().expect("this index never fails")
}
