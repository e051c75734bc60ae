//! `man`: generates manual pages from the definitions of the commands.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;

use super::failure::Failure;
use super::parser::Grammar;
use super::settings::home;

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
}

impl Man {
    pub(crate) fn run(&self, grammar: Grammar) -> Result<(), Failure> {
        let command = grammar.definition();
        let Some(dir) = &self.dir else {
            let mut out = io::stdout().lock();
            let page = clap_mangen::Man::new(command.disable_help_subcommand(true));
            return page.render(&mut out).and_then(|()| out.flush()).map_err(Failure::output);
        };
        std::fs::create_dir_all(dir)
            .and_then(|()| clap_mangen::generate_to(command, dir))
            .map_err(|error| Failure::Failed(format!("cannot write to {}: {error}", dir.display())))
    }
}
