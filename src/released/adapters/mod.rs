//! The released state machines whose interfaces name requests, replies or messages. Each wraps that
//! of the core and converts what passes through. Peerage itself does not use them.

pub(super) mod shard;
pub(super) mod turn;
pub(super) mod wire;
