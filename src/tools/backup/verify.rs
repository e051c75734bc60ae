//! Reads a backup file, checks it and counts what it holds.

use std::collections::BTreeSet;
use std::io::{BufReader, Read};

use peerage_core::api::is_bucket_name;
use serde::{Deserialize, Serialize};

use super::bucket::Bucket;
use super::file::{Damage, FrameReader, Kind};
use super::keys;
use super::omission::Omission;
use crate::tools::host::Host;
use crate::tools::pages::Stored;
use crate::tools::parts::Part;
use crate::tools::text::{counted, utc};

/// The payload of the `Header` frame.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The version of Peerage that wrote it.
    pub(crate) version: String,
    /// The id of the cluster.
    pub(crate) cluster: String,
    /// When the backup began, by the cluster's clock, in milliseconds since the Unix epoch.
    pub(crate) started_ms: u64,
}

/// What a backup holds.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) header: Header,
    pub(crate) buckets: Vec<(Bucket, Counts)>,
    pub(crate) omitted: BTreeSet<Omission>,
    /// The names of the hashes in parts of which some field has a TTL, in any bucket.
    pub(crate) parted_with_field_ttls: BTreeSet<Vec<u8>>,
}

/// The keys of one bucket, counted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) keys: u64,
    pub(crate) with_siblings: u64,
    pub(crate) with_ttl: u64,
    /// Keys that are not strings.
    pub(crate) typed: u64,
}

/// A backup that is being read.
pub(crate) struct Reader<R> {
    frames: FrameReader<R>,
    /// What has been read so far.
    pub(crate) contents: Contents,
    /// The part that must come next, with its key.
    expected: Option<(Part, Vec<u8>)>,
}

/// The records of one frame.
pub(crate) struct Block {
    /// The index of their bucket.
    pub(crate) bucket: usize,
    pub(crate) records: Vec<Stored>,
    /// Set if there is one record, whose value is a part of a collection.
    pub(crate) part: Option<Part>,
}

/// Reads a whole backup of `length` bytes, and returns what it holds.
pub(crate) fn check(
    host: &Host,
    input: impl Read,
    length: Option<u64>,
) -> Result<Contents, Damage> {
    let progress = host.progress("verify", length);
    let read = || {
        let mut reader = Reader::new(input)?;
        while let Some(Block { records, part, .. }) = reader.next()? {
            let keys = if part.is_none_or(Part::is_first) { records.len() } else { 0 };
            progress.reach(keys as u64, reader.frames.position());
        }
        Ok(reader.contents)
    };
    let contents = read();
    progress.finish();
    contents
}

impl<R: Read> Reader<BufReader<R>> {
    pub(crate) fn new(input: R) -> Result<Self, Damage> {
        let mut frames = FrameReader::new(BufReader::new(input))?;
        let (kind, payload) = frames.read()?;
        if kind == Kind::Continuous {
            return Err(Damage::Continuous);
        }
        let header = serde_json::from_slice(&payload).ok().filter(|_| kind == Kind::Header);
        let header = header.ok_or_else(|| frames.malformed())?;
        Ok(Self { frames, contents: Contents::new(header), expected: None })
    }

    /// The next records; `None` at the end of the backup.
    pub(crate) fn next(&mut self) -> Result<Option<Block>, Damage> {
        loop {
            let (kind, payload) = self.frames.read()?;
            let malformed = || self.frames.malformed();
            match kind {
                Kind::Part => return self.read_part(&payload).map(Some),
                Kind::FieldTtls => {}
                _ if self.expected.is_some() => return Err(self.frames.missing_part()),
                Kind::Header | Kind::Continuous => return Err(malformed()),
                Kind::Bucket => {
                    let bucket = serde_json::from_slice::<Bucket>(&payload).ok();
                    let bucket = bucket.filter(|it| is_bucket_name(&it.name));
                    self.contents.begin(bucket.ok_or_else(malformed)?);
                }
                Kind::Keys | Kind::OrderedKeys => {
                    let index = self.contents.buckets.len().checked_sub(1).ok_or_else(malformed)?;
                    let records = keys::decode(&payload).ok_or_else(malformed)?;
                    self.contents.add(&records);
                    return Ok(Some(Block { bucket: index, records, part: None }));
                }
                Kind::Omission => {
                    self.contents.omitted.insert(Omission::decode(&payload).ok_or_else(malformed)?);
                }
                Kind::End => return Ok(None),
            }
        }
    }

