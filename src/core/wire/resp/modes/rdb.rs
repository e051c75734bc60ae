//! REPLCONF and SYNC, as far as `redis-cli --rdb` uses them. The shell sends the file.
//!
//! A real replica is refused, because no changes would follow the file.

use crate::redis::{Arguments, Refusal, syntax_error};
use crate::wire::Call;
use crate::wire::resp::answer::Body;
use crate::wire::resp::plan::{Planner, not_supported};

const NO_REPLICAS: &str = "Redis cannot replicate from Peerage; `redis-cli --rdb` copies it once";

/// What a client has declared with REPLCONF.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Handshake {
    /// It takes a file of unknown length, which ends with a mark.
    takes_end_mark: bool,
    wants_only_file: bool,
}

impl Planner {
    pub(in crate::wire::resp) fn replconf(
        &mut self,
        arguments: Arguments<'_>,
    ) -> Result<Call, Refusal> {
        if arguments.len().is_multiple_of(2) {
            return Err(syntax_error());
        }
        let handshake = &mut self.modes.get_or_insert_default().handshake;
        for index in (1..arguments.len()).step_by(2) {
            if arguments.is(index, "capa") {
                handshake.takes_end_mark |= arguments.is(index + 1, "eof");
            } else if arguments.is(index, "rdb-only") {
                handshake.wants_only_file = arguments.integer(index + 1)? != 0;
            } else {
                return Err(not_supported("REPLCONF", NO_REPLICAS).into());
            }
        }
        Ok(self.immediate(Body::Done))
    }

    /// The answer is muted, and nothing more is decoded.
    pub(in crate::wire::resp) fn sync(&mut self) -> Result<Call, Refusal> {
        let handshake = self.modes.as_ref().map(|modes| &modes.handshake);
        if !handshake.is_some_and(|it| it.takes_end_mark && it.wants_only_file) {
            return Err(not_supported("SYNC", NO_REPLICAS).into());
        }
        self.transactions.pause();
        Ok(self.immediate(Body::Done))
    }
}
