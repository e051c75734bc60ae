//! docs/limits.md: the constants of the core's `limits.rs`, under its `// #` headings.

use crate::page::{Page, code, number, quantity};
use crate::source::{comment_above, evaluate, identifier, read};

pub(crate) const SOURCE: &str = "src/core/limits.rs";

#[test]
fn the_page_is_current() {
    let text = read(SOURCE);
    let mut page = Page::new("Limits");
    page.section(SOURCE, "Reaching a limit");
    for group in text.split("\n// # ").skip(1) {
        page.heading(group.lines().next().unwrap());
        let rows = constants(group).map(|(offset, name)| {
            // The value is shown with a unit of its own.
            let units = [", in milliseconds", ", in bytes", " in bytes"];
            let ends = units.iter().flat_map(|unit| [".", ":", ";"].map(|end| (unit, end)));
            let meaning = ends.fold(comment_above(group, offset), |text, (unit, end)| {
                text.replace(&format!("{unit}{end}"), end)
            });
            [code(name), with_unit(name, evaluate(name, &text)), meaning]
        });
        page.table(["limit", "value", "meaning"], rows);
    }
    constants(&text).for_each(|(_, name)| page.must_name(name));
    page.check("docs/limits.md");
}

fn constants(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices(" const ").map(|(at, word)| (at, identifier(&text[at + word.len()..])))
}

/// The value in the first unit that the name has.
fn with_unit(name: &str, value: u64) -> String {
    let sizes = [(1, " bytes"), (1 << 10, " KiB"), (1 << 20, " MiB"), (1 << 30, " GiB")];
    let times = [(1, " ms"), (1_000, " s"), (60_000, " min"), (3_600_000, " h")];
    let shown = name.split('_').find_map(|word| match word {
        "BYTES" => Some(quantity(value, &sizes)),
        "MS" => Some(quantity(value, &times)),
        "PERCENT" => Some(format!("{value} %")),
        _ => None,
    });
    shown.unwrap_or_else(|| number(value))
}
