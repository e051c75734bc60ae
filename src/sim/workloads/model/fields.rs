//! What one Redis server does to a hash whose fields have TTLs. Only the strict clients use these
//! commands, so a field may expire at any moment.

use std::collections::BTreeMap;

use super::keyspace::{Answer, Entry, Keyspace, Value};
use super::replies::{WRONG_TYPE, list, or_nil};

/// The value of each field, and whether it has a TTL.
pub(super) type Fields = BTreeMap<String, (String, bool)>;

impl Keyspace {
    pub(super) fn run_on_fields(&mut self, name: &str, key: &str, arguments: &[&str]) -> Answer {
        let mut fields = match self.value(key) {
            None => Fields::new(),
            Some(Value::Fields(fields)) => fields.clone(),
            Some(_) => return Err(WRONG_TYPE),
        };
        let reply = match (name, arguments) {
            ("HMGET", names) => {
                let value = |name: &&str| or_nil(fields.get(*name).map(|it| it.0.clone()));
                return Ok(list(names.iter().map(value)));
            }
            ("HSETEX", [first, .., field, value]) => {
                fields.insert((*field).into(), ((*value).into(), *first == "PX"));
                String::from("1")
            }
            ("HPEXPIRE" | "HPERSIST", [.., field]) => {
                let Some((_, has_ttl)) = fields.get_mut(*field) else { return Ok(list(["-2"])) };
                let had_ttl = std::mem::replace(has_ttl, name == "HPEXPIRE");
                list([if had_ttl || *has_ttl { "1" } else { "-1" }])
            }
            _ => unreachable!("no workload sends {name} with {arguments:?}"),
        };
        self.0.insert(key.into(), Entry { value: Value::Fields(fields), ttl: self.ttl(key) });
        Ok(reply)
    }

    /// The fields that have a TTL, each with its key.
    pub(super) fn expiring_fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(key, Entry { value, .. })| {
            let fields = if let Value::Fields(fields) = value { Some(fields) } else { None };
            let expiring = fields.into_iter().flatten().filter(|(_, (_, has_ttl))| *has_ttl);
            expiring.map(|(field, _)| (key.as_str(), field.as_str()))
        })
    }

    /// A hash goes with its last field.
    pub(super) fn remove_field(&mut self, key: &str, field: &str) {
        if let Some(Entry { value: Value::Fields(fields), .. }) = self.0.get_mut(key) {
            fields.remove(field);
            if fields.is_empty() {
                self.0.remove(key);
            }
        }
    }
}
