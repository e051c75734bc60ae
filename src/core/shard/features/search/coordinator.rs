//! The coordinator of a search. It runs the steps that its request needs, in this order:
//!
//! 1. Learn which writes must be seen (`freshness/`), unless the client accepts a stale answer.
//! 2. Ask a cover of the ring (`cover`) which names in the search are fields, and make the plan.
//! 3. Read the key whose value is the subject, and have this node embed the subject. Without step
//!    2 this comes first, so that a missing model is reported at once.
//! 4. Count: sum the BM25 statistics over a cover.
//! 5. Rank with those sums, so that scores do not depend on where the data lies.
//! 6. Check the best candidates with ordinary reads, at the level of the request (`hits`). The
//!    members of a paged collection take a second read, from the leader of its partition.
//! 7. Have this node's index match the values that were read, and cut snippets from them.

use std::collections::BTreeSet;

use super::cover::{Cover, Timing, incomplete};
use super::documents::Listing;
use super::hits::{Checker, Order};
use super::shown::merged;
use crate::api::collection::paged::Head;
use crate::api::collection::searchable;
use crate::api::deadline::Deadline;
use crate::api::search::fields::FieldChoice;
use crate::api::search::{
    Goal, Hits, IndexKind, IndexSettings, Results, SCORE_ONE, Search, Searched,
};
use crate::api::{Command, Fault, Op, Reply, Request};
use crate::causality::{Entry, NodeId, SessionPart};
use crate::cluster::Layout;
use crate::hash::{BucketId, DEFAULT_BUCKET, Key, PartitionId};
use crate::limits::{DATABASES, EMBEDDED_BYTES_MAX, HIT_COLLECTION_BYTES_MAX, INDEXED_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::search::analyzer::{truncated, words};
use crate::search::fields::Record;
use crate::search::plan::{Plan, field_names};
use crate::search::protocol::{
    Candidate, Describe, Embedding, Findings, IndexAnswer, IndexRead, IndexRequest, Scope,
    Statistics, Task,
};
use crate::search::selection::Details;
use crate::shard::calls::{
    Context, Event, Next, Operation, OperationId, Patience, Responder, log_requests,
};
use crate::shard::features::admin::buckets::DefineOp;
use crate::shard::features::freshness;
use crate::shard::protocol::freshness::{Envelope as Freshness, Question};
use crate::shard::protocol::search::Envelope;
use crate::shard::protocol::votes::Required;
use crate::shard::protocol::{Message, Origin, Seq, Ticket, byte, overloaded};
use crate::shard::replication::convergent::chunks::reading;
use crate::shard::replication::read;
use crate::shard::view::{Demand, Path, Quorum, ShardView};
use crate::time::Mono;

/// Hybrid ranking scales the scores of at least this many candidates of each kind.
const HYBRID_DEPTH: usize = 100;
/// If too many candidates fail the check, the ranking is repeated once, this much deeper.
const DEEPER: usize = 5;
/// A search ends before its request indexes run out. One step uses at most 1,000.
const REQUESTS_MAX: usize = 60_000;

/// A search that waits for answers.
#[derive(Debug)]
pub(crate) struct SearchOp {
    id: OperationId,
    origin: Origin,
    search: Search,
    /// The client's request, as a template for reads.
    read: Request,
    settings: IndexSettings,
    /// The names that have yet to be looked up as fields.
    names: BTreeSet<String>,
    plan: Plan,
    /// Until the cover knows which writes must be seen.
    question: Option<Question>,
    /// Why the answer lacks some values, which the client has allowed.
    gaps: BTreeSet<String>,
    timing: Timing,
    unix_ms: u64,
    /// The index of the last request that was sent. The one for the clocks has index 0.
    last_index: usize,
    /// The indexes of the reads that ask a leader for paged collections.
    second_reads: BTreeSet<usize>,
    phase: SearchPhase,
    cover: Cover,
    embedding: Option<Embedding>,
    statistics: Statistics,
    /// Whether the ranking has been repeated.
    is_deeper: bool,
    checker: Checker,
    /// Set for a search in a document index.
    listing: Option<Box<Listing>>,
}

#[derive(Debug)]
enum SearchPhase {
    /// Waits for the answer to the last request, which went to this node.
    Local,
    /// Waits to learn which writes must be seen.
    Clocks(Question),
    /// Waits for a cover of the ring to do a task.
    Scatter(Task, Box<Findings>),
    /// Waits for the reads of candidates.
    Check,
    Done(Results),
}

impl Operation for SearchOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        let due = match &self.phase {
            SearchPhase::Scatter(..) => self.cover.wake(),
            SearchPhase::Local
            | SearchPhase::Clocks(_)
            | SearchPhase::Check
            | SearchPhase::Done(_) => None,
        };
        self.timing.deadline.wake(due)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(_, Message::Freshness(message)) => {
                let Freshness::Known(_, required) = message.0 else { return Some(self) };
                let result = self.on_clocks(cx.view, &required);
                self.proceed(cx, result)
            }
            Event::Answer(by, Message::Search(message)) => {
                let Envelope::Answer { answer, .. } = message.0 else {
                    unreachable!("only answers are routed by operations");
                };
                self.on_index_answer(cx, by, answer)
            }
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_read(cx, by.request_index, *reply)
            }
            Event::Timer | Event::ViewChange => self.advance(cx),
            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl SearchOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        let demand = Demand::of_read(&request);
        let question = request.op.bucket().map(|it| freshness::question(&request, it, false));
        let Op::Search(search) = request.op else { unreachable!("the caller matched a search") };
        if let Goal::Define(definition) = search.goal {
            return DefineOp::start(cx, ticket, definition, request.left_ms);
        }
        let layout = cx.view.require_layout()?;
        let (listing, mut plan) = (Listing::of(cx.view, &search)?, Plan::default());
        let settings;
        (settings, plan.selection.choice) = match listing.as_ref().map(|it| it.schema.clone()) {
            Some(schema) => (schema.settings(), FieldChoice::of_schema(schema)),
            None => (settings_for(layout, &search)?, layout.field_choice(search.bucket)),
        };
        Quorum::checked(cx.view, demand, cx.view.replicas(PartitionId(0)))?;
        let (now, timeout_ms) = (cx.now.mono, u64::from(request.left_ms));
        let timing = Timing {
            deadline: Deadline::after(now, timeout_ms),
            reply_timeout_ms: Patience::Search { timeout_ms }.ms(cx),
            partial_from: search.allow_partial.then(|| now.plus_ms(timeout_ms / 2)),
        };
        let mut cover = Cover::new(layout.partitions, timing, demand);
        for (&id, seen) in &search.seen {
            cover.require(id, seen);
        }
        let id = cx.operations.open();
        let mut operation = Box::new(Self {
            id,
            origin: Origin::Client(ticket),
            read: Request { op: Op::Count { bucket: search.bucket }, context: false, ..request },
            checker: Checker::new(search.limit, search.goal.subject_key().cloned()),
            names: field_names(&search, &plan.selection.choice),
            question: question.filter(|&it| search.fresh && !freshness::is_waived(cx.view, it)),
            gaps: BTreeSet::new(),
            search: *search,
            settings,
            plan,
            timing,
            unix_ms: cx.now.unix_ms,
            last_index: 0,
            second_reads: BTreeSet::new(),
            phase: SearchPhase::Local,
            cover,
            embedding: None,
            statistics: Statistics::default(),
            is_deeper: false,
            listing,
        });
        if operation.names.is_empty() {
            operation.start(cx, Details::default())?;
        } else {
            operation.begin_rounds(cx);
        }
        cx.start(id, operation, Self::advance);
        Ok(())
    }

    fn on_index_answer(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        by: Responder,
        answer: IndexAnswer,
    ) -> Next<Self> {
        let is_awaited = by.request_index == self.last_index && cx.view.is_me(by.from);
        let mut result = Ok(());
        self.cover.time_answer(cx, by);
        match (&mut self.phase, answer) {
            (SearchPhase::Scatter(_, sum), IndexAnswer::Read { refused, findings }) => {
                if self.cover.on_answer(by, &refused) {
                    sum.add(*findings);
                }
            }
            (SearchPhase::Local, IndexAnswer::Embedded(embedding)) if is_awaited => {
                result = self.on_embedded(cx, embedding);
            }
            (SearchPhase::Local, IndexAnswer::Described(descriptions)) if is_awaited => {
                self.checker.on_described(descriptions);
                self.phase = SearchPhase::Check;
            }
            (SearchPhase::Local, IndexAnswer::Shown(shown))
                if let Some(listing) = self.listing.as_mut().filter(|_| is_awaited) =>
            {
                self.checker.on_shown(shown, &mut listing.rows);
                self.phase = SearchPhase::Check;
            }
            (SearchPhase::Local, IndexAnswer::Rebuilding) if is_awaited => {
                self.phase = SearchPhase::Done(Results::Rebuilding);
            }
            // An answer to an earlier step.
            (_, _) => {}
        }
        self.proceed(cx, result)
    }

    /// A read has ended: that of a candidate, or that of the subject.
    fn on_read(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        request_index: usize,
        reply: Reply,
    ) -> Next<Self> {
        let values = if let Reply::Read(mut read) = reply {
            read.hide_expired(cx.now.unix_ms);
            // Of concurrent SETs in a convergent bucket, only the winner is the key's value.
            if cx.view.is_convergent(self.search.bucket) {
                read.siblings.truncate(1);
            }
            Ok(merged(read.siblings, read.merge))
        } else if let Reply::Fault(fault) = reply {
            Err(fault)
        } else {
            unreachable!("a read is answered by values or a fault")
        };
        let is_second = self.second_reads.remove(&request_index);
        let result = match (self.checker.end_read(request_index), values) {
            (Some(candidate), Ok(values)) if is_second => {
                self.checker.on_values(candidate, values);
                Ok(())
            }
            (Some(candidate), Ok(values)) => self.on_candidate(cx, candidate, values),
            (Some(candidate), Err(fault)) => self.on_unreadable(cx.view, &candidate.key, fault),
            (None, Err(fault)) => Err(fault),
            (None, Ok(values)) if !is_second && values.first().and_then(Head::of).is_some() => {
                let key = self.search.goal.subject_key().expect("it was read");
                self.read_collection(cx, key.clone())
            }
            (None, Ok(values)) => self.on_subject(cx, values.first()),
        };
        self.proceed(cx, result)
    }

    /// Sends whatever is due, and replies once the search has ended.
    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.proceed(cx, Ok(()))
    }

    fn proceed(mut self: Box<Self>, cx: &mut Context<'_>, so_far: Result<(), Fault>) -> Next<Self> {
        let reply = match (so_far.and_then(|()| self.run(cx)), &mut self.phase) {
            (Err(fault), _) => Reply::Fault(fault),
            (Ok(()), SearchPhase::Done(results)) => {
                let results = std::mem::replace(results, Results::NoKey);
                let (missing, has_gaps) = (self.cover.missing(), !self.gaps.is_empty());
                let warnings = self.plan.warnings.drain(..).chain(self.gaps).collect();
                Reply::Searched(Box::new(Searched { results, missing, has_gaps, warnings }))
            }
            (Ok(()), _) => return Some(self),
        };
        cx.finish(self.origin, reply)
    }

    /// Goes from phase to phase until one has to wait.
    fn run(&mut self, cx: &mut Context<'_>) -> Result<(), Fault> {
        let now = cx.now.mono;
        loop {
            let is_late = self.timing.deadline.has_passed(now);
            match &mut self.phase {
                SearchPhase::Done(_) => return Ok(()),
                _ if self.last_index > REQUESTS_MAX => return Err(overloaded("search retries")),
                SearchPhase::Scatter(..) if is_late && !self.cover.is_complete() => {
                    return Err(self.cover.fault(cx.view));
                }
                SearchPhase::Local | SearchPhase::Clocks(_) | SearchPhase::Check if is_late => {
                    return Err(Fault::TimedOut);
                }
                SearchPhase::Local | SearchPhase::Clocks(_) => return Ok(()),
                SearchPhase::Check if self.checker.is_reading() => return Ok(()),
                SearchPhase::Check => self.check(cx)?,
                SearchPhase::Scatter(..) => {
                    self.assign(cx)?;
                    if !self.cover.is_complete() {
                        return Ok(());
                    }
                    self.on_gathered(cx)?;
                }
            }
        }
    }

    /// Makes the plan, and takes its first step.
    fn start(&mut self, cx: &mut Context<'_>, found: Details) -> Result<(), Fault> {
        let settings = (self.settings.language, self.plan.selection.choice.clone());
        let plan = Plan::new(&self.search, settings, found);
        self.plan = plan.map_err(|text| Fault::BadRequest { text })?;
        if let Some(listing) = &self.listing {
            self.checker = Checker::for_page(listing.candidates(self.plan.reach));
        }
        if let Some(gap) = self.plan.gap.take() {
            self.accept(gap)?;
        }
        if let Some(text) = self.plan.question.take() {
            self.embed(cx, &text);
        } else if let Some(key) = self.search.goal.subject_key().cloned() {
            self.last_index += 1;
            self.phase = SearchPhase::Local;
            return self.read_key(cx, self.last_index, key);
        } else if self.search.goal == Goal::Rebuild {
            self.ask_here(cx, IndexRequest::Rebuild);
        } else {
            self.begin_rounds(cx);
        }
        Ok(())
    }

    fn on_candidate(
        &mut self,
        cx: &mut Context<'_>,
        candidate: Candidate,
        values: Vec<Entry>,
    ) -> Result<(), Fault> {
        self.checker.reserve(&values)?;
        if values.iter().all(|entry| Head::of(entry).is_none()) {
            self.checker.on_values(candidate, values);
        } else if let Err(fault) = self.read_collection(cx, candidate.key.clone()) {
            self.on_unreadable(cx.view, &candidate.key, fault)?;
        } else {
            self.checker.begin_read(self.last_index, candidate);
        }
        Ok(())
    }

    fn on_subject(&mut self, cx: &mut Context<'_>, value: Option<&Entry>) -> Result<(), Fault> {
        match value.map(|entry| Record::new(&searchable(entry), &self.plan.selection.choice)) {
            None => self.phase = SearchPhase::Done(Results::NoKey),
            Some(Some(record)) => self.embed(cx, record.embedded()),
            Some(None) => {
                let text = "the value of the key is not UTF-8, so it has no embedding".to_owned();
                return Err(Fault::BadRequest { text });
            }
        }
        Ok(())
    }

    fn embed(&mut self, cx: &mut Context<'_>, text: &str) {
        let text = truncated(text, EMBEDDED_BYTES_MAX).to_owned();
        self.ask_here(cx, IndexRequest::Embed(self.settings.embedder, text));
    }

    fn on_embedded(
        &mut self,
        cx: &mut Context<'_>,
        embedding: Result<Embedding, String>,
    ) -> Result<(), Fault> {
        let embedding = embedding.map_err(|instead| {
            let node = cx.view.own_name();
            Fault::NotSupported { what: format!("search by meaning on {node}"), instead }
        })?;
        if matches!(self.search.goal, Goal::Embedding(_)) {
            self.phase = SearchPhase::Done(Results::Vector(embedding.vector));
            return Ok(());
        }
        self.embedding = Some(embedding);
        self.begin_rounds(cx);
        Ok(())
    }

    fn begin_rounds(&mut self, cx: &mut Context<'_>) {
        let Some(question) = self.question.take() else { return self.scatter(self.first_task()) };
        // The rest of the time is for a partial answer, or for an error that names the cause.
        let left_ms = u64::from(self.timing.deadline.left_ms(cx.now.mono));
        let wait_ms = if self.search.allow_partial { left_ms / 2 } else { left_ms - left_ms / 8 };
        freshness::want(cx, cx.operations.call(self.id, 0), question, wait_ms);
        self.phase = SearchPhase::Clocks(question);
    }

    fn on_clocks(&mut self, view: &ShardView, required: &Required) -> Result<(), Fault> {
        let SearchPhase::Clocks(question) = self.phase else { return Ok(()) };
        let mut unknown = self.cover.ids().filter(|&id| !required.met.contains(id));
        if let Some(first) = unknown.next().filter(|_| !self.search.allow_partial) {
            let (reasons, answered, needed) =
                freshness::shortfall(view, question, (required, first));
            return Err(incomplete(1 + unknown.count(), &reasons, byte(answered), byte(needed)));
        }
        self.cover.ids().for_each(|id| self.cover.require_votes(id, &required.votes(id)));
        self.scatter(self.first_task());
        Ok(())
    }

    /// Goes on although the indexes lack part of some values, if the client has allowed that.
    fn accept(&mut self, gap: String) -> Result<(), Fault> {
        if self.search.allow_partial {
            self.gaps.insert(gap);
            return Ok(());
        }
        let instead = format!(
            "{gap}; leave such keys out with `peerage bucket set --search-prefixes`, or set \
             allow_partial"
        );
        Err(Fault::NotSupported { what: "a complete search of this bucket".to_owned(), instead })
    }

    fn first_task(&self) -> Task {
        match (&self.search.goal, &self.plan.query) {
            _ if !self.names.is_empty() => Task::Fields(self.names.clone()),
            (Goal::Terms { prefix, after }, _) => {
                let prefix = words(prefix).map(|word| word.text).collect();
                // One more than the limit tells whether another page follows.
                Task::Terms { prefix, after: after.clone(), limit: self.search.limit + 1 }
            }
            (Goal::Text(_) | Goal::Hybrid(_) | Goal::Documents(_), Some(query))
                if self.plan.is_scored =>
            {
                Task::Count(query.clone())
            }
            (_, _) => self.rank_task(),
        }
    }

    fn rank_task(&self) -> Task {
        let threshold =
            if let Goal::Meaning { threshold, .. } = self.search.goal { threshold } else { None };
        let depth = match self.order() {
            _ if matches!(self.search.goal, Goal::TermFrequency(_)) => 0,
            Order::Text | Order::Meaning => self.checker.depth(),
            Order::Hybrid(_) => (2 * self.search.limit).max(HYBRID_DEPTH),
        };
        let depth = if self.is_deeper { depth.max(HYBRID_DEPTH) * DEEPER } else { depth };
        if let (Some(query), Some(_)) = (&self.plan.query, self.plan.reach) {
            let statistics = self.plan.is_scored.then(|| self.statistics.clone());
            return Task::Nearest { query: query.clone(), statistics, depth };
        }
        Task::Rank {
            text: self.plan.query.clone().map(|query| (query, self.statistics.clone())),
            meaning: self
                .embedding
                .clone()
                .map(|vector| (vector, threshold.unwrap_or(-2 * SCORE_ONE))),
            depth,
        }
    }

    fn order(&self) -> Order {
        match (&self.embedding, &self.plan.query) {
            (None, _) if self.plan.reach.is_some() => Order::Meaning,
            (None, _) => Order::Text,
            (Some(_), None) => Order::Meaning,
            (Some(_), Some(_)) => Order::Hybrid(self.settings.embedder),
        }
    }

    fn scatter(&mut self, task: Task) {
        self.cover.restart();
        self.phase = SearchPhase::Scatter(task, Box::default());
    }

    /// Sends the task of this round for the partitions that nobody is working on.
    fn assign(&mut self, cx: &mut Context<'_>) -> Result<(), Fault> {
        let SearchPhase::Scatter(task, _) = &self.phase else {
            unreachable!("a round is under way")
        };
        let is_fresh = self.search.fresh || self.read.session.is_some();
        let bucket = self.listing.as_ref().map_or(self.search.bucket, |it| it.id);
        let (settings, unix_ms) = (self.settings, self.unix_ms);
        self.cover.excuse_busy(cx);
        freshness::hasten(cx, std::mem::take(&mut self.cover.lagging));
        for assignment in self.cover.assign(cx.view, cx.now.mono, &mut self.last_index)? {
            let (partitions, prefixes) = (assignment.partitions, self.search.prefixes.clone());
            let selection = self.plan.selection.clone();
            let read = IndexRead {
                scope: Scope { bucket, settings, partitions, unix_ms, prefixes, selection },
                task: task.clone(),
                fresh: is_fresh && assignment.is_new,
                wanted: assignment.wanted,
                needs_vectors: !self.cover.takes_unembedded,
            };
            let request = IndexRequest::Read(Box::new(read));
            self.ask(cx, assignment.request_index, assignment.node, request);
        }
        Ok(())
    }

    /// Every partition has been searched in this round, or is left out.
    fn on_gathered(&mut self, cx: &mut Context<'_>) -> Result<(), Fault> {
        let SearchPhase::Scatter(task, mut findings) =
            std::mem::replace(&mut self.phase, SearchPhase::Check)
        else {
            unreachable!("a round is under way");
        };
        if let Some(key) = findings.cut.as_ref().filter(|_| self.listing.is_some()) {
            let what =
                format!("a search with the hash {:?} in its index", String::from_utf8_lossy(key));
            let instead =
                format!("it has more than {HIT_COLLECTION_BYTES_MAX} bytes or cannot be read");
            self.search.allow_partial.then_some(()).ok_or(Fault::NotSupported { what, instead })?;
        } else if let Some(key) = &findings.cut {
            let key = String::from_utf8_lossy(key);
            self.accept(format!(
                "the collection {key:?} has more than {INDEXED_BYTES_MAX} bytes of text or cannot \
                 be read, so only part of it is indexed"
            ))?;
        }
        if findings.unembedded > 0 {
            self.gaps.insert("some values have no vector yet".to_owned());
        }
        match task {
            Task::Fields(_) => {
                sometimes!("a search looked up its fields");
                self.names.clear();
                return self.start(cx, findings.details);
            }
            Task::Count(_) => {
                self.statistics = findings.statistics;
                self.scatter(self.rank_task());
            }
            Task::Terms { .. } => {
                let (terms, limit) = (findings.statistics.terms, self.search.limit);
                let has_more = terms.len() > limit;
                self.phase = SearchPhase::Done(Results::Terms(
                    terms.into_iter().take(limit).collect(),
                    has_more,
                ));
            }
            Task::Rank { depth: 0, .. } => {
                self.phase = SearchPhase::Done(Results::Frequency(findings.by_text.total));
            }
            Task::Rank { depth, .. } | Task::Nearest { depth, .. } => {
                if let Some(listing) = &mut self.listing {
                    listing.on_ranked(&mut findings, self.plan.reach)?;
                }
                self.checker.rank(*findings, depth, self.order());
            }
        }
        Ok(())
    }

    /// No read is under way: describes what was read, reads on, ranks again or finishes.
    fn check(&mut self, cx: &mut Context<'_>) -> Result<(), Fault> {
        let candidates = self.checker.to_describe(self.listing.as_ref().map(|it| it.schema.kind));
        if let Some(listing) = self.listing.as_ref().filter(|_| !candidates.is_empty()) {
            self.ask_here(cx, IndexRequest::Show(Box::new(listing.request(candidates))));
            return Ok(());
        } else if !candidates.is_empty() {
            let (query, language) = (self.plan.query.clone(), self.settings.language);
            let selection = self.plan.selection.clone();
            let request = Describe { query, language, candidates, selection };
            self.ask_here(cx, IndexRequest::Describe(Box::new(request)));
            return Ok(());
        }
        let reads = self.checker.next_reads(&mut self.last_index);
        if reads.is_empty() && self.checker.wants_more() && !self.is_deeper {
            self.is_deeper = true;
            self.scatter(self.rank_task());
        } else if reads.is_empty() {
            sometimes!("a search was answered");
            let cursor = self.checker.end_of_page().and_then(|end| self.plan.cursor(&end));
            let (hits, details) = self.checker.finish();
            let counts = self.plan.counts(details);
            self.phase = SearchPhase::Done(match &mut self.listing {
                Some(listing) => Results::Documents(listing.finish(hits, &self.plan).into()),
                None => Results::Hits(Hits { cursor, counts, ..hits }),
            });
        }
        for (request_index, key) in reads {
            if let Err(fault) = self.read_key(cx, request_index, key.clone()) {
                self.checker.end_read(request_index);
                self.on_unreadable(cx.view, &key, fault)?;
            }
        }
        Ok(())
    }

    /// A candidate cannot be checked, so it cannot be shown.
    fn on_unreadable(&mut self, view: &ShardView, key: &Key, fault: Fault) -> Result<(), Fault> {
        if !self.search.allow_partial || matches!(fault, Fault::BadLevel { .. }) {
            return Err(fault);
        }
        self.cover.leave_out(view.place(key)?.partition);
        Ok(())
    }

    /// Reads a key as the client's GET would. The reply comes to [`SearchOp::on_read`].
    fn read_key(&self, cx: &mut Context<'_>, request_index: usize, key: Key) -> Result<(), Fault> {
        let seen = self.search.seen.get(&cx.view.place(&key)?.partition);
        let session = self.read.session.as_ref().map(|session| {
            Box::new(SessionPart { ring: session.ring, seen: seen.cloned().unwrap_or_default() })
        });
        let left_ms = self.read_timeout_ms(cx.now.mono);
        let mut read = Request { op: Op::Get { key }, session, left_ms, ..self.read.clone() };
        if planted(Bug::HitCheckedOnOneReplica) {
            (read.r, read.session) = (Some(1), None);
        }
        let origin = cx.origin_of(self.id, request_index);
        if cx.plan_internal(&read) == Path::Log {
            log_requests::submit_keyed(cx, origin, read)
        } else {
            read::begin(cx, origin, &read)
        }
    }

    /// Reads a key again under the next request index, with the contents of its paged collection.
    fn read_collection(&mut self, cx: &mut Context<'_>, key: Key) -> Result<(), Fault> {
        self.last_index += 1;
        self.second_reads.insert(self.last_index);
        let op = Op::Conditional(Box::new(Command::GetSearchable { key }));
        let mut read = Request { left_ms: self.read_timeout_ms(cx.now.mono), ..Request::new(op) };
        if Demand::of_read(&self.read).is_by_site() {
            read.set_consistency(self.read.consistency());
        }
        let origin = cx.origin_of(self.id, self.last_index);
        if cx.plan_internal(&read) == Path::ConvergentRead {
            (read.level, read.r, read.w) = (self.read.level, self.read.r, self.read.w);
            return reading::begin(cx, origin, &read);
        }
        log_requests::submit_keyed(cx, origin, read)
    }

    fn read_timeout_ms(&self, now: Mono) -> u32 {
        let left_ms = self.timing.deadline.left_ms_ceil(now);
        // A partial answer needs time to go on after a read has failed.
        if self.search.allow_partial { left_ms.div_ceil(2) } else { left_ms }
    }

    /// Asks the index of this node, and waits for its answer.
    fn ask_here(&mut self, cx: &mut Context<'_>, request: IndexRequest) {
        let me = cx.view.me().expect("a shard that has a layout knows its node");
        self.last_index += 1;
        self.phase = SearchPhase::Local;
        self.ask(cx, self.last_index, me, request);
    }

    fn ask(&self, cx: &mut Context<'_>, request_index: usize, node: NodeId, request: IndexRequest) {
        let call = cx.operations.call(self.id, request_index);
        let left_ms = self.timing.deadline.left_ms_ceil(cx.now.mono);
        cx.send(Seq(0), node, Envelope::Request { call, left_ms, request }.into());
    }
}

/// The settings of the bucket, or a refusal that names the command that makes the search possible.
fn settings_for(layout: &Layout, search: &Search) -> Result<IndexSettings, Fault> {
    let settings = layout.extension.indexes.of(search.bucket);
    let needed = match search.goal {
        Goal::Embedding(_) | Goal::Rebuild | Goal::Define(_) | Goal::Documents(_) => {
            return Ok(settings);
        }
        Goal::Text(_) | Goal::TermFrequency(_) | Goal::Terms { .. } => IndexKind::Text,
        Goal::Hybrid(_) | Goal::Meaning { .. } => IndexKind::Semantic,
    };
    if settings.kind == needed || settings.kind == IndexKind::Semantic {
        return Ok(settings);
    }
    let databases = (1..DATABASES).map(|number| format!("db{number}"));
    let mut names = layout.buckets.by_name().into_keys().chain(databases);
    let name = names.find(|name| BucketId::named(name) == search.bucket);
    let (name, kind) = (name.as_deref().unwrap_or(DEFAULT_BUCKET), needed.name());
    Err(Fault::NotSupported {
        what: format!("{kind} search in the bucket {name}"),
        instead: format!("it has no {kind} index; run `peerage bucket set {name} --search {kind}`"),
    })
}
