//! The commands that show the ledgers, in which partitions keep the transactions that span them.
//!
//! * `LEDGER_COUNT`: a `count` that is 0 only if no such transaction has ever written.
//! * `LEDGER`: the ledger of the partition that begins at the scan position `cursor`. `open` lists
//!   its unfinished transactions, each with the other `partitions` that it waits for. `lost` lists
//!   those that may be half applied, each with the first `keys` that it did not write here.

use super::Parser;
use crate::api::{Fault, Op, Variation};
use crate::shard::{LEDGER_BUCKET, Ledger};
use crate::wire::call::Call;
use crate::wire::check;
use crate::wire::json::reply::Body;

impl Parser<'_> {
    pub(super) fn ledger_count(&self) -> Result<Call, Fault> {
        let mut request = self.request(Op::Count { bucket: LEDGER_BUCKET })?;
        request.variation = Some(Variation::UpperBound);
        Ok(Call::one(request, self.answer(Body::Count)?))
    }

    pub(super) fn ledger(&self) -> Result<Call, Fault> {
        let first = check::scan_position(self.fields.cursor()?)?;
        let request = self.request(Op::Get { key: Ledger::key((first, first)) })?;
        Ok(Call::one(request, self.answer(Body::Ledger)?))
    }
}
