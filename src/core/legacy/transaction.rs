//! The released encoding of a transaction. It has no field for a scope, which is therefore a last
//! statement. A leader that does not know that statement aborts. Counts of subscribers follow in
//! the same way, and then the request for a trace. A write of a bucket's conversion is the only
//! statement of its transaction.

use std::borrow::Cow;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::transaction::{Impact, Statement};
use crate::api::{PlacedBucket, Transaction};
use crate::causality::Dot;
use crate::hash::Key;

/// The first word of the statement that carries a scope. No command has this name.
const SCOPE_WORD: &[u8] = b"(scope)";
const RECEIVERS_WORD: &[u8] = b"(receivers)";
const TRACE_WORD: &[u8] = b"(trace)";
const RELOCATION_WORD: &[u8] = b"(relocate)";

#[derive(Serialize, Deserialize)]
#[serde(rename = "Transaction")]
struct Fields<'a> {
    bucket: PlacedBucket,
    statements: Cow<'a, [Statement]>,
    keys: Cow<'a, [Key]>,
    watched: Cow<'a, [(Key, Vec<Dot>)]>,
    is_block: bool,
    impact: Impact,
    has_publish: bool,
    has_script: bool,
    value_bytes_max: u64,
}

/// The statements of a transaction as its stored fingerprint covers them.
pub(crate) fn statements(transaction: &Transaction) -> Cow<'_, [Statement]> {
    let mut statements = Cow::from(&transaction.statements);
    if let Some(scope) = &transaction.scope {
        let encoded = postcard::to_stdvec(scope).expect("it is encoded into memory");
        statements.to_mut().push(Statement::new([SCOPE_WORD, &encoded].into_iter()));
    }
    statements
}

/// The statement for a write of the conversion whose stage began in `epoch`.
pub(crate) fn encode_relocation(epoch: u64, relocation: &impl Serialize) -> Statement {
    let encoded = postcard::to_stdvec(&(epoch, relocation)).expect("it is encoded into memory");
    Statement::new([RELOCATION_WORD, &encoded].into_iter())
}

impl Transaction {
    /// The epoch and the encoded relocation, if this is a write of a conversion.
    pub(crate) fn relocation(&self) -> Option<(u64, &[u8])> {
        postcard::take_from_bytes(self.statements.first()?.frame.strip_prefix(RELOCATION_WORD)?)
            .ok()
    }
}

impl Serialize for Transaction {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut statements = statements(self);
        if let Some(receivers) = &self.receivers {
            let encoded = postcard::to_stdvec(receivers).expect("it is encoded into memory");
            statements.to_mut().push(Statement::new([RECEIVERS_WORD, &encoded].into_iter()));
        }
        if self.is_traced {
            statements.to_mut().push(Statement::new([TRACE_WORD].into_iter()));
        }
        let fields = Fields {
            bucket: self.bucket,
            statements,
            keys: Cow::from(&self.keys),
            watched: Cow::from(&self.watched),
            is_block: self.is_block,
            impact: self.impact,
            has_publish: self.has_publish,
            has_script: self.has_script,
            value_bytes_max: self.value_bytes_max,
        };
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Transaction {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        let mut statements = fields.statements.into_owned();
        let is_traced = statements.pop_if(|it| it.frame == TRACE_WORD).is_some();
        let last = statements.pop_if(|it| it.frame.starts_with(RECEIVERS_WORD));
        let receivers = last.map(|it| postcard::from_bytes(&it.frame[RECEIVERS_WORD.len()..]));
        let last = statements.pop_if(|it| it.frame.starts_with(SCOPE_WORD));
        let scope = last.map(|it| postcard::from_bytes(&it.frame[SCOPE_WORD.len()..]));
        Ok(Self {
            bucket: fields.bucket,
            statements,
            keys: fields.keys.into_owned(),
            watched: fields.watched.into_owned(),
            is_block: fields.is_block,
            impact: fields.impact,
            has_publish: fields.has_publish,
            has_script: fields.has_script,
            value_bytes_max: fields.value_bytes_max,
            scope: scope.transpose().map_err(D::Error::custom)?,
            wait: None,
            needs_listing: false,
            is_traced,
            listing: None,
            receivers: receivers.transpose().map_err(D::Error::custom)?,
        })
    }
}
