//! Collections that are copied in parts. Tiny limits make a few kilobytes large.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value as JsonValue, json};

use crate::harness::{Node, Resp, Value, cli, expect_exit, folder, has, run, skip_if_small};

const ELEMENTS: usize = 120;
const KEYS: [&str; 5] = ["h", "s", "l", "z", "x"];
const READS: &str = "HGETALL h|SMEMBERS s|LRANGE l 0 -1|ZRANGE z 0 -1 WITHSCORES|\
    XINFO STREAM x FULL COUNT 0|DBSIZE";

fn node() -> Node {
    let options =
        ["--partitions", "4", "--value-bytes-max", "1kB", "--collection-page-bytes", "256"];
    Node::cluster(1, &options).remove(0)
}

#[track_caller]
fn change(client: &mut Resp, line: &str) {
    let reply = client.say(line);
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
}

/// Makes a collection of each type, with bytes that JSON must escape or cannot hold.
fn fill(node: &Node) {
    let mut client = node.resp();
    for number in (1..=ELEMENTS).map(|it| it.to_string().into_bytes()) {
        let element = [&number[..], b"\xff\0\"\\],{", &[b'-'; 40]].concat();
        let commands: [&[&[u8]]; 5] = [
            &[b"HSET", b"h", &element, &number],
            &[b"SADD", b"s", &element],
            &[b"LPUSH", b"l", &element],
            &[b"ZADD", b"z", &number, &element],
            &[b"XADD", b"x", &number, b"f", &element],
        ];
        for command in commands {
            assert!(!matches!(client.call(command), Value::Error(_)));
        }
    }
    let changes = "XGROUP CREATE x g 0|XGROUP CREATE x idle $|XGROUP CREATECONSUMER x g new|\
        XREADGROUP GROUP g ada COUNT 70 STREAMS x >|XREADGROUP GROUP g bob COUNT 30 STREAMS x >|\
        XACK x g 5-0|XDEL x 7-0 120-0|EXPIRE l 5000|EXPIRE x 7000";
    changes.split('|').for_each(|line| change(&mut client, line));
}

fn contents(node: &Node, reads: &str) -> Vec<Value> {
    let mut client = node.resp();
    let replies: Vec<Value> = reads.split('|').map(|read| client.say(read)).collect();
    assert!(!replies.iter().any(|it| matches!(it, Value::Error(_))), "{replies:?}");
    replies
}

