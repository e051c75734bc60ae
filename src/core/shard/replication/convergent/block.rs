//! The coordinator's side of a MULTI in a convergent bucket.
//!
//! The keys that the MULTI only reads are read first. Then the edits of each other key go to a
//! leader as one write, which returns the value that it found. The replies come from running the
//! commands on those values. If some writes fail and others may not have, the outcome is unknown.

use std::collections::{BTreeMap, VecDeque};

use rand::RngExt as _;

use super::chunks::reading;
use super::needs_order;
use crate::api::convergent::Edit;
use crate::api::convergent::chunks::{MemberRead, Wanted, is_chunked};
use crate::api::{
    Command, ConvergentWrite, Expiry, Fault, InternalReply, Op, Outcome, Reply, Request, RequestId,
    Subcode, Transaction,
};
use crate::causality::{Dot, Entry};
use crate::hash::{Key, PartitionId};
use crate::ordering::OrderBy;
use crate::redis::commands::{Group, Route, Shortcut};
use crate::redis::eval::{Environment, Keyspace, Stop, Stored};
use crate::redis::options::SetOptions;
use crate::redis::wanted::wanted_members;
use crate::redis::{Arguments, Evaluated, commands, eval, options};
use crate::shard::calls::{Context, Stragglers};
use crate::shard::protocol::Origin;
use crate::shard::replication::read;
use crate::shard::replication::write::forward::ForwardOp;
use crate::shard::view::Quorum;

/// Requests in flight at a time.
const WINDOW: usize = 128;

#[derive(Debug)]
pub(crate) struct Block {
    transaction: Transaction,
    environment: Environment,
    id: RequestId,
    /// The keys that were not asked for yet, by their indexes. Those without edits come first.
    left: VecDeque<(usize, Vec<Edit>)>,
    /// The requests in flight, and whether each is a write.
    waiting: BTreeMap<usize, bool>,
    /// What the replies need of each key, if the key holds a large collection.
    wanted: Vec<Option<Wanted>>,
    /// What each key held before.
    found: BTreeMap<usize, Option<Entry>>,
    events: Vec<(PartitionId, Dot)>,
    fault: Option<Fault>,
    may_be_applied: bool,
}

impl Block {
    /// Checks all that can be known before a write begins.
    pub(crate) fn new(
        cx: &mut Context<'_>,
        request: &mut Request,
        transaction: Transaction,
    ) -> Result<Self, Fault> {
        let mut left: Vec<_> = edits_by_key(&transaction)?.into_iter().enumerate().collect();
        left.order_by_key(|(_, edits)| !edits.is_empty());
        for (index, _) in left.iter().filter(|(_, edits)| !edits.is_empty()) {
            let place = cx.view.place(&transaction.keys[*index])?;
            Quorum::of_write(cx.view, request, &place.replica_set)?
                .check_writable(cx.view, place.partition)?;
        }
        let seed = cx.random.random();
        let block = Self {
            environment: Environment::new(&transaction, cx.now.unix_ms, seed),
            wanted: wanted_members(&transaction),
            transaction,
            id: *request.request_id.get_or_insert_with(|| cx.new_request_id()),
            left: left.into(),
            waiting: BTreeMap::new(),
            found: BTreeMap::new(),
            events: Vec::new(),
            fault: None,
            may_be_applied: false,
        };
        block.evaluate(cx, block.environment).map(|_| block)
    }

    /// Starts more requests with the options of `template`. Returns the result once all are done.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        template: &Request,
        origin_for: impl Fn(&Context<'_>, usize) -> Origin,
    ) -> Option<Result<Evaluated, Fault>> {
        while self.fault.is_none()
            && self.waiting.len() < WINDOW
            && let Some((index, edits)) = self.left.pop_front_if(|(_, edits)| {
                edits.is_empty() || self.waiting.values().next() != Some(&false)
            })
        {
            let is_write = !edits.is_empty();
            self.fault = self.ask(cx, origin_for(cx, index), template, index, edits).err();
            self.waiting.extend(self.fault.is_none().then_some((index, is_write)));
        }
        self.waiting.is_empty().then(|| self.finish(cx))
    }

    pub(crate) fn on_reply(&mut self, cx: &Context<'_>, index: usize, reply: Reply) {
        let Some(is_write) = self.waiting.remove(&index) else { return };
        if let Reply::Fault(fault) = reply {
            self.may_be_applied |= is_write && fault.outcome() != Outcome::Refused;
            self.fault.get_or_insert(fault);
        } else if let Reply::Read(mut read) = reply {
            read.hide_expired(cx.now.unix_ms);
            let value = read.siblings.into_iter().next();
            let needs_members =
                value.as_ref().is_some_and(is_chunked) && self.wanted[index].is_some();
            if self.found.insert(index, value).is_none() && needs_members {
                self.left.push_front((index, Vec::new()));
            }
        } else if let Reply::Internal(InternalReply::BlockWritten { mut block, .. }) = reply {
            self.found.insert(index, block.found);
            self.events.append(&mut block.events);
            self.may_be_applied = true;
        } else if let Some(written) = reply.written() {
            if let Ok(place) = cx.view.place(&self.transaction.keys[index]) {
                self.events.push((place.partition, written.dot));
            }
            self.may_be_applied = true;
        }
    }

