//! Checks the machine-checkable rules of CONTRIBUTING.md against the text of the source tree.
//!
//! Each entry of [`RULES`] has a name, a check, and an example that must fail the check, so a rule
//! that cannot fail is itself a test failure. The idea of a tidy test comes from the
//! Rust compiler's repository.

mod cycles;
mod inventory;
mod links;
mod phrases;
mod rules;
mod scan;
mod shard_layers;
mod sim_layers;
#[path = "../harness/rust/size.rs"]
mod size;
mod source;
mod tools;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use rules::{
    ascii, columns, crates_in_place, finished, header, layering, no_casts, no_escape, no_floats,
    no_ignored_tests, no_sleeping_tests, no_unsafe, no_unwrap, one_build, purity,
};
use scan::{blank, has_word, paths_after};
use source::{File, read, root, tree};

/// One rule: its name, the check, and a path and text that must fail it.
struct Rule {
    name: &'static str,
    check: fn(&File) -> Vec<String>,
    bad: (&'static str, &'static str),
}

const RULES: &[Rule] = &[
    Rule {
        name: "a module imports only what its layer allows",
        check: layering,
        bad: ("src/core/shard/mod.rs", "use crate::{api::Reply, server::Worker};"),
    },
    Rule {
        name: "a path does not climb out of its module by super",
        check: no_escape,
        bad: ("src/core/shard/mod.rs", "use super::server::Worker;"),
    },
    Rule {
        name: "a crate is named only where the table allows it",
        check: crates_in_place,
        bad: ("src/core/shard/mod.rs", "fn f() { tokio::spawn(g()); }"),
    },
    Rule {
        name: "the core has no clock, chance, socket, file, thread or future",
        check: purity,
        bad: ("src/core/causality/dot.rs", "fn f() -> Instant { Instant::now() }"),
    },
    Rule {
        name: "the core is the same in every build, but for planted bugs",
        check: one_build,
        bad: ("src/core/shard/mod.rs", "#[cfg(feature = \"planted-bugs\")]\nfn f() {}"),
    },
    Rule {
        name: "the core decides without floating point",
        check: no_floats,
        bad: ("src/core/cluster/membership/links.rs", "fn f(a: f64) -> bool { a > 0.5 }"),
    },
    Rule {
        name: "bytes from outside are converted without `as`",
        check: no_casts,
        bad: ("src/core/wire/resp.rs", "fn f(a: u64) -> usize { a as usize }"),
    },
    Rule {
        name: "a command writes its files through output_file",
        check: writers::one_writer,
        bad: ("src/cli/man.rs", "fn f() { std::fs::write(path, text); }"),
    },
    Rule {
        name: "lines have at most 100 columns",
        check: columns,
        bad: (
            "src/lib.rs",
            "// 0123456789012345678901234567890123456789012345678901234567890123456789\
               0123456789012345678901234567890",
        ),
    },
    Rule {
        name: "sources and documents are ASCII",
        check: ascii,
        bad: ("docs/index.md", "caf\u{e9}"),
    },
    Rule {
        name: "a source file opens with what it is for",
        check: header,
        bad: ("src/lib.rs", "use std::fmt;"),
    },
    Rule {
        name: "nothing is left unfinished",
        check: finished,
        bad: ("src/lib.rs", concat!("fn f() { to", "do!() }")),
    },
    Rule {
        name: "no test is switched off",
        check: no_ignored_tests,
        bad: ("tests/a.rs", concat!("#[igno", "re]\nfn f() {}")),
    },
    Rule {
        name: "tests wait in one place only",
        check: no_sleeping_tests,
        bad: ("tests/a.rs", "fn f() { std::thread::sleep(d); }"),
    },
    Rule {
        name: "unsafe code stands only where it is listed",
        check: no_unsafe,
        bad: ("src/lib.rs", "fn f() { unsafe { g() } }"),
    },
    Rule {
        name: "there is no unwrap outside tests",
        check: no_unwrap,
        bad: ("src/lib.rs", "fn f() { g().unwrap(); }"),
    },
];