    fn read_part(&mut self, payload: &[u8]) -> Result<Block, Damage> {
        let found = self.contents.buckets.len().checked_sub(1).zip(keys::decode_part(payload));
        let (bucket, (part, record)) = found.ok_or_else(|| self.frames.malformed())?;
        let expected = self.expected.take();
        if !expected.map_or(part.is_first(), |(next, key)| next == part && key == record.key) {
            return Err(self.frames.missing_part());
        }
        self.expected = part.next().map(|next| (next, record.key.clone()));
        self.contents.add_part(part, &record);
        Ok(Block { bucket, records: vec![record], part: Some(part) })
    }
}

impl Header {
    /// Whether a release wrote it whose default level was `sloppy`, or `local` with sites.
    pub(crate) fn has_old_default_levels(&self) -> bool {
        matches!(self.version.as_bytes(), [b'0', b'.', b'1', b'.', b'0'..=b'5'])
    }
}

impl Contents {
    pub(crate) fn new(header: Header) -> Self {
        Self {
            header,
            buckets: Vec::new(),
            omitted: BTreeSet::new(),
            parted_with_field_ttls: BTreeSet::new(),
        }
    }

    /// Starts the next bucket.
    pub(crate) fn begin(&mut self, bucket: Bucket) {
        self.buckets.push((bucket, Counts::default()));
    }

    /// Counts records of the last bucket.
    pub(crate) fn add(&mut self, records: &[Stored]) {
        let (_, counts) = self.buckets.last_mut().expect("keys follow their bucket");
        for record in records {
            let versions = || std::iter::once(&record.shown).chain(&record.siblings);
            counts.keys += 1;
            counts.with_siblings += u64::from(!record.siblings.is_empty());
            counts.with_ttl += u64::from(versions().any(|it| it.expires_ms.is_some()));
            counts.typed += u64::from(record.shown.kind.is_some());
        }
    }

    /// Counts a collection of the last bucket at its first part.
    pub(crate) fn add_part(&mut self, part: Part, record: &Stored) {
        if part.is_first() {
            self.add(std::slice::from_ref(record));
        }
        if !self.parted_with_field_ttls.contains(&record.key) && keys::has_field_ttls(&record.shown)
        {
            self.parted_with_field_ttls.insert(record.key.clone());
        }
    }

    /// The number of keys in all buckets.
    pub(crate) fn keys(&self) -> u64 {
        self.buckets.iter().map(|(_, counts)| counts.keys).sum()
    }

    /// One line about the backup.
    pub(crate) fn summary(&self) -> String {
        let Header { cluster, started_ms, .. } = &self.header;
        let (keys, buckets) = (counted(self.keys(), "key"), counted(self.buckets.len(), "bucket"));
        format!("{keys} in {buckets}, from cluster {cluster} at {}", utc(*started_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::backup::file::FrameWriter;
    use crate::tools::pages::Version;
    use crate::tools::tests::test_host;

    fn check_parts(numbers: &[u64]) -> Result<Contents, Damage> {
        let mut file = Vec::new();
        let mut frames = FrameWriter::new(&mut file).unwrap();
        frames.write(Kind::Header, br#"{"version":"1","cluster":"c","started_ms":1}"#).unwrap();
        frames.write(Kind::Bucket, br#"{"name":"db1","settings":null}"#).unwrap();
        let shown = Version { kind: Some("set".into()), expires_ms: None, value: b"[]".into() };
        let record = Stored { key: b"k".into(), shown, siblings: Vec::new() };
        for &number in numbers {
            let payload = keys::encode_part(Part { number, count: 3 }, &record);
            frames.write(Kind::Part, &payload).unwrap();
        }
        frames.finish().unwrap();
        check(&test_host(), &file[..], None)
    }

    #[test]
    fn a_missing_part_is_noticed_although_the_checksums_pass() {
        assert_eq!(check_parts(&[1, 2, 3]).unwrap().keys(), 1);
        for numbers in [&[2, 3][..], &[1, 3], &[1, 2], &[1, 2, 2, 3], &[1, 1, 2, 3]] {
            assert!(matches!(check_parts(numbers), Err(Damage::MissingPart(_))), "{numbers:?}");
        }
    }
}
