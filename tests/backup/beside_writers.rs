//! Backups beside clients that keep making plain writes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::harness::{Node, Value, expect_exit, folder, run, wait_for};

const OPTIONS: [&str; 4] = ["--partitions", "16", "--shards", "2"];
/// The keys of a chain. Its writer sets one after the other to the number of its round.
const KEYS: usize = 40;
/// Other keys, so that a copy takes many requests.
const BALLAST: usize = 4_000;

fn key(writer: usize, index: usize) -> String {
    format!("chain{writer}:{index}")
}

fn fill(node: &Node) {
    for first in (0..BALLAST).step_by(50) {
        let pairs = (first..first + 50).map(|number| format!("{{{first}}}{number} {number:01000}"));
        node.resp().say_with_retries(&format!("MSET {}", pairs.collect::<Vec<_>>().join(" ")));
    }
}

/// The number of writes that a chain has, if they are the first ones of its writer.
fn writes_of(node: &Node, writer: usize) -> usize {
    let mut client = node.resp();
    client.say(&format!("SELECT {writer}"));
    let round = |index| client.say_with_retries(&format!("INCRBY {} 0", key(writer, index))).int();
    let rounds: Vec<i64> = (0..KEYS).map(round).collect();
    let is_prefix = rounds.is_sorted_by(|earlier, later| earlier >= later);
    assert!(is_prefix && rounds[0] - rounds[KEYS - 1] <= 1, "{rounds:?}");
    usize::try_from(rounds.iter().sum::<i64>()).unwrap()
}

#[test]
fn a_backup_that_has_a_plain_write_has_all_writes_before_it() {
    let (folder, source) = (folder(), Node::cluster(3, &OPTIONS));
    fill(&source[0]);
    let [file, points] = ["file", "points"].map(|it| format!("{}/{it}", folder.path().display()));
    let commands = [vec!["backup", "create", &file], vec!["backup", "follow", &points, "--once"]];
    let (is_done, counts) = (AtomicBool::new(false), [0; 3].map(AtomicUsize::new));
    let acknowledged = || counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    let write = |writer: usize| {
        let mut client = source[writer].resp();
        client.say(&format!("SELECT {writer}"));
        for turn in (0..1_000_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let reply =
                client.say(&format!("SET {} {}", key(writer, turn % KEYS), turn / KEYS + 1));
            if matches!(reply, Value::Error(_)) {
                // The write may still take effect, so the chain ends here.
                break;
            }
            counts[writer].fetch_add(1, Ordering::Relaxed);
        }
    };
    let made = std::thread::scope(|scope| {
        for writer in 0..3 {
            scope.spawn(move || write(writer));
        }
        wait_for("a round", || (acknowledged().iter().sum::<usize>() > 3 * KEYS).then_some(()));
        let made = commands.each_ref().map(|words| (acknowledged(), run(&source[0], words)));
        is_done.store(true, Ordering::Relaxed);
        made
    });
    drop(source);
    for (path, (acknowledged, output)) in [&file, &points].into_iter().zip(&made) {
        expect_exit(0, output);
        let target = Node::cluster(1, &OPTIONS).remove(0);
        expect_exit(0, &run(&target, &["backup", "restore", path]));
        for (writer, &count) in acknowledged.iter().enumerate() {
            assert!(writes_of(&target, writer) >= count);
        }
    }
}
