//! Convergent buckets. Their counters, sets and hashes take the plain write path, and need no log.
//!
//! | where | what |
//! | --- | --- |
//! | this file | the coordinator turns a command into a convergent write, or refuses it |
//! | `block` | the coordinator's side of a MULTI |
//! | `plan`, `draft` | which entries an edit replaces and adds; the object after a write |
//! | `chunks` | large sets and hashes |
//! | `write/convergent.rs` | leading such a write, at most once |
//! | `api/convergent/` | the request, the entries, and the value that they show |

pub(crate) mod block;
pub(crate) mod chunks;
pub(crate) mod draft;
mod plan;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::api::collection::hash::Summary;
use crate::api::collection::{Kind, Pair, members};
use crate::api::convergent::Edit;
use crate::api::{
    Command, Condition, ConvergentWrite, Expiry, Fault, OnlyIf, Op, Request, Transaction, Upload,
};
use crate::redis::{Arguments, Refusal, commands};
use crate::shard::view::ShardView;

/// Translates a request if its bucket is convergent. Whatever would need the log is refused.
#[inline(always)]
pub(crate) fn translate(view: &ShardView, request: &mut Request) -> Result<(), Refusal> {
    let Some(layout) = view.layout() else { return Ok(()) };
    let Some(bucket) = request.op.bucket().filter(|&bucket| layout.is_convergent(bucket)) else {
        return Ok(());
    };
    if request.previous && matches!(request.op, Op::Put { .. } | Op::Delete { .. }) {
        return Err(needs_order("a write that returns the old value").into());
    }
    let write = if let Op::Conditional(command) = &request.op {
        write_of(command, request.previous)?
    } else if let Op::Expire { key, expiry, only_if } = &request.op {
        let edit = Edit::Expire(*expiry, *only_if);
        Some(ConvergentWrite { key: key.clone(), edit, bytes_max: u64::MAX })
    } else {
        None
    };
    if let Some(mut write) = write {
        let of_bucket = layout.buckets.policy(bucket).and_then(|policy| policy.value_bytes_max);
        write.bytes_max = write.bytes_max.min(of_bucket.map_or(u64::MAX, u64::from));
        request.op = Op::Conditional(Box::new(Command::Convergent(Box::new(write))));
    }
    Ok(())
}

/// The convergent write that does what a command does; `None` if the command can stay as it is.
fn write_of(command: &Command, previous: bool) -> Result<Option<ConvergentWrite>, Refusal> {
    let (key, edit) = match command {
        Command::Convergent(_)
        | Command::Broadcast(_)
        | Command::Changes(_)
        | Command::Flush(_)
        | Command::GetContents { .. }
        | Command::GetSearchable { .. }
        | Command::GetPart(_)
        | Command::GetMembers(_) => return Ok(None),
        Command::Expire { key, expiry, only_if } => (key, Edit::Expire(*expiry, *only_if)),
        _ if previous && command.is_write() => {
            return Err(needs_order("a write that returns the old value").into());
        }
        Command::Transaction(transaction) => return write_of_transaction(transaction),
        Command::Increment { key, by } => (key, Edit::Increment(*by)),
        Command::SetCollection { key, kind, payload, expiry, condition: Condition::Always } => {
            let edit = Edit::Replace { kind: *kind, pairs: pairs_of(*kind, payload)? };
            (
                key,
                match expiry_of_whole(*expiry)? {
                    Some(expire) => Edit::Block(vec![edit, expire]),
                    None => edit,
                },
            )
        }
        Command::Set { .. } | Command::SetCollection { .. } | Command::Delete { .. } => {
            return Err(needs_order("a conditional write").into());
        }
        Command::IncrementFloat { .. } => return Err(needs_order("INCRBYFLOAT").into()),
        Command::Append { .. } => return Err(needs_order("APPEND").into()),
        Command::Snapshot(_) => return Err(needs_order("a snapshot").into()),
        Command::Get { .. } => return Err(needs_order("WATCH").into()),
        Command::GetMany { .. }
        | Command::SetMany { .. }
        | Command::DeleteMany { .. }
        | Command::DeleteOld(_) => {
            return Err(needs_order("an isolated batch").into());
        }
        Command::SetPart(upload) => return Ok(Some(write_of_part(upload)?)),
    };
    // The codec has checked the size of a whole collection.
    Ok(Some(ConvergentWrite { key: key.clone(), edit, bytes_max: u64::MAX }))
}

/// The first part of an upload replaces the key, and the others add to it.
fn write_of_part(upload: &Upload) -> Result<ConvergentWrite, Fault> {
    if upload.is_cancelled {
        return Err(refusal(
            "cancelling an upload",
            "its parts are stored; use DEL to remove them",
        ));
    }
    let (kind, pairs) = (upload.kind, pairs_of(upload.kind, &upload.payload)?);
    let mut edits = vec![if upload.is_first {
        Edit::Replace { kind, pairs }
    } else {
        Edit::Insert { kind, pairs, is_counted: false }
    }];
    edits.extend(expiry_of_whole(upload.finish.unwrap_or(Expiry::Never))?);
    Ok(ConvergentWrite {
        key: upload.key.clone(),
        edit: Edit::Block(edits),
        bytes_max: upload.bytes_max,
    })
}

fn pairs_of(kind: Kind, payload: &[u8]) -> Result<Vec<Pair>, Fault> {
    if !matches!(kind, Kind::Set | Kind::Hash) {
        return Err(needs_order(&format!("a value of type {}", kind.name())));
    }
    if Summary::split(kind, payload).is_some() {
        return Err(needs_order("a hash whose fields have TTLs"));
    }
    let own = |part: &[u8]| Bytes::copy_from_slice(part);
    Ok(members(kind, payload).map(|(name, value)| (own(name), own(value))).collect())
}

/// The edit that follows the write of a whole collection, if it has an expiry.
fn expiry_of_whole(expiry: Expiry) -> Result<Option<Edit>, Fault> {
    if expiry == Expiry::Kept {
        return Err(needs_order("a whole collection that keeps its TTL"));
    }
    Ok((expiry != Expiry::Never).then(|| Edit::Expire(expiry, OnlyIf::default())))
}

/// Like `write_of`, for Redis commands. The command table says which of them merge.
fn write_of_transaction(transaction: &Transaction) -> Result<Option<ConvergentWrite>, Refusal> {
    if !transaction.watched.is_empty() {
        return Err(needs_order("WATCH").into());
    } else if (transaction.is_block || transaction.keys.is_empty()) && !transaction.has_script {
        return Ok(None);
    }
    let ([statement], false) = (&transaction.statements[..], transaction.is_block) else {
        return Err(needs_order("a script or a scan in a MULTI").into());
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
                   SADD, SREM, HSET, HDEL, HINCRBY or EXPIRE";
    refusal(what, instead)
}

fn refusal(what: &str, instead: &str) -> Fault {
    let what = format!("{what} in a convergent bucket");
    Fault::NotSupported { what, instead: instead.to_owned() }
}
