//! The reply to `CHANGES`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::siblings::Stored;
use super::{Writer, is_text};
use crate::api::changes::ChangeBatch;
use crate::wire::write::put_decimal;

impl Writer<'_> {
    pub(super) fn changes(&mut self, batch: &ChangeBatch) {
        let items = batch.items.iter().map(|(key, read)| (key, read.as_ref().and_then(Stored::of)));
        let items: Vec<_> = items.collect();
        self.base64 |= !items.iter().all(|(key, stored)| {
            is_text(&key.bytes) && stored.as_ref().is_none_or(Stored::is_text)
        });
        self.raw(r#"{"ok":true,"events":["#);
        let has_reset = !batch.resets.is_empty();
        if has_reset {
            self.raw(r#"{"event":"reset","slots":["#);
            for (index, &(first, last)) in batch.resets.iter().enumerate() {
                self.comma(index);
                self.raw("[");
                put_decimal(self.out, u64::from(first));
                self.raw(",");
                put_decimal(self.out, u64::from(last));
                self.raw("]");
            }
            self.raw("]}");
        }
        for (index, (key, stored)) in items.iter().enumerate() {
            self.comma(index + usize::from(has_reset));
            self.raw(if stored.is_some() { r#"{"event":"set""# } else { r#"{"event":"delete""# });
            self.raw(r#","key":"#);
            self.bytes(&key.bytes);
            self.number("slot", u64::from(key.token.slot()));
            if let Some(stored) = stored {
                self.stored(stored);
            }
            self.raw("}");
        }
        self.raw(r#"],"cursor":""#);
        self.raw(&URL_SAFE_NO_PAD.encode(&batch.cursor));
        self.raw(r#"","caught_up":"#);
        self.raw(if batch.is_caught_up { "true" } else { "false" });
        self.close();
    }
}
