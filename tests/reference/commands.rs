//! docs/commands.md: what a node answers to `COMMAND DOCS`, and to each command that it refuses.

use std::collections::BTreeMap;

use crate::harness::{Node, Resp, Value};
use crate::page::{Page, code, code_list};
use crate::source::{after, definition, literals, read};

const REFUSED: &str = "src/core/redis/commands/refused.rs";

#[test]
fn the_page_is_current() {
    let nodes = Node::cluster(1, &[]);
    let mut client = nodes[0].resp();
    let mut groups: BTreeMap<String, Vec<[String; 2]>> = BTreeMap::new();
    for (name, entry) in map(&client.say("COMMAND DOCS")) {
        let entry = map(entry);
        let rows = groups.entry(text(entry["group"]).replace('-', " ")).or_default();
        match entry.get("subcommands") {
            Some(all) => rows.extend(map(all).iter().map(|(name, sub)| row(name, &map(sub)))),
            None => rows.push(row(name, &entry)),
        }
    }
    let mut page = Page::new("Redis commands");
    page.section("src/core/redis/commands/mod.rs", "Using the commands");
    for (mut group, rows) in groups {
        if group == "json" {
            page.section("src/core/redis/eval/json/mod.rs", "JSON documents");
        } else {
            group[..1].make_ascii_uppercase();
            page.heading(&group);
        }
        page.table(["command", "effect"], rows);
    }
    page.section(REFUSED, "Unsupported commands");
    let rows = refusals(&mut client).into_iter().map(|(why, names)| [code_list(names), why]);
    page.table(["commands", "reason"], rows);
    page.check("docs/commands.md");
}

fn row(name: &str, entry: &BTreeMap<&str, &Value>) -> [String; 2] {
    let mut words = vec![name.to_uppercase().replace('|', " ")];
    for argument in entry.get("arguments").into_iter().flat_map(|all| all.array()).map(map) {
        let word = text(argument["display_text"]);
        let is_optional = argument.contains_key("flags");
        words.push(if is_optional { format!("[{word}]") } else { word.to_owned() });
    }
    [code(&words.join(" ")), text(entry["summary"]).to_owned()]
}

/// The refused commands by their reason.
fn refusals(client: &mut Resp) -> BTreeMap<String, Vec<String>> {
    let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for name in literals(definition(&read(REFUSED), "REFUSED")) {
        let Value::Error(error) = client.say(name) else { panic!("{name} is served") };
        let why = after(&error, " is not supported: ");
        names.entry(why.to_owned()).or_default().push(name.to_uppercase());
    }
    names
}

/// A map, which RESP2 sends as a flat array.
fn map(value: &Value) -> BTreeMap<&str, &Value> {
    value.array().chunks(2).map(|pair| (text(&pair[0]), &pair[1])).collect()
}

fn text(value: &Value) -> &str {
    str::from_utf8(value.bytes()).unwrap()
}
