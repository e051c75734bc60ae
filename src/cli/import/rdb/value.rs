//! Reads one value in any of its encodings, from an RDB file or from a reply to DUMP.

use std::io::{self, Read};

use peerage_core::api::collection::{Kind, Score};
use peerage_core::limits::{IMPORTED_COLLECTION_BYTES_MAX, VALUE_BYTES_CEILING};

use super::packed::{Packing, unpack};
use super::reader::{Reader, corrupt};
use super::stream;
use super::text::Text;
use crate::cli::output::text::counted;

/// The characters of a module type's name, six bits to each.
const MODULE_ALPHABET: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A value of Redis in the form in which a node takes it.
#[derive(Debug)]
pub(in crate::cli::import) struct Value {
    pub(in crate::cli::import) kind: Kind,
    /// A string's bytes, or a collection's JSON text.
    pub(in crate::cli::import) bytes: Vec<u8>,
    /// What Peerage cannot keep of it.
    pub(in crate::cli::import) loss: Option<String>,
}

/// The state of reading one value.
struct Decoder<'a, R> {
    reader: &'a mut Reader<R>,
    text: Text,
    /// The fields of a hash that have a TTL of their own.
    field_ttls: u64,
}

impl Value {
    /// Reads a reply to DUMP: the type, the value, a version and a checksum.
    pub(in crate::cli::import) fn of_dump(payload: impl Read) -> Result<Self, String> {
        let mut reader = Reader::new(payload);
        let mut read = || -> io::Result<_> {
            let encoding = reader.byte()?;
            let value = Self::read(&mut reader, encoding, IMPORTED_COLLECTION_BYTES_MAX)?;
            reader.array::<2>()?;
            super::check_sum(&mut reader)?;
            Ok(value)
        };
        read().map_err(|error| format!("its DUMP cannot be read: {error}"))?
    }

    /// Reads a value. The inner error says why it cannot be copied, and reading can go on after it.
    pub(super) fn read(
        reader: &mut Reader<impl Read>,
        encoding: u8,
        bytes_max: usize,
    ) -> io::Result<Result<Self, String>> {
        let mut decoder = Decoder { reader, text: Text::new(bytes_max), field_ttls: 0 };
        let mut loss = None;
        let (kind, bytes) = match encoding {
            0 => (Kind::String, Some(decoder.reader.string()?)),
            7 => {
                let name = skip_module(decoder.reader)?;
                return Ok(Err(format!("its type {name} belongs to a Redis module")));
            }
            15 | 19 | 21 | 26 | 27 => {
                loss = stream::read(decoder.reader, &mut decoder.text, encoding)?;
                (Kind::Stream, decoder.text.finish())
            }
            _ => (decoder.collection(encoding)?, decoder.text.finish()),
        };
        if decoder.field_ttls > 0 {
            let fields = counted(decoder.field_ttls, "field");
            loss = Some(format!("the hash is copied without the TTLs of {fields}"));
        }
        Ok(match bytes {
            _ if reader.has_skipped => {
                Err(format!("it has a string of more than {VALUE_BYTES_CEILING} bytes"))
            }
            Some(bytes) => Ok(Self { kind, bytes, loss }),
            None => Err(format!("the collection takes more than {bytes_max} bytes")),
        })
    }
}

impl<R: Read> Decoder<'_, R> {
    fn collection(&mut self, encoding: u8) -> io::Result<Kind> {
        let (kind, open, close) = match encoding {
            1 | 10 | 14 | 18 => (Kind::List, "[", "]"),
            2 | 11 | 20 => (Kind::Set, "[", "]"),
            3 | 5 | 12 | 17 => (Kind::SortedSet, "{", "}"),
            4 | 13 | 16 | 22 | 24 | 25 => (Kind::Hash, "{", "}"),
            _ => {
                let why = format!("the type {encoding} is unknown, or belongs to a newer Redis");
                return Err(corrupt(&why));
            }
        };
        self.text.raw(open);
        if matches!(encoding, 24 | 25) {
            // The earliest expiry of a field.
            self.reader.time_ms()?;
        }
        match encoding {
            10 => self.packed_elements(Packing::Ziplist)?,
            11 => self.packed_elements(Packing::Intset)?,
            20 => self.packed_elements(Packing::Listpack)?,
            12 | 13 => self.packed_members(Packing::Ziplist, false)?,
            16 | 17 | 25 => self.packed_members(Packing::Listpack, encoding == 25)?,
            _ => (0..self.reader.number()?).try_for_each(|_| self.item(encoding))?,
        }
        self.text.raw(close);
        Ok(kind)
    }

    /// Reads one item of an encoding that begins with their number.
    fn item(&mut self, encoding: u8) -> io::Result<()> {
        match encoding {
            14 => return self.packed_elements(Packing::Ziplist),
            18 => match self.reader.number()? {
                1 => {}
                2 => return self.packed_elements(Packing::Listpack),
                _ => return Err(corrupt("a node of a list has an unknown encoding")),
            },
            24 => self.field_ttls += u64::from(self.reader.number()? != 0),
            _ => {}
        }
        let first = self.reader.string()?;
        match encoding {
            1 | 2 | 18 => self.text.string(&first),
            3 | 5 => {
                let score = self.score(encoding)?.ok_or_else(|| corrupt("a score is invalid"))?;
                self.text.member(&first, score.to_string().as_bytes());
            }
            _ => self.text.member(&first, &self.reader.string()?),
        }
        if encoding == 22 {
            // Valkey writes the expiry after the value, and -1 for none.
            self.field_ttls += u64::from(self.reader.time_ms()? >= 0);
        }
        Ok(())
    }

    fn score(&mut self, encoding: u8) -> io::Result<Option<Score>> {
        if encoding == 5 {
            return Ok(Score::new(f64::from_le_bytes(self.reader.array()?)));
        }
        Ok(match self.reader.byte()? {
            253 => None,
            254 => Score::new(f64::INFINITY),
            255 => Score::new(f64::NEG_INFINITY),
            length => Score::parse(&self.reader.bytes(length.into())?),
        })
    }

    fn packed_elements(&mut self, packing: Packing) -> io::Result<()> {
        unpack(self.reader, packing, |packed| {
            self.text.string(&packed.element()?);
            Ok(())
        })
    }

    fn packed_members(&mut self, packing: Packing, has_ttls: bool) -> io::Result<()> {
        unpack(self.reader, packing, |packed| {
            self.text.member(&packed.element()?, &packed.element()?);
            self.field_ttls += u64::from(has_ttls && packed.integer()? != 0);
            Ok(())
        })
    }
}

/// Skips the data of a module, in which each item is tagged, and returns the name of its type.
pub(super) fn skip_module(reader: &mut Reader<impl Read>) -> io::Result<String> {
    let id = reader.number()?;
    loop {
        match reader.number()? {
            0 => break,
            1 | 2 => reader.skip_numbers(1)?,
            3 => reader.array::<4>().map(drop)?,
            4 => reader.array::<8>().map(drop)?,
            5 => reader.string().map(drop)?,
            _ => return Err(corrupt("the data of a module is invalid")),
        }
    }
    let letter = |index: u32| usize::from((id >> (58 - 6 * index)).to_le_bytes()[0] & 0x3f);
    Ok((0..9).map(|index| char::from(MODULE_ALPHABET[letter(index)])).collect())
}
