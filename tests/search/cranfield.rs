//! Ranking quality on the Cranfield 1400 collection, judged by that project's assessors.
//!
//! The collection is not part of the repository. `PEERAGE_CRANFIELD` names a folder with
//! `cran.all`, `cran.qry` and `cranqrel`; the default is `../shared/data/cranfield`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::{check_five_nodes, top_tens};
use super::meaning::model_dir;
use super::{enable, eventually, keys, load, lone_node, wait_indexed};
use crate::harness::{is_full, skip};

struct Collection {
    /// Each abstract under its number. An abstract begins with its title.
    documents: Vec<(String, String)>,
    /// The words of each query.
    queries: Vec<String>,
    /// For each query: the documents of grade 1 to 4.
    relevant: Vec<BTreeSet<String>>,
}

impl Collection {
    fn read() -> Option<Self> {
        let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../shared/data/cranfield");
        let folder = std::env::var_os("PEERAGE_CRANFIELD").map_or_else(default, PathBuf::from);
        let read = |name| std::fs::read_to_string(folder.join(name));
        let (Ok(all), Ok(queries), Ok(judgements)) =
            (read("cran.all"), read("cran.qry"), read("cranqrel"))
        else {
            skip(&format!("the collection is not in {}", folder.display()));
            return None;
        };
        let texts = |file: &str| -> Vec<String> {
            let text =
                |record: &str| record.split_once("\n.W").map_or("", |it| it.1).trim().to_owned();
            file.split("\n.I ").map(text).collect()
        };
        let words = |query: &String| query.replace(|it: char| !it.is_alphanumeric(), " ");
        let queries: Vec<String> = texts(&queries).iter().map(words).collect();
        let mut relevant = vec![BTreeSet::new(); queries.len()];
        for line in judgements.lines() {
            if let [query, document, "1" | "2" | "3" | "4"] =
                line.split_whitespace().collect::<Vec<_>>()[..]
            {
                relevant[query.parse::<usize>().unwrap() - 1].insert(document.to_owned());
            }
        }
        let documents: Vec<_> =
            (1..).map(|number: u32| number.to_string()).zip(texts(&all)).collect();
        assert_eq!((documents.len(), queries.len()), (1_400, 225));
        Some(Self { documents, queries, relevant })
    }

    /// The mean nDCG@10 of one reply for each query, with binary gains.
    fn ndcg(&self, replies: &[Value]) -> f64 {
        let discount = |rank: u32| 1.0 / f64::from(rank + 1).log2();
        let of_query = |(reply, relevant): (&Value, &BTreeSet<String>)| {
            let found = (1..).zip(keys(reply)).filter(|(_, key)| relevant.contains(key));
            let ideal: f64 = (1..=10).take(relevant.len()).map(discount).sum();
            found.map(|(rank, _)| discount(rank)).sum::<f64>() / ideal
        };
        replies.iter().zip(&self.relevant).map(of_query).sum::<f64>() / 225.0
    }
}

#[test]
fn bm25_ranks_cranfield_well() {
    let Some(collection) = Collection::read() else { return };
    let node = lone_node(&[]);
    load(&node, collection.documents.iter().map(|(key, text)| (key, text)));
    enable(&node, "text");
    let replies = top_tens(&node, &collection.queries);
    let ndcg = collection.ndcg(&replies);
    println!("nDCG@10 by text: {ndcg:.4}");
    assert!(ndcg >= 0.36, "{ndcg}");
    if is_full() {
        check_five_nodes(&collection.documents, &collection.queries, &replies);
    }
}

/// Only in the long form: it embeds 1,400 abstracts.
#[test]
fn hybrid_search_beats_text_on_cranfield() {
    if !is_full() {
        return skip("it needs PEERAGE_FULL=1");
    }
    let Some((collection, model)) = Collection::read().zip(model_dir()) else { return };
    let node = lone_node(&["--model-dir", model.to_str().unwrap()]);
    load(&node, collection.documents.iter().map(|(key, text)| (key, text)));
    enable(&node, "semantic");
    wait_indexed(&node, Duration::from_hours(1));
    let [text, _, hybrid] = ["any", "semantic", "hybrid"].map(|mode| {
        let search =
            |query| eventually(&node, &json!({"cmd": "SEARCH", "query": query, "mode": mode}));
        let ndcg = collection.ndcg(&collection.queries.iter().map(search).collect::<Vec<_>>());
        println!("nDCG@10 in mode {mode}: {ndcg:.4}");
        ndcg
    });
    assert!(hybrid > text, "{hybrid} <= {text}");
}
