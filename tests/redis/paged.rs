//! Collections that are larger than a value may be, in pages of the usual size.

use std::collections::BTreeSet;

use serde_json::json;

use super::commands::agrees;
use super::{Command, cluster, command, pipeline, text};
use crate::harness::disk::SmallDisk;
use crate::harness::{self, Node, RedisServer, Resp, Value, skip_if_small, wait_for};

/// With their padding, so many elements are above 1 MiB and make trees of three levels.
const ELEMENTS: usize = 1_200;
/// The elements of one command, which an unoptimised node must store well within its timeout.
const BATCH: usize = 40;

/// The two sets lie in different partitions.
const READS: &str = "HLEN h|HGET h 1199|HMGET h 0 x 77|HGETALL h|SCARD s|SINTER s other|\
    SDIFF other s|LLEN l|LRANGE l 0 -1|LINDEX l -300|ZRANGE z 0 -1 WITHSCORES|ZCOUNT z 10 (900|\
    ZRANGE z 1100 50 BYSCORE REV LIMIT 700 5|XRANGE x 600 + COUNT 30|XLEN x|XPENDING x g|TYPE l";
const CHANGES: &str = "HDEL h 1 600 x|LTRIM l 500 -200|LPOP l 100|LSET l 90 new|\
    ZREMRANGEBYSCORE z 100 180|ZPOPMAX z 30|XTRIM x MAXLEN 700|XGROUP CREATE x g 0|\
    XREADGROUP GROUP g c COUNT 90 STREAMS x >|XACK x g 550|RENAME s {s}2|COPY {s}2 s|DEL {s}2";

fn element(number: usize) -> String {
    format!("{number:04}{}", "-".repeat(900))
}

/// The pipelines that make a collection of each type.
fn filling() -> Vec<Vec<Command>> {
    let mut pipelines = vec![vec![command(&format!("SADD other {} b", element(7)))]];
    for numbers in (0..ELEMENTS).step_by(BATCH).map(|first| first..first + BATCH) {
        let words = |word: fn(usize) -> String| numbers.clone().map(word).collect::<Vec<_>>();
        let (plain, numbered) = (words(element), words(|it| format!("{it} {}", element(it))));
        let lines =
            [("RPUSH l", &plain), ("SADD s", &plain), ("HSET h", &numbered), ("ZADD z", &numbered)];
        let line = |(start, words): (_, &Vec<_>)| format!("{start} {}", words.join(" "));
        pipelines.extend(lines.map(|it| vec![command(&line(it))]));
        let entries = words(|it| format!("XADD x {} f {}", it + 1, element(it)));
        let block = ["MULTI"].into_iter().chain(entries.iter().map(String::as_str)).chain(["EXEC"]);
        pipelines.push(block.map(command).collect());
    }
    pipelines
}

fn compare(node: &Node, reference: &RedisServer, lines: &str) {
    let (mut ours, mut redis) = (node.resp(), reference.resp());
    for line in lines.split('|') {
        let (ours, redis) = (ours.say(line), redis.say(line));
        let is_same = ours == redis || agrees(&command(line), &[], &ours, &redis);
        assert!(is_same, "{line}: {:.300}", format!("{ours:?}"));
    }
}

#[test]
fn large_collections_answer_as_in_redis_also_from_the_disk() {
    if skip_if_small() {
        return;
    }
    let Some(reference) = RedisServer::start() else { return };
    let mut nodes = cluster(3, 1);
    for batch in &filling() {
        assert_eq!(pipeline(&mut nodes[0].resp(), batch), pipeline(&mut reference.resp(), batch));
    }
    compare(&nodes[1], &reference, READS);
    let shown = nodes[2].json().call(&json!({"cmd": "GET", "key": "l"}));
    let list: Vec<String> = serde_json::from_str(shown["value"].as_str().unwrap()).unwrap();
    assert!(list.into_iter().eq((0..ELEMENTS).map(element)));

    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    for node in &nodes {
        node.wait_ready();
        wait_for("a majority", || (node.resp().say("HDEL h x") == Value::Int(0)).then_some(()));
    }
    compare(&nodes[2], &reference, CHANGES);
    compare(&nodes[0], &reference, READS);
}

