//! FLUSHDB and FLUSHALL: one request, which its shard completes even if the client goes.

use super::Walked;
use crate::api::access::scope::AccessScope;
use crate::api::{self, Command, Fault, InternalReply, Op, Reply, Request};
use crate::hash::BucketId;

#[derive(Debug)]
pub(in crate::wire) struct Flush {
    pub(super) request: Option<Request>,
    /// The keys deleted and the fault, once the shard has answered.
    pub(super) result: Option<Walked>,
}

impl Flush {
    /// `template` has the options of the scans and deletes.
    pub(in crate::wire) fn new(template: Request, buckets: Vec<BucketId>) -> Self {
        let flush = api::flush::Flush { buckets, scope: None, drops_indexes: true };
        let command = Command::Flush(Box::new(flush));
        let request = Request { op: Op::Conditional(Box::new(command)), ..template };
        Self { request: Some(request), result: None }
    }

    pub(super) fn confine(&mut self, scope: &AccessScope) -> Result<(), Fault> {
        if let Some(Request { op: Op::Conditional(command), .. }) = &mut self.request
            && let Command::Flush(flush) = &mut **command
        {
            flush.scope = scope.has_prefixes().then(|| scope.clone());
            // A limited token can neither drop an index nor create it again.
            flush.drops_indexes = false;
            return flush.buckets.iter().try_for_each(|&bucket| scope.check_bucket(bucket));
        }
        unreachable!("a new call has sent no request")
    }

    pub(super) fn on_reply(&mut self, reply: Reply) {
        let result = self.result.insert(Walked::default());
        if let Reply::Count(deleted) = reply {
            result.count = deleted;
        } else if let Reply::Internal(InternalReply::FlushFailed { deleted, fault }) = reply {
            (result.count, result.fault) = (deleted, Some(*fault));
        } else if let Reply::Fault(fault) = reply {
            result.fault = Some(fault);
        }
    }
}
