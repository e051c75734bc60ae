//! Backups and forced removals beside transactions across partitions.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::{Value as JsonValue, json};

use crate::harness::{
    Node, TIMEOUT, Value, expect_exit, folder, has, run, skip_if_small, wait_at_most, wait_for,
};

const ACCOUNTS: usize = 12;
const OPTIONS: [&str; 2] = ["--partitions", "16"];
/// Moves 1 between two accounts, and counts that in a list that grows pages and in a number.
const TRANSFER: &str = "redis.call('DECR',KEYS[1]);redis.call('INCR',KEYS[2]);\
    redis.call('RPUSH','log:'..ARGV[1],string.rep('x',500));\
    return(redis.call('INCR','count:'..ARGV[1]))";
const INCREMENT_BOTH: &str = "redis.call('INCR',KEYS[1]);return(redis.call('INCR',KEYS[2]))";

#[test]
fn a_backup_has_each_transaction_across_partitions_whole_or_not_at_all() {
    if skip_if_small() {
        return;
    }
    let (folder, source) = (folder(), Node::cluster(3, &OPTIONS));
    let paths = [0, 1, 2, 3].map(|it| format!("{}/{it}", folder.path().display()));
    let (is_done, transfers) = (AtomicBool::new(false), AtomicUsize::new(0));
    let transfer = |writer: usize| {
        let mut client = source[writer].resp();
        for turn in (0..20_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let [from, to] = [turn + writer, turn * 5 + 1].map(|it| it % ACCOUNTS);
            let reply = client.say(&format!("EVAL {TRANSFER} 2 a{from} a{to} {writer}"));
            transfers.fetch_add(usize::from(!reply.is_transient()), Ordering::Relaxed);
        }
    };
    let created = std::thread::scope(|scope| {
        for writer in 0..3 {
            scope.spawn(move || transfer(writer));
        }
        wait_for("transfers", || (transfers.load(Ordering::Relaxed) > 40).then_some(()));
        let created = paths.each_ref().map(|path| {
            (transfers.load(Ordering::Relaxed), run(&source[0], &["backup", "create", path]))
        });
        is_done.store(true, Ordering::Relaxed);
        created
    });
    drop(source);
    for (path, (acknowledged, created)) in paths.iter().zip(&created) {
        expect_exit(0, created);
        let target = Node::cluster(1, &OPTIONS).remove(0);
        expect_exit(0, &run(&target, &["backup", "restore", path]));
        let number = |line: String| target.resp().say_with_retries(&line).int();
        assert_eq!((0..ACCOUNTS).map(|it| number(format!("INCRBY a{it} 0"))).sum::<i64>(), 0);
        let counts = [0, 1, 2].map(|it| number(format!("INCRBY count:{it} 0")));
        assert_eq!([0, 1, 2].map(|it| number(format!("LLEN log:{it}"))), counts);
        assert!(counts.iter().sum::<i64>() >= i64::try_from(*acknowledged).unwrap());
    }
}

fn explain(node: &Node, key: &str) -> JsonValue {
    let request = json!({"cmd": "EXPLAIN", "key": key});
    wait_for("an explanation", || Some(node.json().call(&request)).filter(|it| it["ok"] == true))
}

/// Some keys whose only replica is this node.
fn keys_on(node: &Node) -> Vec<String> {
    let keys = (0..1_000).map(|number| format!("k{number}"));
    keys.filter(|key| explain(node, key)["replicas"][0]["name"] == node.name).take(6).collect()
}

