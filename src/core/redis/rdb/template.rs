//! The hash templates of Redis 8.10: field names that many hashes share.
//!
//! A file lists each template once, and its hashes name one by its id. A reply to DUMP has the
//! names before the values. Packed values begin with the id in both forms.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::packed::{Packing, unpack};
use super::reader::{Reader, corrupt};
use super::text::Text;

/// The encodings of such hashes.
pub(super) const PACKED: u8 = 29;
const PACKED_BY_ID: u8 = 30;
const PLAIN: u8 = 31;
pub(super) const PLAIN_BY_ID: u8 = 32;
/// Most memory for the templates of a file, and what a name or a template takes besides its text.
const BYTES_MAX: usize = 256 * 1024 * 1024;
const OVERHEAD_BYTES: usize = 64;

type Names = Vec<Vec<u8>>;

/// The templates that a file has listed so far.
#[derive(Debug, Default)]
pub struct Templates {
    names: BTreeMap<u64, Names>,
    bytes: usize,
}

impl Templates {
    /// Reads the record of one template.
    pub fn read(&mut self, reader: &mut Reader<impl Read>) -> io::Result<()> {
        charge(&mut self.bytes, &[])?;
        self.names.insert(reader.number()?, read_names(reader, false, &mut self.bytes)?);
        Ok(())
    }

    /// Reads the fields of a hash.
    pub(super) fn read_hash(
        &self,
        reader: &mut Reader<impl Read>,
        text: &mut Text,
        encoding: u8,
    ) -> io::Result<()> {
        let own = match matches!(encoding, PACKED | PLAIN).then(|| reader.number()).transpose()? {
            None => None,
            Some(form @ (0 | 1)) => Some(read_names(reader, form == 0, &mut 0)?),
            Some(_) => return Err(invalid()),
        };
        let names = |id| own.as_ref().or(self.names.get(&id)).ok_or_else(invalid);
        if matches!(encoding, PACKED | PACKED_BY_ID) {
            return unpack(reader, Packing::Listpack, |packed| {
                for name in names(packed.integer()?.cast_unsigned())? {
                    text.member(name, &packed.element()?);
                }
                if packed.is_empty() { Ok(()) } else { Err(invalid()) }
            });
        }
        for name in names(if encoding == PLAIN_BY_ID { reader.number()? } else { 0 })? {
            text.member(name, &reader.string()?);
        }
        Ok(())
    }
}

fn read_names(
    reader: &mut Reader<impl Read>,
    is_packed: bool,
    bytes: &mut usize,
) -> io::Result<Names> {
    let mut names = Names::new();
    let mut add = |name: Vec<u8>| charge(bytes, &name).map(|()| names.push(name));
    if is_packed {
        unpack(reader, Packing::Listpack, |packed| add(packed.element()?.into_owned()))?;
    } else {
        (0..reader.number()?).try_for_each(|_| add(reader.string()?))?;
    }
    if reader.has_skipped { Err(too_large()) } else { Ok(names) }
}

fn charge(bytes: &mut usize, name: &[u8]) -> io::Result<()> {
    *bytes += OVERHEAD_BYTES + name.len();
    if *bytes > BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

fn invalid() -> io::Error {
    corrupt("a hash does not match its template")
}

fn too_large() -> io::Error {
    corrupt("the templates of hashes are too large")
}
