//! Planted bugs: mutation testing that measures whether the simulator finds real mistakes.

pub use peerage_core::planted::{AVAILABLE, Bug};
