//! Joins what the monitors of a cluster's nodes have shown into one file of the same format.
//!
//! A client's address becomes a name such as `n2/17`, by which a replay finds its node.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::ordering::OrderBy;
use ring::hmac;

use super::{SETUP_CLIENT, lines, masking};
use crate::scenario::redis::words;

#[derive(Debug)]
pub struct Recording {
    mask: Option<hmac::Key>,
    /// The number of each client, by its node and its address.
    clients: BTreeMap<(String, String), usize>,
    /// Each after its time, which is 0 for warnings and libraries.
    lines: Vec<(u64, String)>,
}

impl Recording {
    /// With a random `secret` it masks the values.
    pub fn new(secret: Option<[u8; 32]>) -> Self {
        let mask = secret.map(|it| hmac::Key::new(hmac::HMAC_SHA256, &it));
        Self { mask, clients: BTreeMap::new(), lines: Vec::new() }
    }

    /// Adds a line from the monitor of a node.
    pub fn add(&mut self, node: &str, text: &str) -> Result<(), String> {
        let mut line = lines::parse(text.trim_start_matches('+'))?;
        if let Some(key) = &self.mask {
            masking::mask(&mut line.words, key);
        }
        let next = self.clients.len() + 1;
        let client = self.clients.entry((node.into(), line.client.1.into())).or_insert(next);
        let (seconds, micros) = (line.unix_us / 1_000_000, line.unix_us % 1_000_000);
        let (database, command) = (line.database, words::in_quotes(&line.words));
        let text = format!("{seconds}.{micros:06} [{database} {node}/{client}]{command}\n");
        self.lines.push((line.unix_us, text));
        Ok(())
    }

    /// Adds a library of functions, with which every replay starts.
    pub fn add_library(&mut self, source: &[u8]) {
        let mut command = words::of(&["FUNCTION", "LOAD", "REPLACE"]);
        command.push(Bytes::copy_from_slice(source));
        let command = words::in_quotes(&command);
        self.lines.push((0, format!("0.000000 [0 {SETUP_CLIENT}]{command}\n")));
    }

    /// Adds a warning, which every replay repeats.
    pub fn warn(&mut self, text: &str) {
        self.lines.push((0, format!("# warning: {text}\n")));
    }

    pub fn commands(&self) -> usize {
        self.lines.iter().filter(|it| it.0 > 0).count()
    }

    pub fn into_text(mut self) -> String {
        self.lines.order_by_key(|it| it.0);
        self.lines.into_iter().map(|it| it.1).collect()
    }
}
