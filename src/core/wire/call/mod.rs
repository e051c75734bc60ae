//! A call: the shard requests of one client command, and their replies.
//!
//! The shell pulls requests as fast as its limits allow, and returns each reply under the slot that
//! came with its request. An MGET makes one request per key; KEYS requests the next page when the
//! previous one has arrived.

pub(super) mod collect;
mod explain;
pub(super) mod flush;
mod isolation;
mod length;
mod names;
pub(super) mod pages;
pub(super) mod removal;
pub(super) mod sharing;
pub(super) mod witness;

use std::sync::Arc;
use std::vec;

use bytes::Bytes;
use smallvec::SmallVec;

use super::diagnostics::{AuditEvent, Excerpt, Timeline};
use super::stats::CommandId;
use super::{ClientsCall, ControlCall, json, resp, scope};
use crate::api::access::scope::AccessScope;
use crate::api::collection::hash::next_field_expiry_ms;
use crate::api::search::documents::Row;
use crate::api::{
    Access, Attempt, Command, Consistency, Fault, Op, Page, Read, Reply, Request, RequestId, Scan,
    Transaction, Variation,
};
use crate::causality::{Entry, FIELD_TTLS_TAG, has_expired};
use crate::cluster::View;
use crate::hash::{self, BucketId, Key, Token};
use crate::limits::{
    ANSWER_BYTES_MAX, BLOCKED_RENEWAL_MS, PAGE_KEYS_MAX, SCAN_TIMEOUT_MS, WRITE_TIMEOUT_MS,
};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::eval::{self, Stop};
use crate::redis::{Evaluated, Value, aborted};
use crate::shard::Charge;
use crate::time::{Mono, Now};
use collect::Collects;
use explain::FollowUp;
pub(super) use explain::{Contents, explanation};
use flush::Flush;
use names::Names;
use pages::{Evaluation, PageReads, Shown};
use witness::Asked;

/// One client command, from decoding until its answer is encoded.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Call {
    work: Work,
    answer: Answer,
    /// The request of a blocking command, which is repeated while its client waits.
    repeated: Option<Box<Request>>,
    /// The memory of that command, here and at the leaders of its keys.
    charge: Option<Box<Charge>>,
    /// Whether CLIENT UNBLOCK has asked for an error in place of a null.
    is_interrupted: bool,
    closes: bool,
    /// Whether one of its requests at `available` did without a majority.
    pub(super) is_degraded: bool,
    /// Whether its client gave an empty pattern, which matches only the empty key. To a shard that
    /// means all keys, so its pages are filtered here.
    has_empty_pattern: bool,
    explain: FollowUp,
    /// Whether its key exists, if it is a GET that a run has answered.
    pub(super) is_hit: Option<bool>,
    /// Whether its client lets it overtake commands on other keys.
    pub(super) waives_order: bool,
    /// The Redis command behind a request that is no transaction, if it may be part of a run.
    original: Option<Box<sharing::Original>>,
    /// The scope by which its lists of keys are filtered.
    scope: Option<Arc<AccessScope>>,
    /// The requested keys, if the client uses a session.
    asked: Option<Vec<Asked>>,
    /// The command under which its answer is counted.
    pub(super) command: CommandId,
    /// When its latency begins; never, if no client sent it.
    pub(super) decoded_at: Mono,
    pub(super) timeline: Timeline,
    /// The slot of the first key of a Redis command, for a redirection.
    pub(super) slot: Option<u16>,
    /// The level and the bucket that the connection had for a Redis command.
    pub(super) consistency: (Option<Consistency>, BucketId),
    pub(super) level: pages::Level,
    /// What the slow log would show of it.
    pub(super) excerpt: Excerpt,
    /// Its line in the audit trail, if it gets one.
    pub(super) audit: Option<Box<AuditEvent>>,
    /// The SETs that it stands for, if they were applied directly.
    pub(super) sets: Option<Box<resp::Sets>>,
}

/// How the answer is encoded.
#[derive(Debug)]
pub(super) enum Answer {
    /// No answer is sent.
    Silence,
    Json(Box<json::Answer>),
    Resp(resp::Answer),
}

/// The shards' replies to a call.
#[derive(Debug)]
pub(super) enum Replies {
    /// The call made no request.
    None,
    One(Box<Reply>),
    /// In the order of the requests.
    Many(Vec<Reply>),
    /// The result of a transaction that only reads.
    Evaluated(Box<Value>),
    Walked(Box<Walked>),
}

/// The result of a multi-page scan of the ring.
#[derive(Debug, Default)]
pub(super) struct Walked {
    pub(super) items: Names,
    /// The number of keys found, including those that were only counted.
    pub(super) count: u64,
    /// The cursor to continue from; `Token(0)` = the scan is complete.
    pub(super) next: Token,
    pub(super) fault: Option<Fault>,
}

