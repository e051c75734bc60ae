//! Keeps a large value out of the log's messages when only its expiry changes.
//!
//! A leader sends an *abridged* entry, which names each value that it keeps by the dot of the old
//! version. A replica restores the entry from its own copy before it looks at the message. So votes
//! always hold whole entries, and to Paxos an abridged message is only one that may be late or
//! lost. A value is large if it would fill a page of a collection.
//!
//! A stored vote cannot be abridged too, because a plain write may replace the replica's copy of
//! the value before the entry is decided.
//!
//! | where | what |
//! | --- | --- |
//! | `abridge` | the leader leaves the values out |
//! | `restore` | a replica puts them back, or asks for the whole entry |
//! | `replies` | the results in an entry refer to its values, as that of GETEX does |

mod abridge;
pub(super) mod replies;
mod restore;

pub(super) use abridge::{AbridgedEntry, LargeValues};
pub(super) use restore::{is_awaiting_disk, unpack};
