//! docs/command-line.md: the help of every command. An option that many commands have is described
//! once, and the flags of `serve` are left to docs/settings.md.

use crate::help::{Argument, Help};
use crate::page::{Page, code, code_list};
use crate::source::{between, definition, read};

/// The number of commands from which an option counts as shared.
const SHARED_MIN: usize = 8;

#[test]
fn the_page_is_current() {
    let commands = Help::tree(&[]);
    let settings = Help::of(&["serve"]).arguments;
    let all = || commands.iter().flat_map(|help| &help.arguments);
    let mut shared = Vec::new();
    for option in all().filter(|it| it.flag().is_some()) {
        if !shared.contains(&option) && all().filter(|it| *it == option).count() >= SHARED_MIN {
            shared.push(option);
        }
    }
    let mut page = Page::new("The command line");
    page.verbatim(&commands[0].text);
    page.section("src/cli/mod.rs", "Connecting");
    page.section("src/cli/mod.rs", "Exit codes");
    page.section("src/cli/output/mod.rs", "Output");
    page.heading("Shared options");
    page.table(["option", "meaning"], shared.iter().copied().map(row));
    for help in &commands[1..] {
        page.heading(&help.name);
        page.verbatim(&help.text);
        let (common, own): (Vec<_>, Vec<_>) =
            help.arguments.iter().partition(|it| shared.contains(it));
        let mut rows: Vec<_> = own.into_iter().map(row).collect();
        if help.arguments == settings {
            rows = vec![[code("[OPTIONS]"), "The [settings](settings.md)".into()]];
        } else if !common.is_empty() {
            let flags = common.iter().map(|it| it.flag().unwrap());
            rows.push(["[shared options](#shared-options)".into(), code_list(flags)]);
        }
        if !rows.is_empty() {
            page.table(["argument", "meaning"], rows);
        }
        if help.name == "dev" {
            prompt(&mut page);
        }
    }
    page.check("docs/command-line.md");
}

fn prompt(page: &mut Page) {
    let source = read("src/cli/dev/prompt.rs");
    let texts = ["HELP", "SITES_HELP"].map(|it| between(definition(&source, it), "\n", "\""));
    page.heading("The prompt of dev");
    page.verbatim(&texts.join("\n"));
    page.section("src/cli/dev/session.rs", "Scripting the prompt");
}

fn row(argument: &Argument) -> [String; 2] {
    let variable = argument.variable.as_ref().map(|name| format!(" [variable: `{name}`]"));
    [code(&argument.usage), argument.meaning.clone() + &variable.unwrap_or_default()]
}
