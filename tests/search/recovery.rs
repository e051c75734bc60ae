//! The index after crashes and damage: its results must equal a scan of the data.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::{INDEXING, corpus, enable, eventually, keys, load, lone_node, ok, run, wait_indexed};
use crate::harness::disk::SmallDisk;
use crate::harness::{Node, skip, skip_if_small, wait_for};

/// Damages the index folder of a stopped node.
type Damage = fn(&Node);

/// Compares every indexed word, and the hits of a few, with an export.
fn check_against_a_scan(node: &Node, when: &str) {
    node.wait_ready();
    let mut scanned: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in run(node, &["export"]).lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        for word in record["value"].as_str().unwrap().split(' ') {
            scanned
                .entry(word.to_owned())
                .or_default()
                .push(record["key"].as_str().unwrap().to_owned());
        }
    }
    for keys in scanned.values_mut() {
        keys.sort();
        keys.dedup();
    }
    let terms = scanned.iter().map(|(term, keys)| json!({"term": term, "count": keys.len()}));
    let indexed = eventually(node, &json!({"cmd": "TERMS", "fresh": true}));
    assert_eq!(indexed["terms"], terms.collect::<Value>(), "{when}");
    for word in ["w50", "w150"] {
        let mut found =
            keys(&eventually(node, &json!({"cmd": "SEARCH", "query": word, "limit": 1000})));
        found.sort();
        assert_eq!(found, scanned[word], "{when}");
    }
}

/// The files of the text index, the largest first.
fn files(node: &Node) -> Vec<PathBuf> {
    let entries = fs::read_dir(node.data.join("index/text")).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort_by_cached_key(|file| std::cmp::Reverse(fs::metadata(file).map_or(0, |it| it.len())));
    files
}

#[test]
fn a_kill_during_indexing_loses_nothing() {
    if skip_if_small() {
        return;
    }
    let mut node = lone_node(&[]);
    load(&node, corpus(5_000));
    enable(&node, "text");
    wait_for("the walk to begin", || (node.status()["search"]["partitions"] != 0).then_some(()));
    node.kill();
    node.start();
    check_against_a_scan(&node, "after a kill during the walk");
    load(&node, (0..300).map(|number| (format!("doc{number}"), "changed w50")));
    ok(&mut node.json(), json!({"cmd": "DELETE", "key": "doc7"}));
    node.kill();
    node.start();
    check_against_a_scan(&node, "after a kill before the commit");
}

#[test]
fn a_corrupt_or_deleted_index_is_rebuilt_at_startup() {
    let mut node = lone_node(&[]);
    enable(&node, "text");
    load(&node, corpus(1_000));
    wait_indexed(&node, INDEXING);
    assert!(node.stop().success());
    let mut before = files(&node);
    node.start();
    check_against_a_scan(&node, "after an orderly stop");
    assert!(node.stop().success());
    let mut after = files(&node);
    before.sort();
    after.sort();
    assert_eq!(before, after, "an orderly restart indexes nothing");
    let damages: [(&str, Damage); 4] = [
        ("a flipped bit", |node| {
            let mut bytes = fs::read(&files(node)[0]).unwrap();
            bytes[100] ^= 4;
            fs::write(&files(node)[0], bytes).unwrap();
        }),
        ("a missing file", |node| fs::remove_file(&files(node)[1]).unwrap()),
        ("a broken list of files", |node| {
            fs::write(node.data.join("index/text/meta.json"), "{").unwrap();
        }),
        ("a deleted folder", |node| fs::remove_dir_all(node.data.join("index")).unwrap()),
    ];
    for (what, damage) in damages {
        damage(&node);
        node.start();
        check_against_a_scan(&node, what);
        assert!(node.stop().success());
    }
    assert_eq!(node.printed().matches("index is damaged").count(), 3, "{}", node.printed());
}

#[test]
fn an_index_from_before_some_writes_catches_up() {
    let mut node = lone_node(&[]);
    enable(&node, "text");
    load(&node, corpus(500));
    wait_indexed(&node, INDEXING);
    assert!(node.stop().success());
    let (index, old) = (node.data.join("index"), node.data.with_file_name("old"));
    fs::rename(&index, &old).unwrap();
    node.start();
    node.wait_ready();
    load(&node, [("doc1", "w150 later"), ("new", "w50")]);
    assert!(node.stop().success());
    fs::remove_dir_all(&index).unwrap();
    fs::rename(&old, &index).unwrap();
    node.start();
    check_against_a_scan(&node, "with an old index");
}

#[test]
fn index_corruption_at_runtime_never_stops_the_store() {
    let node = lone_node(&[]);
    enable(&node, "text");
    load(&node, corpus(1_000));
    wait_indexed(&node, INDEXING);
    for file in files(&node) {
        fs::write(file, "garbage").unwrap();
    }
    check_against_a_scan(&node, "after the files were overwritten");
    // A file in the place of the folder makes every attempt fail, until it is gone.
    let index = node.data.join("index");
    wait_indexed(&node, INDEXING);
    fs::rename(&index, node.data.with_file_name("moved")).unwrap();
    fs::write(&index, "").unwrap();
    load(&node, [("first", "w50")]);
    wait_for("the failure", || (node.status()["search"]["failed"] == 1).then_some(()));
    load(&node, [("second", "w50")]);
    fs::remove_file(&index).unwrap();
    check_against_a_scan(&node, "after the folder was gone");
}

#[test]
fn the_index_stays_current_on_a_full_disk_and_is_written_later() {
    let Some(disk) = SmallDisk::mount(16) else { return skip("mounting a small disk needs root") };
    let mut node = lone_node(&[]);
    // Only the index is on the small disk, so that the store goes on taking writes.
    std::os::unix::fs::symlink(disk.path(), node.data.join("index")).unwrap();
    enable(&node, "text");
    load(&node, corpus(1_000));
    wait_indexed(&node, INDEXING);
    let filler = |round| disk.path().join(format!("filler{round}"));
    // Enough commits for a merge. Each may free some space.
    for round in 0..10 {
        fs::write(filler(round), vec![0; 17 << 20]).unwrap_err();
        load(&node, [(format!("doc{round}"), "w50 w150 late")]);
        let late = json!({"cmd": "SEARCH", "query": "late", "fresh": true});
        assert_eq!(eventually(&node, &late)["total"], round + 1);
    }
    check_against_a_scan(&node, "on the full disk");
    (0..10).for_each(|round| fs::remove_file(filler(round)).unwrap());
    wait_for("the files to be written", || {
        (node.status()["search"]["disk_full"] == 0).then_some(())
    });
    assert!(node.stop().success());
    assert!(disk.path().join("checkpoint").exists());
    node.start();
    check_against_a_scan(&node, "after a restart");
    assert!(!node.printed().contains("rebuilt"), "{}", node.printed());
}
