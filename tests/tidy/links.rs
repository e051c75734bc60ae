//! Checks that every link leads to a file, and to a heading if it names one.
//!
//! A Markdown link is relative to its page. Any file, such as one with an error message, a help
//! text or an alert rule, may also name a page by its path from the root.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::source::root;

/// The folders that are searched, besides the files of the root.
const FOLDERS: [&str; 10] = [
    ".cargo",
    ".ci",
    "benches",
    "clients",
    "dist",
    "docs",
    "examples",
    "simulations",
    "src",
    "tests",
];
/// Folders with stored data or with other people's files. Hidden ones are skipped too.
const SKIPPED: [&str; 5] = ["__pycache__", "build", "fixtures", "node_modules", "venv"];
/// How the path of a page begins.
const PAGES: [&str; 4] = ["docs/", "README.", "ARCHITECTURE.", "CONTRIBUTING."];

#[test]
fn every_link_leads_somewhere() {
    let mut paths: Vec<_> = entries(&root()).filter(|path| path.is_file()).collect();
    paths.extend(FOLDERS.iter().flat_map(|folder| files(&root().join(folder))));
    // The examples below are broken on purpose.
    paths.retain(|path| !path.ends_with(file!()));
    let mut complaints = BTreeSet::new();
    for path in paths {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        complaints
            .extend(broken(&path, &text).iter().map(|it| format!("{}: {it}", path.display())));
    }
    assert!(complaints.is_empty(), "broken links: {complaints:#?}");
}

#[test]
fn missing_files_and_headings_are_found() {
    let page = "# A `b`, c\n[x](#a-b-c) [x](#d) [x](limits.md#limits) [x](limits.md#none)\n\
                [x](none.md) [x](https://example.org/docs/none.md) `f[0](1)`\n\
                ```\n# d\n[x](code.md)\n```\n[y]: gone.md\n";
    let found = broken(&root().join("docs/page.md"), page);
    assert_eq!(found, ["#d", "limits.md#none", "none.md", "gone.md"]);
    let code = "fail(\"see docs/none.md.\"); // docs/limits.md#none, not docs/limits.md#limits.";
    assert_eq!(broken(&root().join("src/a.rs"), code), ["docs/none.md", "docs/limits.md#none"]);
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder of the repository can be read");
    entries.map(|entry| entry.expect("so can its entries").path())
}

pub(crate) fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let is_ours = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !name.starts_with('.') && !SKIPPED.contains(&&*name)
    };
    entries(path).filter(is_ours).flat_map(|path| files(&path)).collect()
}

/// The links of a file that lead nowhere.
fn broken(path: &Path, text: &str) -> Vec<String> {
    let leads_somewhere = |folder: &Path, link: &str| match link.split_once('#') {
        None => folder.join(link).exists(),
        Some(("", anchor)) => anchors(text).contains(anchor),
        Some((page, anchor)) => {
            fs::read_to_string(folder.join(page)).is_ok_and(|page| anchors(&page).contains(anchor))
        }
    };
    let is_markdown = path.extension().is_some_and(|extension| extension == "md");
    let mut links = if is_markdown { markdown_links(text) } else { Vec::new() };
    links.retain(|link| !leads_somewhere(&path.with_file_name(""), link));
    links.extend(named_pages(text).filter(|it| !leads_somewhere(&root(), it)).map(String::from));
    links
}

/// The targets of inline links and of link definitions, other than URLs.
fn markdown_links(text: &str) -> Vec<String> {
    let prose: String = without_code_blocks(text).split('`').step_by(2).collect();
    let inline = prose.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    let defined =
        prose.lines().filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
    inline.chain(defined).filter(|link| !link.contains("://")).map(String::from).collect()
}

fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter);
    let lines = text.lines().filter(|line| line.contains(".md"));
    let words = lines.flat_map(move |line| line.split(is_separator));
    let words = words.map(|word| word.trim_start_matches("../").trim_end_matches('.'));
    words.filter(|word| word.contains(".md") && PAGES.iter().any(|start| word.starts_with(start)))
}

/// The anchors of a page's headings, by the rules of GitHub.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in without_code_blocks(text).lines().filter(|line| line.starts_with('#')) {
        let mut name = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        let (mut anchor, mut repeats) = (name.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

fn without_code_blocks(text: &str) -> String {
    text.split("```").step_by(2).collect()
}
