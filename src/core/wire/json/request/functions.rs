//! `FUNCTION_LOAD`: stores the library of Redis functions whose source is in `value`, in place of
//! any library of the same name.

use super::Parser;
use crate::api::transaction::{Impact, Statement, Transaction};
use crate::api::{Command, Fault, Op, functions_bucket};
use crate::redis::transaction::Builder;
use crate::wire::call::Call;
use crate::wire::json::fields::{Field, bad};
use crate::wire::json::reply::Body;

impl Parser<'_> {
    pub(super) fn load_functions(&self) -> Result<Call, Fault> {
        let text = self.fields.raw(Field::Value).ok_or_else(|| bad("Missing value".to_owned()))?;
        let source = self.bytes_of(text)?;
        let words: [&[u8]; 4] = [b"function", b"load", b"replace", &source];
        let transaction = Transaction {
            statements: vec![Statement::new(words.into_iter())],
            impact: Impact::Adds,
            has_script: true,
            ..Builder::new(self.session.placed(functions_bucket()))
                .into_single(self.value_bytes_max)
        };
        let request = self.request(Op::Conditional(Box::new(Command::Transaction(transaction))))?;
        Ok(Call::one(request, self.answer(Body::Library)?))
    }
}
