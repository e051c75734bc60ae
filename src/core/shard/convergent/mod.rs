//! Convergent buckets. Their counters, sets and hashes take the plain write path, and need no log.
//!
//! | where | what |
//! | --- | --- |
//! | this file | the coordinator turns a command into a convergent write, or refuses it |
//! | `plan` | which entries a write replaces and adds |
//! | `write/convergent.rs` | leading such a write, at most once |
//! | `api/convergent/` | the request, the entries, and the value that they show |

pub(super) mod plan;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::ShardView;
use crate::api::collection::{Kind, members};
use crate::api::convergent::Edit;
use crate::api::{
    Command, Condition, ConvergentWrite, Expiry, Fault, Op, Request, Transaction, WriteContext,
};
use crate::redis::{Arguments, Refusal, commands};

/// Fits a request to its bucket, if that is convergent. Whatever would need the log is refused.
pub(super) fn translate(view: &ShardView, request: &mut Request) -> Result<(), Refusal> {
    let Some(layout) = view.layout() else { return Ok(()) };
    let Some(bucket) = request.op.bucket().filter(|&it| layout.is_convergent(it)) else {
        return Ok(());
    };
    if request.previous && request.op.is_write() && !has_ttl(&request.op) {
        return Err(needs_order("a write that returns the old value").into());
    }
    if let Op::Put { context, expiry, .. } = &mut request.op {
        // The version that a connection was shown stands for many entries.
        if matches!(context, WriteContext::Shown(_)) {
            *context = WriteContext::Known;
        }
        if *expiry == Expiry::Kept {
            *expiry = Expiry::Never;
        }
    }
    if has_ttl(&request.op) {
        return Err(no_ttl().into());
    }
    if let Op::Conditional(command) = &mut request.op
        && let Some(mut write) = write_of(command)?
    {
        let of_bucket = layout.buckets.policy(bucket).and_then(|policy| policy.value_bytes_max);
        write.bytes_max = write.bytes_max.min(of_bucket.map_or(u64::MAX, u64::from));
        **command = Command::Convergent(Box::new(write));
    }
    Ok(())
}

/// Whether an operation sets or changes an expiry.
pub(super) fn has_ttl(op: &Op) -> bool {
    if let Op::Batch { items, .. } = op {
        return items.iter().any(|item| item.expiry != Expiry::Never);
    }
    matches!(op, Op::Expire { .. }) || op.expiry() != Expiry::Never
}

/// The convergent write that does what a command does; `None` if the command can stay as it is.
fn write_of(command: &Command) -> Result<Option<ConvergentWrite>, Refusal> {
    let (key, edit) = match command {
        Command::Convergent(_) | Command::Broadcast(_) | Command::Changes(_) => return Ok(None),
        Command::Transaction(transaction) => return write_of_transaction(transaction),
        Command::Increment { key, by } => (key, Edit::Increment(*by)),
        Command::SetCollection { key, kind, payload, expiry, condition: Condition::Always } => {
            if *expiry != Expiry::Never {
                return Err(no_ttl().into());
            } else if !matches!(kind, Kind::Set | Kind::Hash) {
                return Err(needs_order(&format!("a value of type {}", kind.name())).into());
            }
            let own = |part: &[u8]| Bytes::copy_from_slice(part);
            let pairs = members(*kind, payload).map(|(name, value)| (own(name), own(value)));
            (key, Edit::Replace { kind: *kind, pairs: pairs.collect() })
        }
        Command::Expire { .. } => return Err(no_ttl().into()),
        Command::Set { .. } | Command::SetCollection { .. } | Command::Delete { .. } => {
            return Err(needs_order("a conditional write").into());
        }
        Command::IncrementFloat { .. } => return Err(needs_order("INCRBYFLOAT").into()),
        Command::Append { .. } => return Err(needs_order("APPEND").into()),
        Command::Snapshot(_) => return Err(needs_order("a snapshot").into()),
        Command::Get { .. } => return Err(needs_order("WATCH").into()),
        Command::GetMany { .. } | Command::SetMany { .. } | Command::DeleteMany { .. } => {
            return Err(needs_order("MULTI").into());
        }
        Command::GetContents { .. }
        | Command::GetSearchable { .. }
        | Command::GetPart(_)
        | Command::SetPart(_) => {
            let instead = "such a collection is one record; use GET, or SET with its type";
            return Err(refusal("a collection in parts", instead).into());
        }
    };
    // The codec has checked the size of a whole collection.
    Ok(Some(ConvergentWrite { key: key.clone(), edit, bytes_max: u64::MAX }))
}

/// The same for Redis commands. The command table says which of them merge.
fn write_of_transaction(transaction: &Transaction) -> Result<Option<ConvergentWrite>, Refusal> {
    if transaction.keys.is_empty() && !transaction.has_script {
        return Ok(None);
    }
    let ([statement], false) = (&transaction.statements[..], transaction.is_block) else {
        return Err(needs_order("MULTI").into());
    };
    let arguments = Arguments::of(statement, transaction.bucket);
    let Some(parse) = commands::find(arguments.at(0)).and_then(|command| command.edit) else {
        return Err(needs_order(&arguments.shown(0, 32).to_ascii_uppercase()).into());
    };
    let (key, edit) = (arguments.key(1)?, parse(arguments)?);
    Ok(Some(ConvergentWrite { key, edit, bytes_max: transaction.value_bytes_max }))
}

fn needs_order(what: &str) -> Fault {
    let instead = "it needs one order of all writes, which such a bucket does not have; nothing \
                   was applied; keep this key in an ordinary bucket, or use SET, DEL, INCRBY, \
                   SADD, SREM, HSET, HDEL or HINCRBY, each by itself";
    refusal(what, instead)
}

fn no_ttl() -> Fault {
    let instead = "an expiry cannot be ordered with concurrent writes; nothing was applied; keep \
                   this key in an ordinary bucket, or delete it with DEL";
    refusal("a TTL", instead)
}

fn refusal(what: &str, instead: &str) -> Fault {
    let what = format!("{what} in a convergent bucket");
    Fault::NotSupported { what, instead: instead.to_owned() }
}