/// The requests of a call. A call is moved several times, so large variants are boxed.
#[derive(Debug)]
enum Work {
    None,
    One(One),
    Many(Box<Many>),
    Walk(Box<Walk>),
    Flush(Box<Flush>),
    /// Its reads have found paged collections.
    Pages(Box<PageReads>),
}

/// The state of a call with one request.
#[derive(Debug)]
enum One {
    Asks(Box<Request>),
    Waits,
    Has(Box<Reply>),
}

const _: () = assert!(size_of::<Work>() <= 16);

#[derive(Debug)]
struct Many {
    requests: vec::IntoIter<Request>,
    sent: u32,
    replies: Vec<Option<Reply>>,
    missing: usize,
    bytes: usize,
    /// Whether one request stands for all the reads.
    is_snapshot: bool,
    /// Set while its reads may have to be repeated.
    collects: Option<Box<Collects>>,
    /// The transaction that is to run on its reads.
    transaction: Option<Transaction>,
    /// The length of the value that a STRLEN has read and dropped.
    length: Option<usize>,
    /// The size of the ring, once that is known.
    partitions: u16,
}

/// A multi-page scan, which runs until the ring ends or enough keys are found.
#[derive(Debug)]
pub(super) struct Walk {
    /// The request template; the cursor and limit are set for each page.
    template: Request,
    scan: Scan,
    wanted: Option<usize>,
    /// The last token in the scanned range.
    last: Token,
    /// The hash slot that the names of its keys must have, if any.
    slot: Option<u16>,
    /// Whether it starts again at the beginning of the ring if it has found nothing.
    wraps: bool,
    in_flight: bool,
    done: bool,
    bytes: usize,
    walked: Walked,
}

impl Call {
    fn new(work: Work, answer: Answer, asked: Option<Vec<Asked>>) -> Self {
        let (command, decoded_at) = (CommandId::default(), Mono(u64::MAX));
        Self {
            work,
            answer,
            repeated: None,
            charge: None,
            is_interrupted: false,
            closes: false,
            is_degraded: false,
            has_empty_pattern: false,
            explain: FollowUp::default(),
            is_hit: None,
            waives_order: false,
            original: None,
            scope: None,
            asked,
            command,
            decoded_at,
            timeline: Timeline::default(),
            slot: None,
            consistency: (None, BucketId::default()),
            level: pages::Level::default(),
            excerpt: Excerpt::None,
            audit: None,
            sets: None,
        }
    }

    /// A call whose answer is known already.
    pub(super) fn immediate(answer: Answer) -> Self {
        Self::new(Work::None, answer, None)
    }

    /// A call whose writes are applied, and which waits to hear that they are durable.
    pub(super) fn applied(sets: resp::Sets, answer: Answer) -> Self {
        Self { sets: Some(Box::new(sets)), ..Self::new(Work::One(One::Waits), answer, None) }
    }

    /// A call that needs one reply.
    #[inline(always)]
    pub(super) fn one(request: Request, answer: Answer) -> Self {
        let request = Box::new(request);
        let asked = witness::asked(std::slice::from_ref(&request));
        Self {
            level: pages::Level::of(&request),
            ..Self::new(Work::One(One::Asks(request)), answer, asked)
        }
    }

    /// A call that needs a reply to each of `requests`.
    pub(super) fn many(requests: Vec<Request>, answer: Answer) -> Self {
        let missing = requests.len();
        let (asked, replies) = (witness::asked(&requests), requests.iter().map(|_| None).collect());
        let level = requests.first().map(pages::Level::of).unwrap_or_default();
        let many = Many::new(requests, replies, missing);
        Self { level, ..Self::new(Work::Many(Box::new(many)), answer, asked) }
    }

    /// A call that scans the ring page by page.
    pub(super) fn walk(walk: Walk, answer: Answer) -> Self {
        Self::new(Work::Walk(Box::new(walk)), answer, None)
    }

    /// A call that empties buckets.
    pub(super) fn flush(flush: Flush, answer: Answer) -> Self {
        Self::new(Work::Flush(Box::new(flush)), answer, None)
    }

    /// A call that reads each key of a transaction, and then runs it on the replies. The reads are
    /// separate requests, so that each has the connection's level and session guarantees.
    pub(super) fn reading(transaction: Transaction, reads: Vec<Request>, answer: Answer) -> Self {
        let mut call = Self::many(reads, answer);
        if let Work::Many(many) = &mut call.work {
            many.transaction = Some(transaction);
        }
        call
    }

    #[must_use]
    pub(super) fn with_answer(mut self, answer: Answer) -> Self {
        self.answer = answer;
        self
    }

    /// Takes what is left to do of its transaction, if it has one that only reads.
    pub(super) fn take_evaluation(&mut self) -> Option<Evaluation> {
        match &mut self.work {
            Work::Many(many) => match many.length {
                Some(length) => Some(Evaluation::Length(length)),
                None => many.transaction.take().map(Evaluation::Here),
            },
            Work::Pages(reads) => reads.evaluation.take(),
            Work::None | Work::One(_) | Work::Walk(_) | Work::Flush(_) => None,
        }
    }

