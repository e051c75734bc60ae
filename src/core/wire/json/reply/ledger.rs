//! The newline-JSON reply that shows a partition's ledger.

use serde_json::{Value, json};

use super::Writer;
use crate::api::Read;
use crate::hash::{Key, PartitionId};
use crate::shard::Ledger;

impl Writer<'_> {
    pub(super) fn ledger(&mut self, read: &Read) {
        let newest = read.siblings.iter().max_by_key(|it| it.dot);
        let ledger: Ledger =
            newest.and_then(|it| postcard::from_bytes(&it.payload).ok()).unwrap_or_default();
        let intents = ledger.intents.iter().map(|it| (it.id, vec![it.home.partition]));
        let decisions = ledger.decisions.iter().map(|it| (it.id, it.others.clone()));
        let open = intents.chain(decisions).map(|(id, others)| item(id.age.serial, &others, &[]));
        let lost = ledger.lost.iter().map(|it| item(it.id.age.serial, &[it.home], &it.keys));
        let (open, lost): (Value, Value) = (open.collect(), lost.collect());
        self.raw(&format!(r#"{{"ok":true,"open":{open},"lost":{lost}"#));
        self.close();
    }
}

fn item(serial: u64, partitions: &[PartitionId], keys: &[Key]) -> Value {
    let partitions: Value = partitions.iter().map(|it| it.0).collect();
    let keys: Value = keys.iter().map(|it| it.bytes.escape_ascii().to_string()).collect();
    json!({ "transaction": format!("{serial:016x}"), "partitions": partitions, "keys": keys })
}
