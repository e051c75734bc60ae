//! Coverage points (marks): "sometimes" assertions that record that the core reached a rare state.

pub use peerage_core::marks::{Marks, NAMES, take};
