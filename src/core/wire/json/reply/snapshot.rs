//! The newline-JSON replies about a snapshot.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Writer, is_text};
use crate::api::Page;
use crate::api::transaction::Answer;
use crate::wire::json::text::put_string;

impl Writer<'_> {
    pub(super) fn snapshot(&mut self, id: u64) {
        self.raw(r#"{"ok":true,"snapshot":"#);
        put_string(self.out, &id.to_string());
        self.close();
    }

    /// Lists the ids and the reports that a broadcast has collected.
    pub(super) fn snapshots(&mut self, answers: &[Answer]) {
        self.raw(r#"{"ok":true,"snapshots":["#);
        if let [Answer::Cut { snapshots, reports }] = answers {
            for (index, id) in snapshots.iter().enumerate() {
                self.comma(index);
                put_string(self.out, &id.to_string());
            }
            for (index, report) in reports.iter().enumerate() {
                self.raw(if index == 0 { r#"],"reports":["# } else { "," });
                put_string(self.out, &STANDARD.encode(report));
            }
        }
        self.raw("]");
        self.close();
    }

    /// Writes a page as a scan does, and names the keys that had no value.
    pub(super) fn former_values(&mut self, page: &Page) {
        self.base64 |= !page.items.iter().all(|(key, _)| is_text(&key.bytes));
        self.items_with_siblings(page);
        self.raw(r#","absent":["#);
        let absent =
            page.items.iter().filter(|(_, read)| read.iter().all(|it| it.siblings.is_empty()));
        for (index, (key, _)) in absent.enumerate() {
            self.comma(index);
            self.bytes(&key.bytes);
        }
        self.raw("]");
        self.close();
    }
}