    /// Makes it repeat its request for as long as the reply says that the command is blocked.
    #[must_use]
    pub(super) fn blocking(mut self, charge: Charge) -> Self {
        self.charge = Some(Box::new(charge));
        if let Work::One(One::Asks(request)) = &mut self.work {
            request.left_ms = WRITE_TIMEOUT_MS + BLOCKED_RENEWAL_MS;
            self.repeated = Some(request.clone());
        }
        self
    }

    /// Marks its request as one that waits in its shard, so that it ends when its client goes.
    #[must_use]
    pub(super) fn waiting(mut self) -> Self {
        self.repeated = self.requests().first().cloned().map(Box::new);
        self
    }

    /// Makes a blocking command end with its current attempt. Returns whether it was waiting.
    pub(super) fn stop_waiting(&mut self, with_error: bool) -> bool {
        let was_waiting = self.is_blocking() && !self.is_ready();
        self.repeated = None;
        self.is_interrupted |= was_waiting && with_error;
        was_waiting
    }

    /// Ends a long search of the keyspace after its current page, because its client's input has
    /// ended. A short one goes on, since that client may have closed only its sending side.
    pub(super) fn abandon_search(&mut self, now: Mono) {
        if let Work::Walk(walk) = &mut self.work
            && !walk.done
            && now.ms_since(self.decoded_at) >= u64::from(SCAN_TIMEOUT_MS)
        {
            walk.walked.fault = Some(Fault::TimedOut);
        }
    }

    pub(super) fn is_blocking(&self) -> bool {
        self.repeated.is_some()
    }

    /// Whether it must run alone: it blocks, or it may write any key.
    pub(super) fn is_exclusive(&self) -> bool {
        self.is_blocking()
            || matches!(self.work, Work::Flush(_))
            || matches!(&self.answer, Answer::Resp(answer) if answer.is_removal())
    }

    /// Answers a call that has sent no request yet.
    pub(super) fn refuse(&mut self, fault: Fault) {
        (self.work, self.asked) = (Work::One(One::Has(Box::new(Reply::Fault(fault)))), None);
    }

    /// Sets the request id of the call's writes.
    pub(super) fn name(&mut self, id: RequestId, attempt: Attempt) {
        let requests = match &mut self.work {
            Work::One(One::Asks(request)) => std::slice::from_mut(&mut **request),
            Work::Many(many) => many.requests.as_mut_slice(),
            Work::None
            | Work::One(One::Waits | One::Has(_))
            | Work::Walk(_)
            | Work::Flush(_)
            | Work::Pages(_) => &mut [],
        };
        for request in requests.iter_mut().filter(|request| request.op.is_write()) {
            (request.request_id, request.attempt) = (Some(id), attempt);
        }
    }

    /// Holds a new call to the scope of its client's token, if that is limited.
    #[inline]
    pub(super) fn confine(&mut self, access: &Access) -> Result<(), Fault> {
        let Some(scope) = access.scope() else { return Ok(()) };
        self.scope = Some(Arc::clone(scope));
        let requests = match &mut self.work {
            Work::None => &mut [],
            Work::One(One::Asks(request)) => std::slice::from_mut(&mut **request),
            Work::Many(many) => many.requests.as_mut_slice(),
            Work::Walk(walk) => return scope::confine_scan(&mut walk.scan, scope),
            Work::Flush(flush) => return flush.confine(scope),
            Work::One(One::Waits | One::Has(_)) | Work::Pages(_) => {
                unreachable!("a new call has sent no request")
            }
        };
        requests.iter_mut().try_for_each(|request| scope::confine(&mut request.op, scope))
    }

    /// A call that closes the connection without an answer.
    pub(super) fn close_silently() -> Self {
        Self::immediate(Answer::Silence).closing()
    }

    /// Makes the connection close after this call's answer.
    #[must_use]
    pub(super) fn closing(mut self) -> Self {
        self.closes = true;
        self
    }

    /// The same scan, with the `pattern` that its client gave, if any.
    #[must_use]
    pub(super) fn matching(mut self, pattern: Option<&[u8]>) -> Self {
        self.has_empty_pattern = pattern.is_some_and(<[u8]>::is_empty);
        self
    }

    /// The requests that it has not handed out yet; of a walk, one that stands for all its pages.
    #[inline]
    pub(super) fn requests(&self) -> &[Request] {
        match &self.work {
            Work::None | Work::One(One::Waits | One::Has(_)) => &[],
            Work::One(One::Asks(request)) => std::slice::from_ref(request),
            Work::Many(many) => many.requests.as_slice(),
            Work::Walk(walk) if walk.in_flight || walk.done => &[],
            Work::Walk(walk) => std::slice::from_ref(&walk.template),
            Work::Flush(flush) => flush.request.as_slice(),
            Work::Pages(reads) => reads.requests.as_slice(),
        }
    }

    /// Whether [`Call::next_request`] has a request now.
    #[inline]
    pub(super) fn has_request(&self) -> bool {
        !self.requests().is_empty()
    }

