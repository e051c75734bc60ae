//! Backups of running clusters, restored into clusters of other sizes and modes.
//!
//! Clusters are compared with single reads, which share no code with the scans of a backup.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::harness::{
    Node, Process, binary, cli, expect_exit, folder, has, run, skip_if_small, wait_for,
};

const PLAIN_KEYS: usize = 400;

/// Sends a request that is safe to repeat, until it succeeds.
fn call(node: &Node, request: &Value) -> Value {
    wait_for(&request.to_string(), || Some(node.json().call(request)).filter(|it| it["ok"] == true))
}

fn cluster(count: usize, options: &[&str]) -> Vec<Node> {
    Node::cluster(count, &[&["--partitions", "16"], options].concat())
}

/// Fills a cluster with every kind of bucket and value, and returns a read of each key.
fn fill(node: &Node) -> Vec<Value> {
    for change in [
        json!({"cmd": "BUCKET_CREATE", "bucket": "carts", "view": "siblings", "level": "strict"}),
        json!({"cmd": "BUCKET_SET", "bucket": "carts", "prefix": "cart/", "merge": "union"}),
        json!({"cmd": "BUCKET_CREATE", "bucket": "locks", "linearizable": true}),
        json!({"cmd": "BUCKET_CREATE", "bucket": "notes", "search": "text", "language": "english",
            "search_fields": ["title", "body"]}),
        json!({"cmd": "BUCKET_CREATE", "bucket": "empty", "r": 1, "w": 1}),
    ] {
        call(node, &change);
    }
    let item = |number: usize| {
        let ttl = number.is_multiple_of(3).then_some(3_600 + number);
        json!({"key": format!("k{number}"), "value": number, "ttl": ttl})
    };
    let items: Vec<Value> = (0..PLAIN_KEYS).map(item).collect();
    call(node, &json!({"cmd": "BULK_SET", "items": items, "timeout_ms": 15_000}));
    let writes = [
        json!({"bucket": "carts", "key": "cart/7", "value": "[\"milk\"]", "context": ""}),
        json!({"bucket": "carts", "key": "cart/7", "value": "[\"tea\"]", "context": "",
               "ttl": 7200}),
        json!({"bucket": "carts", "key": "cart/7", "value": "[\"jam\"]", "context": ""}),
        json!({"key": "twice", "value": "loser", "context": "", "ttl": 9000}),
        json!({"key": "twice", "value": "winner", "context": ""}),
        json!({"key": "/wA=", "value": "/v8=", "encoding": "base64"}),
        json!({"key": "", "value": ""}),
        json!({"key": "large", "value": "x".repeat(300_000)}),
        json!({"key": "hash", "value": "{\"f\":\"v\"}", "type": "hash", "ttl": 5000}),
        json!({"bucket": "db1", "key": "set", "value": "[\"m\"]", "type": "set"}),
        json!({"bucket": "db1", "key": "k1", "value": "in database 1"}),
        json!({"bucket": "locks", "key": "one", "value": "ada", "ttl": 4000}),
        json!({"bucket": "locks", "key": "two", "value": "bob"}),
        json!({"bucket": "notes", "key": "note", "value": "running water"}),
    ];
    for (number, write) in writes.iter().enumerate() {
        let mut write = write.clone();
        (write["cmd"], write["request_id"]) = (json!("SET"), json!(format!("{:032x}", number + 1)));
        call(node, &write);
    }
    // The bucket keeps a value that its new limit would refuse.
    call(node, &json!({"cmd": "BUCKET_SET", "bucket": "notes", "value_bytes_max": 4}));
    let read = |it: &Value| {
        let (bucket, key, encoding) = (&it["bucket"], &it["key"], &it["encoding"]);
        json!({"cmd": "GET", "bucket": bucket, "key": key, "encoding": encoding})
    };
    items.iter().chain(&writes).map(read).collect()
}

/// The buckets, and what each read returns: value, type and expiry, and those of all siblings.
fn contents(node: &Node, reads: &[Value], with_siblings: bool) -> Vec<Value> {
    let mut found = vec![call(node, &json!({"cmd": "BUCKETS"}))["buckets"].clone()];
    for read in reads {
        let plain = call(node, read);
        let mut all = json!([read, plain["value"], plain["type"], plain["expires_ms"]]);
        if with_siblings && !plain["siblings"].is_null() {
            let mut read = read.clone();
            read["siblings"] = json!(true);
            let siblings = call(node, &read);
            all = json!([all, siblings["values"], siblings["expires_ms"]]);
        }
        found.push(all);
    }
    found
}

