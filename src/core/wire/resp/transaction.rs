//! MULTI, EXEC and WATCH, and the single commands that run as transactions.
//!
//! A transaction that only reads becomes plain reads. Any other is one request. Two commands
//! pause the decoding until they are answered: WATCH, whose versions the next EXEC carries, and the
//! first EVAL of a script, which an EVALSHA may name.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::answer::{Body, error_line, put_fault};
use super::plan::{Planner, not_supported, plain, request};
use super::queued_info::{QUEUED_INFO_MAX, QueuedInfo};
use super::scope::info_sections;
use super::writer::Writer;
use crate::api::transaction::{Statement, Transaction, watched_versions};
use crate::api::{self, Attempt, Fault, Op, Reply, RequestId, Session, Variation};
use crate::causality::Dot;
use crate::hash::Key;
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};
use crate::redis::commands::{self, Command, Control, Route};
use crate::redis::transaction::{Builder, only_reads};
use crate::redis::{Arguments, Evaluated, Refusal, blocking, error, script};
use crate::shard::Charge;
use crate::wire::allowance::Allowance;
use crate::wire::call::{Call, Replies};
use crate::wire::check;
use crate::wire::diagnostics::monitor::Monitored;

/// The scripts that a connection remembers having sent.
const SCRIPTS_REMEMBERED: usize = 64;
/// The memory that a watched key takes besides its name, in bytes.
const WATCHED_KEY_BYTES: usize = 256;
/// The same for a key of a blocked command.
const BLOCKED_KEY_BYTES: usize = 448;

/// The transaction state of one connection.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    block: Option<Block>,
    watched: Watched,
    /// The lengths and checksums of the scripts that it sent last. After a collision, an EVALSHA
    /// behind the EVAL may get NOSCRIPT.
    scripts: VecDeque<(usize, u32)>,
    is_paused: bool,
}

/// The commands since MULTI.
#[derive(Debug)]
struct Block {
    /// `None` once a command was refused, so that EXEC applies nothing.
    builder: Option<Builder>,
    commands: usize,
    /// The position and the sections of each INFO.
    infos: Vec<(usize, Vec<Bytes>)>,
    /// The request id that was given before MULTI.
    id: Option<(RequestId, Attempt)>,
}

#[derive(Debug, Default)]
struct Watched {
    versions: BTreeMap<Key, Vec<Dot>>,
    charge: Charge,
    /// Whether a WATCH failed. Its client may have sent the EXEC without waiting for the reply.
    has_failed: bool,
}

impl Transactions {
    /// Whether a command is to be queued instead of run.
    pub(super) fn queues(&self, command: &Command) -> bool {
        use Control::{Discard, Exec, Multi, Quit, Reset, Watch};
        self.block.is_some()
            && !matches!(
                command.route,
                Route::Control(Exec | Discard | Multi | Watch | Quit | Reset)
            )
    }

    pub(super) fn queue(
        &mut self,
        command: &Command,
        arguments: Arguments<'_>,
    ) -> Result<(), Refusal> {
        if !command.runs_in(arguments.bucket) {
            if command.is(Control::Info) {
                return self.queue_info(arguments);
            }
            let what = format!("{} in a transaction", command.name.to_ascii_uppercase());
            return Err(not_supported(&what, "send it before MULTI or after EXEC").into());
        }
        let Some(block) = &mut self.block else { return Ok(()) };
        block.builder.as_mut().map_or(Ok(()), |builder| builder.push(command, arguments))?;
        block.commands += 1;
        Ok(())
    }

    fn queue_info(&mut self, arguments: Arguments<'_>) -> Result<(), Refusal> {
        // The stand-in keeps the sections, so that they count towards the size of the transaction.
        let word = |index| if index == 0 { &b"ping"[..] } else { arguments.at(index) };
        let statement = Statement::new((0..arguments.len()).map(word));
        let stand_in = Arguments::of(&statement, arguments.bucket);
        self.queue(commands::find(b"ping").expect("the table has it"), stand_in)?;
        let Some(block) = self.block.as_mut().filter(|it| it.builder.is_some()) else {
            return Ok(());
        };
        if block.infos.len() == QUEUED_INFO_MAX {
            return Err(error(&format!("a transaction may have INFO {QUEUED_INFO_MAX} times")));
        }
        block.infos.push((block.commands - 1, stand_in.bytes_from(1).collect()));
        Ok(())
    }

    /// A command was refused. If that was inside MULTI, the transaction will be too.
    pub(super) fn on_refusal(&mut self) {
        if let Some(block) = &mut self.block {
            block.builder = None;
        }
    }

    /// A command was outside the scope, or too large. If it was a WATCH, the next EXEC must not run
    /// unguarded.
    pub(super) fn on_forbidden(&mut self, command: &Command) {
        self.watched.has_failed |= command.is(Control::Watch);
    }

    /// Decodes no further command.
    pub(super) fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Ends the pause behind a call that is refused after all.
    pub(super) fn resume(&mut self) {
        self.is_paused = false;
    }

