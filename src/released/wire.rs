//! The codecs: bytes to requests, replies to bytes. Slices in, buffers out; nothing waits here.

pub use peerage_core::wire::{Facts, Gauges, too_many_clients, too_many_of_address};

pub use super::adapters::wire::{Call, Connection, detach, reply_bytes};

/// The peer protocol's framing: length, checksum, a fixed header and a payload.
pub mod peer {
    pub use peerage_core::wire::peer::{
        Entry, Frame, FrameError, Greeting, Link, PROTOCOL_MAX, PROTOCOL_MIN, Refusal, agree,
        decode, decode_entry, decode_greeting, encode, encode_entry,
    };
}

/// The command table in its released, public form. It is derived from the private one.
pub mod commands {
    pub use peerage_core::wire::commands::{
        Command, Group, Subcommand, TABLE, Verb, Verdict, find,
    };
}
