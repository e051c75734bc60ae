//! Tests that measure a whole simulated cluster.

mod healing;
mod restarts;
mod siblings;

/// Whether measuring tests run their long form.
fn is_full() -> bool {
    std::env::var_os("PEERAGE_FULL").is_some_and(|value| value == "1")
}