#[track_caller]
fn assert_same(found: &[Value], expected: &[Value]) {
    for (found, expected) in found.iter().zip(expected) {
        assert_eq!(found, expected);
    }
}

#[test]
fn a_backup_of_three_nodes_under_load_restores_into_one_into_five_and_into_another_mode() {
    if skip_if_small() {
        return;
    }
    let folder = folder();
    let path = folder.path().join("backup");
    let path = path.to_str().unwrap();
    let source = cluster(3, &[]);
    let reads = fill(&source[0]);
    let [whole, shown] = [true, false].map(|siblings| contents(&source[0], &reads, siblings));
    assert_eq!(whole[PLAIN_KEYS + 1][1], json!(["[\"jam\"]", "[\"tea\"]", "[\"milk\"]"]));
    let (is_done, writes) = (AtomicBool::new(false), AtomicUsize::new(0));
    let created = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = source[1].json();
            while !is_done.load(Ordering::Relaxed) {
                let number = writes.fetch_add(1, Ordering::Relaxed);
                let command = if number % 3 == 0 { "DELETE" } else { "SET" };
                client.call(
                    &json!({"cmd": command, "key": format!("busy{}", number % 50), "value": 1}),
                );
            }
        });
        wait_for("load", || (writes.load(Ordering::Relaxed) > 20).then_some(()));
        let created = run(&source[2], &["backup", "create", path]);
        is_done.store(true, Ordering::Relaxed);
        created
    });
    expect_exit(0, &created);
    drop(source);
    let listed = expect_exit(0, &cli(&["backup", "verify", path, "-o", "csv"]));
    has(&listed, "carts,1,1,1,0,\n");
    has(&listed, "db1,2,0,0,1,\n");

    for count in [1, 5] {
        let target = cluster(count, &[]);
        let restore = ["backup", "restore", path];
        expect_exit(0, &run(&target[0], &restore));
        assert_same(&contents(&target[0], &reads, true), &whole);
        call(&target[0], &json!({"cmd": "SET", "key": "twice", "value": "later", "context": ""}));
        has(&expect_exit(2, &run(&target[0], &restore)), "add --yes");
        expect_exit(0, &run(&target[count - 1], &[&restore[..], &["--yes"]].concat()));
        assert_same(&contents(&target[0], &reads, true), &whole);
        assert_eq!(target[0].resp().say("HGET hash f").bytes(), b"v");
    }

    let target = Node::cluster(3, &["--mode", "primary-secondary"]);
    let printed = expect_exit(0, &run(&target[1], &["backup", "restore", path, "--yes"]));
    has(&printed, "only the value that a read shows is kept for 1 key");
    assert_same(&contents(&target[1], &reads, true), &shown);
}

#[test]
fn lists_sorted_sets_and_streams_with_their_groups_survive_a_backup_and_an_export() {
    let folder = folder();
    let paths = ["backup", "export.jsonl"].map(|name| folder.path().join(name));
    let [backup, export] = paths.each_ref().map(|path| path.to_str().unwrap());
    let source = cluster(1, &[]).remove(0);
    let mut client = source.resp();
    assert_eq!(client.call(&[b"RPUSH", b"list", b"b", b"\xff\"", b"", b"b"]).int(), 4);
    assert_eq!(client.say("ZADD ranking 0.1 ada -inf bob 1e300 eve").int(), 3);
    for id in ["1-1", "2-0", "3-0", "4-0"] {
        assert_eq!(client.say(&format!("XADD jobs {id} b 1 a 2 b {id}")).bytes(), id.as_bytes());
    }
    client.say("XGROUP CREATE jobs workers 0");
    client.say("XREADGROUP GROUP workers ada COUNT 2 STREAMS jobs >");
    for change in
        ["XACK jobs workers 1-1", "XDEL jobs 4-0", "XGROUP CREATECONSUMER jobs workers bob"]
    {
        assert_eq!(client.say(change).int(), 1, "{change}");
    }
    let reads = [
        "LRANGE list 0 -1",
        "ZRANGE ranking 0 -1 WITHSCORES",
        "XRANGE jobs - +",
        "XINFO STREAM jobs",
        "XINFO GROUPS jobs",
        "XPENDING jobs workers",
    ];
    let expected = reads.map(|read| client.say(read));
    assert!(expected.iter().all(|reply| !reply.array().is_empty()));
    expect_exit(0, &run(&source, &["backup", "create", backup]));
    expect_exit(0, &run(&source, &["export", export]));
    has(
        &expect_exit(0, &run(&source, &["explain", "jobs", "-o", "table"])),
        "a stream of 3 entries",
    );
    drop(source);

    for load in [&["backup", "restore", backup][..], &["import", export]] {
        let target = cluster(1, &[]).remove(0);
        expect_exit(0, &run(&target, load));
        let mut client = target.resp();
        assert_eq!(reads.map(|read| client.say(read)), expected, "{load:?}");
        let unread = client.say("XREADGROUP GROUP workers bob STREAMS jobs >");
        assert_eq!(unread.array()[0].array()[1].array(), &expected[2].array()[2..]);
    }
}

