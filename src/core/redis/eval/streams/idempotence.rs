//! Idempotent producers: `IDMP` and `IDMPAUTO` of `XADD`, and `XCFGSET`.
//!
//! A stream remembers the latest messages of each producer for a while, even if their entries are
//! deleted. A retry returns the id of the first attempt and writes nothing. Each `XADD` that adds
//! an entry also removes a few expired messages, and a producer goes with its last message.
//!
//! The messages and the settings of `XCFGSET` are part of the stored value, so they are replicated
//! and durable, and `RENAME` and `COPY` keep them. The JSON and RDB forms of a stream have neither.
//! So `DUMP`, backups, the change feed, import, export and salvage carry a stream without them.
//! A paged stream also loses them when its bucket is converted to or from a single partition.

use bytes::Bytes;

use super::stream::{Stream, open};
use crate::api::Fault;
use crate::api::collection::stream::idempotence::{Idempotence, Message, Remembered};
use crate::api::collection::stream::{Id, METADATA, fields};
use crate::redis::eval::{Keyspace, Meter, Outcome};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The options of XCFGSET, each with its highest value in Redis and its unit.
const SETTINGS: [(&str, u64, &str); 2] =
    [("IDMP-DURATION", 86_400, "seconds"), ("IDMP-MAXSIZE", 10_000, "entries")];
/// The most expired messages that one XADD removes. It adds at most one, so they cannot pile up.
const EXPIRED_MESSAGES_MAX: usize = 8;
/// The bytes that are hashed in one step.
const HASHED_BYTES_PER_STEP: usize = 8;

/// The IDMP or IDMPAUTO option of XADD.
pub(super) struct Producer {
    name: Bytes,
    /// `None` with IDMPAUTO.
    message_id: Option<Bytes>,
}

impl Producer {
    /// The option at `index`, if there is one with all its words.
    pub(super) fn at(arguments: Arguments<'_>, index: usize) -> Option<Self> {
        let message_id = match arguments.len() - index {
            3.. if arguments.is(index, "idmp") => Some(arguments.bytes(index + 2)),
            2.. if arguments.is(index, "idmpauto") => None,
            _ => return None,
        };
        Some(Self { name: arguments.bytes(index + 1), message_id })
    }

    /// The number of words after the name of the option.
    pub(super) fn words(&self) -> usize {
        1 + usize::from(self.message_id.is_some())
    }

    /// Refuses an empty word, and an option that follows an `earlier` one.
    pub(super) fn checked(self, earlier: Option<&Self>) -> Result<Self, Refusal> {
        let problem = match &self.message_id {
            _ if earlier.is_some() => "IDMP/IDMPAUTO specified multiple times",
            None if self.name.is_empty() => "IDMPAUTO requires a non-empty producer ID",
            Some(_) if self.name.is_empty() => "IDMP requires a non-empty producer ID",
            Some(id) if id.is_empty() => "IDMP requires a non-empty idempotent ID",
            Some(_) | None => return Ok(self),
        };
        Err(error(&format!("syntax error, {problem}")))
    }

    /// The message that adds an entry with these encoded fields.
    pub(super) fn message(&self, entry: &Bytes, meter: &Meter) -> Result<Message, Fault> {
        let bytes = self.name.len() + self.message_id.as_ref().unwrap_or(entry).len();
        meter.spend((bytes / HASHED_BYTES_PER_STEP) as u64)?;
        Ok(match &self.message_id {
            Some(id) => Message::with_id(&self.name, id),
            None => Message::with_fields(&self.name, fields(entry)),
        })
    }
}

/// XCFGSET. A setting that changes makes the stream forget all messages.
pub(super) fn configure(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    open(keyspace, &arguments.key(1)?, |stream| {
        if !stream.exists() {
            return Err(error("no such key"));
        }
        let [duration_seconds, messages_max] = parse_settings(arguments)?;
        let old = stream.idempotence()?.unwrap_or(Idempotence::DEFAULT);
        let mut new = Idempotence {
            duration_seconds: duration_seconds.unwrap_or(old.duration_seconds),
            messages_max: messages_max.unwrap_or(old.messages_max),
            ..old
        };
        if new != old {
            new.producers = 0;
            stream.cursor.remove_range(METADATA, Remembered::FIRST_RANK..usize::MAX)?;
        }
        stream.put(METADATA, new.encode())?;
        Ok(Value::ok())
    })
}

