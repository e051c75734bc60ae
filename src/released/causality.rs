//! Causality tracking: dots, partition clocks and objects with siblings. All are pure values.

pub use peerage_core::causality::{
    Actor, ContextError, Dot, Dots, Entry, NodeId, NodeTag, Object, PartitionClock, Put, Ring,
    SessionPart, SessionToken, VersionVector, decode_context, encode_context, fill,
    fill_from_siblings, merge, put, strip,
};
