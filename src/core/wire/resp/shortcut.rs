//! Parses the commands that have a [`Shortcut`] into their requests.

use std::collections::BTreeSet;

use super::answer::Body;
use super::plan::{Planner, plain, request};
use crate::api::{self, Condition, Consistency, Expiry, Item, Op, Request, Session, WriteContext};
use crate::limits::BATCH_KEYS_MAX;
use crate::redis::commands::{Command, Shortcut};
use crate::redis::options::{self, ExpiryOption, SetOptions};
use crate::redis::{Arguments, Refusal, wrong_number};
use crate::wire::call::Call;
use crate::wire::check;

impl Planner {
    pub(super) fn shortcut(
        &self,
        command: &Command,
        shortcut: Shortcut,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let mut planned = self.parse_shortcut(command, shortcut, arguments, session);
        // A run can rebuild the most frequent commands from their requests.
        let is_plain = matches!(
            (shortcut, arguments.len()),
            (Shortcut::Get | Shortcut::Increment, _) | (Shortcut::Set, 3) | (Shortcut::Del, 2)
        );
        if let Ok(call) = &mut planned
            && !is_plain
            && (session.level.is_none_or(|level| level == Consistency::Strict)
                || arguments.bucket.is_single_partition()
                || session.linearizable.contains(&session.bucket))
        {
            call.keep_original(arguments, self.value_bytes_max);
        }
        planned
    }

    fn parse_shortcut(
        &self,
        command: &Command,
        shortcut: Shortcut,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let (key, context) = (|| arguments.key(1), WriteContext::Known);
        let value = || check::value(arguments.bytes(2), self.value_bytes_max);
        let (conditional, body) = match shortcut {
            Shortcut::Get => return self.get(arguments, session),
            Shortcut::Mget => return self.mget(arguments, session),
            Shortcut::Mset => return self.mset(command, arguments, session),
            Shortcut::Del => return self.del(arguments, session),
            Shortcut::Set => return self.set(arguments, session),
            Shortcut::Setex => {
                return self.put(arguments, 3, options::of_setex(arguments)?, session);
            }
            Shortcut::Getex => return self.getex(command, arguments, session),
            Shortcut::Getset => {
                let op = Op::Put { key: key()?, value: value()?, context, expiry: Expiry::Never };
                return Ok(self.showing(op, session));
            }
            Shortcut::Getdel => {
                return Ok(self.showing(Op::Delete { key: key()?, context }, session));
            }
            Shortcut::Expire => {
                let (expiry, only_if) = options::of_expire(arguments)?;
                let op = Op::Expire { key: key()?, expiry, only_if };
                return Ok(self.one(request(op, session), Body::Changed));
            }
            Shortcut::Setnx => {
                let (expiry, condition) = (Expiry::Never, Condition::Absent);
                (
                    api::Command::Set { key: key()?, value: value()?, expiry, condition },
                    Body::Changed,
                )
            }
            Shortcut::Increment => {
                let (key, by) = (key()?, options::of_increment(arguments)?);
                (api::Command::Increment { key, by }, Body::Result)
            }
            Shortcut::IncrementFloat => {
                (api::Command::IncrementFloat { key: key()?, by: value()? }, Body::Previous)
            }
            Shortcut::Append => {
                let bytes_max = check::length(self.value_bytes_max);
                (api::Command::Append { key: key()?, suffix: value()?, bytes_max }, Body::Result)
            }
        };
        Ok(self.write(Op::Conditional(Box::new(conditional)), body, session))
    }

    fn get(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        Ok(self.one(plain(Op::Get { key: arguments.key(1)? }, session), Body::Value))
    }

    fn getex(
        &self,
        command: &Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        match ExpiryOption::in_getex(arguments)?.of_getex(arguments) {
            Ok(None) => self.get(arguments, session),
            Ok(Some((expiry, only_if))) => {
                let key = arguments.key(1)?;
                Ok(self.showing(Op::Expire { key, expiry, only_if }, session))
            }
            // Nothing will be written, but Redis reports a bad time only if the key exists.
            Err(_) => Ok(self.read(self.transaction_of(command, arguments)?, None, session)),
        }
    }

    fn set(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let options = SetOptions::parse(arguments)?;
        if !options.reads() {
            return self.put(arguments, 2, options.expiry, session);
        }
        let SetOptions { condition, expiry, previous } = options;
        let key = arguments.key(1)?;
        let value = check::value(arguments.bytes(2), self.value_bytes_max)?;
        let op = match condition {
            Some(condition) => {
                Op::Conditional(Box::new(api::Command::Set { key, value, expiry, condition }))
            }
            None => Op::Put { key, value, context: WriteContext::Known, expiry },
        };
        Ok(if previous {
            self.showing(op, session)
        } else {
            self.write(op, Body::DoneOrNull, session)
        })
    }

    /// Writes the value in argument `index`.
    fn put(
        &self,
        arguments: Arguments<'_>,
        index: usize,
        expiry: Expiry,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let key = arguments.key(1)?;
        let value = check::value(arguments.bytes(index), self.value_bytes_max)?;
        let context = WriteContext::Known;
        Ok(self.one(plain(Op::Put { key, value, context, expiry }, session), Body::Done))
    }

    #[inline(always)]
    fn write(&self, op: Op, body: Body, session: &Session) -> Call {
        self.one(plain(op, session), body)
    }

    /// A write that returns the value it replaced, or the value whose expiry it changes.
    fn showing(&self, op: Op, session: &Session) -> Call {
        self.one(Request { previous: true, ..plain(op, session) }, Body::Previous)
    }

    fn del(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let mut keys = arguments.keys_from(1)?;
        // The deletes run concurrently, so a key that is named twice could be counted twice.
        if keys.len() > BATCH_KEYS_MAX {
            // In ring order, those of one partition share the entries of its log.
            keys.sort_unstable();
            keys.dedup();
        } else if keys.len() > 1 {
            let mut named = BTreeSet::new();
            keys.retain(|key| named.insert(key.clone()));
        }
        let delete = |key| plain(Op::Delete { key, context: WriteContext::Known }, session);
        let requests: Vec<Request> = keys.into_iter().map(delete).collect();
        Ok(Call::many(requests, self.answer(Body::Deleted)))
    }

    fn mget(&self, arguments: Arguments<'_>, session: &Session) -> Result<Call, Refusal> {
        let keys = arguments.keys_from(1)?;
        let requests = keys.into_iter().map(|key| plain(Op::Get { key }, session)).collect();
        Ok(Call::many(requests, self.answer(Body::Values)))
    }

    fn mset(
        &self,
        command: &Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        if arguments.len().is_multiple_of(2) {
            return Err(wrong_number(command.name));
        }
        let mut items = Vec::with_capacity(arguments.len() / 2);
        let mut words = arguments.bytes_from(1);
        while let (Some(key), Some(value)) = (words.next(), words.next()) {
            let value = check::value(value, self.value_bytes_max)?;
            items.push(Item::new(check::key(arguments.bucket, key)?, value));
        }
        let op = check::mset(items)?;
        Ok(self.one(request(op, session), Body::Done))
    }
}
