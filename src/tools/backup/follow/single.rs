//! Writes an ordinary backup of one instant.
//!
//! It records a full restore point in a temporary file, and merges that as a restore would. So no
//! byte of the backup is written before the cluster has been read completely.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{Seek, Write};
use std::path::Path;

use super::capture::Capture;
use super::feeds::Feeds;
use super::recorder::{Chain, Recorder};
use crate::tools::backup::directory::merge::Merge;
use crate::tools::backup::directory::records::{Op, read_point};
use crate::tools::backup::file::Compression;
use crate::tools::backup::output::json;
use crate::tools::backup::snapshots::Stop;
use crate::tools::backup::verify::{Contents, Header};
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::host::{File, Progress};
use crate::tools::parts::cannot_keep;

const ADVICE: &str = "try again, or accept keys of different moments with --no-snapshot";

pub(crate) struct SinglePoint<'a> {
    pub(crate) partitions: u16,
    pub(crate) needs_every_site: bool,
    /// Whether the bucket of this name is copied.
    pub(crate) includes: &'a dyn Fn(&str) -> bool,
    pub(crate) compression: Compression,
    /// Where temporary files go.
    pub(crate) folder: &'a Path,
    pub(crate) progress: &'a Progress,
    /// An upper bound on the keys at the start.
    pub(crate) keys: u64,
}

impl SinglePoint<'_> {
    pub(crate) fn write(
        &self,
        client: &mut Client,
        header: &Header,
        out: impl Write,
    ) -> Result<Contents, Failure> {
        let (host, folder) = (&client.host.clone(), self.folder);
        let no_room = |error| cannot_keep(host, folder, &error);
        let mut file = host.files.temporary(folder).map_err(no_room)?;
        let reported = self.record(client, header, &file)?;
        file.rewind().map_err(no_room)?;
        let mut merge = Merge::new(host, folder)?;
        // This consumes the file, so its space is free again for the backup.
        read_point(file, &[], &mut |record| merge.add(record))
            .map_err(|why| Failure::Failed(format!("{}: {why}", folder.display())))?;
        let source = Path::new("a temporary file");
        let contents = merge.write(source, header.started_ms, self.compression, out)?;
        let rest = contents.keys().saturating_sub(reported);
        self.progress.advance(rest, rest);
        Ok(contents)
    }

    /// Returns the number of keys that it has reported as progress.
    fn record(&self, client: &mut Client, header: &Header, file: &File) -> Result<u64, Failure> {
        let host = &client.host.clone();
        let (mut chain, mut positions) = (Chain::new(host, self.folder)?, BTreeMap::new());
        let reported = Cell::new(0);
        let report = |keys: u64| {
            let new = keys.min(self.keys).saturating_sub(reported.get());
            reported.set(reported.get() + new);
            self.progress.advance(new, new);
        };
        let mut recorder = Recorder::new(host, file, Compression::None, &mut chain)?;
        recorder.warns = false;
        recorder.write(Op::Header, &[], &json(header))?;
        recorder.on_reply = &report;
        let (partitions, cluster) = (self.partitions, &header.cluster);
        let feeds = Feeds { recorder, positions: &mut positions, partitions, cluster };
        let mut capture = Capture::new(client, feeds);
        capture.includes = self.includes;
        capture.needs_every_site = self.needs_every_site;
        match capture.persist(Capture::attempt) {
            Ok(_) => capture.finish(&[])?,
            Err(Stop::Failed(why)) => return Err(why),
            Err(stop) => {
                let why = stop.reason();
                return Err(Failure::Failed(format!("{}; {ADVICE}", why.trim_end_matches('.'))));
            }
        }
        Ok(reported.get())
    }
}
