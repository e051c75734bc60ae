//! Parses the commands on all keys of a bucket or of a hash slot.

use bytes::Bytes;

use super::admin::cluster;
use super::answer::Body;
use super::plan::{Planner, SHOWN_BYTES_MAX, plain, request};
use super::pubsub::broadcast::check_flush_mode;
use crate::api::collection::Kind;
use crate::api::{Op, PlacedBucket, Port, Request, Scan, Session, Variation, WriteContext};
use crate::hash::{BucketId, Key, Token, fold};
use crate::limits::{KEYS_LIMIT_DEFAULT, PAGE_KEYS_MAX};
use crate::redis::commands::Command;
use crate::redis::{Arguments, Refusal, bad_cursor, not_an_integer, syntax_error};
use crate::time::Mono;
use crate::wire::call::flush::Flush;
use crate::wire::call::{Call, Walk};
use crate::wire::check;

/// The default COUNT of SCAN.
const SCAN_COUNT_DEFAULT: u32 = 10;

impl Planner {
    pub(super) fn scan(
        &self,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let cursor = check::scan_position(arguments.cursor(1).ok_or_else(bad_cursor)?)?;
        let mut scan =
            Scan { limit: SCAN_COUNT_DEFAULT, ..whole_bucket(arguments.bucket.id(), cursor) };
        let (mut kind, mut pattern) = (None, None);
        for index in (2..arguments.len()).step_by(2) {
            if index + 1 == arguments.len() {
                return Err(syntax_error());
            }
            if arguments.is(index, "match") {
                scan.pattern = check::filter(arguments.bytes(index + 1))?;
                pattern = Some(arguments.at(index + 1));
            } else if arguments.is(index, "count") {
                let count: i64 = arguments.number(index + 1).ok_or_else(not_an_integer)?;
                if count < 1 {
                    return Err(syntax_error());
                }
                let most = u32::try_from(PAGE_KEYS_MAX).expect("a page is bounded");
                scan.limit = u32::try_from(count).unwrap_or(most).min(most);
            } else if arguments.is(index, "type") {
                kind = Some(Kind::from_name(&arguments.shown(index + 1, SHOWN_BYTES_MAX)));
            } else {
                return Err(syntax_error());
            }
        }
        let body = match kind {
            None => Body::Page,
            Some(Some(kind)) => Body::PageOfKind(kind),
            // No key has such a type.
            Some(None) => return Ok(self.immediate(Body::EmptyPage)),
        };
        // The type comes with the siblings.
        scan.values = kind.is_some();
        let variation = kind.map(|_| Variation::WithoutValues);
        let request = Request { variation, ..request(Op::Scan(scan), session) };
        Ok(self.one(request, body).matching(pattern))
    }

    pub(super) fn keys(
        &self,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let pattern = check::filter(arguments.bytes(1))?;
        let scan = Scan { pattern, ..whole_bucket(arguments.bucket.id(), Token(0)) };
        let walk = walk(scan, Some(usize::MAX), session).at_one_instant();
        Ok(Call::walk(walk, self.answer(Body::Keys)).matching(Some(arguments.at(1))))
    }

    pub(super) fn size(&self, bucket: BucketId, session: &Session) -> Call {
        let is_narrowed = session.audience.port == Some(Port::RedisCluster);
        if session.access.has_prefixes() {
            let (wanted, body) =
                if is_narrowed { (Some(usize::MAX), Body::Size) } else { (None, Body::Counted) };
            let walk = walk(whole_bucket(bucket, Token(0)), wanted, session).at_one_instant();
            return Call::walk(walk, self.answer(body));
        }
        let variation = is_narrowed.then_some(Variation::OwnSlots);
        self.one(Request { variation, ..request(Op::Count { bucket }, session) }, Body::Size)
    }

    pub(super) fn cluster(
        &self,
        command: &'static Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let (slot, wanted) = match cluster::ask(command, arguments)? {
            cluster::Asked::Known(body) => return Ok(self.immediate(body)),
            cluster::Asked::CountKeys(slot) => (slot, None),
            cluster::Asked::Keys(_, 0) => return Ok(self.immediate(Body::Bulks(Vec::new()))),
            cluster::Asked::Keys(slot, count) => (slot, Some(count.min(KEYS_LIMIT_DEFAULT))),
        };
        let (first, last) = Token::of_slot(arguments.bucket.slot().unwrap_or(slot));
        let walk = walk(whole_bucket(arguments.bucket.id(), first), wanted, session).up_to(last);
        // Clients know a key by the slot of its name, also in a single-partition bucket.
        let walk = walk.in_slot(slot);
        let body = wanted.map_or(Body::Counted, |count| Body::Some { count });
        Ok(Call::walk(walk, self.answer(body)))
    }

    pub(super) fn flush(
        &self,
        arguments: Arguments<'_>,
        buckets: Vec<BucketId>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        check_flush_mode(arguments, 1)?;
        let template =
            plain(Op::Delete { key: Key::plain(""), context: WriteContext::Known }, session);
        let flush = Flush::new(Request { session: None, ..template }, buckets);
        Ok(Call::flush(flush, self.answer(Body::Flushed)))
    }

    pub(super) fn random_key(&self, bucket: PlacedBucket, session: &Session, now: Mono) -> Call {
        let start = bucket.confine(Token(fold(now.0, 0))).block();
        let walk = walk(whole_bucket(bucket.id(), start), Some(1), session);
        Call::walk(walk.wrapping(), self.answer(Body::AnyKey))
    }
}

/// A scan of all keys of a bucket from `cursor` on.
fn whole_bucket(bucket: BucketId, cursor: Token) -> Scan {
    Scan { bucket, cursor, limit: 1, prefix: Bytes::new(), pattern: Bytes::new(), values: false }
}

fn walk(scan: Scan, wanted: Option<usize>, session: &Session) -> Walk {
    Walk::new(request(Op::Count { bucket: scan.bucket }, session), scan, wanted)
}
