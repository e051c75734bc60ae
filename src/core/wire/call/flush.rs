//! FLUSHDB and FLUSHALL: scans buckets page by page, and deletes the keys of each page.
//!
//! These are ordinary deletes, so they keep their guarantees: a key that was written before the
//! command is gone after it, and a concurrent write may stay. The whole is not atomic.

use std::vec;

use bytes::Bytes;

use super::Walked;
use crate::api::{Op, Reply, Request, Scan, Variation, WriteContext};
use crate::hash::{BucketId, Token};

/// Keys of one page; far fewer than may wait for the disk at a shard.
const PAGE_KEYS: u32 = 256;

#[derive(Debug)]
pub(in crate::wire) struct Flush {
    /// The options of every request.
    template: Request,
    /// The buckets that are not scanned to their end, the current one last.
    buckets: Vec<BucketId>,
    requests: vec::IntoIter<Request>,
    in_flight: usize,
    /// The keys deleted, the cursor of the next page, and the first fault.
    walked: Walked,
}

impl Flush {
    pub(in crate::wire) fn new(template: Request, buckets: Vec<BucketId>) -> Self {
        let (requests, walked) = (Vec::new().into_iter(), Walked::default());
        let mut flush = Self { template, buckets, requests, in_flight: 0, walked };
        flush.scan_next_page();
        flush
    }

    pub(in crate::wire) fn buckets(&self) -> &[BucketId] {
        &self.buckets
    }

    pub(in crate::wire) fn requests(&self) -> &[Request] {
        self.requests.as_slice()
    }

    pub(in crate::wire) fn next_request(&mut self) -> Option<Request> {
        let request = self.requests.next()?;
        self.in_flight += 1;
        Some(request)
    }

    pub(in crate::wire) fn on_reply(&mut self, reply: Reply) {
        self.in_flight -= 1;
        if let Reply::Page(page) = reply {
            self.walked.next = page.next;
            self.buckets.pop_if(|_| page.next == Token(0));
            let delete = |(key, _)| self.request(Op::Delete { key, context: WriteContext::Known });
            self.requests = page.items.into_iter().map(delete).collect::<Vec<_>>().into_iter();
        } else if let Reply::Fault(fault) = reply {
            self.walked.fault.get_or_insert(fault);
        } else {
            self.walked.count += 1;
        }
        if self.is_idle() && self.walked.fault.is_none() {
            self.scan_next_page();
        }
    }

    /// Whether nothing is asked or awaited. Between two calls that means that it has ended.
    pub(in crate::wire) fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.requests().is_empty()
    }

    pub(in crate::wire) fn into_walked(self) -> Walked {
        self.walked
    }

    fn scan_next_page(&mut self) {
        let Some(&bucket) = self.buckets.last() else { return };
        let (cursor, prefix, pattern) = (self.walked.next, Bytes::new(), Bytes::new());
        let scan = Scan { bucket, cursor, limit: PAGE_KEYS, prefix, pattern, values: false };
        // Expired keys are deleted too, so that the bucket is empty before they are purged.
        self.requests = vec![Request {
            variation: Some(Variation::WithExpired),
            ..self.request(Op::Scan(scan))
        }]
        .into_iter();
    }

    fn request(&self, op: Op) -> Request {
        Request { op, ..self.template.clone() }
    }
}
