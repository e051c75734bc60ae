//! A node whose wall clock is wrong. Only that process's clock is shifted, by a preloaded library.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{
    Node, Process, Value as RespValue, expect_exit, folder, has, let_pass, run, wait_for,
};

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the clock is shifted with LD_PRELOAD")]
fn a_clock_that_is_two_hours_ahead_is_reported_expires_nothing_and_recovers() {
    let folder = folder();
    let mut nodes = Node::cluster(3, &["--partitions", "16"]);
    let (_process, set_shift) = restart_with_shifted_clock(&mut nodes[2], folder.path(), 0);
    let (right, wrong) = (&nodes[0], &nodes[2]);
    wrong.wait_ready();
    let until_ok = |node: &Node, request: Value| {
        wait_for("a request", || Some(node.json().call(&request)).filter(|it| it["ok"] == true))
    };
    until_ok(right, json!({"cmd": "SET", "key": "old", "value": 1, "ttl": 3600, "level": "all"}));
    wait_for("the clocks to be compared", || {
        let status = wrong.status();
        status["members"].as_array()?.iter().all(|it| it["clock_offset_ms"].is_i64()).then_some(())
    });

    set_shift(7_200);
    wait_for("suspicion", || (wrong.status()["clock"]["suspect"] == true).then_some(()));
    has(&expect_exit(0, &run(wrong, &["status", "-o", "table"])), "s ahead of the majority's");
    wait_for("a warning", || right.printed().contains("the clock of n3 is 7").then_some(()));
    has(&right.status()["notes"].to_string(), "the clock of n3");
    let backup = folder.path().join("backup");
    has(
        &expect_exit(1, &run(wrong, &["backup", "create", backup.to_str().unwrap()])),
        "clock of n3",
    );
    until_ok(wrong, json!({"cmd": "SET", "key": "single", "value": 1, "ttl": 3600}));
    until_ok(
        wrong,
        json!({"cmd": "BULK_SET", "items": [{"key": "batch", "value": 1}], "ttl": 3600}),
    );
    until_ok(
        wrong,
        json!({"cmd": "SET", "key": "log", "value": 1, "ttl": 3600, "if_absent": true}),
    );
    until_ok(wrong, json!({"cmd": "SET", "key": "no ttl", "value": 1}));
    for key in ["old", "single", "batch", "log"] {
        let ttl = until_ok(wrong, json!({"cmd": "TTL", "key": key}));
        assert!((3_000_000..=3_600_000).contains(&ttl["ttl_ms"].as_u64().unwrap()), "{key}: {ttl}");
    }
    // A node looks for expired values every five seconds.
    let_pass(Duration::from_secs(6));

    set_shift(0);
    wait_for("trust", || (wrong.status()["clock"]["suspect"] == false).then_some(()));
    for key in ["old", "single", "batch", "log"] {
        let ttl = until_ok(right, json!({"cmd": "TTL", "key": key, "level": "all"}));
        assert!((3_000_000..=3_600_000).contains(&ttl["ttl_ms"].as_u64().unwrap()), "{key}: {ttl}");
    }
    until_ok(wrong, json!({"cmd": "SET", "key": "new", "value": 1, "level": "all"}));
    let explained = until_ok(right, json!({"cmd": "EXPLAIN", "key": "new"}));
    let now_ms = right.status()["clock"]["now_ms"].as_u64().unwrap();
    assert!(explained["versions"][0]["written_ms"].as_u64().unwrap() <= now_ms, "{explained}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the clock is shifted with LD_PRELOAD")]
fn a_later_set_wins_through_a_node_that_missed_a_write_from_a_faster_clock() {
    let folder = folder();
    let mut nodes = Node::cluster(3, &["--partitions", "16"]);
    let _process = restart_with_shifted_clock(&mut nodes[0], folder.path(), 30);
    Node::wait_connected(&nodes);
    assert!(nodes[2].stop().success());
    let keys: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    let mut fast = nodes[0].resp();
    for (key, command) in keys.iter().zip(["SET", "INCRBY"].iter().cycle()) {
        let reply = fast.say(&format!("{command} {key} 1"));
        assert!(!matches!(reply, RespValue::Error(_)), "{reply:?}");
    }
    nodes[2].start();
    nodes[2].wait_ready();
    let mut late = nodes[2].resp();
    for key in &keys {
        let is_ok = |reply| reply == RespValue::Simple("OK".into());
        wait_for("a SET", || is_ok(late.say(&format!("SET {key} last"))).then_some(()));
    }
    for key in &keys {
        assert_eq!(fast.say(&format!("GET {key}")), RespValue::text("last"), "{key}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the clock is shifted with LD_PRELOAD")]
fn a_ttl_means_the_same_through_a_node_whose_clock_is_ahead_or_behind() {
    let folder = folder();
    let mut nodes = Node::cluster(3, &["--partitions", "16"]);
    let (_process, set_shift) = restart_with_shifted_clock(&mut nodes[0], folder.path(), 0);
    Node::wait_connected(&nodes);
    wait_for("the clocks to be compared", || {
        let status = nodes[0].status();
        status["members"].as_array()?.iter().all(|it| it["clock_offset_ms"].is_i64()).then_some(())
    });
    let mut clients = [nodes[0].resp(), nodes[1].resp()];
    for (shift, writer) in [(45, 0), (45, 1), (-45, 0), (-45, 1)] {
        set_shift(shift);
        for number in 0..20 {
            let key = format!("k{number}");
            let is_ok = |reply| reply == RespValue::Simple("OK".into());
            let set = format!("SET {key} v PX 40000");
            wait_for("a SET", || is_ok(clients[writer].say(&set)).then_some(()));
            for client in &mut clients {
                let left = client.say(&format!("PTTL {key}"));
                assert!(matches!(left, RespValue::Int(1..=40_000)), "{shift}: {left:?}");
                assert!(!is_ok(client.say(&format!("SET {key} w NX"))), "{shift}: {key}");
            }
        }
    }
}

/// Restarts a node with its wall clock `seconds` ahead. Returns its process, and a function that
/// sets another shift.
fn restart_with_shifted_clock(
    node: &mut Node,
    folder: &Path,
    seconds: i64,
) -> (Process, impl Fn(i64) + use<>) {
    let (library, shift) = (folder.join("clock.so"), folder.join("shift"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/shifted_clock.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", source, "-ldl", "-o"]).arg(&library);
    assert!(compiler.status().unwrap().success());
    let file = File::create(&shift).unwrap();
    let set_shift = move |seconds: i64| file.write_all_at(bytes_of(seconds).as_slice(), 0).unwrap();
    set_shift(seconds);
    assert!(node.stop().success());
    let mut command = node.command();
    command.env("LD_PRELOAD", &library).env("CLOCK_SHIFT_FILE", &shift);
    (Process::start(command.stdout(Stdio::null()).stderr(Stdio::null())), set_shift)
}

#[expect(clippy::host_endian_bytes, reason = "a process on this machine maps the file")]
fn bytes_of(seconds: i64) -> [u8; 8] {
    seconds.to_ne_bytes()
}
