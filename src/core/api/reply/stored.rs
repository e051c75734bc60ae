//! The stored form of a reply: the result that a log keeps for the retries of a request.
//!
//! It has fewer variants than [`Reply`], so some replies are stored as others:
//!
//! | reply | stored as |
//! | --- | --- |
//! | the result of Redis commands | bytes in `Written::previous`, or else in `Unchanged::shown` |
//! | the keys of a script that needs other partitions | a page |
//! | an acknowledgement | a count of 0 |
//! | `KeyInUse`, `DiskStalled` and `Rerun` | a fault with the same code and text |
//!
//! They look like ordinary replies, so only whoever knows the command can convert them back, with
//! [`Reply::restore_result`].

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Reply;
use crate::api::value::Evaluated;
use crate::api::{Command, Fault, InternalReply, Page, Rejection, Rerun, Written};
use crate::causality::Dot;
use crate::hash::{PartitionId, Token};

/// Enough for the result of most Redis commands that write, and for most stored replies.
const RESULT_BYTES: usize = 32;
const REPLY_BYTES: usize = 192;

/// Postcard numbers the variants by position, so none may move.
#[derive(Serialize, Deserialize)]
enum Stored<'a> {
    Unused0(Never),
    Written(Cow<'a, Written>),
    BatchWritten { count: u32, isolated: bool, events: Cow<'a, [(PartitionId, Dot)]> },
    Page(Cow<'a, Page>),
    Count(u64),
    Unused5(Never),
    Unused6(Never),
    Unused7(Never),
    Fault(Cow<'a, Fault>),
    Unchanged { existed: bool, shown: Option<Bytes> },
}

#[derive(Serialize, Deserialize)]
enum Never {}

impl Reply {
    /// The stored form of the reply to a write.
    pub(crate) fn to_stored(&self) -> Bytes {
        let stored = Stored::of(self);
        // Most replies are short, and take one allocation of the right size.
        if let Ok(short) = postcard::to_slice(&stored, &mut [0; REPLY_BYTES]) {
            return Bytes::copy_from_slice(short);
        }
        postcard::to_stdvec(&stored).expect("it is encoded into memory").into()
    }

    /// Decodes a stored reply, as far as that is possible without its command.
    pub(crate) fn from_stored(bytes: &[u8]) -> postcard::Result<Self> {
        postcard::from_bytes(bytes).map(Stored::into_reply)
    }

    /// Completes the decoding of a stored reply to `command`. Any other reply stays as it is, and
    /// so does one whose result cannot be read.
    pub(crate) fn restore_result(&mut self, command: &Command) {
        if !matches!(command, Command::Transaction(_)) {
            return;
        }
        if let Self::Page(page) = self {
            let keys = page.items.drain(..).map(|(key, _)| key).collect();
            *self = Self::Internal(InternalReply::NeedsPartitions(keys));
        } else if let Self::Written(Written { previous: Some(bytes), .. })
        | Self::Unchanged { shown: Some(bytes), .. } = self
            && let Ok(result) = postcard::from_bytes(bytes)
        {
            let written = self.written().map(|it| Written { previous: None, ..it.clone() });
            *self = Self::Evaluated { result, written };
        }
    }
}

impl<'a> Stored<'a> {
    fn of(reply: &'a Reply) -> Self {
        match reply {
            Reply::Written(written) => Self::Written(Cow::Borrowed(written)),
            Reply::BatchWritten { count, isolated, events } => {
                Self::BatchWritten { count: *count, isolated: *isolated, events: events.into() }
            }
            Reply::Page(page) => Self::Page(Cow::Borrowed(page)),
            Reply::Count(count) => Self::Count(*count),
            Reply::Fault(fault) => Self::Fault(stored_fault(fault)),
            Reply::Unchanged { existed, shown } => {
                Self::Unchanged { existed: *existed, shown: shown.clone() }
            }
            Reply::Evaluated { result, written } => Self::of_result(result, written.as_ref()),
            Reply::Internal(InternalReply::NeedsPartitions(keys)) => {
                let items = keys.iter().map(|key| (key.clone(), None)).collect();
                Self::Page(Cow::Owned(Page { items, next: Token(0) }))
            }
            Reply::Internal(InternalReply::Ack) => Self::Count(0),
            Reply::Read(_)
            | Reply::Part { .. }
            | Reply::Snapshot(_)
            | Reply::Occupied(_)
            | Reply::Answers(_)
            | Reply::Explained(_)
            | Reply::Conflicts(_)
            | Reply::Outcome(_)
            | Reply::Verified(_)
            | Reply::Defined { .. }
            | Reply::Searched(_)
            | Reply::Changes(_)
            | Reply::Degraded(_)
            | Reply::Internal(_) => unreachable!("no write through a log has this reply"),
        }
    }

    fn of_result(result: &Evaluated, written: Option<&Written>) -> Self {
        let bytes = postcard::to_extend(result, Vec::with_capacity(RESULT_BYTES));
        let bytes = Some(bytes.expect("it is encoded into memory").into());
        match written {
            None => Self::Unchanged { existed: false, shown: bytes },
            Some(written) => {
                let context = written.context.clone();
                Self::Written(Cow::Owned(Written { previous: bytes, context, ..*written }))
            }
        }
    }

    fn into_reply(self) -> Reply {
        match self {
            Self::Written(written) => Reply::Written(written.into_owned()),
            Self::BatchWritten { count, isolated, events } => {
                Reply::BatchWritten { count, isolated, events: events.into_owned() }
            }
            Self::Page(page) => Reply::Page(page.into_owned()),
            Self::Count(count) => Reply::Count(count),
            Self::Unused0(never)
            | Self::Unused5(never)
            | Self::Unused6(never)
            | Self::Unused7(never) => match never {},
            Self::Fault(fault) => Reply::Fault(restored_fault(fault.into_owned())),
            Self::Unchanged { existed, shown } => Reply::Unchanged { existed, shown },
        }
    }
}

fn stored_fault(fault: &Fault) -> Cow<'_, Fault> {
    if let Some(rerun) = Rerun::of(fault) {
        Cow::Owned(Rejection::Aborted { reason: rerun.to_string() }.into())
    } else if matches!(fault, Fault::KeyInUse | Fault::DiskStalled { .. }) {
        Cow::Owned(Fault::Unavailable { needed: 1, answered: 0, detail: fault.to_string() })
    } else {
        Cow::Borrowed(fault)
    }
}

/// Of the faults that are stored as others, only `RunTooLong` is ever the result of a request. The
/// rest refuse one attempt.
fn restored_fault(fault: Fault) -> Fault {
    let is_too_long = matches!(&fault, Fault::Rejected(Rejection::Aborted { reason })
        if *reason == Rerun::RunTooLong.to_string());
    if is_too_long { Rerun::RunTooLong.into_fault() } else { fault }
}

/// With [`deserialize`], lets a message carry a reply in its stored form, which is not recursive.
pub(in crate::api) fn serialize<S: Serializer>(
    reply: &Reply,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    Stored::of(reply).serialize(serializer)
}

pub(in crate::api) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Box<Reply>, D::Error> {
    Stored::deserialize(deserializer).map(|stored| Box::new(stored.into_reply()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::value::Value;
    use crate::api::{Denial, RequestId};
    use crate::causality::Actor;
    use crate::hash::Key;

    /// A transaction without statements.
    fn transaction() -> Command {
        Command::Transaction(postcard::from_bytes(&[0; 32]).unwrap())
    }

    #[test]
    fn results_keep_their_stored_bytes() {
        let dot = Dot { actor: Actor(7), seq: 8 };
        let events = vec![(PartitionId(3), dot)];
        let result = Evaluated::of(Value::Integer(1));
        let written = Written {
            dot,
            existed: true,
            context: "c".into(),
            acks_home: 2,
            acks_fallback: 0,
            siblings: 1,
            previous: None,
        };
        let too_long =
            [&[8, 27, 7, 44], b"the scripts take too long to share a timeout".as_slice()];
        let refused = Fault::RequestIdRefused { request_id: RequestId(5) };
        for (reply, bytes) in [
            (Reply::Written(written), [1, 7, 8, 1, 1, b'c', 2, 0, 1, 0].as_slice()),
            (
                Reply::BatchWritten { count: 4, isolated: true, events: events.clone() },
                &[2, 4, 1, 1, 3, 7, 8],
            ),
            (Reply::Unchanged { existed: true, shown: None }, &[9, 1, 0]),
            (result.clone().into_reply(), &[9, 0, 1, 4, 2, 2, 0, 0]),
            (
                Evaluated { events, ..result }.into_reply(),
                &[1, 7, 8, 0, 0, 0, 0, 0, 1, 7, 2, 2, 0, 1, 3, 7, 8],
            ),
            (Reply::Fault(refused), &[8, 13, 5]),
            (Reply::Fault(Denial::NotAuthenticated.into()), &[8, 26, 0]),
            (Reply::Fault(Rejection::WrongType.into()), &[8, 27, 6]),
            (Reply::Fault(Rerun::RunTooLong.into_fault()), &too_long.concat()),
        ] {
            assert_eq!(reply.to_stored(), bytes, "{reply:?}");
            let mut read = Reply::from_stored(bytes).unwrap();
            assert_eq!(read.has_written(), reply.has_written());
            read.restore_result(&transaction());
            assert_eq!(read, reply);
        }
        assert_eq!(Reply::Internal(InternalReply::Ack).to_stored(), [4, 0].as_slice());
    }

    #[test]
    fn a_page_lists_the_keys_of_a_script_only_if_it_answers_a_transaction() {
        let keys = vec![Key::plain("k")];
        let needs = Reply::Internal(InternalReply::NeedsPartitions(keys.clone()));
        let page = Page { items: vec![(keys[0].clone(), None)], next: Token(0) };
        assert_eq!(needs.to_stored(), postcard::to_stdvec(&(3_u8, &page)).unwrap());
        let mut read = Reply::from_stored(&needs.to_stored()).unwrap();
        read.restore_result(&Command::GetMany { keys });
        assert_eq!(read, Reply::Page(page));
        read.restore_result(&transaction());
        assert_eq!(read, needs);
    }

    #[test]
    fn a_fault_without_a_stored_variant_keeps_its_code_and_its_text() {
        let stalled = Fault::DiskStalled { node: "n1".into() };
        for fault in [Fault::KeyInUse, stalled, Rerun::CannotList.into_fault()] {
            let stored = Reply::from_stored(&Reply::Fault(fault.clone()).to_stored());
            let Ok(Reply::Fault(read)) = stored else { panic!("{stored:?}") };
            assert_ne!(read, fault);
            assert_eq!((read.code(), read.to_string()), (fault.code(), fault.to_string()));
        }
    }
}
