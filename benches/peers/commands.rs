//! The load generator's driver for Redis commands that depend on the old value.

use std::sync::atomic::{AtomicU64, Ordering};

use peerage::load::{Operation, Outcome, Resp, Wire};

/// The words of a command. `{key}` and `{value}` stand for those of a write. `{count}` is new
/// each time, so that no write leaves its key as it was.
pub(crate) type Template = &'static [&'static str];

static COUNT: AtomicU64 = AtomicU64::new(0);

/// Speaks the Redis protocol, and sends the template, if there is one, in place of each SET.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commands(pub(crate) Option<Template>);

impl Wire for Commands {
    fn put(&mut self, operation: &Operation<'_>, out: &mut Vec<u8>) {
        let (Some(template), Operation::Set { key, value }) = (self.0, operation) else {
            return Resp.put(operation, out);
        };
        out.extend_from_slice(format!("*{}\r\n", template.len()).as_bytes());
        let count = COUNT.fetch_add(1, Ordering::Relaxed).to_string();
        for word in template {
            let word =
                word.replace("{key}", key).replace("{count}", &count).replace("{value}", value);
            out.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
    }

    fn take(&mut self, bytes: &[u8]) -> Result<Option<(usize, Outcome)>, String> {
        Resp.take(bytes)
    }
}