/// The values that XCFGSET gives to the [`SETTINGS`].
fn parse_settings(arguments: Arguments<'_>) -> Result<[Option<u64>; 2], Refusal> {
    if arguments.len() == 2 {
        return Err(error("At least one parameter must be specified"));
    }
    let mut values = [None; 2];
    for index in (2..arguments.len()).step_by(2) {
        let setting = SETTINGS.iter().position(|(name, ..)| arguments.is(index, name));
        let setting = setting.filter(|_| index + 1 < arguments.len()).ok_or_else(syntax_error)?;
        let (name, max, unit) = SETTINGS[setting];
        if values[setting].is_some() {
            return Err(error(&format!("{name} specified multiple times")));
        }
        let value = u64::try_from(arguments.integer(index + 1)?).unwrap_or(0);
        if !(1..=max).contains(&value) {
            return Err(error(&format!("{name} must be between 1 and {max} {unit}")));
        }
        values[setting] = Some(value);
    }
    Ok(values)
}

impl Stream<'_, '_> {
    /// `None` if the stream has never had an idempotent producer or a setting.
    pub(super) fn idempotence(&mut self) -> Result<Option<Idempotence>, Fault> {
        if self.cursor.len(METADATA) < Remembered::FIRST_RANK {
            return Ok(None);
        }
        Ok(self.cursor.get(METADATA, Idempotence::KEY)?.map(|it| Idempotence::decode(&it)))
    }

    /// The number of stored messages, of which some may have expired.
    pub(super) fn message_count(&self) -> usize {
        self.cursor.len(METADATA).saturating_sub(Remembered::FIRST_RANK) / Remembered::PAIRS
    }

    /// The entry that an earlier attempt of a message has added.
    pub(super) fn entry_of(&mut self, message: Message) -> Result<Option<Id>, Fault> {
        let Some(state) = self.idempotence()? else { return Ok(None) };
        Ok(self.find(message)?.filter(|it| !self.has_expired(it, state)).map(|it| it.entry))
    }

    /// Removes some expired messages, and remembers the one that has added `entry`, if any.
    pub(super) fn update_messages(
        &mut self,
        message: Option<Message>,
        entry: Id,
    ) -> Result<(), Fault> {
        if message.is_none() && self.message_count() == 0 {
            return Ok(());
        }
        let old = self.idempotence()?.unwrap_or(Idempotence::DEFAULT);
        let mut state = old;
        for _ in 0..self.message_count().min(EXPIRED_MESSAGES_MAX) {
            let pair = self.cursor.at(METADATA, Remembered::FIRST_RANK)?;
            let oldest = pair.as_ref().map(Remembered::decode);
            let Some(expired) = oldest.filter(|it| self.has_expired(it, state)) else { break };
            self.forget(&expired, &mut state)?;
        }
        if let Some(message) = message {
            self.remember(message, entry, &mut state)?;
        }
        if state == old { Ok(()) } else { self.put(METADATA, state.encode()) }
    }

    fn remember(
        &mut self,
        message: Message,
        entry: Id,
        state: &mut Idempotence,
    ) -> Result<(), Fault> {
        if let Some(expired) = self.find(message)? {
            self.forget(&expired, state)?;
        }
        let earlier = self.ranks(METADATA, message.producer_prefix())?;
        state.producers += u64::from(earlier.is_empty());
        let mut oldest = None;
        if earlier.len() as u64 >= state.messages_max
            && let Some((_, key)) = self.cursor.at(METADATA, earlier.start)?
        {
            oldest = self.remembered(key)?;
        }
        let new = Remembered { number: state.added, message, entry, added_ms: self.now_ms };
        state.added += 1;
        for pair in new.encode() {
            self.put(METADATA, pair)?;
        }
        oldest.map_or(Ok(()), |it| self.forget(&it, state))
    }

    fn forget(&mut self, remembered: &Remembered, state: &mut Idempotence) -> Result<(), Fault> {
        for (key, _) in remembered.encode() {
            self.cursor.remove(METADATA, &key)?;
        }
        if self.ranks(METADATA, remembered.message.producer_prefix())?.is_empty() {
            state.producers = state.producers.saturating_sub(1);
        }
        Ok(())
    }

    fn find(&mut self, message: Message) -> Result<Option<Remembered>, Fault> {
        self.cursor.get(METADATA, &message.key())?.map_or(Ok(None), |key| self.remembered(key))
    }

    fn remembered(&mut self, key: Bytes) -> Result<Option<Remembered>, Fault> {
        Ok(self.cursor.get(METADATA, &key)?.map(|value| Remembered::decode(&(key, value))))
    }

    fn has_expired(&self, remembered: &Remembered, state: Idempotence) -> bool {
        self.now_ms.saturating_sub(remembered.added_ms) / 1_000 >= state.duration_seconds
    }
}