#[test]
fn every_type_survives_a_backup_an_export_and_get_and_never_arrives_in_half() {
    let folder = folder();
    let paths = ["backup", "export", "value"].map(|name| folder.path().join(name));
    let [backup, export, value] = paths.each_ref().map(|path| path.to_str().unwrap());
    let (source, target) = (node(), node());
    fill(&source);
    let expiries = "PEXPIRETIME l|PEXPIRETIME x|PEXPIRETIME h";
    let expected = contents(&source, READS);
    expect_exit(0, &run(&source, &["backup", "create", backup]));
    expect_exit(0, &run(&source, &["export", export]));
    has(&expect_exit(0, &cli(&["backup", "verify", backup, "-o", "csv"])), "default,5,0,2,5,");
    has(&expect_exit(0, &run(&source, &["explain", "l", "-o", "table"])), "a list of 120");

    // Without their last parts the collections leave no trace.
    let is_unfinished = |line: &&str| {
        let line: JsonValue = serde_json::from_str(line).unwrap();
        line["part"].as_u64().unwrap() < line["parts"].as_u64().unwrap()
    };
    let lines = fs::read_to_string(export).unwrap();
    fs::write(value, lines.lines().filter(is_unfinished).collect::<Vec<_>>().join("\n")).unwrap();
    change(&mut target.resp(), "SET l old");
    has(&expect_exit(1, &run(&target, &["import", value])), "5 lines failed");
    let left = run(&target, &["export", "-"]).stdout;
    assert_eq!(String::from_utf8(left).unwrap(), "{\"key\":\"l\",\"value\":\"old\"}\n");
    assert_eq!(target.resp().say("DBSIZE").int(), 1);

    expect_exit(0, &run(&target, &["backup", "restore", backup, "--yes"]));
    assert_eq!(contents(&target, READS), expected);
    assert_eq!(contents(&target, expiries), contents(&source, expiries));

    let clear = || KEYS.map(|key| assert_eq!(target.resp().say(&format!("DEL {key}")).int(), 1));
    clear();
    // The second run finds every key as the file has it.
    for _ in 0..2 {
        expect_exit(0, &run(&target, &["import", export]));
    }
    assert_eq!(contents(&target, READS), expected);
    assert_eq!(contents(&target, expiries), contents(&source, expiries));

    clear();
    for (key, kind) in KEYS.into_iter().zip(["hash", "set", "list", "zset", "stream"]) {
        fs::write(value, run(&source, &["get", key]).stdout).unwrap();
        expect_exit(0, &run(&target, &["set", key, "--type", kind, "--value-file", value]));
    }
    assert_eq!(contents(&target, READS), expected);

    // The limit of a bucket applies to each element too.
    let bucket = json!({"cmd": "BUCKET_CREATE", "bucket": "tiny", "value_bytes_max": 4});
    assert_eq!(target.json().call(&bucket)["ok"], true);
    for (code, list) in [(0, r#"["four","four"]"#), (1, r#"["four","fives"]"#)] {
        expect_exit(code, &run(&target, &["set", "l", list, "--type", "list", "--bucket", "tiny"]));
    }
}

/// Reads a key in parts, and calls `between` after each that is not the last. An error is its code.
fn parts(
    node: &Node,
    mut request: JsonValue,
    mut between: impl FnMut(usize),
) -> Result<Vec<JsonValue>, JsonValue> {
    let (mut client, mut parts) = (node.json(), Vec::new());
    request["cmd"] = json!("GET_PART");
    while parts.len() < ELEMENTS {
        let reply = client.call(&request);
        let value = reply["value"].as_str().ok_or_else(|| reply["code"].clone())?;
        parts.push(serde_json::from_str(value).unwrap());
        if reply["cursor"].is_null() {
            assert!(parts.len() > 3, "it has too few parts for a test");
            return Ok(parts);
        }
        request["cursor"] = reply["cursor"].clone();
        between(parts.len());
    }
    panic!("the read does not end");
}

#[test]
fn a_read_in_parts_ends_and_misses_nothing_that_stays() {
    let node = node();
    let mut client = node.resp();
    let element = |number: usize| format!("{number:050}");
    let words = |numbers: std::ops::Range<usize>| numbers.map(element).collect::<Vec<_>>();
    let elements = |parts: Vec<JsonValue>| -> Vec<String> {
        parts.into_iter().flat_map(|it| serde_json::from_value::<Vec<_>>(it).unwrap()).collect()
    };
    let old = words(0..ELEMENTS);
    for start in ["RPUSH queue", "RPUSH other", "SADD set"] {
        old.chunks(15).for_each(|it| change(&mut client, &format!("{start} {}", it.join(" "))));
    }

    // Producers are faster than the reader.
    for (key, command, removal) in [("queue", "RPUSH", "LPOP queue 3"), ("set", "SADD", "PING")] {
        let read = parts(&node, json!({"key": key}), |round| {
            for first in [0, 15].map(|it| 1_000 * round + it) {
                let new = words(first..first + 15).join(" ");
                change(&mut client, &format!("{command} {key} {new}"));
            }
            change(&mut client, removal);
        });
        assert_eq!(elements(read.unwrap()), old, "{key}");
    }

    // Elements come and go in the part of a list that has been read.
    let mut shift = |_| change(&mut client, &format!("LINSERT other AFTER {} x", old[1]));
    assert_eq!(parts(&node, json!({"key": "other"}), &mut shift), Err(json!("bad_cursor")));
    (0..6).for_each(shift);
    let request = json!({"key": "other", "may_repeat": true});
    let read = elements(parts(&node, request, |_| change(&mut client, "LREM other 3 x")).unwrap());
    let mut seen = BTreeSet::from(["x"]);
    assert!(read.iter().filter(|it| seen.insert(it)).eq(&old), "{read:?}");

    let read = parts(&node, json!({"key": "other"}), |_| change(&mut client, "SET other new"));
    assert_eq!(read, Err(json!("bad_cursor")));
}

/// Runs a command of the command line while a client repeats `changes`.
fn run_during(node: &Node, arguments: &[&str], changes: impl Fn(usize) -> String) {
    let mut client = node.resp();
    std::thread::scope(|scope| {
        let command = scope.spawn(|| expect_exit(0, &run(node, arguments)));
        for round in (0..usize::MAX).take_while(|_| !command.is_finished()) {
            changes(round).split('|').for_each(|line| change(&mut client, line));
        }
    });
}

#[test]
fn a_backup_and_an_export_of_a_busy_queue_hold_each_job_once() {
    let (folder, node) = (folder(), node());
    let (path, mut client) = (folder.path().join("copy"), node.resp());
    let path = path.to_str().unwrap();
    let jobs: Vec<String> = (0..ELEMENTS).map(|number| format!("{number:0200}")).collect();
    let has_each_once = |text: &str| jobs.iter().all(|job| text.matches(job).count() == 1);
    jobs.chunks(4).for_each(|it| change(&mut client, &format!("RPUSH {{q}} {}", it.join(" "))));
    run_during(&node, &["export", path], |_| String::from("RPOPLPUSH {q} {q}"));
    assert!(has_each_once(&fs::read_to_string(path).unwrap()));

    // Jobs pass through small lists that come and go.
    let moves =
        |round: usize| format!("RPOPLPUSH {{q}} {{q}}{}|RPOPLPUSH {{q}}{round} {{q}}", round + 5);
    run_during(&node, &["backup", "create", path, "--replace"], moves);
    change(&mut client, "FLUSHALL");
    expect_exit(0, &run(&node, &["backup", "restore", path, "--yes"]));
    assert!(has_each_once(&String::from_utf8(run(&node, &["export", "-"]).stdout).unwrap()));

    let edits = |_| format!("LINSERT {{q}} AFTER {} x|LREM {{q}} 1 x", jobs[1]);
    run_during(&node, &["backup", "create", "--no-snapshot", path], edits);
}

/// Makes every page with this text malformed, and leaves the checksum of its record right.
fn break_pages(node: &Node, text: &[u8]) {
    const CRC_POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];
    let files = fs::read_dir(node.data.join("log")).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|it| it == "seg")) {
        let mut bytes = fs::read(&path).unwrap();
        for at in 1..bytes.len() {
            if bytes[at] == text[0] && bytes[at..].starts_with(text) {
                // The text follows its length.
                bytes[at - 1..].iter_mut().zip(CRC_POLYNOMIAL).for_each(|(byte, it)| *byte ^= it);
            }
        }
        fs::write(path, bytes).unwrap();
    }
}