    /// Looks at the replies to a call before they are encoded.
    pub(super) fn on_answer(&mut self, body: &Body, replies: &Replies) {
        if let (Body::Watched(keys), Replies::Many(replies)) = (body, replies) {
            for (key, reply) in keys.iter().zip(replies) {
                if let Reply::Read(read) = reply {
                    self.watched.versions.insert(key.clone(), watched_versions(read));
                } else {
                    self.watched.has_failed = true;
                }
            }
        }
        self.watched.has_failed |= matches!((body, replies), (Body::Watched(_), Replies::One(_)));
        self.is_paused &= !matches!(
            body,
            Body::Watched(_)
                | Body::Evaluated { resumes: true }
                | Body::WithInfo(_)
                | Body::Clients(_)
                | Body::Tracking(_)
                | Body::KeyspaceEvents(_, None)
        );
    }

    /// Pauses the decoding behind a command that must see the connection as it is now, or that
    /// changes what the next ones do.
    pub(super) fn pause_for(&mut self, body: &Body) {
        self.is_paused |=
            matches!(body, Body::Clients(_) | Body::Tracking(_) | Body::KeyspaceEvents(_, None));
    }

    /// The commands since MULTI, and their memory.
    pub(super) fn queued(&self) -> Option<(usize, usize)> {
        self.block.as_ref().map(|block| (block.commands, self.queued_bytes()))
    }

    /// Whether the next command must not be decoded yet.
    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// The memory that the queued commands take.
    pub(super) fn queued_bytes(&self) -> usize {
        self.block.as_ref().and_then(|block| block.builder.as_ref()).map_or(0, Builder::bytes)
    }

    pub(super) fn forget_scripts(&mut self) {
        self.scripts.clear();
    }

    /// Notes the scripts of a transaction, and returns whether any is new to this connection.
    fn remember_scripts(&mut self, transaction: &Transaction) -> bool {
        let mut has_new = false;
        for statement in transaction.statements.iter().filter(|_| transaction.has_script) {
            let arguments = Arguments::of(statement, transaction.bucket);
            let digest = script::has_source(arguments)
                .then(|| arguments.at(1))
                .map(|it| (it.len(), crc32c::crc32c(it)));
            if let Some(digest) = digest.filter(|digest| !self.scripts.contains(digest)) {
                self.scripts.truncate(SCRIPTS_REMEMBERED - 1);
                self.scripts.push_front(digest);
                has_new = true;
            }
        }
        has_new
    }
}

impl Planner {
    /// `id` is the request id that the client gave just before.
    pub(super) fn multi(&mut self, session: &Session, id: Option<(RequestId, Attempt)>) -> Call {
        if self.transactions.block.is_some() {
            return self.immediate(Body::Error(String::from("ERR MULTI calls can not be nested")));
        }
        let builder = Some(Builder::new(session.placed(session.bucket)));
        self.transactions.block = Some(Block { builder, commands: 0, infos: Vec::new(), id });
        self.immediate(Body::Done)
    }

    pub(super) fn discard(&mut self) -> Result<Call, Refusal> {
        self.transactions.block.take().ok_or_else(|| error("DISCARD without MULTI"))?;
        Ok(self.unwatch())
    }

