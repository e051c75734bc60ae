//! The coordinator of transactions whose keys lie in several partitions.
//!
//! It fetches the keys from their leaders, runs the commands on that copy, and commits the effects
//! in two phases (`shard/PROTOCOLS.md`, part 2). `consensus/intents/` has the leaders' side.
//!
//! | where | what |
//! | --- | --- |
//! | `driver` | the attempts of one transaction, and how it ends |
//! | `commit` | the rounds after the evaluation |
//! | `subject` | what all attempts share |
//! | `group`, `member` | several transactions that run as one |
//! | `run` | the pipelined requests of one connection as such a group |
//! | `rounds` | sends one step to each of some leaders, and decides how long that may take |
//! | `fetches` | the keys and pages that an attempt has, and those that it still needs |
//! | `evaluation` | runs the commands, and divides their effects among the partitions |
//! | `scouting` | guesses the keys that a script has not declared |
//! | `flush` | the transaction of a flush, which has no keys |
//! | `batches` | whether an earlier attempt was written as a batch |

pub(super) mod batches;
mod commit;
mod driver;
mod evaluation;
mod fetches;
mod flush;
mod group;
mod member;
mod rounds;
pub(super) mod run;
mod scouting;
mod subject;
#[cfg(test)]
mod tests;

pub(crate) use driver::SpanningOp;
pub(super) use flush::FlushTransaction;
pub(super) use group::Group;
pub(super) use member::Member;
