//! `FT.DROPINDEX index DD`: deletes the documents of an index a page at a time, and then the index.
//!
//! The index goes last, so a command that has failed on the way can be repeated.

use super::{Many, One, Work, reply_bytes};
use crate::api::{Op, PlacedBucket, Reply, Request, WriteContext};
use crate::limits::SEARCH_HITS_MAX;
use crate::wire::check;

/// The state of that command.
#[derive(Debug)]
pub(in crate::wire) struct Removal {
    bucket: PlacedBucket,
    /// The search for a page of keys, a template of the deletes, and the removal of the index.
    requests: [Request; 3],
    /// Whether the last page was full.
    has_more: bool,
}

impl Removal {
    pub(in crate::wire) fn new(bucket: PlacedBucket, requests: [Request; 3]) -> Self {
        let requests = requests.map(|request| Request { session: None, ..request });
        Self { bucket, requests, has_more: true }
    }

    pub(in crate::wire) fn first(&self) -> Request {
        self.requests[0].clone()
    }

    /// Replaces work whose replies have all arrived by the next step, unless the command has ended.
    /// Returns the bytes of the replies that are dropped.
    #[cold]
    pub(super) fn proceed(&mut self, work: &mut Work) -> usize {
        let mut replies = std::mem::replace(work, Work::None).into_replies();
        let replies = replies.as_mut_slice();
        let is_last = |it: &&Reply| matches!(it, Reply::Fault(_) | Reply::Defined { .. });
        if let Some(last) = replies.iter().find(is_last) {
            *work = Work::One(One::Has(Box::new(last.clone())));
            return 0;
        }
        let mut deletes = Vec::new();
        if let [Reply::Searched(searched)] = replies {
            let keys =
                searched.rows().iter().flat_map(|it| check::key(self.bucket, it.key.clone()));
            let delete = |key| Op::Delete { key, context: WriteContext::Known };
            deletes.extend(keys.map(|key| Request { op: delete(key), ..self.requests[1].clone() }));
            self.has_more = deletes.len() == SEARCH_HITS_MAX;
        }
        *work = if deletes.is_empty() {
            let next = if self.has_more { &self.requests[0] } else { &self.requests[2] };
            Work::One(One::Asks(Box::new(next.clone())))
        } else {
            let (missing, replies) = (deletes.len(), deletes.iter().map(|_| None).collect());
            Work::Many(Box::new(Many::new(deletes, replies, missing)))
        };
        replies.iter().map(reply_bytes).sum()
    }
}
