//! The newline-JSON reply to `FUNCTION_LOAD`.

use super::Writer;
use crate::redis::{Value, aborted};

impl Writer<'_> {
    pub(super) fn library(&mut self, result: &Value) {
        if let Value::Error(text) = result {
            return self.fault(&aborted(text.trim_start_matches("ERR ").to_owned()));
        }
        self.raw(r#"{"ok":true"#);
        self.close();
    }
}
