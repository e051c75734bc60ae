//! `backup create`: writes one backup to a file or to stdout.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;

use super::verify::show;
use crate::cli::client::{ClientFlags, ReadFlags};
use crate::cli::failure::Failure;
use crate::cli::file_name::{Content, warn_if_misleading};
use crate::cli::output::text::counted;
use crate::cli::settings::home;
use crate::tools::backup::create::Backup;

/// Arguments of `backup create`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.help("Read consistency level [default: quorum, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| it.hide(true)))]
pub(super) struct Create {
    /// File to write; - is stdout
    #[arg(value_parser = home::parser())]
    path: PathBuf,
    /// Copy each key as it is when it is reached, which takes no memory on the nodes
    #[arg(long)]
    no_snapshot: bool,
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
        let mut client = super::client_for_all_buckets(&self.client)?;
        let backup = Backup { level: self.level.level(), no_snapshot: self.no_snapshot };
        let written = if is_stdout {
            backup.write_stream(&mut client, io::stdout().lock())?
        } else {
            backup.write_file(&mut client, &self.path)?
        };
        warn_if_misleading("backup", &self.path, Content::Backup);
        self.client.output.map_or(Ok(()), |format| show(&written.contents, format))?;
        if written.damaged == 0 {
            return Ok(());
        }
        let left_out = counted(written.damaged, "damaged collection");
        Err(Failure::Damaged(format!("the backup lacks {left_out}, but has all other keys")))
    }
}
