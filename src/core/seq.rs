//! The sequence number of a put, which the control plane and the data plane both use to tell
//! whether something is durable.

/// The sequence number of a put of one writer, from 1. `Seq(0)` is always durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(pub u64);
