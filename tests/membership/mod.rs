//! How clusters form and change: seeds and addresses, failure detection, the ring and sites.

mod buckets;
mod formation;
mod load;
mod operator;
mod ring;
mod seeds;
mod sites;
mod strays;
pub(crate) mod tools;
