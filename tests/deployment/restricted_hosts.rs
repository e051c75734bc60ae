//! Log streams that fail, volumes of other users, and tight limits.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::harness::{self, Json, Node, Process, binary, expect_exit, has, signal, wait_for};

/// The user `nobody`.
const NOBODY: u32 = 65_534;

/// Sends SIGHUP, for which a node logs a line.
fn make_log(process: &Process) {
    signal(&process.0, "-HUP");
}

fn stop(mut process: Process) {
    signal(&process.0, "-TERM");
    assert!(wait_for("the node to stop", || process.0.try_wait().unwrap()).success());
}

#[test]
fn a_node_whose_output_is_closed_or_full_serves_and_counts_the_lines() {
    let closed = || Stdio::from(io::pipe().unwrap().1);
    let full = || File::create("/dev/full").map_or_else(|_| closed(), Stdio::from);
    for (stdout, stderr) in [(closed(), closed()), (full(), full())] {
        let node = Node::new("n1");
        let process = Process::start(node.command().stdout(stdout).stderr(stderr));
        node.wait_ready();
        let dropped = || node.status()["log_lines_dropped"].as_u64().unwrap();
        let before = wait_for("a dropped status line", || Some(dropped()).filter(|&it| it > 0));
        make_log(&process);
        wait_for("a dropped log line", || (dropped() > before).then_some(()));
        has(&node.status()["notes"].to_string(), "log lines dropped");
        stop(process);
    }
}

#[test]
fn a_node_whose_output_is_blocked_serves_and_stops() {
    let (reader, mut writer) = io::pipe().unwrap();
    let (stdout, stderr) = (writer.try_clone().unwrap(), writer.try_clone().unwrap());
    // This fills the pipe at once, and ends when the reader is dropped.
    let filler = std::thread::spawn(move || while writer.write_all(&[b'x'; 4_096]).is_ok() {});
    let node = Node::new("n1");
    let process = Process::start(node.command().stdout(stdout).stderr(stderr));
    node.wait_ready();
    make_log(&process);
    assert_eq!(node.json().call(&json!({"cmd": "SET", "key": "k", "value": "v"}))["ok"], true);
    stop(process);
    drop(reader);
    filler.join().unwrap();
}

#[test]
fn with_the_json_format_every_line_is_an_object() {
    let mut node = Node::cluster(1, &["--log-format", "json"]).remove(0);
    let refused = node.start_and_fail();
    assert!(node.stop().success());
    let text = node.printed() + &refused;
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let has_line = |level: &str, start: &str| {
        let is_it = |it: &Value| it["message"].as_str().unwrap().starts_with(start);
        lines
            .iter()
            .any(|line| line["level"] == level && line["timestamp"].is_string() && is_it(line))
    };
    assert!(has_line("INFO", "ready: ") && has_line("ERROR", "the node did not start"), "{text}");
}

/// A volume that belongs to root and that everybody may write, and a node that runs there as
/// `nobody`. `None` unless the test runs as root.
fn foreign_volume(
    node: &mut Node,
) -> Option<(tempfile::TempDir, impl Fn(&Node) -> Command + use<>)> {
    let folder = tempfile::tempdir().unwrap();
    if folder.path().metadata().unwrap().uid() != 0 {
        harness::skip("running a node as another user needs root");
        return None;
    }
    node.data = folder.path().join("volume");
    fs::create_dir_all(node.data.join("lost+found")).unwrap();
    for (path, mode) in [(folder.path(), 0o755), (&node.data, 0o2777)] {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }
    let program = folder.path().join("peerage");
    // A copy made by this process could still be open for writing in another test's child.
    assert!(Command::new("cp").arg(binary()).arg(&program).status().unwrap().success());
    let command = move |node: &Node| {
        let mut command = Command::new(&program);
        command.args(node.command().get_args()).args(["--segment-bytes", "1MiB"]);
        command.uid(NOBODY).gid(NOBODY).stdout(Stdio::null());
        command
    };
    Some((folder, command))
}