    /// The next request for a shard, and the slot under which to return its reply. `None` if there
    /// is none now; call again after each reply.
    pub fn next_request(&mut self) -> Option<(u32, Box<Request>)> {
        match &mut self.work {
            Work::None | Work::One(One::Waits | One::Has(_)) => None,
            Work::One(one) => match std::mem::replace(one, One::Waits) {
                One::Asks(request) => Some((0, request)),
                One::Waits | One::Has(_) => unreachable!("these ask nothing, see above"),
            },
            Work::Many(many) => {
                let request = many.requests.next()?;
                let slot = many.sent;
                many.sent = many.sent.saturating_add(1);
                Some((slot, Box::new(request)))
            }
            Work::Walk(walk) => walk.next_request().map(|request| (0, Box::new(request))),
            Work::Flush(flush) => flush.request.take().map(|request| (0, Box::new(request))),
            Work::Pages(reads) => reads.next_request(),
        }
    }

    /// Takes the reply to the request with this `slot`. Returns how many of its
    /// [bytes](reply_bytes) are not retained for the answer.
    ///
    /// # Panics
    ///
    /// When that request was not handed out or is answered already.
    pub fn on_reply(&mut self, slot: u32, given: impl Into<Box<Reply>>) -> usize {
        let mut given = given.into();
        if let Reply::Degraded(reply) = *given {
            (given, self.is_degraded) = (reply, true);
        }
        let mut filtered_bytes = 0;
        if self.has_empty_pattern || self.scope.is_some() {
            let before = reply_bytes(&given);
            if let (true, Reply::Page(page)) = (self.has_empty_pattern, &mut *given) {
                page.items.retain(|(key, _)| key.bytes.is_empty());
            }
            if let Some(scope) = &self.scope {
                scope::filter(&mut given, scope);
            }
            filtered_bytes = before - reply_bytes(&given);
        }
        let dropped_bytes = filtered_bytes + self.keep(slot, given);
        if self.is_ready() {
            if let Answer::Resp(answer) = &mut self.answer
                && let Some(removal) = answer.removal_mut()
            {
                return dropped_bytes + removal.proceed(&mut self.work);
            }
            self.read_pages();
        }
        dropped_bytes
    }

    /// Goes on to the leaders, if all replies are there and its answer needs more than heads.
    fn read_pages(&mut self) {
        let shown = self.answer.shown();
        let has_head = match &self.work {
            Work::One(One::Has(reply)) => shown.is_some_and(|shown| shown.finds_head(reply)),
            Work::Many(many) if many.missing == 0 => {
                let read = many.transaction.as_ref().map(|_| Shown::winners(&[]));
                let mut replies = many.replies.iter().flatten();
                read.or(shown).is_some_and(|shown| replies.any(|reply| shown.finds_head(reply)))
            }
            Work::None
            | Work::One(_)
            | Work::Many(_)
            | Work::Walk(_)
            | Work::Flush(_)
            | Work::Pages(_) => false,
        };
        if !has_head {
            return;
        }
        let mut work = std::mem::replace(&mut self.work, Work::None);
        let (transaction, partitions) = if let Work::Many(many) = &mut work {
            (many.transaction.take(), many.partitions)
        } else {
            (None, 1)
        };
        let replies = work.into_replies();
        let reads = match (transaction, shown) {
            (Some(transaction), _) => PageReads::of_transaction(replies, transaction, partitions),
            (None, shown) => PageReads::of_values(replies, shown.expect("it shows a head")),
        };
        let asked = self.asked.as_deref().unwrap_or_default();
        self.work = Work::Pages(Box::new(reads.at(self.level, asked)));
    }

    /// Keeps a reply. Returns how many of its bytes are dropped.
    #[inline(always)]
    fn keep(&mut self, slot: u32, given: Box<Reply>) -> usize {
        match &mut self.work {
            Work::None => panic!("a call without requests gets no reply"),
            Work::One(one) => {
                assert!(matches!(one, One::Waits), "a request has one reply, which comes after it");
                if let Some(next) = self.repeated.as_deref().and_then(|it| next_attempt(it, &given))
                {
                    *one = One::Asks(next);
                    return reply_bytes(&given);
                }
                let given = if self.is_interrupted { interrupted(given) } else { given };
                match self.explain.after(given) {
                    Ok(many) => self.work = Work::Many(many),
                    Err(given) => *one = One::Has(given),
                }
                0
            }
            Work::Many(many) if many.is_snapshot => many.on_snapshot(*given),
            Work::Many(many) if many.collects.is_some() => many.on_collected(slot, *given),
            Work::Many(many) => many.on_reply(usize::try_from(slot).unwrap_or(usize::MAX), *given),
            Work::Walk(walk) => walk.on_reply(*given),
            Work::Flush(flush) => {
                flush.on_reply(*given);
                0
            }
            Work::Pages(reads) => {
                reads.on_reply(slot, *given);
                0
            }
        }
    }