#[test]
fn a_sorted_set_answers_as_in_redis_after_the_removal_of_a_large_range() {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = cluster(1, 1);
    let numbers: Vec<usize> = (0..3_600).collect();
    for numbers in numbers.chunks(BATCH) {
        let pairs: Vec<_> =
            numbers.iter().map(|&it| format!("{} {}", it % 9, element(it))).collect();
        compare(&nodes[0], &reference, &format!("ZADD z {}", pairs.join(" ")));
    }
    let [gone, back, kept] = [0, 9, 17].map(element);
    let reads = format!(
        "ZCARD z|ZMSCORE z {gone} {back} {kept}|ZRANK z {gone}|ZRANGE z 0 -1|ZLEXCOUNT z (1 [3|\
         ZINTERCARD 2 z z|ZUNION 1 z|COPY z {{z}}2 REPLACE|ZRANGEBYLEX {{z}}2 [2 +|ZREM z {gone}"
    );
    // Within the transaction, the collector cannot have deleted any stale name.
    let removal = format!("MULTI|ZREMRANGEBYSCORE z 0 7|ZADD z NX 8 {back}|{reads}|EXEC");
    compare(&nodes[0], &reference, &removal);
    assert!(nodes[0].resp().say("MEMORY USAGE z").int() < 800_000);
    let salvaged = harness::cli(&["salvage", "z", "z", "--replace", "--addr", &nodes[0].addr()]);
    assert!(salvaged.status.success(), "{}", harness::printed(&salvaged));
    compare(&nodes[0], &reference, &reads);
}

#[test]
fn an_intersection_orders_equal_scores_by_name_while_other_names_are_stale() {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = cluster(1, 1);
    let numbers: Vec<usize> = (0..3_200).collect();
    for numbers in numbers.chunks(BATCH) {
        let pairs: Vec<_> = numbers.iter().map(|&it| format!("0 {}", element(it))).collect();
        compare(&nodes[0], &reference, &format!("ZADD z {}", pairs.join(" ")));
    }
    let block = "ZADD z 2 a 1 b|MULTI|ZREMRANGEBYSCORE z 0 0|ZINTER 1 z WEIGHTS 0|EXEC";
    compare(&nodes[0], &reference, block);
}

/// Redis leaves a range of names undefined if the scores differ, so the model is a plain filter.
#[test]
fn a_range_of_names_is_the_same_before_the_stale_ones_are_collected() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let numbers: Vec<usize> = (0..3_600).collect();
    for numbers in numbers.chunks(BATCH) {
        let pairs: Vec<_> =
            numbers.iter().map(|&it| format!("{} {}", it % 18, element(it))).collect();
        client.say(&format!("ZADD z {}", pairs.join(" ")));
    }
    let mut names: Vec<_> =
        numbers.iter().filter(|it| *it % 18 > 15).map(|&it| element(it)).collect();
    names.sort_unstable();
    let range = format!("z ({} [{}", names[10], names[60]);
    for command in [
        "MULTI",
        "ZREMRANGEBYSCORE z 0 15",
        &format!("ZLEXCOUNT {range}"),
        &format!("ZRANGEBYLEX {range} LIMIT 3 2"),
        &format!("ZREMRANGEBYLEX {range}"),
        "ZCARD z",
    ] {
        client.say(command);
    }
    let listed = names[14..16].iter().map(|name| Value::Bulk(name.clone().into())).collect();
    let [removed, count, left] = [3_200, 50, 350].map(Value::Int);
    let expected = vec![removed, count.clone(), Value::Array(listed), count, left];
    assert_eq!(client.say("EXEC"), Value::Array(expected));
}

#[test]
fn a_small_change_of_a_large_collection_writes_less_than_one_page_of_each_tree() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let pair =
        |number: usize| format!("{} member:{:07}", number * 7_919 % 10_007, number * 31 % 5_003);
    for first in (0..4_000).step_by(200) {
        let pairs: Vec<String> = (first..first + 200).map(pair).collect();
        assert_eq!(client.say(&format!("ZADD z {}", pairs.join(" "))).int(), 200);
    }
    let appended = || {
        harness::let_pass(std::time::Duration::from_millis(1_200));
        let info =
            String::from_utf8_lossy(nodes[0].resp().say("INFO everything").bytes()).into_owned();
        let line = info.lines().find_map(|line| line.strip_prefix("storage_appended_bytes:"));
        line.unwrap().parse::<usize>().unwrap()
    };
    let before = appended();
    for number in 4_000..4_300 {
        assert_eq!(client.say(&format!("ZADD z {}", pair(number))).int(), 1);
    }
    let bytes = (appended() - before) / 300;
    assert!((1..3_000).contains(&bytes), "{bytes}");
}

