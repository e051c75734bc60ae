//! Search in the simulator. The feed, the indexer and the coordinator are those of production; a
//! scanned map stands in for tantivy and the model, and one extra client searches all the time.

mod oracle;
pub(crate) mod searcher;

pub(crate) use oracle::{Found, Probe};
pub(crate) use searcher::Searcher;
