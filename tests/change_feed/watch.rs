//! The cursor file of `peerage watch`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use super::{OPTIONS, write};
use crate::harness::{Node, Process, binary, expect_exit, folder, run, wait_for};

#[test]
fn the_cursor_stays_if_the_reader_leaves_before_it_has_taken_a_batch() {
    let (node, folder) = (Node::cluster(1, &OPTIONS).remove(0), folder());
    let file = folder.path().join("cursor");
    let watch = ["watch", "--once", "--cursor-file", file.to_str().unwrap()];
    expect_exit(0, &run(&node, &watch));
    write(&node, "order:", 20, "paid");

    let mut command = Command::new(binary());
    command.args(watch).args(["--addr", &node.addr()]).stdout(Stdio::piped());
    let mut process = Process::start(&mut command);
    // Like `head -1`, this takes all that the pipe has, and uses one line of it.
    BufReader::new(process.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let status = wait_for("watch to end", || process.0.try_wait().unwrap());
    assert_eq!(status.code(), Some(141));

    for expected in [20, 0] {
        assert_eq!(expect_exit(0, &run(&node, &watch)).matches("order:").count(), expected);
    }
}

#[test]
fn the_error_for_a_damaged_cursor_names_its_file() {
    let (node, folder) = (Node::cluster(1, &OPTIONS).remove(0), folder());
    let file = folder.path().join("feed.cursor");
    let watch = ["watch", "--once", "--cursor-file", file.to_str().unwrap()];
    expect_exit(0, &run(&node, &watch));
    let cursor = std::fs::read(&file).unwrap();
    for damaged in [&cursor[..20], b"\x80\xc3\x28", b"\n"] {
        std::fs::write(&file, damaged).unwrap();
        let output = run(&node, &watch);
        expect_exit(2, &output);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("feed.cursor") && error.contains("start again"), "{error}");
    }
}