/// Scans a collection, and deletes some of what each page has. Returns the members and the pages.
fn scan(client: &mut Resp, [scan, remove, key]: [&str; 3]) -> (BTreeSet<String>, usize) {
    let (mut cursor, mut seen, mut pages) = (String::from("0"), BTreeSet::new(), 0);
    while pages == 0 || cursor != "0" {
        let reply = client.say(&format!("{scan} {key} {cursor} COUNT 20"));
        let items = reply.array()[1].array().iter().step_by(if scan == "SSCAN" { 1 } else { 2 });
        let names: Vec<String> = items.map(text).collect();
        client.say(&format!("{remove} {key} none {}", names[..names.len().min(9)].join(" ")));
        seen.extend(names);
        (cursor, pages) = (text(&reply.array()[0]), pages + 1);
    }
    (seen, pages)
}

#[test]
fn a_scan_has_pages_and_misses_nothing_beside_deletes() {
    let nodes = cluster(1, 1);
    let (mut client, names) = (nodes[0].resp(), (0..300).map(|it| format!("{it:030}")));
    let words = |form: fn(String) -> String| names.clone().map(form).collect::<Vec<_>>().join(" ");
    client.say(&format!("HSET h {}", words(|name| format!("{name} v"))));
    client.say(&format!("SADD s {}", words(|name| name)));
    client.say(&format!("ZADD z {}", words(|name| format!("1 {name}"))));
    for commands in [["HSCAN", "HDEL", "h"], ["SSCAN", "SREM", "s"], ["ZSCAN", "ZREM", "z"]] {
        let (seen, pages) = scan(&mut client, commands);
        assert!(seen.into_iter().eq(names.clone()) && (10..=15).contains(&pages), "{pages}");
    }
}

#[test]
fn a_collection_beyond_one_reply_is_refused_with_the_ranged_command() {
    let nodes = Node::cluster(1, &["--partitions", "1"]);
    let (mut client, value) = (nodes[0].resp(), vec![b'v'; 1_000_000]);
    for field in 0..70 {
        let words: [&[u8]; 4] = [b"HSET", b"h", &[field], &value];
        assert_eq!(client.call(&words), Value::Int(1));
    }
    assert!(matches!(client.say("HGETALL h"), Value::Error(error) if error.contains("HSCAN")));
    assert!(nodes[0].json().call(&json!({"cmd": "GET", "key": "h"})).to_string().contains("HSCAN"));
    assert_eq!(client.say("HSTRLEN h A"), Value::Int(1_000_000));
    assert!(matches!(client.call(&[b"HSET", b"h", b"f", &vec![0; 17 << 20]]), Value::Error(_)));
}

#[test]
fn scattered_removals_on_a_full_disk_leave_room_to_delete() {
    let Some(disk) = SmallDisk::mount(12) else {
        return harness::skip("mounting a small disk needs root");
    };
    let mut node = Node::new("n1");
    node.data = disk.path().join("data");
    node.options(&["--partitions", "1", "--segment-bytes", "1MiB"]);
    node.start();
    node.wait_ready();
    let mut client = node.resp();
    // Whether it was refused for lack of space.
    let mut change = |name: &str, members: &mut dyn Iterator<Item = usize>| {
        let members: Vec<String> = members.map(|number| format!("{number:0600}")).collect();
        let reply = client.say(&format!("{name} s {}", members.join(" ")));
        matches!(reply, Value::Error(error) if error.contains("disk is full"))
    };
    let refused = (0..1_000).find(|step| change("SADD", &mut (step * 200..(step + 1) * 200)));
    let members = 200 * refused.expect("the disk fills up");
    assert!(members > 2_000, "{members}");
    // Each of these rewrites so many pages that it could use up the reserve.
    for first in 0..3 {
        change("SREM", &mut (first..members).step_by(10));
    }
    wait_for("the deletion", || matches!(client.say("DEL s"), Value::Int(_)).then_some(()));
    wait_for("space", || (client.say("SADD s member") == Value::Int(1)).then_some(()));
}
