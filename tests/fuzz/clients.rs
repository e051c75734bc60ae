//! RESP and newline-JSON. An input is what a client sends to the fake node of the codecs' tests.
//! The answers must be the same whether the bytes arrive at once or in small pieces.

#[path = "../../src/core/wire/testing.rs"]
mod testing;

use std::fmt::Write as _;

use peerage_core::api::Fault;
use peerage_core::wire::{Call, Connection, Facts, Gauges, commands};

use crate::{Target, inputs};
use testing::World;

pub(crate) const RESP: Target = Target { seeds: resp_seeds, run: run_resp };
pub(crate) const JSON: Target = Target { seeds: json_seeds, run: run_json };

fn resp_seeds() -> Vec<Vec<u8>> {
    let recorded = String::from_utf8(inputs::fixtures("rdb/commands.txt").concat()).unwrap();
    let mut lines = requests(include_str!("../protocols/transcripts/resp.txt"));
    lines.extend(recorded.lines().map(String::from));
    for command in commands::TABLE {
        let tails = ["", "k", "k 1", "k f 1", "k 0 MATCH a*[b-c] COUNT 5", "return(1) 1 k v"];
        lines.extend(tails.map(|tail| format!("{} {tail}", command.name)));
    }
    let mut seeds = Vec::new();
    for line in &lines {
        let mut array = format!("*{}\r\n", line.split_whitespace().count());
        for word in line.split_whitespace() {
            write!(array, "${}\r\n{word}\r\n", word.len()).unwrap();
        }
        seeds.extend([array, format!("{line}\r\n"), format!("MULTI\r\n{line}\r\nEXEC\r\n")]);
    }
    seeds.extend(lines.chunks(8).map(|lines| format!("HELLO 3\r\n{}\r\n", lines.join("\r\n"))));
    seeds.into_iter().map(String::into_bytes).collect()
}

fn json_seeds() -> Vec<Vec<u8>> {
    let lines = requests(include_str!("../protocols/transcripts/json.txt"));
    let groups = lines.chunks(1).chain(lines.chunks(4));
    groups.map(|lines| (lines.join("\n") + "\n").into_bytes()).collect()
}

/// The lines that the client of a transcript sends.
fn requests(transcript: &str) -> Vec<String> {
    transcript.lines().filter_map(|line| line.strip_prefix("> ")).map(String::from).collect()
}

fn run_resp(input: &[u8]) {
    if !input.trim_ascii_start().starts_with(b"{") {
        converse(input);
    }
}

fn run_json(input: &[u8]) {
    if input.trim_ascii_start().starts_with(b"{") {
        converse(input);
    }
}

fn converse(input: &[u8]) {
    let at_once = failing_world().send(input);
    let mut world = failing_world();
    let pieces = input.chunks(1 + input.len() % 16);
    let in_pieces: Vec<u8> = pieces.flat_map(|piece| world.send(piece)).collect();
    assert!(at_once == in_pieces, "{}\n{}", at_once.escape_ascii(), in_pieces.escape_ascii());
}

/// The fake node cannot run every command, but a fault is a valid reply to all of them.
fn failing_world() -> World {
    let mut world = World::new();
    world.node().fault = Some(Fault::TimedOut);
    world
}
