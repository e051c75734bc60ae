//! Records the keys in the replies to CHANGES and `SNAPSHOT_CHANGES`.

use peerage_client::Answer;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::recorder::Recorder;
use crate::tools::backup::directory::records::{Op, Value};
use crate::tools::backup::omission::Lacks;
use crate::tools::backup::snapshots::{Placement, absent_keys};
use crate::tools::failure::Failure;
use crate::tools::pages::{Stored, Version};
use crate::tools::text;

/// An event, a former value, or a sibling of one of those.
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

/// Writes the keys of a reply as changes or as corrections, and returns their number.
pub(super) fn record(
    recorder: &mut Recorder<'_>,
    bucket: Placement<'_>,
    op: Op,
    answer: &Answer,
) -> Result<u64, Failure> {
    let list = answer.raw(if op == Op::Change { "events" } else { "items" });
    let items: Vec<Item> = serde_json::from_str(list.map_or("", RawValue::get))
        .map_err(|error| Failure::unreadable(error.to_string()))?;
    let absent = if op == Op::Change { Ok(Vec::new()) } else { absent_keys(answer) };
    let absent = absent.map_err(Failure::unreadable)?;
    let is_base64 = answer.text("encoding").as_deref() == Some("base64");
    let mut count = absent.len() as u64;
    if count > 0 || !items.is_empty() {
        recorder.select(bucket.name, bucket.bucket.is_single_partition())?;
    }
    for mut item in items {
        if let Some(slots) = &item.slots {
            recorder.write(Op::Reset, &[], slots.get().as_bytes())?;
        } else {
            let key = decoded(std::mem::take(&mut item.key), is_base64)?;
            let body = if item.siblings.iter().any(|it| it.head.is_some()) {
                recorder.omit(Lacks::Siblings.of(bucket.name, &key));
                item.into_value(is_base64)?.encode_without_siblings()
            } else {
                item.into_value(is_base64)?.encode()
            };
            recorder.write(op, &key, &body)?;
            count += 1;
        }
    }
    for key in absent {
        recorder.write(op, &key, &Value::Gone.encode())?;
    }
    Ok(count)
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
