//! Plans FUNCTION, which runs in the bucket of the libraries whichever database is selected.

use super::admin::describe;
use super::answer::Body;
use super::plan::Planner;
use crate::api::transaction::{Impact, Transaction};
use crate::api::{self, Fault, Op, Request, Role, Session, functions_bucket};
use crate::redis::commands::Command;
use crate::redis::{Arguments, Refusal, functions, script};
use crate::wire::call::Call;

impl Planner {
    pub(super) fn function(
        &self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let impact = match describe::subcommand(command, arguments)? {
            "help" => return Ok(self.immediate(Body::Help(command))),
            "kill" => return Err(Refusal::Text(script::NOT_BUSY.to_owned())),
            _ if functions::adds(arguments) => Impact::Adds,
            _ if functions::writes(arguments) => Impact::Removes,
            _ => Impact::Reads,
        };
        if impact != Impact::Reads {
            session.access.require(Role::Write).map_err(Fault::from)?;
        }
        let arguments = Arguments { bucket: session.placed(functions_bucket()), ..arguments };
        // Like a script without keys, it keeps its place among all commands of the connection.
        let single = self.transaction_of(command, arguments)?;
        let transaction = Transaction { impact, keys: Vec::new(), has_script: true, ..single };
        let op = Op::Conditional(Box::new(api::Command::Transaction(transaction)));
        Ok(self.one(Request::new(op), Body::Evaluated { resumes: false }))
    }
}
