//! How much the tests do, and how they say what they leave out.
//!
//! Tests are small by default, medium with `PEERAGE_MEDIUM=1`, and full with `PEERAGE_FULL=1`.

#![allow(dead_code, reason = "each test program uses a part of this")]

use std::io::Write as _;

fn is_set(variable: &str, value: &str) -> bool {
    std::env::var_os(variable).is_some_and(|actual| actual == value)
}

pub(crate) fn is_full() -> bool {
    is_set("PEERAGE_FULL", "1")
}

pub(crate) fn is_small() -> bool {
    !is_full() && !is_set("PEERAGE_MEDIUM", "1")
}

/// `small` at the small size, and `larger` at both other sizes.
pub(crate) fn scaled<T>(small: T, larger: T) -> T {
    if is_small() { small } else { larger }
}

/// The number for the present size.
pub(crate) fn rounds(small: usize, medium: usize, full: usize) -> usize {
    if is_full() { full } else { scaled(small, medium) }
}

/// Every tenth case at the small size, and otherwise all of them.
pub(crate) fn sample<T>(cases: Vec<T>, what: &str) -> Vec<T> {
    let total = cases.len();
    let kept: Vec<T> = cases.into_iter().step_by(scaled(10, 1)).collect();
    if kept.len() < total {
        skip(&format!("{} of {total} {what} need PEERAGE_MEDIUM=1", total - kept.len()));
    }
    kept
}

/// Whether to skip a test that has no small form. If so, says that it is skipped.
pub(crate) fn skip_if_small() -> bool {
    if is_small() {
        skip("it needs PEERAGE_MEDIUM=1");
    }
    is_small()
}

/// Says what the current test leaves out. `eprintln!` would be hidden for a test that passes.
pub(crate) fn skip(why: &str) {
    let line = format!("SKIPPED {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("stderr is open");
}

/// Skips for lack of something that `.ci/run` installs. Under that script, the test fails instead.
pub(crate) fn skip_without(what: &str) {
    assert!(is_small() || !is_set("CI", "true"), "CI must install {what}");
    skip(&format!("it needs {what}"));
}
