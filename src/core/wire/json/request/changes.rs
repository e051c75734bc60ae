//! `CHANGES`, the request of the change feed.

use super::Parser;
use crate::api::changes::KeyFilter;
use crate::api::{Changes, Command, Fault, Op};
use crate::limits::{CHANGES_EVENTS_DEFAULT, CHANGES_EVENTS_MAX, CHANGES_WAIT_MS_MAX};
use crate::wire::call::Call;
use crate::wire::check;
use crate::wire::json::fields::{Field, bad};
use crate::wire::json::reply::Body;

impl Parser<'_> {
    pub(super) fn changes(&self) -> Result<Call, Fault> {
        let prefix = self.fields.raw(Field::Prefix).map(|raw| self.bytes_of(raw)).transpose()?;
        let prefix = check::filter(prefix.unwrap_or_default())?;
        let cursor = self.fields.text(Field::Cursor)?.map(|text| {
            let text_of_fault = || "use the cursor of the previous reply, or none".to_owned();
            check::from_base64(text.as_bytes())
                .ok_or_else(|| Fault::BadCursor { text: text_of_fault() })
        });
        let limit = self.fields.count(Field::Limit)?.unwrap_or(CHANGES_EVENTS_DEFAULT);
        if limit == 0 {
            return Err(bad("limit must be at least 1".to_owned()));
        }
        let wait_ms = self.fields.count(Field::WaitMs)?.unwrap_or(0);
        if wait_ms > CHANGES_WAIT_MS_MAX {
            return Err(bad(format!("wait_ms must be at most {CHANGES_WAIT_MS_MAX}")));
        }
        let changes = Changes {
            filter: KeyFilter { bucket: self.bucket, prefix, allowed: Vec::new() },
            cursor: cursor.transpose()?,
            snapshot: self.fields.flag(Field::Snapshot)?,
            limit: limit.min(CHANGES_EVENTS_MAX),
            wait_ms,
        };
        let op = Op::Conditional(Box::new(Command::Changes(Box::new(changes))));
        let call = Call::one(self.request(op)?, self.answer(Body::Changes)?);
        Ok(if wait_ms == 0 { call } else { call.waiting() })
    }
}
