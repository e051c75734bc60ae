//! Search in the simulator. The feed, the indexer and the coordinator are those of production; a
//! scanned map stands in for tantivy and the model, and one extra client searches all the time.

mod host;
mod oracle;
mod searcher;

pub(super) use host::IndexHost;
pub(super) use oracle::{Found, Probe, search_at_rest};
pub(super) use searcher::Searcher;
