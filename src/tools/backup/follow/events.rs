//! Records the keys in the replies to CHANGES.

use peerage_client::Answer;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::recorder::Recorder;
use crate::tools::backup::directory::records::{Op, Value};
use crate::tools::backup::omission::Lacks;
use crate::tools::backup::snapshots::Placement;
use crate::tools::failure::Failure;
use crate::tools::pages::{Stored, Version};
use crate::tools::text;

/// An event, or one of its siblings.
#[derive(Deserialize)]
struct Item {
    /// Only in a reset.
    slots: Option<Box<RawValue>>,
    #[serde(default)]
    key: String,
    value: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    head: Option<String>,
    expires_ms: Option<u64>,
    #[serde(default)]
    siblings: Vec<Self>,
}

/// What a reply had.
#[derive(Default)]
pub(super) struct Recorded {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) has_reset: bool,
}

pub(super) fn record(
    recorder: &mut Recorder<'_>,
    bucket: Placement<'_>,
    answer: &Answer,
) -> Result<Recorded, Failure> {
    let list = answer.raw("events").map_or("", RawValue::get);
    let items: Vec<Item> =
        serde_json::from_str(list).map_err(|error| Failure::unreadable(error.to_string()))?;
    let is_base64 = answer.text("encoding").as_deref() == Some("base64");
    let mut recorded = Recorded { bytes: list.len() as u64, ..Recorded::default() };
    if !items.is_empty() {
        recorder.select(bucket.name, bucket.bucket.is_single_partition())?;
    }
    for mut item in items {
        if let Some(slots) = &item.slots {
            recorder.write(Op::Reset, &[], slots.get().as_bytes())?;
            recorded.has_reset = true;
        } else {
            let key = decoded(std::mem::take(&mut item.key), is_base64)?;
            let body = if item.siblings.iter().any(|it| it.head.is_some()) {
                recorder.omit(Lacks::Siblings.of(bucket.name, &key));
                item.into_value(is_base64)?.encode_without_siblings()
            } else {
                item.into_value(is_base64)?.encode()
            };
            recorder.write(Op::Change, &key, &body)?;
            recorded.keys += 1;
        }
    }
    (recorder.on_reply)(recorder.keys.total());
    Ok(recorded)
}

impl Item {
    fn into_value(mut self, is_base64: bool) -> Result<Value, Failure> {
        let mut siblings = std::mem::take(&mut self.siblings);
        siblings.retain(|it| it.head.is_none());
        if self.value.is_none() {
            return Ok(Value::Gone);
        } else if self.head.is_some() {
            self.value = self.head.take();
            return self.into_version(true).map(Value::Paged);
        } else if siblings.len() == 1 {
            siblings.clear();
        }
        let siblings = siblings.into_iter().map(|it| it.into_version(is_base64));
        let siblings = siblings.collect::<Result<_, _>>()?;
        Ok(Value::Whole(Stored { key: Vec::new(), shown: self.into_version(is_base64)?, siblings }))
    }

    fn into_version(self, is_base64: bool) -> Result<Version, Failure> {
        let value = decoded(self.value.unwrap_or_default(), is_base64)?;
        Ok(Version { kind: self.kind, expires_ms: self.expires_ms, value })
    }
}

fn decoded(field: String, is_base64: bool) -> Result<Vec<u8>, Failure> {
    if is_base64 {
        text::from_base64(&field).map_err(Failure::unreadable)
    } else {
        Ok(field.into())
    }
}
