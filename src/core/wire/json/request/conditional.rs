//! Conditional writes in newline-JSON: `INCR`, `INCRBYFLOAT`, `APPEND`, and the conditions of `SET`
//! and `DELETE`.

use super::{Parser, collection, not_supported};
use crate::api::{Command, Condition, Fault, Op};
use crate::wire::call::Call;
use crate::wire::check;
use crate::wire::json::fields::{Field, Fields, bad};
use crate::wire::json::reply::{Body, Update};

/// The `if_match` that every version satisfies, as in HTTP. No context token is spelled so.
const ANY_VERSION: &str = "*";

impl Parser<'_> {
    /// The call for a conditional write; `None` if the line is something else.
    pub(super) fn conditional(&mut self, name: &str) -> Result<Option<Call>, Fault> {
        let previous = || self.fields.flag(Field::Previous);
        let (command, body) = match (name, self.condition()?) {
            ("SET", condition) if let Some(kind) = collection::kind(self.fields) => {
                let command = self.set_collection(kind, condition.unwrap_or(Condition::Always))?;
                (command, Body::Set { previous: previous()? })
            }
            ("SET", Some(condition)) => {
                (self.set_if(condition)?, Body::Set { previous: previous()? })
            }
            ("DELETE", Some(condition)) => {
                let key = self.required_key()?;
                (Command::Delete { key, condition }, Body::Delete { previous: previous()? })
            }
            (_, Some(_)) => return Err(no_condition(name)),
            ("INCR", None) => (self.increment()?, Body::Updated(Update::Integer)),
            ("INCRBYFLOAT", None) => (self.increment_float()?, Body::Updated(Update::Float)),
            ("APPEND", None) => (self.append()?, Body::Updated(Update::Length)),
            (_, None) => return Ok(None),
        };
        if self.fields.raw(Field::Context).is_some() {
            let instead = "such a write replaces every version; `if_match` takes a context token";
            return Err(not_supported("`context` on a conditional write", instead));
        }
        let is_update = matches!(body, Body::Updated(_));
        if is_update
            && self.fields.raw(Field::Ttl).or(self.fields.raw(Field::ExpiresAtMs)).is_some()
        {
            let instead = "the key keeps its TTL; use EXPIRE to set one";
            return Err(not_supported(&format!("`ttl` on {name}"), instead));
        }
        let mut request = self.request(Op::Conditional(Box::new(command)))?;
        request.previous = !is_update && previous()?;
        let answer = self.answer(body)?;
        Ok(Some(Call::one(request, answer)))
    }

    fn condition(&self) -> Result<Option<Condition>, Fault> {
        let if_absent = self.fields.flag(Field::IfAbsent)?;
        let if_match = self.fields.text(Field::IfMatch)?;
        let if_value = self.fields.raw(Field::IfValue);
        Ok(Some(match (if_absent, if_match.as_deref(), if_value) {
            (false, None, None) => return Ok(None),
            (true, None, None) => Condition::Absent,
            (false, Some(ANY_VERSION), None) => Condition::Present,
            (false, Some(token), None) => Condition::Version(check::context(token.as_bytes())?),
            (false, None | Some(ANY_VERSION), Some(raw)) => {
                Condition::Value(check::value(self.bytes_of(raw)?, self.value_bytes_max)?)
            }
            _ => return Err(bad("give only one of if_absent, if_match and if_value".to_string())),
        }))
    }

    fn set_if(&self, condition: Condition) -> Result<Command, Fault> {
        let key = self.key()?.ok_or_else(missing_key_or_value)?;
        let raw = self.fields.raw(Field::Value).ok_or_else(missing_key_or_value)?;
        let value = check::value(self.bytes_of(raw)?, self.value_bytes_max)?;
        Ok(Command::Set { key, value, expiry: self.fields.expiry_of_set()?, condition })
    }

    fn increment(&self) -> Result<Command, Fault> {
        let key = self.required_key()?;
        let by = self.amount().map_or(Ok(1), str::parse).map_err(|_not_an_integer| {
            bad("by must be a 64-bit integer; INCRBYFLOAT takes fractions".to_string())
        })?;
        Ok(Command::Increment { key, by })
    }

    fn increment_float(&self) -> Result<Command, Fault> {
        let key = self.required_key()?;
        let by = self.amount().ok_or_else(|| bad("Missing by".to_string()))?;
        let by = check::value(self.line.slice_ref(by.as_bytes()), self.value_bytes_max)?;
        Ok(Command::IncrementFloat { key, by })
    }

    /// The field `by`: a number, or a string for clients whose numbers cannot hold 64 bits.
    fn amount(&self) -> Option<&str> {
        self.fields.raw(Field::By).map(|raw| raw.trim_matches('"'))
    }

    fn append(&self) -> Result<Command, Fault> {
        let key = self.key()?.ok_or_else(missing_key_or_value)?;
        let raw = self.fields.raw(Field::Value).ok_or_else(missing_key_or_value)?;
        let suffix = check::value(self.bytes_of(raw)?, self.value_bytes_max)?;
        Ok(Command::Append { key, suffix, bytes_max: check::length(self.value_bytes_max) })
    }
}

/// Refuses a condition on an item of a batch, which would otherwise be written regardless.
pub(super) fn refuse_on_item(item: &Fields<'_>) -> Result<(), Fault> {
    let is_given = |field| item.raw(field).is_some();
    if item.flag(Field::IfAbsent)? || is_given(Field::IfMatch) || is_given(Field::IfValue) {
        return Err(no_condition("BULK_SET"));
    }
    Ok(())
}

fn no_condition(name: &str) -> Fault {
    let name: String = name.chars().take(super::NAME_SHOWN_MAX).collect();
    let instead = "only SET and DELETE take if_absent, if_match or if_value";
    not_supported(&format!("a condition on {name}"), instead)
}

fn missing_key_or_value() -> Fault {
    bad("Missing key or value".to_string())
}
