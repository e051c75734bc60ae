//! Runs of plain `SET`s, which are sent as one plain write and need no log.
//!
//! Of each key only the last value is written: as a `SET` if the run has one key, and otherwise as
//! a batch, which is atomic at `strict`. A `GET` of a key that the run has set is answered with
//! that value, once the write has succeeded.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Pipeline;
use super::runs::{Form, Run};
use crate::api::{BatchKind, Item, Op, Reply, Request};
use crate::hash::Key;
use crate::limits::RUN_BYTES_MAX;
use crate::redis::{Evaluated, Value};
use crate::wire::call::sharing::{Role, Share};

/// The last `SET` of each key among some calls.
#[derive(Debug, Default)]
pub(super) struct Sets<'a> {
    pub(super) members: Vec<(u64, Role)>,
    last: BTreeMap<&'a Key, &'a Request>,
    /// The answers to the `GET`s among the members.
    values: Vec<Bytes>,
}

impl Pipeline {
    /// The `SET`s that begin with a runnable call.
    pub(super) fn sets_from(&self, first: u64, terms: Share) -> Sets<'_> {
        let (mut sets, mut bytes) = (Sets::default(), 0);
        let fits = |share: Share| {
            share.target == terms.target && matches!(share.role, Role::Set | Role::Get)
        };
        self.visit_chain(
            first,
            |entry| entry.share.is_some_and(fits),
            |number, entry| {
                let [request] = entry.call.requests() else { return false };
                let Some(key) = request.op.key() else { return false };
                let earlier = sets.last.get(key).map(|it| &it.op);
                let role = if matches!(request.op, Op::Put { .. }) {
                    let is_batch = sets.last.len() + usize::from(earlier.is_none()) > 1;
                    bytes += request.op.bytes();
                    if is_batch && !entry.is_ordered() || earlier.is_some() && self.has_key_events {
                        return false;
                    }
                    Role::Set
                } else if let Some(Op::Put { value, .. }) = earlier {
                    bytes += value.len();
                    Role::Get
                } else {
                    return false;
                };
                if bytes > RUN_BYTES_MAX || sets.members.len() == terms.commands_max {
                    return false;
                }
                match earlier {
                    Some(Op::Put { value, .. }) if role == Role::Get => {
                        sets.values.push(value.clone());
                    }
                    _ => _ = sets.last.insert(key, request),
                }
                sets.members.push((number, role));
                true
            },
        );
        sets
    }

    /// Answers the calls of a run of `SET`s that has succeeded.
    pub(super) fn end_sets(
        &mut self,
        members: &[(u64, Role)],
        values: Vec<Bytes>,
        mut reply: Reply,
    ) {
        let mut values = values.into_iter();
        for &(number, role) in members {
            if role == Role::Get {
                let value = Value::Bulk(values.next().expect("each GET has its value"));
                self.end_member(number, Evaluated::of(value).into_reply());
                continue;
            }
            self.end_with_own_reply(number, reply.clone());
            // The connection's session needs the events only once.
            if let Reply::BatchWritten { events, .. } = &mut reply {
                events.clear();
            }
        }
    }
}

impl Sets<'_> {
    pub(super) fn into_run(self) -> (Run, Request) {
        let mut writes = self.last.values();
        let mut request = (*writes.next().expect("a run begins with a SET")).clone();
        if writes.len() > 0 {
            let item = |request: &&Request| {
                let Op::Put { key, value, expiry, .. } = request.op.clone() else { return None };
                Some(Item { key, value, expiry })
            };
            let items = self.last.values().filter_map(item).collect();
            request.op = Op::Batch { items, kind: BatchKind::Run };
        }
        (Run { members: self.members, form: Form::Sets(self.values) }, request)
    }
}
