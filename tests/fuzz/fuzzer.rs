//! The program that libFuzzer drives. `PEERAGE_FUZZ_TARGET` names its target. If
//! `PEERAGE_FUZZ_CORPUS` names a folder, the target's seeds are written there first.

#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};

use peerage_fuzz::Target;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("PEERAGE_FUZZ_TARGET").unwrap_or_default();
    Target::named(&name).unwrap_or_else(|| panic!("there is no target {name:?}"))
});

fn write_seeds() {
    let Some(folder) = env::var_os("PEERAGE_FUZZ_CORPUS") else { return };
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        let path = Path::new(&folder).join(format!("seed-{number}"));
        fs::write(path, seed).expect("the corpus can be written");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| (TARGET.run)(input));
