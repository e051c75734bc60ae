//! Asks the binary for the help of a command, and takes that apart.

use std::process::Command;

use crate::harness::{binary, printed};
use crate::source::identifier;

/// The long help of one command.
#[derive(Default)]
pub(crate) struct Help {
    /// The words after `peerage`.
    pub(crate) name: String,
    /// The paragraphs that describe no single argument: summary, usage, subcommands and examples.
    pub(crate) text: String,
    pub(crate) arguments: Vec<Argument>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Argument {
    /// Such as `-o, --output <FORMAT>`.
    pub(crate) usage: String,
    pub(crate) meaning: String,
    pub(crate) variable: Option<String>,
}

/// The indentation of an argument's description.
const INDENT: &str = "          ";

impl Help {
    pub(crate) fn of(path: &[&str]) -> Self {
        let mut help = Self { name: path.join(" "), ..Self::default() };
        let text = output(&[&["help"], path].concat());
        let lines: Vec<_> = text.lines().map(str::trim_end).collect();
        // Each block is a line at the margin and the indented or empty lines below it.
        let mut prose = Vec::new();
        for block in lines.chunk_by(|_, next| next.is_empty() || next.starts_with(' ')) {
            let has_flags = block.get(1).is_some_and(|line| line.trim_start().starts_with('-'));
            if block[0] == "Arguments:" || block[0].ends_with(':') && has_flags {
                let items = block[1..].chunk_by(|_, it| it.is_empty() || it.starts_with(INDENT));
                help.arguments.extend(items.map(Argument::parse));
            } else {
                prose.extend_from_slice(block);
            }
        }
        help.text = prose.join("\n");
        help.arguments.retain(|it| !matches!(it.flag(), Some("--help" | "--version")));
        help
    }

    /// The help of this command and of all commands below it.
    pub(crate) fn tree(path: &[&str]) -> Vec<Self> {
        let help = Self::of(path);
        let list = help.text.split("\n\n").find_map(|text| text.strip_prefix("Commands:\n"));
        let names = list.unwrap_or_default().lines().filter_map(|it| it[2..].split(' ').next());
        let names = names.filter(|name| !["", "help"].contains(name));
        let mut all: Vec<_> = names.flat_map(|it| Self::tree(&[path, &[it]].concat())).collect();
        all.insert(0, help);
        all
    }
}

impl Argument {
    fn parse(lines: &[&str]) -> Self {
        // If no description is long, each follows its argument on the same line.
        let (usage, rest) = lines[0].trim().split_once("  ").unwrap_or((lines[0].trim(), ""));
        let line =
            |line: &&str| match line.trim().strip_prefix("- ").and_then(|it| it.split_once(':')) {
                Some((value, meaning)) => format!("<br>`{value}`:{meaning}"),
                None => (*line).to_owned(),
            };
        let lines: Vec<_> = [rest].iter().chain(&lines[1..]).map(line).collect();
        let text = lines.join("\n").replace("\n\n", ".\n");
        let mut meaning = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let variable = meaning.split_once("[env: ").map(|(_, rest)| identifier(rest).to_owned());
        if let Some(name) = &variable {
            meaning = meaning.replace(&format!(" [env: {name}]"), "");
        }
        let meaning = meaning.replace(". [", " [").trim_end_matches('.').to_owned();
        Self { usage: usage.to_owned(), meaning, variable }
    }

    /// The long flag, with its dashes.
    pub(crate) fn flag(&self) -> Option<&str> {
        self.usage.split([' ', '[', '=']).find(|word| word.starts_with("--"))
    }
}

/// What the binary prints without a terminal or an environment, which would both change its help.
pub(crate) fn output(arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).env_clear().output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", printed(&output));
    String::from_utf8(output.stdout).unwrap()
}
