//! The harness of the Rust tests: real processes, real sockets, and bounded waits.
//!
//! Invariants: ports are free, never fixed; every wait has a deadline and names what it waited for;
//! every process is killed by its own pid when its [`Node`] is dropped; and the only sleep in all
//! tests is the one in [`let_pass`].

#![allow(dead_code, unused_imports, reason = "each test binary uses a part of this")]
#![allow(clippy::wildcard_enum_match_arm, reason = "a test panics on what it does not name")]

pub(crate) mod disk;
pub(crate) mod json;
pub(crate) mod load;
pub(crate) mod node;
mod process;
mod redis_server;
pub(crate) mod resp;
mod size;

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

pub(crate) use json::Json;
pub(crate) use node::Node;
pub(crate) use process::{
    Process, binary, cli, cli_with_input, expect_exit, has, printed, python, run, signal,
};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
pub(crate) use redis_server::RedisServer;
pub(crate) use resp::{Resp, Value};
pub(crate) use size::{is_full, is_small, rounds, scaled, skip, skip_if_small, skip_without};

/// Timeout for things that should happen at once; generous, so that a slow machine does not fail.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A random generator seeded by `PEERAGE_TEST_SEED`, or else by a fixed seed.
pub(crate) fn generator() -> Xoshiro256PlusPlus {
    let seed =
        std::env::var("PEERAGE_TEST_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    eprintln!("seed {seed}; set PEERAGE_TEST_SEED for another");
    Xoshiro256PlusPlus::seed_from_u64(seed)
}

/// The current time, for measurements and deadlines.
#[expect(clippy::disallowed_methods, reason = "a black-box test lives in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Polls until `poll` returns something, and panics with `what` after [`TIMEOUT`].
pub(crate) fn wait_for<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    wait_at_most(TIMEOUT, what, poll)
}

/// Polls until `poll` returns something, and panics with `what` after `timeout`.
pub(crate) fn wait_at_most<T>(
    timeout: Duration,
    what: &str,
    mut poll: impl FnMut() -> Option<T>,
) -> T {
    let deadline = now() + timeout;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(now() < deadline, "waited {timeout:?} in vain for: {what}");
        let_pass(Duration::from_millis(20));
    }
}

/// Sleeps for `span`: to pace a loop, to time a fault, or to show that something does not happen.
/// A test must pass however much longer this takes, and however little the nodes do meanwhile.
#[expect(clippy::disallowed_methods, reason = "polling a process has no event to wait for")]
pub(crate) fn let_pass(span: Duration) {
    std::thread::sleep(span);
}

/// A free port below the ephemeral range, so that no outgoing connection can take it before the
/// process under test does.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const FIRST: u16 = 10_000;
    const COUNT: u16 = 20_000;
    let offset = u16::try_from(std::process::id() % 500).expect("a remainder fits") * 40;
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = FIRST + offset.wrapping_add(step) % COUNT;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
    panic!("no free port between {FIRST} and {}", FIRST + COUNT);
}

/// A temporary directory on the same disk as the target directory.
pub(crate) fn folder() -> tempfile::TempDir {
    let parent = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    tempfile::Builder::new().prefix("node-").tempdir_in(parent).expect("a folder can be made")
}
