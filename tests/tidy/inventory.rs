//! Checks that every test has a runner, and that every benchmark is listed with its purpose.

use std::fs;
use std::path::Path;

use crate::links::files;
use crate::size::{is_small, skip};
use crate::source::{read, root};

/// The paths of the files in a folder, relative to it.
fn paths_in(folder: &str) -> Vec<String> {
    let folder = root().join(folder);
    let relative =
        |path: &Path| path.strip_prefix(&folder).expect("it is inside").display().to_string();
    files(&folder).iter().map(|path| relative(path)).collect()
}

#[test]
fn every_test_outside_cargo_has_a_runner() {
    let runners = read("tests/run_scripts.sh") + &read(".ci/run");
    let (mut scripts, mut python_files) = (0, 0);
    for path in paths_in("tests") {
        let bytes = fs::read(root().join("tests").join(&path)).expect("a test can be read");
        let is_shell = Path::new(&path).extension().is_some_and(|extension| extension == "sh");
        if path.contains("/test_") {
            assert_eq!(path.matches('/').count(), 1, "tests/run_python.sh does not find {path}");
            python_files += 1;
        } else if (is_shell || bytes.starts_with(b"#!/")) && !path.starts_with("harness/") {
            assert!(runners.contains(&path), "add {path} to tests/run_scripts.sh");
            scripts += 1;
        }
    }
    if is_small() {
        skip("the simulator's unit tests run only with --workspace");
        skip(&format!(
            "Cargo does not run {scripts} scripts and {python_files} files of Python tests, which \
             need real clients and tools. `.ci/run` adds them and more simulations, and \
             `.ci/run release` adds larger sizes, power loss and a rolling upgrade."
        ));
    }
}

#[test]
fn every_subject_with_rust_tests_is_compiled() {
    let program = read("tests/end_to_end.rs");
    for path in paths_in("tests") {
        if let Some((subject, "mod.rs")) = path.split_once('/') {
            assert!(
                program.contains(&format!("mod {subject};")),
                "tests/end_to_end.rs lacks {path}"
            );
        }
    }
}

#[test]
fn every_benchmark_is_listed() {
    let list = read("benches/README.md");
    let mut paths = paths_in("benches");
    // The folder `peers` is one program.
    paths.retain(|path| path != "README.md" && !path.starts_with("peers/"));
    paths.retain(|path| !list.contains(&format!("]({path})")));
    assert!(paths.is_empty(), "benches/README.md does not list {paths:?}");
}
