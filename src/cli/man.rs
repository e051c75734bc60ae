//! `man`: generates manual pages from the definitions of the commands.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Command};

use super::failure::Failure;
use super::host;
use super::parser::Grammar;
use super::settings::home;
use crate::tools::host::Host;
use crate::tools::output_file::{self, Kind, PUBLIC, Replace};

const PAGE: Kind = Kind {
    name: "a manual page of Peerage",
    matches: |start| String::from_utf8_lossy(start).contains("\n.TH peerage"),
    mode: PUBLIC,
    is_shared: false,
};

/// Arguments of `man`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage man | man -l -                    read the main page
  peerage man ~/.local/share/man/man1       install a page for every command")]
pub(crate) struct Man {
    /// Folder for the pages of all commands; if omitted, the main page is printed
    #[arg(value_parser = home::parser())]
    dir: Option<PathBuf>,
    /// Replace files even if they are not manual pages of Peerage
    #[arg(long, requires = "dir")]
    replace: bool,
}

impl Man {
    pub(crate) fn run(&self, grammar: Grammar) -> Result<(), Failure> {
        let mut command = grammar.definition().disable_help_subcommand(true);
        let Some(dir) = &self.dir else {
            let mut out = io::stdout().lock();
            let page = clap_mangen::Man::new(command);
            return page.render(&mut out).and_then(|()| out.flush()).map_err(Failure::output);
        };
        let host = &host::system();
        output_file::create_public_folder(host, dir)?;
        command.build();
        self.write_pages(host, dir, &command)
    }

    /// Writes the page of a command, and those of the commands below it.
    fn write_pages(&self, host: &Host, dir: &Path, command: &Command) -> Result<(), Failure> {
        let (page, mut text) = (clap_mangen::Man::new(command.clone()), Vec::new());
        page.render(&mut text).map_err(Failure::output)?;
        let path = dir.join(page.get_filename());
        output_file::write(host, &path, &PAGE, Replace::from_flag(self.replace), &text)?;
        let mut shown = command.get_subcommands().filter(|inner| !inner.is_hide_set());
        shown.try_for_each(|inner| self.write_pages(host, dir, inner))
    }
}
