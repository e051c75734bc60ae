//! Turns the records of buckets into the frames of a backup.

use std::io::{self, Write};

use super::bucket::Bucket;
use super::file::{Compression, FrameWriter, Kind};
use super::keys;
use super::omission::Omission;
use super::verify::{Contents, Header};
use crate::tools::failure::Failure;
use crate::tools::pages::Stored;
use crate::tools::parts::Part;

pub(super) struct Output<W> {
    frames: FrameWriter<W>,
    contents: Contents,
    /// Whether the frame that announces the TTLs of fields was written.
    has_field_ttls: bool,
}

impl<W: Write> Output<W> {
    pub(super) fn new(out: W, header: Header, compression: Compression) -> Result<Self, Failure> {
        let mut frames = FrameWriter::with(out, compression).map_err(cannot_write)?;
        frames.write(Kind::Header, &json(&header)).map_err(cannot_write)?;
        Ok(Self { frames, contents: Contents::new(header), has_field_ttls: false })
    }

    /// Writes whole keys, or one part of a collection. An empty Redis database is left out.
    pub(super) fn write(
        &mut self,
        bucket: &Bucket,
        part: Part,
        records: &[Stored],
    ) -> Result<(), Failure> {
        let is_begun = self.contents.buckets.last().is_some_and(|(it, _)| it.name == bucket.name);
        if !is_begun && (bucket.settings.is_some() || !records.is_empty()) {
            self.frames.write(Kind::Bucket, &json(bucket)).map_err(cannot_write)?;
            self.contents.begin(bucket.clone());
        }
        let mut versions = records.iter().flat_map(|it| it.siblings.iter().chain([&it.shown]));
        if !self.has_field_ttls && versions.any(keys::has_field_ttls) {
            self.has_field_ttls = true;
            self.frames.write(Kind::FieldTtls, &[]).map_err(cannot_write)?;
        }
        let (kind, payload) = match records {
            [] => return Ok(()),
            [record] if part != Part::ONLY => {
                self.contents.add_part(part, record);
                (Kind::Part, keys::encode_part(part, record))
            }
            _ => {
                self.contents.add(records);
                (keys::frame_kind(records), keys::encode(records))
            }
        };
        self.frames.write(kind, &payload).map_err(cannot_write)
    }

    /// Records what the backup lacks. It must not be called between the parts of a collection.
    pub(super) fn omit(&mut self, omission: Omission) -> Result<(), Failure> {
        self.frames.write(Kind::Omission, &omission.encode()).map_err(cannot_write)?;
        self.contents.omitted.insert(omission);
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Contents, Failure> {
        self.frames.finish().map_err(cannot_write)?;
        Ok(self.contents)
    }
}

pub(super) fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers can be written as JSON")
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
pub(super) fn cannot_write(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot write the file: {error}"))
}
