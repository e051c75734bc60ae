//! How clients say when values end, and that one is to end at another time.

use crate::hash::Key;
use crate::sim::oracle::{Claim, WriteId};
use crate::sim::world::World;

impl World {
    /// A client gives the value that is there another end: the write, and the fields by which it
    /// asks for it. It always has an id, for its value does not tell what it makes.
    pub(in crate::sim) fn expire(
        &mut self,
        client: usize,
        key: &Key,
        ttl_us: u64,
        only_if: &str,
    ) -> (WriteId, String) {
        self.clients[client].shown.remove(key);
        let name = self.new_request_id(client);
        self.writes += 1;
        let id = WriteId(self.writes);
        self.history.begin(id, key.clone(), Claim::Known, false);
        self.history.keeps_value(key, id, name);
        let command = if ttl_us == 0 { "PERSIST" } else { "EXPIRE" };
        let fields = format!(
            ",\"cmd\":\"{command}\",\"only_if\":\"{only_if}\",\"request_id\":\"{name}\"{}",
            ttl(ttl_us)
        );
        (id, fields)
    }
}

/// The field that says when a value ends; nothing for never.
pub(in crate::sim) fn ttl(ttl_us: u64) -> String {
    let ms = ttl_us.div_ceil(1_000);
    if ms == 0 { String::new() } else { format!(",\"ttl\":{}.{:03}", ms / 1_000, ms % 1_000) }
}