#[test]
fn the_tree_is_tidy() {
    let files = tree();
    assert!(files.iter().any(|file| file.path == "src/lib.rs"), "the walk found no sources");
    let mut complaints = Vec::new();
    for rule in RULES {
        for file in &files {
            for what in (rule.check)(file) {
                complaints.push(format!("{}: {what} ({})", file.path, rule.name));
            }
        }
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn every_rule_can_fail() {
    for rule in RULES {
        let (path, text) = rule.bad;
        let complaints = (rule.check)(&File::new(path, text));
        assert!(!complaints.is_empty(), "nothing breaks the rule: {}", rule.name);
    }
}

#[test]
fn every_rule_passes_a_good_file() {
    let text = "//! A good file.\n\nuse crate::hash::Key;\nuse bytes::Bytes;\n\n\
                /// Its `unsafe` and \"todo\" stand in comments.\n\
                pub fn f(key: &Key) -> u64 {\n    let text = \"tokio::spawn(a as usize)\";\n    \
                u64::try_from(text.len()).expect(\"a length fits\")\n}\n";
    for path in [
        "src/core/causality/a.rs",
        "src/core/shard/a.rs",
        "src/core/store/a.rs",
        "src/core/wire/a.rs",
    ] {
        for rule in RULES {
            let complaints = (rule.check)(&File::new(path, text));
            assert!(complaints.is_empty(), "{path}: {}: {complaints:?}", rule.name);
        }
    }
}

#[test]
fn the_scanner_sees_code_and_not_comments_strings_or_lifetimes() {
    let code = blank(
        "let a = \"x // y\"; // unsafe\nlet b = 'c'; fn f<'a>() {} /* a /* b */ c */ r#\"q\"# z",
    );
    assert!(!code.contains("unsafe"), "{code}");
    assert!(!code.contains('q'), "{code}");
    assert!(code.contains("fn f<'a>()"), "{code}");
    assert!(code.ends_with(" z"), "{code}");
    assert_eq!(code.lines().count(), 2);
}

#[test]
fn paths_are_read_out_of_nested_imports() {
    let code = "use crate::{a::{b, c::D}, e}; pub(crate) fn f() { crate::g::h::<T>(); }";
    assert_eq!(paths_after(code, "crate"), ["a::b", "a::c::D", "e", "g::h"]);
}

#[test]
fn every_dependency_has_its_reason() {
    let manifest = read("Cargo.toml");
    let libraries = table_names(&manifest, "workspace.dependencies");
    assert!(libraries.len() > 30, "the scan found {libraries:?}");
    let (_, table) = manifest.split_once("[workspace.dependencies]").unwrap();
    for name in libraries.iter().filter(|name| !name.starts_with("peerage-")) {
        let (above, _) = table.split_once(&format!("\n{name} = ")).unwrap();
        let has_reason = above.rsplit('\n').next().unwrap().starts_with("# ");
        assert!(has_reason, "Cargo.toml has no comment above {name} that gives its reason");
    }
}

#[test]
fn the_core_and_the_client_do_not_depend_on_the_libraries_of_the_server() {
    for (package, needed, forbidden) in [
        ("peerage-core", "mlua", ["tokio", "axum", "tantivy"]),
        ("peerage-sim", "mlua", ["tokio", "axum", "tantivy"]),
        ("peerage-client", "tokio", ["mlua", "axum", "tantivy"]),
    ] {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--locked", "--edges=normal", "--prefix=none", "--package", package]);
        let output = cargo.current_dir(root()).output().unwrap();
        let tree = String::from_utf8(output.stdout).unwrap();
        let has = |name: &str| tree.lines().any(|line| line.starts_with(&format!("{name} v")));
        assert!(has(needed), "{package}: {}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(forbidden.into_iter().find(|name| has(name)), None, "{package}");
    }
}

#[test]
fn a_manifest_is_read_as_cargo_reads_it() {
    let manifest =
        "[dependencies]\na = \"1\"\n# b = \"1\"\nc-d = { version = \"1\" }\n\n[lints]\ne = 1\n";
    assert_eq!(table_names(manifest, "dependencies"), ["a", "c-d"]);
}

#[test]
fn every_limit_is_used() {
    let limits = constants(&read("src/core/limits.rs"));
    assert!(limits.len() > 30, "the scan found {} limits", limits.len());
    let files = tree();
    let code: String = files
        .iter()
        .filter(|file| file.module() != "limits" && file.path.starts_with("src/"))
        .map(|file| file.shipped.as_str())
        .collect();
    let unused: Vec<_> = limits.iter().filter(|name| !has_word(&code, name)).collect();
    assert!(unused.is_empty(), "no code reaches for {unused:?}");
}

#[test]
fn every_module_is_in_the_architecture() {
    let architecture = read("ARCHITECTURE.md");
    for module in tree().iter().map(File::module).collect::<BTreeSet<_>>() {
        assert!(has_word(&architecture, &module), "ARCHITECTURE.md does not place {module}");
    }
}

#[test]
fn every_coverage_point_is_used_exactly_once() {
    let marks = read("src/core/marks.rs");
    let table = marks.split("NAMES: &[&str] = &[").nth(1).and_then(|rest| rest.split("];").next());
    let names = table.expect("marks.rs has a table of names").lines();
    let names: BTreeSet<&str> = names.filter_map(|line| line.split('"').nth(1)).collect();
    let mut uses: BTreeMap<String, usize> = BTreeMap::new();
    for file in tree().iter().filter(|file| file.module() != "marks") {
        for (at, call) in file.shipped.match_indices("sometimes!(") {
            let name = file.text[at + call.len()..].split('"').nth(1).unwrap_or_default();
            *uses.entry(name.to_owned()).or_default() += 1;
        }
    }
    assert!(names.len() >= 36, "the scan found {} marks", names.len());
    for name in &names {
        let count = uses.remove(*name).unwrap_or(0);
        assert!(count == 1, "the mark {name:?} stands at {count} lines; it must be exactly one");
    }
    assert!(uses.is_empty(), "marks.rs does not list {uses:?}");
}

#[test]
fn every_planted_bug_is_in_the_core_and_none_in_the_default_build() {
    let text = read("src/core/planted.rs");
    let never = "#[cfg(not(feature = \"planted-bugs\"))]\n#[inline]\n\
                 pub(crate) const fn planted(_bug: Bug) -> bool {\n    \
                 false\n}";
    assert!(text.contains(never), "without the feature planted() is a constant false");
    let folders = ["", "src/client/", "src/core/", "src/server/", "src/sim/"];
    let manifest = folders.map(|folder| read(&format!("{folder}Cargo.toml"))).concat();
    let enables = |line: &&str| {
        line.contains("planted-bugs\"")
            && !line.starts_with("required")
            && !line.starts_with("planted-bugs =")
    };
    assert_eq!(manifest.lines().find(enables), None, "no other feature enables planted bugs");
    let lists = text.split("\nbugs! {").skip(1).filter_map(|rest| rest.split("\n}").next());
    let rows = lists.flat_map(str::lines);
    let bugs: Vec<&str> =
        rows.filter_map(|row| row.trim().split_once(" = \"")).map(|r| r.0).collect();
    assert!(bugs.len() >= 14, "the scan found {bugs:?}");
    let core: Vec<File> = tree().into_iter().filter(File::is_pure).collect();
    let sites: Vec<&str> =
        core.iter().flat_map(|it| it.shipped.split("planted(").skip(1)).collect();
    for bug in bugs {
        let names = ["Bug", "Bug"].map(|list| format!("{list}::{bug})"));
        let is_its_site = |site: &&str| names.iter().any(|name| site.starts_with(name));
        assert!(sites.iter().any(is_its_site), "{bug} is planted nowhere");
    }
    let elsewhere = tree().into_iter().filter(|file| !file.is_pure());
    let plants = |text: &str| text.contains("planted(Bug::") || text.contains("planted(Bug::");
    let outside: Vec<_> = elsewhere.filter(|f| plants(&f.shipped)).map(|f| f.path).collect();
    assert!(outside.is_empty(), "bugs are planted in the core only, not in {outside:?}");
}

#[test]
fn the_manual_is_short() {
    const WORDS_MAX: usize = 34_000;
    let mut pages = tree();
    pages.retain(|it| it.is_document() && (it.path.starts_with("docs/") || !it.path.contains('/')));
    pages.retain(|page| !page.text.starts_with("Generated from the code"));
    pages.retain(|page| page.path != "CHANGELOG.md");
    let words: BTreeMap<_, _> =
        pages.iter().map(|page| (&page.path, page.text.split_whitespace().count())).collect();
    let total: usize = words.values().sum();
    assert!(
        total <= WORDS_MAX,
        "{total} words are not generated; the most is {WORDS_MAX}: {words:#?}"
    );
}

/// The keys of one table of a Cargo manifest.
fn table_names(manifest: &str, table: &str) -> Vec<String> {
    let head = format!("[{table}]");
    let body = manifest.lines().skip_while(|line| *line != head).skip(1);
    let rows = body.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    rows.filter_map(|line| line.split_once(" = ")).map(|(name, _)| name.to_owned()).collect()
}

fn constants(text: &str) -> Vec<String> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("pub const "));
    lines.filter_map(|rest| rest.split(':').next()).map(str::to_owned).collect()
}