    /// Whether the answer can be written.
    #[inline]
    pub fn is_ready(&self) -> bool {
        match &self.work {
            Work::None => true,
            Work::One(one) => matches!(one, One::Has(_)),
            Work::Many(many) => many.missing == 0,
            Work::Walk(walk) => walk.done,
            Work::Flush(flush) => flush.result.is_some(),
            Work::Pages(reads) => reads.missing == 0,
        }
    }

    /// Whether it has a request for the control plane, or a query on the connections of the node,
    /// that is not answered yet.
    pub(crate) fn awaits_control(&self) -> bool {
        match &self.answer {
            Answer::Silence => false,
            Answer::Json(answer) => answer.control().is_some_and(|call| !call.is_answered()),
            Answer::Resp(answer) => answer.clients().is_some_and(|call| !call.is_answered()),
        }
    }

    /// Its query on the connections of the node, if it has one.
    pub(crate) fn clients_mut(&mut self) -> Option<&mut ClientsCall> {
        if let Answer::Resp(answer) = &mut self.answer { answer.clients_mut() } else { None }
    }

    /// Its request for the control plane, if it has one.
    pub fn control_mut(&mut self) -> Option<&mut ControlCall> {
        if let Answer::Json(answer) = &mut self.answer { answer.control_mut() } else { None }
    }

    /// Whether the connection is closed after the answer.
    pub fn closes(&self) -> bool {
        self.closes
    }

    /// Takes the requested keys, if the client uses a session.
    pub(super) fn take_asked(&mut self) -> Option<Vec<Asked>> {
        self.asked.take()
    }

    #[inline(always)]
    pub(super) fn into_parts(self) -> (Replies, Answer) {
        (self.work.into_replies(), self.answer)
    }
}

impl Work {
    fn into_replies(self) -> Replies {
        match self {
            Self::None => Replies::None,
            Self::One(One::Has(reply)) => Replies::One(reply),
            Self::One(One::Asks(_) | One::Waits) => panic!("a ready call has its reply"),
            Self::Many(many) => Replies::Many(many.into_replies()),
            Self::Walk(walk) => {
                assert!(walk.done, "a ready walk is done");
                Replies::Walked(Box::new(walk.walked))
            }
            Self::Flush(flush) => {
                Replies::Walked(Box::new(flush.result.expect("a ready flush has ended")))
            }
            Self::Pages(reads) => reads.replies,
        }
    }
}

impl Answer {
    /// Makes it say that no majority took part, if it has room for that.
    #[cold]
    pub(super) fn mark_degraded(&mut self) {
        match self {
            Self::Silence => {}
            Self::Json(answer) => answer.is_degraded = true,
            Self::Resp(answer) => answer.mark_degraded(),
        }
    }

    /// The values that it shows whatever their type is.
    fn shown(&self) -> Option<Shown<'_>> {
        match self {
            Self::Silence => None,
            Self::Json(answer) => answer.shown(),
            Self::Resp(answer) => answer.shown(),
        }
    }
}

/// The request that follows this reply to a blocking command, if it is still blocked.
fn next_attempt(first: &Request, reply: &Reply) -> Option<Box<Request>> {
    let Value::Blocked(statement, wait) = &Evaluated::in_reply(reply)?.value else { return None };
    let mut request = Box::new(first.clone());
    let Op::Conditional(command) = &mut request.op else { return None };
    let Command::Transaction(transaction) = &mut **command else { return None };
    (transaction.statements, transaction.wait) = (vec![(**statement).clone()], Some(*wait));
    Some(request)
}

/// Turns a reply that has found nothing into the error of `CLIENT UNBLOCK id ERROR`.
fn interrupted(mut reply: Box<Reply>) -> Box<Reply> {
    if Evaluated::in_reply(&reply).is_some_and(|it| matches!(it.value, Value::Blocked(..))) {
        let text = String::from("UNBLOCKED client unblocked via CLIENT UNBLOCK");
        *reply = Evaluated::of(Value::Error(text)).into_reply();
    }
    reply
}

impl Replies {
    /// The replies that are still as the shards gave them.
    pub(super) fn as_slice(&self) -> &[Reply] {
        match self {
            Self::One(reply) => std::slice::from_ref(&**reply),
            Self::Many(replies) => replies,
            Self::None | Self::Evaluated(_) | Self::Walked(_) => &[],
        }
    }

    /// How many of the keys that were read exist, and how many do not.
    pub(super) fn hits_and_misses(&self) -> (u64, u64) {
        self.as_slice().iter().fold((0, 0), |(hits, misses), reply| {
            let Some(read) = reply.read() else { return (hits, misses) };
            if read.siblings.is_empty() { (hits, misses + 1) } else { (hits + 1, misses) }
        })
    }