#[test]
fn a_fresh_volume_is_empty_despite_what_its_file_system_puts_there() {
    let mut node = Node::new("n1");
    for name in ["lost+found", ".snapshot"] {
        fs::create_dir_all(node.data.join(name)).unwrap();
    }
    node.start();
    node.wait_ready();
}

#[test]
fn a_node_runs_on_another_users_volume_and_reports_a_file_that_it_may_not_read() {
    let mut node = Node::new("n1");
    let Some((_folder, command)) = foreign_volume(&mut node) else { return };
    let process = Process::start(&mut command(&node));
    node.wait_ready();
    let value = "x".repeat(300_000);
    for key in 0..8 {
        assert_eq!(
            node.json().call(&json!({"cmd": "SET", "key": key, "value": value}))["ok"],
            true
        );
    }
    stop(process);
    let segment = node.data.join("log/00000001.seg");
    let set_mode = |mode| fs::set_permissions(&segment, Permissions::from_mode(mode)).unwrap();
    set_mode(0o000);
    let text = expect_exit(1, &command(&node).output().unwrap());
    has(&text, "00000001.seg: Permission denied");
    assert!(!text.contains("corruption in the log"), "{text}");
    // Reading a sealed segment needs no permission to write it.
    set_mode(0o400);
    let _process = Process::start(&mut command(&node));
    node.wait_ready();
    for key in 0..8 {
        assert!(node.json().call(&json!({"cmd": "GET", "key": key}))["value"] == value, "{key}");
    }
}

/// The node's command, under a limit of open files.
fn with_open_files(node: &Node, limit: u32) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n {limit} && exec \"$@\""), "sh"]).arg(binary());
    command.args(node.command().get_args()).stdout(Stdio::null());
    command
}

#[test]
fn with_few_open_files_a_node_serves_fewer_clients_or_does_not_start() {
    let mut node = Node::new("n1");
    node.options(&["--segment-bytes", "1MiB", "--durability", "os", "--shards", "1"]);
    has(&expect_exit(2, &with_open_files(&node, 64).output().unwrap()), "limit of 64 open files");
    let _process = Process::start(&mut with_open_files(&node, 160));
    node.wait_ready();
    let mut writer = node.json();
    let mut clients: Vec<Json> = (0..150).map(|_| node.json()).collect();
    let ping = json!({"cmd": "PING"});
    let served =
        clients.iter_mut().filter_map(|it| it.try_call(&ping)).filter(|it| it["ok"] == true);
    assert!((8..60).contains(&served.count()));
    // These take more segments than may stay open.
    let value = "x".repeat(400_000);
    for key in 0..70 {
        let set = json!({"cmd": "SET", "key": key, "value": value, "timeout_ms": 15_000});
        assert_eq!(writer.call(&set)["ok"], true, "{key}");
    }
    assert!(writer.call(&json!({"cmd": "GET", "key": 0}))["value"] == value);
}

#[test]
fn many_large_writes_wait_their_turn_and_stay_within_the_memory_budget() {
    const BUDGET_KIB: u64 = 64 * 1024;
    let node = Node::cluster(1, &["--memory-bytes", "64MiB", "--shards", "2"]).remove(0);
    let status = format!("/proc/{}/status", node.pid());
    let anonymous_kib = || {
        let text = fs::read_to_string(Path::new(&status)).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        line.map_or(0, |line| line.trim().trim_end_matches(" kB").parse::<u64>().unwrap())
    };
    let value = vec![b'x'; 1_000_000];
    let write = |client: usize| {
        let reply = node.resp().call(&[b"SET", client.to_string().as_bytes(), &value]);
        // A write that was too slow for a busy machine was still not turned away.
        assert!(!format!("{reply:?}").contains("OVERLOADED"), "{reply:?}");
    };
    let mut peak = 0;
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..100).map(|client| scope.spawn(move || write(client))).collect();
        wait_for("the writes", || {
            peak = peak.max(anonymous_kib());
            writers.iter().all(std::thread::ScopedJoinHandle::is_finished).then_some(())
        });
    });
    assert!(peak < BUDGET_KIB, "{peak} KiB");
}
