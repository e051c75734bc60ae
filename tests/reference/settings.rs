//! docs/settings.md: the flags of `serve`, under the names that `config show` gives them.

use std::collections::BTreeSet;

use crate::help::{Help, output};
use crate::page::{Page, code, code_list};
use crate::source::identifier;

#[test]
fn the_page_is_current() {
    // Only the names are used, because some values depend on the machine.
    let shown = output(&["config", "show"]);
    let mut names: BTreeSet<_> =
        shown.lines().map(|line| identifier(line.trim_start_matches("# "))).collect();
    let mut rows = Vec::new();
    for option in Help::of(&["serve"]).arguments {
        let stem = option.flag().unwrap()[2..].replace('-', "_");
        if stem == "config" {
            continue;
        }
        // A flag that is repeated has a list in the file.
        let name = names.take(&*stem).or_else(|| names.take(&*format!("{stem}s")));
        let name = name.unwrap_or_else(|| panic!("`config show` lacks {stem}"));
        let variable = option.variable.unwrap_or_else(|| panic!("{name} has no variable"));
        rows.push([code(name), option.meaning, code_list([option.usage, variable])]);
    }
    assert!(names.is_empty(), "`serve` has no flag for {names:?}");
    let mut page = Page::new("Settings");
    page.section("src/cli/serve/settings.rs", "Giving a setting");
    page.heading("All settings");
    page.table(["setting", "meaning", "flag and variable"], rows);
    page.check("docs/settings.md");
}