    /// The time at which its reads are shown. A connection cannot make an expiry durable, so a
    /// strict read whose value or field has expired on the way is dated just before that.
    #[inline]
    pub(super) fn shown_at(&self, now: Now, level: pages::Level, view: &View) -> Now {
        let values = self.as_slice().iter().filter_map(Reply::read).flat_map(|it| &it.siblings);
        let ends = values.flat_map(|it| [it.expiry_ms, next_field_expiry_ms(it).unwrap_or(0)]);
        let first_ms = ends.filter(|&at_ms| has_expired(at_ms, now.unix_ms)).min();
        match (first_ms, &view.layout) {
            (Some(at_ms), Some(layout)) if level.makes_expiry_durable(layout) => {
                Now { unix_ms: at_ms - 1, ..now }
            }
            _ => now,
        }
    }

    /// Removes the values that have expired by `unix_ms`. This is the last step before encoding,
    /// because a value can expire while its reply waits for the disk or for other replies.
    pub(super) fn hide_expired(&mut self, unix_ms: u64) {
        if planted(Bug::ExpiredShown) {
            return;
        }
        match self {
            Self::One(reply) => hide_expired(reply, unix_ms),
            Self::Many(replies) => {
                for reply in replies {
                    hide_expired(reply, unix_ms);
                }
            }
            // A multi-page scan returns only keys.
            Self::None | Self::Evaluated(_) | Self::Walked(_) => {}
        }
    }

    /// Runs a transaction on the reads of its keys, unless one of them has failed.
    pub(super) fn evaluate(self, evaluation: Evaluation, now: Now) -> Self {
        let is_page = matches!(evaluation, Evaluation::OnPage(_));
        let transaction = match evaluation {
            Evaluation::Here(transaction) | Evaluation::OnPage(transaction) => transaction,
            Evaluation::Length(length) => {
                let (hits, _) = self.hits_and_misses();
                return Self::Evaluated(Box::new(Value::count(if hits == 0 { 0 } else { length })));
            }
            Evaluation::Done(reply) => return Self::One(Box::new(reply)),
        };
        let fault = match self.reads().map(|reads| eval::run_on_reads(&transaction, &reads, now)) {
            Ok(Ok(mut value)) => {
                if is_page
                    && let (Value::Array(page), [Reply::Read(read)]) = (&mut value, self.as_slice())
                    && let Some(cursor) = page.first_mut()
                {
                    *cursor = Value::Bulk(read.context.clone());
                }
                return Self::Evaluated(Box::new(value));
            }
            Ok(Err(Stop::Aborted(fault))) => fault,
            Ok(Err(Stop::Cold | Stop::Missing(_) | Stop::Unlisted)) => {
                aborted(String::from("a key expired while the others were read; retry"))
            }
            Err(reply) => return Self::One(Box::new(reply.clone())),
        };
        Self::One(Box::new(Reply::Fault(fault)))
    }

    /// The reads in its replies, or else the first other reply.
    pub(super) fn reads(&self) -> Result<SmallVec<[&Read; 1]>, &Reply> {
        let replies = self.as_slice().iter();
        replies.map(|it| if let Reply::Read(read) = it { Ok(read) } else { Err(it) }).collect()
    }

    pub(super) fn as_mut_slice(&mut self) -> &mut [Reply] {
        match self {
            Self::One(reply) => std::slice::from_mut(reply),
            Self::Many(replies) => replies,
            Self::None | Self::Evaluated(_) | Self::Walked(_) => &mut [],
        }
    }
}

#[inline(always)]
fn hide_expired(reply: &mut Reply, unix_ms: u64) {
    let is_live = |entry: &Entry| !entry.is_expired(unix_ms);
    match reply {
        Reply::Searched(searched) => searched.hide_expired(unix_ms),
        Reply::Read(read) => {
            if !read.siblings.iter().all(|it| is_live(it) && it.tag != FIELD_TTLS_TAG) {
                sometimes!(
                    "a value was over when it was shown",
                    !read.siblings.iter().all(is_live)
                );
                read.hide_expired(unix_ms);
                show_key_expiries(&mut read.siblings);
            }
        }
        Reply::Part { read, .. } => read.hide_expired(unix_ms),
        Reply::Conflicts(conflicts) => {
            for (_, siblings) in &mut conflicts.items {
                siblings.retain(is_live);
                show_key_expiries(siblings);
            }
            conflicts.items.retain(|(_, siblings)| siblings.len() > 1);
        }
        // A page's keys were checked for expiry when the page was built.
        Reply::Page(page) => show_items(&mut page.items),
        Reply::Changes(batch) => show_items(&mut batch.items),
        Reply::Written(_)
        | Reply::Unchanged { .. }
        | Reply::Evaluated { .. }
        | Reply::Degraded(_)
        | Reply::BatchWritten { .. }
        | Reply::Count(_)
        | Reply::Internal(_)
        | Reply::Explained(_)
        | Reply::Verified(_)
        | Reply::Defined { .. }
        | Reply::Occupied(_)
        | Reply::Snapshot(_)
        | Reply::Answers(_)
        | Reply::Outcome(_)
        | Reply::Fault(_) => {}
    }
}

