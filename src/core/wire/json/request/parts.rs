//! `GET_PART` and `SET_PART`, which read and write a collection of any size.
//!
//! `GET_PART` does not read a snapshot. It returns `bad_cursor` if the key was replaced since the
//! previous part, or if a list has changed in its middle. With `"may_repeat":true` the read of such
//! a list resumes early enough to miss no element.
//!
//! With `"inspect":"check"` it reads every page but returns only the whole `length`, or fails as
//! `damaged`. With `"inspect":"salvage"` it returns what is left.
//!
//! `SET_PART` leaves the key alone until the last part. The newest part may be sent again; the last
//! one needs a request id for that. A part whose predecessor is missing gets `aborted`, as does one
//! for an upload that has been idle too long. Each part of a stream must name the groups and
//! consumers of its pending entries. A convergent bucket stores each part at once.

use bytes::Bytes;

use super::{Parser, collection};
use crate::api::collection::damage::Inspection;
use crate::api::collection::parts::Position;
use crate::api::{Command, Download, Fault, Op, Upload};
use crate::limits::{PAGE_READ_TIMEOUT_MS, VALUE_BYTES_CEILING};
use crate::redis::whole;
use crate::wire::call::Call;
use crate::wire::check;
use crate::wire::json::fields::{Field, bad};
use crate::wire::json::reply::Body;

/// The longest name of an upload.
const UPLOAD_ID_BYTES_MAX: usize = 64;
/// A part has room for the longest element, and for the longest field of a hash with its value.
const PART_BYTES_MAX: usize = 3 * VALUE_BYTES_CEILING;

impl Parser<'_> {
    pub(super) fn get_part(&self) -> Result<Call, Fault> {
        self.part_call(Command::GetPart(Box::new(self.download()?)), Body::Part)
    }

    pub(super) fn download(&self) -> Result<Download, Fault> {
        let key = self.required_key()?;
        let cursor = match self.fields.text(Field::Cursor)? {
            Some(text) => check::from_base64(text.as_bytes()).ok_or_else(check::bad_cursor)?,
            None => match self.fields.raw(Field::Inspect) {
                Some(r#""check""#) => Position::start(Inspection::StartCheck).encode(),
                Some(r#""salvage""#) => Position::start(Inspection::StartSalvage).encode(),
                // Any other value is ignored, as an unknown field is.
                Some(_) | None => Bytes::new(),
            },
        };
        let bytes = check::length(self.value_bytes_max);
        let may_repeat = self.fields.flag(Field::MayRepeat)?;
        Ok(Download { key, cursor, bytes, may_repeat })
    }

    pub(super) fn set_part(&mut self) -> Result<Call, Fault> {
        let missing = |what: &str| bad(format!("Missing {what}"));
        let key = self.required_key()?;
        let kind = collection::kind(self.fields).ok_or_else(|| missing("type or collection"))?;
        if !kind.has_elements() {
            return Err(super::not_supported("a JSON document in parts", "send it with SET"));
        }
        let is_cancelled = self.fields.flag(Field::Cancel)?;
        let id = self.fields.text(Field::Upload)?.ok_or_else(|| missing("upload"))?;
        let number = self.fields.count(Field::Part)?.ok_or_else(|| missing("part"))?;
        if number == 0 || id.len() > UPLOAD_ID_BYTES_MAX {
            let most = UPLOAD_ID_BYTES_MAX;
            return Err(bad(format!("part counts from 1, and upload has at most {most} bytes")));
        }
        let payload = if is_cancelled {
            Bytes::new()
        } else {
            let text = self.fields.raw(Field::Value).ok_or_else(|| missing("value"))?;
            check::value(
                whole::parse(kind, &self.bytes_of(text)?, PART_BYTES_MAX)?,
                PART_BYTES_MAX,
            )?
        };
        let upload = Upload {
            staging: [number - 1, number].map(|parts| Upload::staging_key(&key, &id, parts)),
            key,
            is_first: number == 1,
            is_cancelled,
            kind,
            payload,
            finish: self.fields.flag(Field::Last)?.then_some(self.fields.expiry()?),
            bytes_max: check::length(self.value_bytes_max),
        };
        self.part_call(Command::SetPart(Box::new(upload)), Body::Set { previous: false })
    }

    pub(super) fn part_call(&self, command: Command, body: Body) -> Result<Call, Fault> {
        let mut request = self.request(Op::Conditional(Box::new(command)))?;
        request.set_timeout(self.fields.timeout_ms()?, PAGE_READ_TIMEOUT_MS);
        Ok(Call::one(request, self.answer(body)?))
    }
}
