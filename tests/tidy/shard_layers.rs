//! The layers of the data plane, as ARCHITECTURE.md draws them.

use crate::cycles::module_path;
use crate::scan::{has_word, is_ident, paths_after};
use crate::source::{File, tree};

const FOLDER: &str = "src/core/shard";

/// The top-level modules of `shard/`. Each may use only those before it.
const LAYERS: [&str; 8] =
    ["protocol", "view", "replica", "calls", "replication", "consensus", "features", "dispatch"];

/// The path of a file's module within `shard/`; `None` for the root, tests and other files.
fn module_of(file: &File) -> Option<Vec<&str>> {
    module_path(file, FOLDER).filter(|module| !module.is_empty())
}

/// What a file names in a higher layer, or through the exports of `shard/mod.rs`.
fn upward_imports(file: &File) -> Vec<String> {
    let Some(module) = module_of(file) else { return Vec::new() };
    let Some(rank) = LAYERS.iter().position(|&layer| layer == module[0]) else {
        return vec![format!("{} is in no layer", file.path)];
    };
    let to_root = "super::".repeat(module.len() - 1);
    let within = |root: &str, prefix: &str| -> Vec<String> {
        let paths = paths_after(&file.shipped, root);
        paths.iter().filter_map(|path| path.strip_prefix(prefix)).map(str::to_owned).collect()
    };
    let mut paths = [within("crate", "shard::"), within("super", &to_root)].concat();
    paths.retain(|path| !LAYERS[..=rank].contains(&path.split("::").next().unwrap_or_default()));
    paths.iter().map(|path| format!("{} imports {path}", file.path)).collect()
}

/// The types of other layers to which a file adds methods. A lower layer could call those without
/// any import.
pub(crate) fn foreign_methods(file: &File, all: &[File], folder: &str) -> Vec<String> {
    let layer_of = |file| module_path(file, folder)?.first().copied();
    let Some(layer) = layer_of(file) else { return Vec::new() };
    let is_defined_in_layer = |name: &str| {
        all.iter().filter(|&it| layer_of(it) == Some(layer)).any(|it| {
            ["struct", "enum"].iter().any(|kind| has_word(&it.shipped, &format!("{kind} {name}")))
        })
    };
    let blocks = file.shipped.lines().filter(|it| it.starts_with("impl") && !it.contains(" for "));
    let names = blocks.filter_map(|line| {
        let (_, rest) = line.split_once(if line.starts_with("impl<") { "> " } else { " " })?;
        rest.split(|c| !is_ident(c)).next()
    });
    let foreign = names.filter(|name| !is_defined_in_layer(name));
    foreign.map(|name| format!("{} adds methods to {name}", file.path)).collect()
}

#[test]
fn the_layers_of_the_data_plane_depend_one_way() {
    let files = tree();
    for layer in LAYERS {
        assert!(files.iter().filter_map(module_of).any(|it| it[0] == layer), "{layer} is empty");
    }
    let check = |file| [upward_imports(file), foreign_methods(file, &files, FOLDER)].concat();
    let complaints: Vec<String> = files.iter().flat_map(check).collect();
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn each_way_to_depend_on_a_higher_layer_is_found() {
    for (path, text) in [
        ("view/quorum.rs", "use crate::shard::{protocol::Nack, calls::Context};"),
        ("view/quorum.rs", "fn f() { super::super::consensus::g() }"),
        ("view/mod.rs", "use super::replica::Table;"),
        ("view/mod.rs", "use crate::shard::Shard;"),
        ("helpers.rs", "fn f() {}"),
    ] {
        let file = File::new(&format!("src/core/shard/{path}"), text);
        assert_eq!(upward_imports(&file).len(), 1, "{path}: {text}");
    }
    let files = [
        File::new("src/core/shard/view/mod.rs", "struct View;\nimpl View {}"),
        File::new("src/core/shard/features/mod.rs", "impl<'a> View<'a> {}"),
    ];
    assert_eq!(files.each_ref().map(|file| foreign_methods(file, &files, FOLDER).len()), [0, 1]);
}
