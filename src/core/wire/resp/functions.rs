//! Plans FUNCTION, which runs in the bucket of the libraries whichever database is selected.

use super::admin::describe;
use super::answer::Body;
use super::plan::Planner;
use super::pubsub::broadcast::check_flush_mode;
use crate::api::transaction::{Impact, Statement, Transaction};
use crate::api::{self, Fault, Op, Port, Request, Role, Session, functions_bucket};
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
        let mut stand_in = None;
        let impact = match describe::subcommand(command, arguments)? {
            "help" => return Ok(self.immediate(Body::Help(command))),
            "kill" => return Err(Refusal::Text(script::NOT_BUSY.to_owned())),
            "flush" if session.access.require(Role::Write).is_err() => {
                check_flush_mode(arguments, 2)?;
                let words = [arguments.at(0), functions::FLUSH_NOTHING];
                stand_in = Some(Statement::new(words.into_iter()));
                Impact::Reads
            }
            _ if functions::adds(arguments) => Impact::Adds,
            _ if functions::writes(arguments) => Impact::Removes,
            _ => Impact::Reads,
        };
        if impact != Impact::Reads {
            session.access.require(Role::Write).map_err(Fault::from)?;
        }
        let arguments = Arguments { bucket: session.placed(functions_bucket()), ..arguments };
        let arguments =
            stand_in.as_ref().map_or(arguments, |it| Arguments::of(it, arguments.bucket));
        // Like a script without keys, it keeps its place among all commands of the connection.
        let mut single = self.transaction_of(command, arguments)?;
        if session.audience.port == Some(Port::RedisCluster)
            && let Some(statement) = single.statements.first_mut()
        {
            statement.script = Some(functions::IDEMPOTENT);
        }
        let transaction = Transaction { impact, keys: Vec::new(), has_script: true, ..single };
        let op = Op::Conditional(Box::new(api::Command::Transaction(transaction)));
        Ok(self.one(Request::new(op), Body::Evaluated { resumes: false }))
    }
}
