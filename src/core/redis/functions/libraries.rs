//! The set of libraries, and its stored form.
//!
//! The value is the format number 1, the SHA-1 of the rest in hexadecimal, and the libraries in
//! postcard's encoding, sorted by name. It includes what each library registers, so reading it runs
//! no Lua. Without libraries the key is absent.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::Fault;
use crate::limits::FUNCTION_BYTES_MAX;
use crate::ordering::OrderBy;
use crate::redis::eval::Keyspace;
use crate::redis::script::function::{self, Function};
use crate::redis::script::portable;
use crate::redis::{Refusal, aborted, error, sha1_hex};

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 41;

#[derive(Debug, Default)]
pub(crate) struct Libraries(Vec<Library>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Library {
    pub(super) name: String,
    source: Bytes,
    pub(super) functions: Vec<Function>,
}

impl Libraries {
    /// The start of a stored value, which differs whenever the libraries do.
    pub(crate) fn version(stored: &[u8]) -> &[u8] {
        stored.get(..HEADER_BYTES).unwrap_or(stored)
    }

    /// Clients can write the key like any other, so it may hold anything.
    pub(crate) fn decode(stored: &[u8]) -> Result<Self, Fault> {
        if stored.is_empty() {
            return Ok(Self::default());
        }
        let body = stored
            .get(HEADER_BYTES..)
            .filter(|body| stored.len() <= FUNCTION_BYTES_MAX && stored.starts_with(&header(body)));
        body.and_then(|body| postcard::from_bytes(body).ok())
            .map(Self)
            .ok_or_else(Self::overwritten)
    }

    pub(crate) fn overwritten() -> Fault {
        aborted(String::from(
            "the stored functions were overwritten; run FUNCTION FLUSH and load them again",
        ))
    }

    /// Fails if two libraries have a function of one name, or if they are too large together.
    pub(super) fn encode(mut self) -> Result<Bytes, Refusal> {
        if self.0.is_empty() {
            return Ok(Bytes::new());
        }
        let mut names = BTreeSet::new();
        for Function { name, .. } in self.0.iter().flat_map(|library| &library.functions) {
            if !names.insert(name.to_ascii_lowercase()) {
                return Err(error(&format!("Function {name} already exists")));
            }
        }
        self.0.order_by_key(|library| library.name.clone());
        let body = postcard::to_stdvec(&self.0).expect("it is encoded into memory");
        if HEADER_BYTES + body.len() > FUNCTION_BYTES_MAX {
            return Err(function::too_large().into());
        }
        Ok([header(&body), body].concat().into())
    }

    /// What FCALL must carry for each function, by its name in lower case.
    pub(crate) fn attachments(&self) -> BTreeMap<Vec<u8>, Bytes> {
        let mut by_name = BTreeMap::new();
        for library in &self.0 {
            let attachment = function::attachment(&library.source);
            for Function { name, .. } in &library.functions {
                by_name.insert(name.as_bytes().to_ascii_lowercase(), attachment.clone());
            }
        }
        by_name
    }

    /// The name of each library, and its source as [`portable::for_redis`] gives it.
    pub(crate) fn for_redis(&self) -> impl Iterator<Item = (&str, Option<Cow<'_, [u8]>>)> {
        self.0.iter().map(|Library { name, source, functions }| {
            (name.as_str(), portable::for_redis(name, source, functions))
        })
    }

    /// Whether another source has the name of this library.
    pub(crate) fn has_other_version(&self, source: &[u8]) -> bool {
        function::library_name(source)
            .is_ok_and(|name| self.0.iter().any(|it| it.name == name && it.source() != source))
    }

    pub(super) fn contains(&self, source: &[u8]) -> bool {
        self.0.iter().any(|library| library.source() == source)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Library> {
        self.0.iter()
    }

    pub(super) fn push(&mut self, library: Library) {
        self.0.push(library);
    }

    /// Returns whether there was such a library.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let index = self.0.iter().position(|library| library.name.as_bytes() == name);
        index.map(|index| self.0.remove(index)).is_some()
    }
}

impl Library {
    /// Runs a source to learn which functions it registers.
    pub(super) fn compile(keyspace: &mut Keyspace<'_>, source: &[u8]) -> Result<Self, Refusal> {
        let name = function::library_name(source)?;
        let functions = function::registered_by(keyspace, source)?;
        Ok(Self { name, source: Bytes::copy_from_slice(source), functions })
    }

    pub(super) fn source(&self) -> &[u8] {
        &self.source
    }
}

fn header(body: &[u8]) -> Vec<u8> {
    [&[FORMAT], sha1_hex(body).as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::{self, mutate};

    const BODY: &[u8] = b"\x01\x01l\x04code\x01\x01F\x01\x01d\x01\0\0\0\0";

    #[test]
    fn the_stored_form_is_fixed() {
        let stored = [&header(BODY), BODY].concat();
        let libraries = Libraries::decode(&stored).unwrap();
        assert!(libraries.attachments()[&b"f"[..]].ends_with(b"code"));
        assert_eq!(libraries.0[0].functions[0].flags, [true, false, false, false, false]);
        assert_eq!(libraries.encode().unwrap(), stored);
    }

    #[test]
    fn an_overwritten_value_is_refused() {
        let (mut random, rounds) = fuzz::start(2_000, 200_000);
        let stored = [&header(BODY), BODY].concat();
        for _ in 0..rounds {
            let bytes = mutate(&mut random, &[&stored]);
            assert_eq!(Libraries::decode(&bytes).is_ok(), bytes == stored || bytes.is_empty());
        }
    }
}
