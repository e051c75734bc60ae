//! docs/scenario-fields.md and docs/random-simulations.md: the simulator's tables of settings and
//! faults, and the headers of its parsers, which must name every other field that they read.

use std::collections::BTreeMap;

use peerage_core::bounds::Bound;
use peerage_sim::{CATALOGUE, Scenario, Shape, Verb};

use crate::limits;
use crate::page::{Page, code, code_list, number, quantity};
use crate::source::{
    after, between, comment_above, definition, evaluate, identifier, literals, read,
};

fn file(name: &str) -> String {
    format!("src/sim/scenario/file/{name}.rs")
}

#[test]
fn the_page_of_random_simulations_is_current() {
    let mut page = Page::new("Fields of random simulations");
    settings(&mut page, |section| section == "random");
    page.section(&file("bounds"), "`[bounds]`");
    let bounds = Bound::ALL.iter().map(|it| {
        [code(it.name()), number(it.real()), number(it.least()), it.about().trim().to_owned()]
    });
    page.table(["field", "default", "minimum", "meaning"], bounds);
    page.check("docs/random-simulations.md");
}

#[test]
fn the_page_of_scenarios_is_current() {
    let mut page = Page::new("Scenario fields");
    page.section(&file("literals"), "Values");
    settings(&mut page, |section| section != "random");
    page.section(&file("steps"), "Other settings");
    page.section(&file("cluster"), "Pinning a key");
    page.section(&file("sites"), "Sites");
    page.section(&file("cluster"), "Buckets and zones");
    page.section(&file("steps"), "Faults");
    let faults = CATALOGUE.iter().map(|kind| {
        let fields: Vec<_> = kind.fields.iter().map(|&(name, shape)| field(name, shape)).collect();
        [code(kind.name), kind.does.to_owned(), fields.join(", ")]
    });
    page.table(["`do`", "effect", "fields"], faults);
    page.section(&file("steps"), "Requests");
    page.section(&file("prompt"), "Words of the `dev` prompt");
    page.section(&file("commands"), "Redis commands");
    page.section(&file("steps"), "Expectations");

    let parsers = ["steps", "commands", "sites", "cluster"].map(|it| read(&file(it))).concat();
    let calls = [".take(\"", ".need(parser, \""];
    let fields = calls.iter().flat_map(|call| parsers.split(call).skip(1).map(identifier));
    let words = ["QUESTIONS", "CHECKS"].iter().flat_map(|it| literals(definition(&parsers, it)));
    for name in fields.chain(words).chain(Verb::ALL.map(|(word, _)| word)) {
        page.must_name(name);
    }
    page.check("docs/scenario-fields.md");
}

fn field(name: &str, shape: Shape) -> String {
    let Shape::Word(words) = shape else { return code(name) };
    if words == peerage_core::marks::NAMES {
        return code(name);
    }
    format!("`{name}` (one of {})", code_list(words.iter().map(|word| format!("{word:?}"))))
}

fn settings(page: &mut Page, is_shown: impl Fn(&str) -> bool) {
    let text = [&file("settings"), &file("literals"), limits::SOURCE].map(read).concat();
    let table = between(&text, "const SETTINGS:", "\n];");
    let defaults = defaults();
    let sections = [""].into_iter().chain(literals(definition(&text, "SECTIONS")));
    for section in sections.filter(|it| is_shown(it)) {
        let start = format!("setting({section:?}, \"");
        let rows = table.match_indices(&start).map(|(offset, _)| {
            let row = &table[offset + start.len()..];
            let (name, slot) = (identifier(row), between(row, "Slot::", ")"));
            // A cost of zero is an amount, while an interval of zero means never.
            let is_amount = name.ends_with("_cost") || name.ends_with("_at");
            let kind = if is_amount { "Cost" } else { identifier(slot) };
            let fields = slot.split("&mut o.").skip(1).map(|it| it.trim_end_matches(", "));
            let default: Vec<_> = fields.map(|path| value(kind, &defaults[path])).collect();
            let meaning = comment_above(table, offset);
            let range = range(kind, between(row, ", ", ", |o|"), &text);
            [code(name), default.join(".."), range, meaning]
        });
        page.heading(&if section.is_empty() {
            "Top level".into()
        } else {
            format!("`[{section}]`")
        });
        page.table(["field", "default", "range", "meaning"], rows);
    }
}

/// The options of a file that sets none, by the paths of their fields.
fn defaults() -> BTreeMap<String, String> {
    let text = format!("{:#?}", Scenario::from_toml("name = 'empty'").unwrap().options);
    let (mut path, mut values) = (Vec::new(), BTreeMap::new());
    for (name, value) in text.lines().filter_map(|line| line.split_once(": ")) {
        let depth = (name.len() - name.trim_start().len()) / 4;
        path.truncate(depth - 1);
        path.push(name.trim_start());
        values.insert(path.join("."), value.trim_end_matches(',').to_owned());
    }
    values
}

/// The bounds of a setting, or nothing if it takes any value of its kind.
fn range(kind: &str, bounds: &str, text: &str) -> String {
    if bounds.starts_with("ANY") || bounds.contains("u64::MAX") {
        return String::new();
    }
    let pair = if bounds.starts_with('(') { bounds } else { definition(text, bounds) };
    let ends = [between(pair, "(", ","), after(pair, ", ").trim_end_matches(')')];
    ends.map(|end| value(kind, &evaluate(end, text).to_string())).join(" to ")
}

/// Shows the value of a field whose `Slot` is of this kind.
fn value(kind: &str, raw: &str) -> String {
    let units =
        [(1, "us"), (1_000, "ms"), (1_000_000, "s"), (60_000_000, "min"), (3_600_000_000, "h")];
    match (kind, raw.parse()) {
        ("Time", Ok(0)) => "never".into(),
        ("Time" | "Times", Ok(us)) | ("Cost", Ok(us @ 1..)) => quantity(us, &units),
        ("Jump", Ok(ms)) => quantity(ms * 1_000, &units),
        ("Probability", Ok(millionths @ 1..)) => format!("0.{millionths:06}"),
        (_, Ok(u64::MAX)) => "unlimited".into(),
        (_, Ok(count)) => number(count),
        (_, Err(_)) => raw.to_lowercase(),
    }
}