#[test]
fn damaged_collections_are_reported_left_out_of_a_backup_and_salvaged() {
    if skip_if_small() {
        return;
    }
    // A scan reads the collections itself, or leaves them to be read in parts.
    for value_bytes_max in ["1MB", "1kB"] {
        let options = [
            "--partitions",
            "4",
            "--value-bytes-max",
            value_bytes_max,
            "--collection-page-bytes",
            "256",
        ];
        let (mut node, folder) = (Node::cluster(1, &options).remove(0), folder());
        let path = folder.path().join("backup");
        let backup = path.to_str().unwrap();
        fill(&node);
        change(&mut node.resp(), "SET plain value");
        let before = contents(&node, "LRANGE l 0 -1|PEXPIRETIME l");
        expect_exit(0, &run(&node, &["verify"]));
        expect_exit(0, &run(&node, &["backup", "create", backup]));
        assert!(node.stop().success());
        break_pages(&node, b"60\xff\0\"");
        node.start();
        node.wait_ready();

        // The text of a stream lies within the value of an entry, so its page stays well formed.
        has(&expect_exit(1, &run(&node, &["verify"])), "found 4 damaged collections");
        let complete = fs::read(backup).unwrap();
        for flags in [&[][..], &["--no-snapshot"]] {
            let output = run(&node, &[&["backup", "create", backup], flags].concat());
            has(&expect_exit(1, &output), "lacks 4 damaged collections");
            let listed = cli(&["backup", "verify", &format!("{backup}.incomplete"), "-o", "csv"]);
            has(&expect_exit(1, &listed), "default,2,");
            assert_eq!(fs::read(backup).unwrap(), complete);
        }
        // What a backup lacks does not depend on its name.
        fs::rename(format!("{backup}.incomplete"), backup).unwrap();
        let points = folder.path().join("points");
        let points = points.to_str().unwrap();
        expect_exit(1, &run(&node, &["backup", "follow", points, "--once"]));
        for path in [backup, points] {
            has(&expect_exit(1, &cli(&["backup", "verify", path])), "lacks 4 damaged collections");
            change(&mut node.resp(), "RENAME plain extra");
            let restore = ["backup", "restore", path, "--delete-extra", "--yes"];
            has(&expect_exit(1, &run(&node, &restore)), "lacks 4 damaged collections");
            assert_eq!(node.resp().say("EXISTS h s l z x plain extra").int(), 6);
            expect_exit(0, &run(&node, &[&restore[..], &["--prefix", "plain"]].concat()));
        }
        has(&expect_exit(1, &run(&node, &["salvage", "h", "plain"])), "nothing was applied");
        has(&expect_exit(1, &run(&node, &["salvage", "plain", "new"])), "nothing was applied");
        for (key, length) in KEYS.into_iter().zip(["HLEN", "SCARD", "LLEN", "ZCARD"]) {
            let said = expect_exit(1, &run(&node, &["salvage", key, key, "--replace"]));
            let left = node.resp().say(&format!("{length} {key}")).int();
            assert!((114..120).contains(&left), "{key}: {left}");
            has(&said, &format!("has {left} elements instead of 120"));
        }
        let after = contents(&node, "LRANGE l 0 -1|PEXPIRETIME l");
        let mut original = before[0].array().iter();
        assert!(after[0].array().iter().all(|element| original.any(|it| it == element)));
        assert_eq!(after[1], before[1]);
        change(&mut node.resp(), "XDEL x 60-0");
        expect_exit(0, &run(&node, &["salvage", "x", "y"]));
        assert_eq!(contents(&node, "XRANGE y - +"), contents(&node, "XRANGE x - +"));
        expect_exit(0, &run(&node, &["verify"]));
    }
}

#[test]
fn a_backup_that_lacks_the_siblings_of_a_large_collection_fails_and_so_does_its_restore() {
    let (node, folder) = (node(), folder());
    let paths = ["backup", "backup.incomplete", "points"].map(|name| folder.path().join(name));
    let [backup, incomplete, points] = paths.each_ref().map(|path| path.to_str().unwrap());
    fill(&node);
    let concurrent = json!({"cmd": "SET", "key": "h", "value": "v", "context": ""});
    assert_eq!(node.json().call(&concurrent)["ok"], true);
    for words in [
        &["create", backup][..],
        &["follow", points, "--once"],
        &["verify", incomplete],
        &["verify", points],
        &["restore", incomplete, "--dry-run"],
        &["restore", points, "--yes"],
    ] {
        let said = expect_exit(1, &run(&node, &[&["backup"], words].concat()));
        has(&said, "lacks some siblings of 1 key");
    }
    expect_exit(0, &run(&node, &["backup", "create", backup]));
}