/// Pauses `home` amid transactions. Returns a key of `survivor` that stays locked because its
/// decision is out of reach, with its last acknowledged value. If there is none, `home` resumes.
fn strand_an_intent(survivor: &Node, home: &Node) -> Option<(String, i64)> {
    let commits = AtomicUsize::new(0);
    let write = |(first, second): (String, String)| {
        let (mut client, mut last) = (survivor.resp(), None);
        for _ in 0..20_000 {
            let reply = client.say(&format!("EVAL {INCREMENT_BOTH} 2 {first} {second}"));
            if let Value::Error(text) = &reply {
                return text.contains("did not confirm").then_some(second).zip(last);
            }
            last = Some(reply.int());
            commits.fetch_add(1, Ordering::Relaxed);
        }
        None
    };
    let pairs = keys_on(home).into_iter().zip(keys_on(survivor));
    let in_doubt: Vec<_> = std::thread::scope(|scope| {
        let writers: Vec<_> = pairs.map(|pair| scope.spawn(move || write(pair))).collect();
        wait_for("commits", || {
            (commits.load(Ordering::Relaxed) > 30 || writers[0].is_finished()).then_some(())
        });
        home.signal("-STOP");
        writers.into_iter().filter_map(|it| it.join().unwrap()).collect()
    });
    let locked = in_doubt.into_iter().find(|(key, _)| explain(survivor, key)["intent"].is_object());
    if locked.is_none() {
        home.signal("-CONT");
    }
    locked
}

#[test]
fn a_forced_removal_names_the_transactions_in_doubt_and_frees_their_keys() {
    let mut nodes =
        Node::cluster(2, &["--partitions", "16", "--replicas", "1", "--bootstrap-expect", "2"]);
    let keys = keys_on(&nodes[0]);
    let (key, acknowledged) = wait_at_most(TIMEOUT * 4, "a transaction in doubt", || {
        Node::wait_connected(&nodes);
        strand_an_intent(&nodes[0], &nodes[1])
    });
    nodes[1].kill();
    let survivor = &nodes[0];
    survivor.wait_unreachable(&nodes[1]);
    let succeed = |line: &str| expect_exit(0, &run(survivor, &line.split(' ').collect::<Vec<_>>()));
    let locked = explain(survivor, &key);
    let mut partitions =
        [&locked["partition"], &locked["intent"]["home"]].map(|it| it.as_u64().unwrap());
    partitions.sort_unstable();
    let plans = ["--dry-run -o table", "--yes -o json"]
        .map(|flags| succeed(&format!("cluster force-remove n2 {flags}")));
    succeed("cluster wait");

    assert_eq!(survivor.resp().say_with_retries(&format!("INCRBY {key} 0")).int(), acknowledged);
    for other in &keys {
        wait_for("a free key", || explain(survivor, other)["intent"].is_null().then_some(()));
    }
    let report = run(survivor, &["verify", "-o", "json"]);
    expect_exit(0, &report);
    let report: JsonValue = serde_json::from_slice(&report.stdout).unwrap();
    let listed = report["half_applied"].as_array().unwrap();
    let lost = listed.iter().find(|it| it["keys"] == json!([key])).expect("the key is named");
    let (id, [low, high]) = (lost["transaction"].as_str().unwrap(), partitions);
    let name = format!("the transaction {id} (partitions {low}, {high}");
    for plan in &plans {
        has(plan, &format!("{name}) is unfinished"));
    }
    has(&succeed("verify -o table"), &format!("{name}; not written: {key}) may be half applied"));
}

#[test]
fn a_forced_removal_warns_of_the_transactions_that_left_no_trace() {
    let mut nodes = Node::cluster(3, &["--partitions", "16"]);
    nodes[1..].iter_mut().for_each(Node::kill);
    let survivor = &nodes[0];
    for lost in &nodes[1..] {
        survivor.wait_unreachable(lost);
    }
    let succeed = |line: &str| expect_exit(0, &run(survivor, &line.split(' ').collect::<Vec<_>>()));
    let plan = succeed("cluster force-remove n2 n3 --yes -o table");
    has(&plan, "has missed its writes to one of the partitions 0-15");
    succeed("cluster wait");
    has(&succeed("verify -o table"), "half applied, if it wrote to one of the partitions 0-15");
}
