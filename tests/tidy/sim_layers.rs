//! The layers of the simulator, as the header of its `lib.rs` draws them.

use crate::cycles::{cycles, imports};
use crate::shard_layers::foreign_methods;
use crate::source::{File, tree};

const FOLDER: &str = "src/sim";

/// The top-level modules. Each may use only those before it.
const LAYERS: [&str; 16] = [
    "text",
    "scenario",
    "trace",
    "machines",
    "oracle",
    "clients",
    "world",
    "checks",
    "workloads",
    "run",
    "report",
    "rehearsal",
    "shrink",
    "strength",
    "application",
    "testbed",
];

/// The files that add entry points to a public type of a lower layer, such as `World::new`.
const ENTRY_POINTS: [&str; 3] = ["rehearsal/mod.rs", "rehearsal/what_if.rs", "run/mod.rs"];

#[test]
fn the_layers_of_the_simulator_depend_one_way() {
    let files = tree();
    let rank = |module: &str| {
        let rank = LAYERS.iter().position(|&layer| layer == module);
        rank.unwrap_or_else(|| panic!("{module} is in no layer"))
    };
    let mut complaints = cycles(&files, FOLDER);
    for (module, imported) in imports(&files, FOLDER) {
        let own = rank(module);
        let upward = imported.into_iter().filter(|(other, _)| rank(other) > own);
        complaints.extend(upward.map(|(other, file)| format!("{file} imports {other}")));
    }
    let is_exempt =
        |file: &File| ENTRY_POINTS.iter().any(|path| file.path == format!("{FOLDER}/{path}"));
    for file in files.iter().filter(|file| !is_exempt(file)) {
        complaints.extend(foreign_methods(file, &files, FOLDER));
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn every_family_of_clients_is_among_the_workloads() {
    let mut files = tree();
    files.retain(|file| file.shipped.contains("impl ClientFamily for"));
    // Its clients belong to a program outside the simulator.
    files.retain(|file| file.path != "src/sim/testbed.rs");
    assert!(files.len() > 10, "the scan found {} families", files.len());
    for file in files {
        assert!(file.path.starts_with("src/sim/workloads/"), "{}", file.path);
    }
}
