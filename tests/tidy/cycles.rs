//! Finds the imports, and the import cycles, among the top-level modules of a folder.
//!
//! A folder is written like `src/cli`. Its root file (`mod.rs` or `lib.rs`) is not one of its
//! modules, but a name that the root imports from a module counts as that module. Tests are exempt.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::scan::paths_after;
use crate::source::File;

/// For each module, the other modules that it imports, each with one file that does so.
pub(crate) type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;

/// Describes the shortest cycle through each module that is in one.
pub(crate) fn cycles(files: &[File], folder: &str) -> Vec<String> {
    let imports = imports(files, folder);
    imports.keys().filter_map(|module| shortest_cycle(&imports, module)).collect()
}

pub(crate) fn imports<'a>(files: &'a [File], folder: &str) -> Imports<'a> {
    let members: Vec<_> =
        files.iter().filter_map(|file| Some((file, module_path(file, folder)?))).collect();
    let modules: BTreeSet<&str> =
        members.iter().filter_map(|(_, path)| path.first().copied()).collect();
    assert!(!modules.is_empty(), "{folder} has no modules");
    let prefix = path_in_crate(files, folder);
    let mut owners: BTreeMap<String, &str> =
        modules.iter().map(|&module| (module.to_owned(), module)).collect();
    for (root, _) in members.iter().filter(|(_, path)| path.is_empty()) {
        let code = root.shipped.replace("self::", "").replace(&format!("crate::{prefix}"), "");
        for &module in &modules {
            for path in paths_after(&code, &format!("use {module}")) {
                let name = path.rsplit("::").next().unwrap_or_default();
                owners.entry(name.to_owned()).or_insert(module);
            }
        }
    }
    let mut imports = Imports::new();
    for (file, path) in &members {
        let Some(&module) = path.first() else { continue };
        let imported = imports.entry(module).or_default();
        for (start, to_root) in [("crate", &prefix), ("super", &"super::".repeat(path.len() - 1))] {
            let paths = paths_after(&file.shipped, start);
            let names = paths.iter().filter_map(|it| it.strip_prefix(to_root)?.split("::").next());
            for &owner in names.filter_map(|name| owners.get(name)).filter(|&&it| it != module) {
                imported.entry(owner).or_insert(&file.path);
            }
        }
    }
    imports
}

/// The path of a file's module within a folder; `None` for tests and for files elsewhere.
pub(crate) fn module_path<'a>(file: &'a File, folder: &str) -> Option<Vec<&'a str>> {
    let path = file.path.strip_prefix(folder)?.strip_prefix('/')?.strip_suffix(".rs")?;
    let parts = path.split('/').filter(|&part| part != "mod" && part != "lib");
    (!file.shipped.is_empty()).then(|| parts.collect())
}

/// What follows `crate::` in a path into the folder, such as `cli::`.
fn path_in_crate(files: &[File], folder: &str) -> String {
    let is_crate = files.iter().any(|file| file.path.strip_suffix("/lib.rs") == Some(folder));
    match folder.rsplit_once('/') {
        Some((parent, name)) if !is_crate => format!("{}{name}::", path_in_crate(files, parent)),
        _ => String::new(),
    }
}

fn shortest_cycle(imports: &Imports<'_>, start: &str) -> Option<String> {
    let mut queue = VecDeque::from([(start, format!("{start} is in a cycle"))]);
    let mut seen = BTreeSet::new();
    while let Some((module, route)) = queue.pop_front() {
        for (&next, file) in &imports[module] {
            let route = format!("{route}; {file} imports {next}");
            if next == start {
                return Some(route);
            } else if seen.insert(next) {
                queue.push_back((next, route));
            }
        }
    }
    None
}

#[test]
fn each_way_to_close_a_cycle_is_found() {
    for (root, path, text, modules_in_cycle) in [
        ("mod", "c.rs", "use crate::x::{c::C, a::A};", 3),
        ("lib", "c.rs", "use crate::a::A;", 3),
        ("mod", "c/mod.rs", "use super::b;", 2),
        ("mod", "c/inner.rs", "fn f() { super::super::a::g() }", 3),
        ("mod", "c.rs", "use super::Exported;", 3),
        ("mod", "c.rs", "use crate::a::A;", 0),
        ("mod", "c/inner.rs", "use super::a;", 0),
        ("mod", "c.rs", "fn f() {}\n#[cfg(test)]\nmod tests { use crate::x::a; }", 0),
    ] {
        let files = [
            File::new(&format!("src/x/{root}.rs"), "pub use self::a::{inner::Exported, Other};"),
            File::new("src/x/a.rs", "use super::b::B;"),
            File::new("src/x/b.rs", "use super::c::C;"),
            File::new(&format!("src/x/{path}"), text),
        ];
        assert_eq!(cycles(&files, "src/x").len(), modules_in_cycle, "{path}: {text}");
    }
}
