//! Reads one value in any of its encodings, from an RDB file or from a reply to DUMP.

use std::io::{self, Read};

use super::packed::{Packing, unpack};
use super::reader::{Reader, corrupt};
use super::template::{self, Templates};
use super::text::Text;
use super::{KEY_METADATA, document, skip, stream};
use crate::api::collection::{Kind, Score};
use crate::limits::{IMPORTED_COLLECTION_BYTES_MAX, VALUE_BYTES_CEILING};

/// A value of Redis in the form in which a node takes it.
#[derive(Debug)]
pub struct Value {
    pub kind: Kind,
    /// A string's bytes, or the JSON text of a collection or a document.
    pub bytes: Vec<u8>,
    /// What Peerage cannot keep of it.
    pub loss: Option<String>,
}

/// The state of reading one value.
struct Decoder<'a, R> {
    reader: &'a mut Reader<R>,
    text: &'a mut Text,
    /// Fields that have expired by this time are left out.
    unix_ms: u64,
    /// The earliest expiry of a field.
    first_expiry_ms: i64,
    templates: &'a Templates,
}

impl Value {
    /// Reads a reply to DUMP: the type, the value, a version and a checksum.
    pub fn of_dump(payload: impl Read, unix_ms: u64) -> Result<Self, String> {
        let mut reader = Reader::new(payload);
        let mut read = || -> io::Result<_> {
            let mut encoding = reader.byte()?;
            let has_metadata = encoding == KEY_METADATA;
            if has_metadata {
                skip::key_metadata(&mut reader)?;
                encoding = reader.byte()?;
            }
            let value = Self::read(
                &mut reader,
                encoding,
                (&Templates::default(), unix_ms),
                &mut Text::new(IMPORTED_COLLECTION_BYTES_MAX),
            )?;
            reader.array::<2>()?;
            reader.check_sum()?;
            Ok(if has_metadata { value.map(Self::without_metadata) } else { value })
        };
        read().map_err(|error| format!("its DUMP cannot be read: {error}"))?
    }

    /// Whether it is a collection without elements, such as a hash whose fields have all expired.
    pub fn is_gone(&self) -> bool {
        self.kind.has_elements() && matches!(&self.bytes[..], b"{}" | b"[]")
    }

    /// Notes that modules had attached data to its key.
    #[must_use]
    pub fn without_metadata(self) -> Self {
        let before = self.loss.map(|loss| loss + "; ").unwrap_or_default();
        Self { loss: Some(before + "the key is copied without the metadata of modules"), ..self }
    }

    /// Reads a value. The inner error says why it cannot be copied, and reading can go on after it.
    pub fn read(
        reader: &mut Reader<impl Read>,
        encoding: u8,
        (templates, unix_ms): (&Templates, u64),
        text: &mut Text,
    ) -> io::Result<Result<Self, String>> {
        let mut decoder = Decoder { reader, text, unix_ms, first_expiry_ms: 0, templates };
        let mut loss = None;
        let (kind, bytes) = match encoding {
            0 => (Kind::String, Ok(decoder.reader.string()?)),
            6 => return Err(corrupt("a module has saved a key in a form that only it can read")),
            7 => match document::read(decoder.reader)? {
                Ok(text) => (Kind::Json, Ok(text)),
                Err(why) => return Ok(Err(why)),
            },
            28 => {
                skip::array(decoder.reader)?;
                return Ok(Err(String::from("Peerage has no type array")));
            }
            15 | 19 | 21 | 26 | 27 => {
                loss = stream::read(decoder.reader, decoder.text, encoding)?;
                (Kind::Stream, decoder.text.take())
            }
            _ => (decoder.collection(encoding)?, decoder.text.take()),
        };
        if reader.has_skipped {
            return Ok(Err(format!("it has a string of more than {VALUE_BYTES_CEILING} bytes")));
        }
        Ok(bytes.map(|bytes| Self { kind, bytes, loss }))
    }
}

impl<R: Read> Decoder<'_, R> {
    fn collection(&mut self, encoding: u8) -> io::Result<Kind> {
        let (kind, open, close) = match encoding {
            1 | 10 | 14 | 18 => (Kind::List, "[", "]"),
            2 | 11 | 20 => (Kind::Set, "[", "]"),
            3 | 5 | 12 | 17 => (Kind::SortedSet, "{", "}"),
            4 | 9 | 13 | 16 | 22 | 24 | 25 | template::PACKED..=template::PLAIN_BY_ID => {
                (Kind::Hash, "{", "}")
            }
            _ => {
                let why = format!("the type {encoding} is unknown, or belongs to a newer Redis");
                return Err(corrupt(&why));
            }
        };
        self.text.raw(open);
        if matches!(encoding, 24 | 25) {
            self.first_expiry_ms = self.reader.time_ms()?;
        }
        match encoding {
            9 => self.packed_members(Packing::Zipmap, false)?,
            10 => self.packed_elements(Packing::Ziplist)?,
            11 => self.packed_elements(Packing::Intset)?,
            20 => self.packed_elements(Packing::Listpack)?,
            12 | 13 => self.packed_members(Packing::Ziplist, false)?,
            16 | 17 | 25 => self.packed_members(Packing::Listpack, encoding == 25)?,
            template::PACKED..=template::PLAIN_BY_ID => {
                self.templates.read_hash(self.reader, self.text, encoding)?;
            }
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
            22 | 24 => return self.expiring_field(encoding),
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
        Ok(())
    }

    fn expiring_field(&mut self, encoding: u8) -> io::Result<()> {
        // Redis first writes 1 more than the time after the earliest expiry, and 0 for none.
        let delay_ms = if encoding == 24 { self.reader.number()?.checked_sub(1) } else { None };
        let mut expiry_ms = delay_ms.map(|ms| self.first_expiry_ms.saturating_add_unsigned(ms));
        let (name, value) = (self.reader.string()?, self.reader.string()?);
        if encoding == 22 {
            // Valkey writes the expiry after the value, and -1 for none.
            expiry_ms = Some(self.reader.time_ms()?).filter(|&ms| ms >= 0);
        }
        put_field(self.text, (&name, &value), expiry_ms, self.unix_ms);
        Ok(())
    }

    fn score(&mut self, encoding: u8) -> io::Result<Option<Score>> {
        if encoding == 5 {
            return Ok(Score::from_le_bytes(self.reader.array()?));
        }
        Ok(match self.reader.byte()? {
            253 => None,
            254 => Score::parse(b"inf"),
            255 => Score::parse(b"-inf"),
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
            let (name, value) = (packed.element()?, packed.element()?);
            let expiry_ms = if has_ttls { packed.integer()? } else { 0 };
            put_field(
                self.text,
                (&name, &value),
                Some(expiry_ms).filter(|&ms| ms != 0),
                self.unix_ms,
            );
            Ok(())
        })
    }
}

/// Adds a field of a hash, unless it has expired by `unix_ms`.
fn put_field(text: &mut Text, (name, value): (&[u8], &[u8]), expiry_ms: Option<i64>, unix_ms: u64) {
    let expiry_ms = expiry_ms.map(|ms| u64::try_from(ms).unwrap_or(0));
    if expiry_ms.is_none_or(|ms| ms > unix_ms) {
        text.field(name, value, expiry_ms.unwrap_or(0));
    }
}
