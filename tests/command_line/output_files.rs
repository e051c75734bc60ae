//! What holds for every file that a command writes.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::harness::{Node, Process, binary, expect_exit, folder, has, wait_for};

const NOTES: &str = "my notes\n";
const SCENARIO: &str = "name = 'idle'\nnodes = 1\nduration = '1s'\n";

fn node() -> Node {
    Node::cluster(1, &["--partitions", "4"]).remove(0)
}

fn command(node: &Node, folder: &Path, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).current_dir(folder).env("PEERAGE_ADDR", node.addr());
    command.stdin(Stdio::null());
    command
}

fn run_in(node: &Node, folder: &Path, line: &str) -> Output {
    command(node, folder, line).output().unwrap()
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<_> =
        entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_command_replaces_its_own_kind_of_file_and_another_only_when_asked() {
    let node = &node();
    for (line, name, has_flag, is_private) in [
        ("backup create out", "out", true, true),
        ("backup follow points --once --metrics-file out", "out", false, false),
        ("set k v --session-file out", "out", false, true),
        ("sim run idle.toml --html out", "out", true, true),
        ("sim run idle.toml --json out", "out", true, true),
        ("sim run idle.toml --shiviz out", "out", true, true),
        ("sim replay idle.toml --events out", "out", true, true),
        ("man .", "peerage.1", true, false),
    ] {
        let folder = folder();
        let (folder, file) = (folder.path(), &folder.path().join(name));
        fs::write(folder.join("idle.toml"), SCENARIO).unwrap();
        fs::write(file, NOTES).unwrap();
        let said = expect_exit(2, &run_in(node, folder, line));
        has(&said, "so it was not changed");
        assert_eq!(said.contains("--replace"), has_flag, "{said}");
        assert_eq!(fs::read_to_string(file).unwrap(), NOTES, "{line}");
        if has_flag {
            expect_exit(0, &run_in(node, folder, &format!("{line} --replace")));
        } else {
            fs::write(file, "").unwrap();
            fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
            expect_exit(0, &run_in(node, folder, line));
        }
        expect_exit(0, &run_in(node, folder, line));
        assert_ne!(fs::read(file).unwrap(), NOTES.as_bytes(), "{line}");
        assert!(!is_private || mode(file) == 0o600, "{line}");
        assert!(!names(folder).concat().contains("peerage-part"), "{line}");
    }
}

#[test]
fn commands_refuse_a_foreign_file_before_they_begin_their_work() {
    let (node, folder) = (&node(), folder());
    let folder = folder.path();
    fs::write(folder.join("idle.toml"), SCENARIO).unwrap();
    for line in ["sim shrink idle.toml --to out", "sim init out", "set k v --session-file out"] {
        fs::write(folder.join("out"), NOTES).unwrap();
        expect_exit(2, &run_in(node, folder, line));
        assert_eq!(fs::read_to_string(folder.join("out")).unwrap(), NOTES, "{line}");
    }
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
}

#[test]
fn a_url_is_neither_taken_for_a_path_nor_repeated() {
    let (node, folder) = (&node(), folder());
    for start in [
        "backup create",
        "backup follow --once",
        "backup follow points --once --metrics-file",
        "backup verify",
        "export",
        "backup restore",
        "sim run --campaign",
        "man",
        "get k --session-file",
        "config check --data-dir",
    ] {
        let line = format!("{start} s3://ada:hunter2@127.0.0.1/shop");
        let said = expect_exit(2, &run_in(node, folder.path(), &line));
        has(&said, "s3://... is a URL");
        assert!(!said.contains("hunter2"), "{said}");
        assert_eq!(names(folder.path()), [""; 0], "{line}");
    }
}

#[test]
fn links_and_chosen_permissions_stay_and_streams_are_written_directly() {
    let (node, folder) = (&node(), folder());
    let folder = folder.path();
    let [link, real, log] = ["link", "real", "log"].map(|name| folder.join(name));
    symlink("real", &link).unwrap();
    expect_exit(0, &run_in(node, folder, "backup create link"));
    for (before, after) in [(0o640, 0o640), (0o644, 0o600)] {
        fs::set_permissions(&real, Permissions::from_mode(before)).unwrap();
        expect_exit(0, &run_in(node, folder, "backup create link"));
        assert_eq!(mode(&real), after);
    }
    assert!(link.is_symlink());
    symlink("loop", folder.join("loop")).unwrap();
    has(&expect_exit(1, &run_in(node, folder, "backup create loop")), "form a loop");
    for name in [".", "missing/"] {
        let said =
            expect_exit(2, &run_in(node, folder, &format!("backup create {name} --replace")));
        has(&said, "names a directory");
    }

    expect_exit(0, &run_in(node, folder, "backup create /dev/null"));
    assert!(run_in(node, folder, "backup create /dev/stdout").stdout.starts_with(b"PEERAGE-"));
    fs::write(&log, NOTES).unwrap();
    let appended = File::options().append(true).open(&log).unwrap();
    let mut redirected = command(node, folder, "backup create /dev/stdout");
    expect_exit(0, &redirected.stdout(appended).output().unwrap());
    assert!(fs::read(&log).unwrap().starts_with(format!("{NOTES}PEERAGE-").as_bytes()));
    assert_eq!(names(folder), ["link", "log", "loop", "real"]);
}

#[test]
fn a_second_writer_is_refused_and_the_next_one_deletes_what_a_crash_has_left() {
    let (node, folder) = (&node(), folder());
    let folder = folder.path();
    let draft = folder.join("out.peerage-part");
    fs::write(folder.join("out.part"), NOTES).unwrap();
    node.signal("-STOP");
    let first = Process::start(command(node, folder, "backup create out").stderr(Stdio::null()));
    let is_locked =
        || fs::read_to_string("/proc/locks").unwrap().contains(&format!(" {} ", first.0.id()));
    wait_for("the first writer", || is_locked().then_some(()));
    has(&expect_exit(1, &run_in(node, folder, "backup create out")), "another command is writing");
    drop(first);
    node.signal("-CONT");
    fs::set_permissions(&draft, Permissions::from_mode(0o666)).unwrap();
    expect_exit(0, &run_in(node, folder, "backup create out"));
    assert_eq!(mode(&folder.join("out")), 0o600);
    assert_eq!(names(folder), ["out", "out.part"]);
}

#[test]
fn commands_that_share_a_session_file_all_succeed() {
    let (node, folder) = (&node(), folder());
    let start = |number| {
        let line = format!("set k{number} v --session-file session");
        Process::start(command(node, folder.path(), &line).stdout(Stdio::null()))
    };
    for mut process in (0..8).map(start).collect::<Vec<_>>() {
        assert!(process.0.wait().unwrap().success());
    }
    expect_exit(0, &run_in(node, folder.path(), "get k7 --session-file session"));
    assert_eq!(names(folder.path()), ["session"]);
}

#[test]
fn the_bench_overwrites_no_key_unless_it_is_asked_to() {
    let (node, folder) = (&node(), folder());
    let bench = "bench throughput --seconds 1 --sizes 10 --operations get --protocols resp";
    let bench = format!("{bench} --clients 1 --addr {}", node.addr());
    node.resp().say("SET key:000000000003 mine");
    has(&expect_exit(2, &run_in(node, folder.path(), &bench)), "--replace");
    assert_eq!(node.resp().say("GET key:000000000003").bytes(), b"mine");
    expect_exit(0, &run_in(node, folder.path(), &format!("{bench} --replace")));
    assert_eq!(node.resp().say("DBSIZE").int(), 10);
}

#[test]
fn a_conversion_in_a_script_drops_no_sibling_unless_it_is_asked_to() {
    let (node, folder) = (&node(), folder());
    for value in ["tea", "jam"] {
        let set = serde_json::json!({"cmd": "SET", "key": "cart", "value": value, "context": ""});
        assert_eq!(node.json().call(&set)["ok"], true);
    }
    let convert = "bucket set default --single-partition";
    let said = expect_exit(2, &run_in(node, folder.path(), convert));
    has(&said, "such as 'cart'");
    has(&said, "add --yes");
    expect_exit(0, &run_in(node, folder.path(), &format!("{convert} --yes")));
}
