//! Writes the records around the values of a file. Redis refuses a file that lacks the last one.

use std::borrow::Cow;
use std::io::{self, Write};

use super::{VERSION, ValueWriter, put_number, put_string};
use crate::redis::functions::{KEY, Libraries};
use crate::redis::rdb::reader::checksum;
use crate::redis::rdb::{FUNCTION, corrupt};

const EXPIRY_MS: u8 = 252;
const DATABASE: u8 = 254;
const END: u8 = 255;

/// An RDB file. Each key must be followed by its value, through [`Write`].
#[derive(Debug)]
pub struct FileWriter<W> {
    out: W,
    checksum: u64,
    database: Option<u64>,
}

/// The names of the libraries that Redis would not take as they are.
#[derive(Debug, Default)]
pub struct LibraryChanges {
    pub converted: Vec<String>,
    pub left_out: Vec<String>,
}

impl<W: Write> FileWriter<W> {
    pub fn new(out: W) -> io::Result<Self> {
        let mut file = Self { out, checksum: 0, database: None };
        write!(file, "REDIS{VERSION:04}")?;
        Ok(file)
    }

    /// Writes the libraries in a record of the bucket of functions, if it is the one that has them.
    pub fn put_libraries(&mut self, key: &[u8], stored: &[u8]) -> io::Result<LibraryChanges> {
        let mut changes = LibraryChanges::default();
        if KEY != key {
            return Ok(changes);
        }
        let libraries = Libraries::decode(stored).map_err(|why| corrupt(&why.to_string()))?;
        let mut records = Vec::new();
        for (name, source) in libraries.for_redis() {
            let Some(source) = source else {
                changes.left_out.push(name.to_owned());
                continue;
            };
            if matches!(source, Cow::Owned(_)) {
                changes.converted.push(name.to_owned());
            }
            records.push(FUNCTION);
            put_string(&mut records, &source);
        }
        self.write_all(&records).map(|()| changes)
    }

    pub fn put_key(
        &mut self,
        database: u64,
        key: &[u8],
        value: &ValueWriter,
        expiry_ms: Option<u64>,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        if self.database.replace(database) != Some(database) {
            records.push(DATABASE);
            put_number(&mut records, database);
        }
        if let Some(expiry_ms) = expiry_ms {
            records.push(EXPIRY_MS);
            records.extend(i64::try_from(expiry_ms).unwrap_or(i64::MAX).to_le_bytes());
        }
        records.push(value.encoding());
        put_string(&mut records, key);
        self.write_all(&records)
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.write_all(&[END])?;
        self.out.write_all(&self.checksum.to_le_bytes())?;
        self.out.flush()
    }
}

impl<W: Write> Write for FileWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.checksum = checksum(self.checksum, &bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