fn show_items(items: &mut [(Key, Option<Read>)]) {
    for read in items.iter_mut().filter_map(|(_, read)| read.as_mut()) {
        show_key_expiries(&mut read.siblings);
    }
}

fn show_key_expiries(siblings: &mut [Entry]) {
    siblings.iter_mut().for_each(Entry::show_key_expiry);
}

impl Many {
    fn new(requests: Vec<Request>, replies: Vec<Option<Reply>>, missing: usize) -> Self {
        let (requests, is_snapshot, transaction) = (requests.into_iter(), false, None);
        Self {
            requests,
            sent: 0,
            replies,
            missing,
            bytes: 0,
            is_snapshot,
            collects: None,
            transaction,
            length: None,
            partitions: 1,
        }
    }

    fn on_reply(&mut self, position: usize, mut reply: Reply) -> usize {
        let freed_bytes = self.reduce_to_length(&mut reply);
        let place = self.replies.get_mut(position).expect("a slot is one that was handed out");
        assert!(place.is_none(), "a request has one reply");
        let bytes = reply_bytes(&reply);
        self.bytes = self.bytes.saturating_add(bytes);
        let is_too_long = self.bytes > ANSWER_BYTES_MAX;
        *place = Some(if is_too_long { answer_too_long() } else { reply });
        self.missing = self.missing.checked_sub(1).expect("each missing reply comes once");
        freed_bytes + if is_too_long { bytes } else { 0 }
    }

    /// Takes the one reply that has a read for each key, or a fault for all of them.
    fn on_snapshot(&mut self, reply: Reply) -> usize {
        self.missing = 0;
        let Reply::Page(page) = reply else {
            self.replies.fill(Some(reply));
            return 0;
        };
        let mut reads = page.items.into_iter().map(|(_, read)| read);
        self.replies.fill_with(|| Some(reply_of_item(reads.next().flatten())));
        0
    }

    fn into_replies(self) -> Vec<Reply> {
        self.replies
            .into_iter()
            .map(|reply| reply.expect("a ready call has all of its replies"))
            .collect()
    }
}

/// The reply for one key of a read of several.
fn reply_of_item(read: Option<Read>) -> Reply {
    read.map_or(Reply::Fault(Fault::TimedOut), Reply::Read)
}

impl Walk {
    /// A multi-page `scan` that stops after `wanted` keys; `None` only counts them.
    pub(super) fn new(template: Request, scan: Scan, wanted: Option<usize>) -> Self {
        let walked = Walked { next: scan.cursor, ..Walked::default() };
        let (last, wraps) = (Token::MAX, false);
        Self {
            template,
            scan,
            wanted,
            last,
            slot: None,
            wraps,
            in_flight: false,
            done: false,
            bytes: 0,
            walked,
        }
    }

    /// Makes the scan go on at the beginning of the ring if it finds nothing before the end.
    #[must_use]
    pub(super) fn wrapping(self) -> Self {
        Self { wraps: true, ..self }
    }

    /// Makes a scan from cursor 0 list the keys of one instant, if its level is `strict`.
    #[must_use]
    pub(super) fn at_one_instant(mut self) -> Self {
        self.template.variation = (self.scan.cursor == Token(0)).then_some(Variation::AtOneInstant);
        self
    }

    /// Ends the scan after the keys of token `last`.
    #[must_use]
    pub(super) fn up_to(self, last: Token) -> Self {
        Self { last, ..self }
    }

    /// Leaves out the keys whose names hash to another slot.
    #[must_use]
    pub(super) fn in_slot(self, slot: u16) -> Self {
        Self { slot: Some(slot), ..self }
    }

    fn next_request(&mut self) -> Option<Request> {
        if self.in_flight || self.done {
            return None;
        }
        let missing = self.wanted.map_or(PAGE_KEYS_MAX, |wanted| wanted - self.walked.items.len());
        let limit = u32::try_from(missing.min(PAGE_KEYS_MAX)).expect("a page is bounded");
        let scan = Scan { cursor: self.walked.next, limit, ..self.scan.clone() };
        self.in_flight = true;
        let [high, low, ..] = self.last.0.to_be_bytes();
        let up_to =
            (self.last < Token::MAX).then_some(Variation::UpTo(u16::from_be_bytes([high, low])));
        let variation = self.template.variation.or(up_to);
        Some(Request { op: Op::Scan(scan), variation, ..self.template.clone() })
    }

    fn on_reply(&mut self, reply: Reply) -> usize {
        assert!(self.in_flight, "a page was asked for");
        self.in_flight = false;
        let dropped_bytes = if self.wanted.is_none() { reply_bytes(&reply) } else { 0 };
        match reply {
            Reply::Page(_) if self.walked.fault.is_some() => self.done = true,
            Reply::Page(page) => self.on_page(page),
            Reply::Fault(fault) => {
                self.walked.fault = Some(fault);
                self.done = true;
            }
            Reply::Read(_)
            | Reply::Written(_)
            | Reply::Unchanged { .. }
            | Reply::Evaluated { .. }
            | Reply::Changes(_)
            | Reply::Degraded(_)
            | Reply::BatchWritten { .. }
            | Reply::Count(_)
            | Reply::Internal(_)
            | Reply::Explained(_)
            | Reply::Searched(_)
            | Reply::Verified(_)
            | Reply::Defined { .. }
            | Reply::Occupied(_)
            | Reply::Snapshot(_)
            | Reply::Answers(_)
            | Reply::Part { .. }
            | Reply::Outcome(_)
            | Reply::Conflicts(_) => panic!("a scan is answered by a page or a fault"),
        }
        dropped_bytes
    }

