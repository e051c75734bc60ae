//! Layer 1: the messages, ids, inputs and outputs of every feature, as plain data.

pub(crate) mod buckets;
pub(crate) mod changes;
pub(crate) mod chunks;
pub(crate) mod confirm;
pub(crate) mod consensus;
pub(crate) mod content_check;
pub(crate) mod copies;
pub(crate) mod cut;
pub(crate) mod faults;
pub(crate) mod freshness;
mod io;
pub(crate) mod ledger;
pub(crate) mod listing;
pub mod message;
pub(crate) mod owners;
pub(crate) mod packer;
pub(crate) mod partition_set;
pub(crate) mod relay;
pub(crate) mod ring;
mod scripts;
pub(crate) mod search;
pub(crate) mod stamp;
pub(crate) mod steps;
pub(crate) mod survey;
pub(crate) mod tracking;
pub(crate) mod votes;

pub(crate) use self::ring::{Cursor, Requests, RequestsPage, RingMessage};
pub(crate) use crate::seq::Seq;
pub use buckets::{
    ACCEPTOR_BUCKET, BATCH_LOG_BUCKET, HINT_BUCKET, LEDGER_BUCKET, PAGE_BUCKET, REFUSED_BUCKET,
    RESULT_BUCKET, TOKEN_TOMBSTONE_BUCKET, UNDO_BUCKET,
};
pub(crate) use buckets::{encode, spread};
pub use chunks::ChunkRequest;
pub(crate) use chunks::Selection;
pub(crate) use copies::Copies;
pub(crate) use faults::{byte, describe_refusal, overloaded, unavailable};
pub(crate) use io::Origin;
pub use io::{Counters, Input, Late, Output, Recovered, ShardId, Ticket};
pub use message::Message;
pub(crate) use message::{
    CallId, HoldWork, Nack, PageOf, ReadAnswer, Recollection, ReplicaItem, Route, Standing,
    Verdict, Witness, bytes_of,
};
pub(crate) use relay::{Payload, Relay};
pub use stamp::Stamp;
