//! The names under which commands are counted. They come from fixed tables and never from a
//! client, so their number is bounded and no key can become one.

use crate::redis::commands::{self, Command, TABLE};

/// Newline-JSON commands that Redis does not have, after the two that are worth finding at once.
const JSON_COMMANDS: [&str; 34] = [
    "get",
    "set",
    "delete",
    "bulk_set",
    "get_part",
    "set_part",
    "changes",
    "count",
    "explain",
    "verify",
    "conflicts",
    "outcome",
    "consistency",
    "status",
    "ring",
    "top",
    "key_sizes",
    "buckets",
    "bucket_create",
    "bucket_set",
    "search",
    "search_phrase",
    "search_prefix",
    "search_semantic",
    "find_similar",
    "term_frequency",
    "terms",
    "embedding",
    "index_rebuild",
    "cluster_add",
    "cluster_remove",
    "cluster_set_replicas",
    "cluster_cancel",
    "cluster_force_remove",
];
const FIRST_JSON: usize = 1;
const FIRST_RESP: usize = FIRST_JSON + JSON_COMMANDS.len();

/// A command of either protocol. The default stands for unknown commands and malformed requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandId(u16);

impl CommandId {
    /// The id of an entry of the RESP command table.
    pub(in crate::wire) fn of_resp(command: Option<&'static Command>) -> Self {
        command.map_or_else(Self::default, |command| Self::at(FIRST_RESP + command.index()))
    }

    /// The id of a newline-JSON command, in any case.
    pub(in crate::wire) fn of_json(name: &str) -> Self {
        match JSON_COMMANDS.iter().position(|known| known.eq_ignore_ascii_case(name)) {
            Some(offset) => Self::at(FIRST_JSON + offset),
            None => Self::of_resp(commands::find(name.as_bytes())),
        }
    }

    /// Every id, in the order of their indexes.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..FIRST_RESP + TABLE.len()).map(Self::at)
    }

    pub(super) fn index(self) -> usize {
        usize::from(self.0)
    }

    /// The name in lower case.
    pub(in crate::wire) fn name(self) -> &'static str {
        let resp = || Some(TABLE.get(self.index().checked_sub(FIRST_RESP)?)?.name);
        let json = || JSON_COMMANDS.get(self.index().checked_sub(FIRST_JSON)?).copied();
        resp().or_else(json).unwrap_or("other")
    }

    fn at(index: usize) -> Self {
        Self(u16::try_from(index).expect("there are a few hundred commands"))
    }
}