    fn on_page(&mut self, mut page: Page) {
        if page.next != Token(0) && page.next <= self.walked.next {
            // Pages come from other nodes; a cursor that does not advance must not loop forever.
            let detail = "the scan did not advance; please report this bug".to_string();
            self.walked.fault = Some(Fault::Unavailable { needed: 1, answered: 0, detail });
            self.done = true;
            return;
        }
        let is_in_slot = |key: &Key| self.slot.is_none_or(|slot| hash::slot(&key.bytes) == slot);
        page.items.retain(|(key, _)| key.token <= self.last && is_in_slot(key));
        if page.next > self.last {
            page.next = Token(0);
        }
        let found = u64::try_from(page.items.len()).unwrap_or(u64::MAX);
        self.walked.count = self.walked.count.saturating_add(found);
        self.walked.next = page.next;
        let mut enough = false;
        if let Some(wanted) = self.wanted {
            for (key, _) in page.items {
                self.bytes = self.bytes.saturating_add(key.bytes.len() + size_of::<Key>());
                self.walked.items.push(key.token, &key.bytes);
            }
            enough = self.walked.items.len() >= wanted || self.bytes >= ANSWER_BYTES_MAX;
        }
        self.done = enough || page.next == Token(0);
        if self.done && !enough && std::mem::take(&mut self.wraps) {
            (self.done, self.last) = (false, self.scan.cursor);
        }
    }
}

/// Values up to this many bytes are copied out of replies that have to wait.
const DETACHED_BYTES_MAX: usize = 4 * 1024;

/// Copies small values out of a reply that must wait for its client. Such a value is a slice of its
/// whole turn's write buffer, which it would otherwise keep in memory.
pub fn detach(reply: &mut Reply) {
    fn copy(value: &mut Bytes) {
        if value.len() <= DETACHED_BYTES_MAX {
            *value = Bytes::copy_from_slice(value);
        }
    }
    if let Some(read) = reply.read_mut() {
        read.siblings.iter_mut().for_each(|entry| copy(&mut entry.payload));
    } else if let Reply::Evaluated { result, .. } = reply {
        result.value.for_each_bulk(copy);
    } else if let Reply::Degraded(reply) = reply {
        detach(reply);
    }
}

/// The approximate memory held by a reply's keys and values, in bytes.
pub fn reply_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Searched(searched) => {
            let hits = searched.hits().iter().map(|hit| hit.key.bytes.len() + hit.value.len());
            hits.chain(searched.rows().iter().map(Row::bytes)).sum()
        }
        Reply::Read(read) => read_bytes(read),
        Reply::Part { read, next } => read_bytes(read) + next.len(),
        Reply::Answers(answers) => answers.iter().map(crate::api::transaction::Answer::bytes).sum(),
        Reply::Page(page) => items_bytes(&page.items),
        Reply::Degraded(reply) => reply_bytes(reply),
        Reply::Changes(batch) => items_bytes(&batch.items) + batch.cursor.len(),
        Reply::Evaluated { result, .. } => result.value.bytes(),
        Reply::Conflicts(conflicts) => conflicts
            .items
            .iter()
            .flat_map(|(_, siblings)| siblings)
            .map(|entry| entry.payload.len())
            .sum(),
        Reply::Written(written) => written.previous.as_ref().map_or(0, Bytes::len),
        Reply::Unchanged { shown, .. } => shown.as_ref().map_or(0, Bytes::len),
        Reply::BatchWritten { .. }
        | Reply::Count(_)
        | Reply::Internal(_)
        | Reply::Explained(_)
        | Reply::Verified(_)
        | Reply::Defined { .. }
        | Reply::Occupied(_)
        | Reply::Snapshot(_)
        | Reply::Outcome(_)
        | Reply::Fault(_) => 0,
    }
}

fn items_bytes(items: &[(Key, Option<Read>)]) -> usize {
    items.iter().map(|(key, read)| key.bytes.len() + read.as_ref().map_or(0, read_bytes)).sum()
}

fn read_bytes(read: &Read) -> usize {
    let payloads: usize = read.siblings.iter().map(|entry| entry.payload.len()).sum();
    payloads + read.context.len()
}

fn answer_too_long() -> Reply {
    Reply::Fault(Fault::BadRequest {
        text: format!(
            "the reply would be longer than {ANSWER_BYTES_MAX} bytes; request fewer keys at a time"
        ),
    })
}