    pub(super) fn exec(&mut self, session: &mut Session) -> Result<Call, Refusal> {
        let block = self.transactions.block.take().ok_or_else(|| error("EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.transactions.watched);
        if self.is_monitored {
            self.monitored = Some(Box::new(Monitored::exec(block.statements())));
        }
        let text = "EXECABORT Transaction discarded because of previous errors.";
        let builder = block.builder.ok_or_else(|| Refusal::Text(text.to_owned()))?;
        if watched.has_failed {
            return Err(error("the WATCH before this transaction failed; nothing was applied"));
        }
        let transaction = builder.into_block(watched.versions, self.value_bytes_max);
        let mut call = if block.infos.is_empty() {
            self.run(transaction, session)
        } else {
            self.run_with_info(transaction, block.infos, session)
        };
        if let Some((id, attempt)) = block.id {
            call.name(id, attempt);
        }
        Ok(call)
    }

    /// Reads the versions through the log, so that every later read of a majority sees them too.
    pub(super) fn watch(
        &mut self,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        if self.transactions.block.is_some() {
            let text = String::from("ERR WATCH inside MULTI is not allowed");
            return Ok(self.immediate(Body::Error(text)));
        }
        let keys = self.transactions.watched.add(arguments, &self.allowance);
        self.transactions.watched.has_failed |= keys.is_err();
        let keys = keys?;
        let get = |key: &Key| {
            let op = Op::Conditional(Box::new(api::Command::Get { key: key.clone() }));
            // On a read, `previous` tells the leader that the key is watched.
            api::Request { previous: true, ..plain(op, session) }
        };
        self.transactions.is_paused = true;
        Ok(Call::many(keys.iter().map(get).collect(), self.answer(Body::Watched(keys))))
    }

    pub(super) fn unwatch(&mut self) -> Call {
        self.transactions.watched = Watched::default();
        self.immediate(Body::Done)
    }

    /// Runs one command as a transaction of its own.
    pub(super) fn single(
        &mut self,
        command: &Command,
        arguments: Arguments<'_>,
        session: &mut Session,
    ) -> Result<Call, Refusal> {
        let transaction = self.transaction_of(command, arguments)?;
        if command.ignores_values {
            return Ok(self.read(transaction, Some(Variation::WithoutValues), session));
        }
        let wait = blocking::wait_of(command, arguments).filter(|_| !transaction.keys.is_empty());
        if wait.is_none() {
            return Ok(self.run(transaction, session));
        }
        let bytes = transaction.keys.len() * BLOCKED_KEY_BYTES + arguments.frame.len();
        let mut charge = Charge::default();
        self.allowance.charge(&mut charge, bytes)?;
        Ok(self.run(Transaction { wait, ..transaction }, session).blocking(charge))
    }

    pub(super) fn transaction_of(
        &self,
        command: &Command,
        arguments: Arguments<'_>,
    ) -> Result<Transaction, Fault> {
        let mut builder = Builder::new(arguments.bucket);
        builder.push(command, arguments)?;
        Ok(builder.into_single(self.value_bytes_max))
    }

    /// Answers a transaction from a plain read of each of its keys.
    pub(super) fn read(
        &self,
        transaction: Transaction,
        variation: Option<Variation>,
        session: &Session,
    ) -> Call {
        let get = |key: &Key| {
            let mut request = plain(Op::Get { key: key.clone() }, session);
            request.variation = variation;
            request
        };
        let reads = transaction.keys.iter().map(get).collect();
        Call::reading(transaction, reads, self.answer(Body::Evaluated { resumes: false }))
    }

    /// The decoding pauses, so that INFO shows nothing of later commands.
    fn run_with_info(
        &mut self,
        transaction: Transaction,
        mut commands: Vec<(usize, Vec<Bytes>)>,
        session: &mut Session,
    ) -> Call {
        for (_, sections) in commands.iter_mut().filter(|_| session.access.scope().is_some()) {
            *sections = info_sections(sections);
        }
        let body = Body::WithInfo(Box::new(QueuedInfo {
            commands,
            bucket: session.bucket,
            audience: session.audience,
        }));
        let call = self.run(transaction, session).with_answer(self.answer(body));
        self.transactions.is_paused = true;
        call
    }

    fn run(&mut self, mut transaction: Transaction, session: &Session) -> Call {
        if only_reads(&transaction) {
            return self.read(transaction, None, session);
        }
        transaction.is_traced = self.is_monitored && transaction.has_script;
        let resumes = self.transactions.remember_scripts(&transaction);
        self.transactions.is_paused = resumes;
        let op = Op::Conditional(Box::new(api::Command::Transaction(transaction)));
        self.one(request(op, session), Body::Evaluated { resumes })
    }
}

impl Block {
    /// The commands that EXEC is to run, with each INFO in place of its stand-in.
    #[cold]
    fn statements(&self) -> Vec<Statement> {
        let Some(builder) = &self.builder else { return Vec::new() };
        let mut statements = builder.statements().to_vec();
        for (index, sections) in &self.infos {
            let sections = sections.iter().map(|section| &section[..]);
            if let Some(statement) = statements.get_mut(*index) {
                *statement = Statement::new(std::iter::once(&b"INFO"[..]).chain(sections));
            }
        }
        statements
    }
}

impl Watched {
    /// The keys of a WATCH that are not watched yet.
    fn add(&mut self, arguments: Arguments<'_>, allowance: &Allowance) -> Result<Vec<Key>, Fault> {
        let mut keys = arguments.keys_from(1)?;
        keys.retain(|key| !self.versions.contains_key(key));
        let more: usize = keys.iter().map(|key| WATCHED_KEY_BYTES + key.bytes.len()).sum();
        let (count, bytes) = (self.versions.len() + keys.len(), self.charge.bytes() + more);
        if count > BATCH_KEYS_MAX || bytes > BATCH_BYTES_MAX {
            return Err(check::batch_too_large(count, bytes));
        }
        allowance.charge(&mut self.charge, more)?;
        for key in &mut keys {
            // The original would keep the whole buffer that it arrived in.
            key.bytes = Bytes::copy_from_slice(&key.bytes);
        }
        Ok(keys)
    }
}

/// Writes the result of a transaction that a shard ran.
pub(super) fn put_evaluated(writer: &mut Writer<'_>, reply: &Reply) {
    match (reply, Evaluated::in_reply(reply)) {
        (Reply::Fault(fault @ (Fault::ValueTooLarge { .. } | Fault::BatchTooLarge { .. })), _) => {
            writer.error(&format!("{}; nothing was applied", error_line(fault)));
        }
        (Reply::Fault(fault), _) => put_fault(writer, fault),
        (_, Some(result)) => writer.value(&result.value),
        (_, None) => writer.error("ERR the result cannot be read; please report this bug"),
    }
}
