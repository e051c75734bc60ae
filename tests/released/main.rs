//! Programs written against e919b45, ba1197c, afe88a1, 93ecfef and 7550ea5 keep working.
//!
//! Most of this test is that it compiles. `client.rs` and `lost_update.rs` are the examples of the
//! first release, byte for byte, and must not be edited. `public_items.py` checks signatures and
//! traits as well, and reports new items.

#[macro_use]
mod ba1197c_paths;
mod afe88a1_paths;
mod ba1197c_types;
#[allow(dead_code, reason = "it needs a running node, so it is only compiled")]
mod client;
mod embedding;
#[allow(dead_code, reason = "its main function runs more seeds than a test should")]
mod lost_update;
mod paths;
mod paths_7550ea5;
mod paths_93ecfef;

#[test]
fn the_released_simulation_example_still_finds_its_lost_update() {
    let trial = lost_update::failure(false, 1..100).expect("an update is lost with some seed");
    assert!(trial.verdict.is_err(), "{trial}");
}
