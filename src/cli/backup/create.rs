//! `backup create`: writes one backup to a file or to stdout.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;

use super::location::KeyFlag;
use super::verify::show;
use crate::cli::client::{ClientFlags, ReadFlags};
use crate::cli::failure::Failure;
use crate::cli::file_name::{Content, warn_if_misleading};
use crate::cli::parser::LOCATION;
use crate::cli::settings::home;
use crate::tools::backup::create::Backup;
use crate::tools::backup::file::Compression;
use crate::tools::backup::omission;

/// Arguments of `backup create`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.env(None).help("Read consistency level [default: strict, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| it.hide(true)))]
pub(super) struct Create {
    /// File or `s3://BUCKET/NAME` to write; - is stdout
    #[arg(id = LOCATION, value_name = "PATH", value_parser = home::parser())]
    path: PathBuf,
    /// Copy each key as it is when it is reached, so that writers never pause
    #[arg(long)]
    no_snapshot: bool,
    /// Replace the file even if it is not a backup of this cluster
    #[arg(long)]
    replace: bool,
    /// Do not compress, for a tool that deduplicates, or for release 0.1.5 and earlier
    #[arg(long)]
    no_compression: bool,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Create {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let is_stdout = self.path == Path::new("-");
        if is_stdout && (io::stdout().is_terminal() || self.client.output.is_some()) {
            let text = "a backup on stdout needs a pipe or a file there, and no --output";
            return Err(Failure::Usage(String::from(text)));
        }
        let host = self.key.host_for(&self.path)?;
        let mut client = super::client_for_all_buckets(&self.client, host)?;
        let backup = Backup {
            level: self.level.level(),
            no_snapshot: self.no_snapshot,
            compression: if self.no_compression { Compression::None } else { Compression::Zstd },
            replaces: self.replace,
        };
        let contents = if is_stdout {
            backup.write_stream(&mut client, io::stdout().lock())?
        } else {
            backup.write_file(&mut client, &self.path)?
        };
        warn_if_misleading("backup", &self.path, Content::Backup);
        let shown = self.client.output.map_or(Ok(()), |format| show(&contents, format));
        omission::require_none(&contents.omitted).and(shown)
    }
}
