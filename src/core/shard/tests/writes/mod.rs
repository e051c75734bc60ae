//! Tests of writes: batches, overwrites, retries and expiry.

mod batch;
mod contexts;
mod expire;
mod intents;
mod old_ids;
mod open_votes;
mod overwrite;
mod previous;
mod replay;
pub(super) mod requests;
mod spread;