    fn ask(
        &self,
        cx: &mut Context<'_>,
        origin: Origin,
        template: &Request,
        index: usize,
        mut edits: Vec<Edit>,
    ) -> Result<(), Fault> {
        let (key, wanted) = (self.transaction.keys[index].clone(), self.wanted[index].clone());
        if template.left_ms == 0 {
            return Err(Fault::TimedOut);
        } else if edits.is_empty() {
            let get = |op| Request { op, request_id: None, session: None, ..template.clone() };
            let Some(wanted) = wanted.filter(|_| self.found.contains_key(&index)) else {
                return read::begin(cx, origin, &get(Op::Get { key }));
            };
            let command = Command::GetMembers(Box::new(MemberRead { key, wanted }));
            return reading::begin(cx, origin, &get(Op::Conditional(Box::new(command))));
        }
        let names = |wanted| if let Wanted::Names(names) = wanted { Some(names) } else { None };
        edits.extend(wanted.map(names).map(Edit::Read));
        let (place, bytes_max) = (cx.view.place(&key)?, self.transaction.value_bytes_max);
        let write = Box::new(ConvergentWrite { key, edit: Edit::Block(edits), bytes_max });
        let op = Op::Conditional(Box::new(Command::Convergent(write)));
        let request = Box::new(Request { op, previous: true, ..template.clone() });
        let quorum = Quorum::of_write(cx.view, &request, &place.replica_set)?;
        let leaders = Stragglers::known(cx).order(cx.view, quorum);
        ForwardOp::begin(cx, origin, place, request, quorum.size(), leaders);
        Ok(())
    }

    fn finish(&mut self, cx: &mut Context<'_>) -> Result<Evaluated, Fault> {
        let detail = match self.fault.take() {
            Some(fault)
                if !self.may_be_applied
                    || self.events.is_empty() && fault.outcome() != Outcome::Refused =>
            {
                return Err(fault);
            }
            Some(fault) => format!(
                "the MULTI may have written only some of its keys, because one failed with {}",
                fault.code()
            ),
            None if self.found.len() < self.transaction.keys.len() => {
                format!("{} the replies to it are no longer known", Subcode::ResultForgotten)
            }
            // The leaders have checked the sizes.
            None => match self
                .evaluate(cx, Environment { value_bytes_max: u64::MAX, ..self.environment })
            {
                Err(fault) if self.may_be_applied => {
                    format!("it was applied, but its replies failed with {}", fault.code())
                }
                result => return result,
            },
        };
        Err(Fault::OutcomeUnknown { request_id: self.id, detail })
    }

    /// Runs the commands on the values that were found, only for their replies.
    fn evaluate(&self, cx: &mut Context<'_>, environment: Environment) -> Result<Evaluated, Fault> {
        let stored = |index| Stored::of(self.found.get(&index)?.as_slice(), None);
        let keys = self.transaction.keys.iter().enumerate();
        let mut keyspace =
            Keyspace::new(environment, keys.map(|(index, key)| (key, stored(index))));
        let value = eval::run(&mut keyspace, &self.transaction);
        cx.turn_budget.spend(cx.now.mono, keyspace.steps());
        let value = value.map_err(|stop| match stop {
            Stop::Aborted(fault) => fault,
            Stop::Cold | Stop::Missing(_) | Stop::Unlisted => needs_order("this MULTI"),
        })?;
        let (published, events) = (keyspace.take_published(), self.events.clone());
        Ok(Evaluated { published, events, ..Evaluated::of(value) })
    }
}

/// The edits of each key of a transaction.
fn edits_by_key(transaction: &Transaction) -> Result<Vec<Vec<Edit>>, Fault> {
    let mut edits = vec![Vec::new(); transaction.keys.len()];
    let index_of = |key: Key| transaction.keys.binary_search(&key).expect("every key is listed");
    for statement in &transaction.statements {
        let arguments = Arguments::of(statement, transaction.bucket);
        let command = commands::find(arguments.at(0));
        let Some(command) = command.filter(|command| command.group != Group::Read) else {
            continue;
        };
        for at in command.key_indexes(arguments) {
            edits[index_of(arguments.key(at)?)].extend(edit_of(command, arguments, at)?);
        }
    }
    Ok(edits)
}

/// What a command does to the key in argument `at`. A command with bad arguments does nothing, and
/// gets its error when the commands run.
fn edit_of(
    command: &commands::Command,
    arguments: Arguments<'_>,
    at: usize,
) -> Result<Option<Edit>, Fault> {
    let set = |at, expiry| Edit::Set(arguments.bytes(at), expiry);
    let expire = |(expiry, only_if)| Edit::Expire(expiry, only_if);
    Ok(match (command.route, command.edit) {
        (_, Some(parse)) => parse(arguments).ok(),
        (Route::Shortcut(Shortcut::Set), _) => match SetOptions::parse(arguments) {
            Ok(options) if options.condition.is_some() || options.previous => {
                return Err(needs_order("a SET that depends on the old value"));
            }
            options => options.ok().map(|options| set(2, options.expiry)),
        },
        (Route::Shortcut(Shortcut::Setex), _) => {
            options::of_setex(arguments).ok().map(|expiry| set(3, expiry))
        }
        (Route::Shortcut(Shortcut::Mset), _) => {
            (arguments.len() % 2 == 1).then(|| set(at + 1, Expiry::Never))
        }
        (Route::Shortcut(Shortcut::Del), _) => Some(Edit::Delete),
        (Route::Shortcut(Shortcut::Expire), _) => options::of_expire(arguments).ok().map(expire),
        (Route::Shortcut(Shortcut::Getex), _) => {
            return Err(super::refusal(
                "GETEX in a MULTI",
                "nothing was applied; use GET and EXPIRE",
            ));
        }
        (Route::Shortcut(Shortcut::Increment), _) => {
            options::of_increment(arguments).ok().map(Edit::Increment)
        }
        _ => return Err(needs_order(&command.name.to_ascii_uppercase())),
    })
}
