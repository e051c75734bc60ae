//! Compares values regardless of the order of members, the spelling of scores and cuts into parts.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

use bytes::Bytes;
use peerage_client::{Answer, Call};
use peerage_core::api::collection::{Kind, Score};
use peerage_core::redis::{json, rdb};
use serde::Deserialize;
use serde_json::from_slice;

use super::fingerprint;
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::parts;

/// The fingerprints of the elements of a value.
#[derive(Debug, Default, Hash, PartialEq, Eq)]
pub(in crate::tools::import) struct Contents {
    elements: BTreeSet<u64>,
    /// The last id of a stream, as its last part has it.
    last_id: String,
}

/// A stream without its idle times, which a server gives only relative to its clock.
#[derive(Deserialize)]
struct Stream {
    entries: Vec<Entry>,
    last_id: String,
    groups: Vec<Group>,
}

#[derive(Deserialize, Hash)]
struct Entry {
    id: String,
    fields: Vec<(Bytes, Bytes)>,
}

#[derive(Deserialize)]
struct Group {
    name: Bytes,
    last_delivered_id: String,
    consumers: Vec<Consumer>,
}

#[derive(Deserialize)]
struct Consumer {
    name: Bytes,
    pending: Vec<Pending>,
}

#[derive(Deserialize, Hash)]
struct Pending {
    id: String,
    deliveries: u64,
}

impl Contents {
    pub(in crate::tools::import) fn of(kind: Kind, text: &[u8]) -> serde_json::Result<Self> {
        let mut contents = Self::default();
        contents.add_part(kind, text).map(|()| contents)
    }

    /// Reads a key of the cluster, given the answer to a GET with `summarize`; `None` if it is
    /// absent. `address` adds the bucket and the level to further requests.
    pub(super) fn read(
        client: &mut Client,
        key: &[u8],
        answer: &Answer,
        address: &dyn Fn(Call) -> Call,
    ) -> Result<Option<Self>, Failure> {
        let kind = answer.text("type").as_deref().and_then(Kind::from_name).unwrap_or(Kind::String);
        let mut contents = Self::default();
        let mut add = |text: &[u8]| {
            contents.add_part(kind, text).map_err(|why| Failure::unreadable(why.to_string()))
        };
        if answer.number("bytes").is_some() {
            let Some(parts) = parts::download(client, key, address)? else { return Ok(None) };
            parts.each(|_, part| add(&part.value))?;
        } else {
            let Some(value) = answer.bytes("value").map_err(Failure::unreadable)? else {
                return Ok(None);
            };
            add(&value)?;
        }
        Ok(Some(contents))
    }

    pub(in crate::tools::import) fn add_part(
        &mut self,
        kind: Kind,
        text: &[u8],
    ) -> serde_json::Result<()> {
        if matches!(kind, Kind::List | Kind::Set) {
            for element in from_slice::<Vec<Bytes>>(text)? {
                self.add(((kind == Kind::List).then_some(self.elements.len()), element));
            }
        } else if kind == Kind::Hash {
            self.elements.extend(rdb::parse_fields(text)?.iter().map(fingerprint));
        } else if kind == Kind::SortedSet {
            for (name, score) in from_slice::<BTreeMap<Bytes, Bytes>>(text)? {
                // Both zeros are the same score.
                let score = Score::parse(&score).filter(|&it| Some(it) != Score::new(0.0));
                self.add((name, score.map(|it| it.to_string())));
            }
        } else if kind == Kind::Stream {
            self.add_stream(from_slice(text)?);
        } else if kind == Kind::Json {
            self.add(json::canonical(text).map_err(serde::de::Error::custom)?);
        } else {
            self.add(text);
        }
        Ok(())
    }

    fn add_stream(&mut self, stream: Stream) {
        self.last_id = stream.last_id;
        self.elements.extend(stream.entries.iter().map(fingerprint));
        for group in stream.groups {
            self.add((&group.name, group.last_delivered_id));
            for Consumer { name, pending } in group.consumers {
                let owner = (&group.name, &name);
                self.add(owner);
                self.elements.extend(pending.iter().map(|it| fingerprint((owner, it))));
            }
        }
    }

    fn add(&mut self, element: impl Hash) {
        self.elements.insert(fingerprint(element));
    }
}
