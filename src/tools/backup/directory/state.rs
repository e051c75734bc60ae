//! Where a continuous backup goes on: one frame of JSON, which is replaced for each restore point.
//!
//! A cursor takes tens of kilobytes, which is too much for every increment.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::tools::backup::file::{FrameReader, FrameWriter, Kind};
use crate::tools::host::{Access, File, Host};

/// The name of its file. It gets that name after its restore point has got its own.
pub(crate) const STATE: &str = "state";
/// Its name until then.
pub(crate) const NEXT_STATE: &str = "state.next";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) cluster: String,
    /// The numbers of the first and the last restore point.
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
    /// By bucket. One that has been empty since the full backup has none.
    pub(crate) feeds: BTreeMap<String, Feed>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Feed {
    pub(crate) is_single_partition: bool,
    pub(crate) cursor: String,
}

impl State {
    pub(crate) fn read(host: &Host, path: &Path) -> Option<Self> {
        let file = host.files.open(path, Access::Read).ok()?;
        let (_, payload) = FrameReader::new(file).ok()?.read().ok()?;
        serde_json::from_slice(&payload).ok()
    }

    /// The size does not depend on `oldest`, so a full disk can change that in place.
    pub(crate) fn write(&self, file: &File) -> io::Result<()> {
        let padding = " ".repeat(u64::MAX.to_string().len() - self.oldest.to_string().len());
        let mut bytes = Vec::new();
        let mut frames = FrameWriter::new(&mut bytes)?;
        frames.write(Kind::Continuous, (serde_json::to_string(self)? + &padding).as_bytes())?;
        frames.finish()?;
        file.write_all_at(&bytes, 0)?;
        file.sync()
    }
}