#[test]
fn a_corrupt_or_unfitting_backup_is_refused_before_anything_is_written() {
    let folder = folder();
    let file = folder.path().join("backup");
    let path = file.to_str().unwrap();
    let (source, target) = (cluster(1, &[]), cluster(1, &["--value-bytes-max", "1kB"]));
    fill(&source[0]);
    expect_exit(0, &run(&source[0], &["backup", "create", path]));
    let whole = fs::read(&file).unwrap();
    let mut altered = whole.clone();
    altered[whole.len() - 100] ^= 1;
    for (bytes, cause) in [
        (&whole[..whole.len() - 37], "truncated"),
        (&whole[..whole.len() / 2], "truncated"),
        (&altered, "altered"),
        (b"{\"key\":\"k\",\"value\":\"v\"}\n", "not a Peerage backup"),
    ] {
        fs::write(&file, bytes).unwrap();
        has(&expect_exit(1, &cli(&["backup", "verify", path])), cause);
        has(&expect_exit(1, &run(&target[0], &["backup", "restore", path, "--yes"])), cause);
    }
    fs::write(&file, &whole).unwrap();
    let printed = expect_exit(1, &run(&target[0], &["backup", "restore", path, "--yes"]));
    has(&printed, "--value-bytes-max 300000 or more. Nothing was written.");
    assert_eq!(target[0].resp().say("DBSIZE").int(), 0);
    assert_eq!(
        call(&target[0], &json!({"cmd": "BUCKETS"}))["buckets"].as_array().unwrap().len(),
        1
    );
}

#[test]
fn an_interrupted_backup_leaves_the_last_one_and_an_interrupted_restore_is_repeated() {
    let folder = folder();
    let (file, part) = (folder.path().join("backup"), folder.path().join("backup.peerage-part"));
    let path = file.to_str().unwrap();
    let (source, target) = (cluster(1, &[]).remove(0), cluster(1, &[]).remove(0));
    let reads = fill(&source);
    let start = |node: &Node, action: &str| {
        let mut command = Command::new(binary());
        Process::start(
            command.args(["backup", action, path, "--addr", &node.addr()]).stderr(Stdio::null()),
        )
    };
    expect_exit(0, &run(&source, &["backup", "create", path]));
    let last = fs::read(&file).unwrap();
    source.signal("-STOP");
    let backup = start(&source, "create");
    wait_for("the backup to begin", || part.exists().then_some(()));
    drop(backup);
    source.signal("-CONT");
    assert!(fs::read(&file).unwrap() == last);
    expect_exit(0, &run(&source, &["backup", "create", path]));
    assert!(!part.exists());

    let restore = start(&target, "restore");
    let buckets = || call(&target, &json!({"cmd": "BUCKETS"}))["buckets"].as_array().unwrap().len();
    wait_for("the restore to begin", || (buckets() > 1).then_some(()));
    drop(restore);
    expect_exit(0, &run(&target, &["backup", "restore", path, "--yes"]));
    assert_same(&contents(&target, &reads, true), &contents(&source, &reads, true));
}

