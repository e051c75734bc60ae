//! docs/protocols.md is written by hand. Its examples must get the replies that it shows, and it
//! must name every command.

use serde_json::Value;

use crate::harness::Node;
use crate::source::{definition, literals, read};

const PAGE: &str = "docs/protocols.md";

#[test]
fn every_example_gets_the_reply_that_is_shown() {
    let page = read(PAGE);
    let objects = |mark| -> Vec<Value> {
        let lines = page.lines().filter_map(|line| line.strip_prefix(mark));
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let (requests, replies) = (objects("> "), objects("< "));
    assert!(!requests.is_empty() && requests.len() == replies.len());
    let nodes = Node::cluster(1, &[]);
    let mut client = nodes[0].json();
    for (mut request, shown) in requests.into_iter().zip(replies) {
        // The disk of a busy machine can exceed the default.
        request["timeout_ms"] = 30_000.into();
        let reply = client.call(&request);
        for (field, value) in shown.as_object().unwrap() {
            assert_eq!(&reply[field], value, "{request} got {reply}");
        }
    }
}

#[test]
fn every_counted_command_is_named() {
    let (page, source) = (read(PAGE), read("src/core/wire/stats/command.rs"));
    for name in literals(definition(&source, "JSON_COMMANDS")) {
        assert!(page.contains(&format!("`{}`", name.to_uppercase())), "{PAGE} lacks {name}");
    }
}