#[test]
fn a_restore_lists_the_bucket_settings_that_it_undoes_and_asks_first() {
    let folder = folder();
    let path = folder.path().join("backup");
    let path = path.to_str().unwrap();
    let node = &cluster(1, &[])[0];
    call(node, &json!({"cmd": "BUCKET_CREATE", "bucket": "accounts"}));
    let buckets = || call(node, &json!({"cmd": "BUCKETS"}))["buckets"].clone();
    let saved = buckets();
    expect_exit(0, &run(node, &["backup", "create", path]));
    assert!(!expect_exit(0, &run(node, &["backup", "restore", path])).contains("warning"));
    for change in [
        json!({"cmd": "BUCKET_SET", "bucket": "accounts", "linearizable": true, "w": 1}),
        json!({"cmd": "BUCKET_SET", "bucket": "default", "search": "text"}),
        json!({"cmd": "BUCKET_SET", "bucket": "default", "prefix": "cart/", "merge": "union"}),
    ] {
        call(node, &change);
    }
    let changed = buckets();
    let printed = expect_exit(2, &run(node, &["backup", "restore", path]));
    has(&printed, "bucket accounts: linearizable changes from true to false");
    has(&printed, "bucket accounts: w changes from 1 to unset");
    has(&printed, "bucket default: search changes from text to off");
    has(&printed, "bucket default: the merge rule for \"cart/\" changes from union to none");
    assert_eq!(buckets(), changed);
    expect_exit(0, &run(node, &["backup", "restore", path, "--yes"]));
    assert_eq!(buckets(), saved);
}

#[test]
fn a_restore_keeps_allow_mult_and_still_replaces_the_keys_of_such_a_bucket() {
    let folder = folder();
    let path = folder.path().join("backup");
    let path = path.to_str().unwrap();
    let [source, target] = [1, 1].map(|count| cluster(count, &[]));
    let set = |value| json!({"cmd": "SET", "bucket": "carts", "key": "k", "value": value});
    let get = json!({"cmd": "GET", "bucket": "carts", "key": "k", "siblings": true});
    expect_exit(0, &run(&source[0], &["bucket", "create", "carts", "--allow-mult"]));
    call(&source[0], &set("milk"));
    expect_exit(0, &run(&source[0], &["backup", "create", path]));
    for _ in 0..2 {
        expect_exit(0, &run(&target[0], &["backup", "restore", path, "--yes"]));
        call(&target[0], &set("tea"));
        assert_eq!(call(&target[0], &get)["values"], json!(["tea", "milk"]));
    }
}

#[test]
fn a_backup_warns_that_it_is_not_limited_to_a_named_bucket() {
    let (nodes, folder) = (cluster(1, &[]), folder());
    let file = folder.path().join("backup");
    let create = ["backup", "create", file.to_str().unwrap(), "--bucket", "db1"];
    has(&expect_exit(0, &run(&nodes[0], &create)), "every bucket, not only db1");
}

#[test]
fn the_backup_of_another_cluster_is_replaced_only_when_asked() {
    let (lost, empty, folder) = (cluster(1, &[]), cluster(1, &[]), folder());
    let file = folder.path().join("backup");
    let create = ["backup", "create", file.to_str().unwrap()];
    lost[0].resp().say("SET k v");
    expect_exit(0, &run(&lost[0], &create));
    let whole = fs::read(&file).unwrap();
    // Nothing tells the cluster of a file whose header is damaged.
    for (bytes, cause) in [(&whole[..], "holds a backup of cluster"), (&whole[..30], "may belong")]
    {
        fs::write(&file, bytes).unwrap();
        has(&expect_exit(2, &run(&empty[0], &create)), cause);
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
    expect_exit(0, &run(&empty[0], &[&create[..], &["--replace"]].concat()));
    expect_exit(0, &run(&empty[0], &create));
}

#[test]
fn variables_for_other_commands_neither_narrow_a_restore_nor_weaken_a_backup() {
    let (nodes, folder) = (cluster(1, &[]), folder());
    let backup = |words: &[&str]| {
        let mut command = Command::new(binary());
        command.arg("backup").args(words).arg(folder.path().join("backup"));
        command.envs([("PEERAGE_BUCKET", "db1"), ("PEERAGE_LEVEL", "one")]);
        command.args(["--addr", &nodes[0].addr()]).output().unwrap()
    };
    nodes[0].resp().say("SET k v");
    assert!(!expect_exit(0, &backup(&["create"])).contains("different moments"));
    nodes[0].resp().say("DEL k");
    has(&expect_exit(2, &backup(&["restore", "--yes"])), "PEERAGE_BUCKET is set");
    expect_exit(0, &backup(&["restore", "--yes", "--bucket", "default"]));
    assert_eq!(nodes[0].resp().say("GET k").bytes(), b"v");
}
