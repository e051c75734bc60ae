//! `completions`: generates shell completion scripts.

use std::io::{self, Write};

use clap::Args;
use clap_complete::Shell;

use super::failure::Failure;
use super::parser::Grammar;

/// Arguments of `completions`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage completions bash > ~/.local/share/bash-completion/completions/peerage
  peerage completions zsh > ~/.zfunc/_peerage         a directory in $fpath
  peerage completions fish > ~/.config/fish/completions/peerage.fish

Regenerate the file after an upgrade. Completion never contacts a cluster, so it does not complete
keys.")]
pub(crate) struct Completions {
    /// Shell to generate the script for
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self, grammar: Grammar) -> Result<(), Failure> {
        // Generate into memory first: the generator panics if its output is closed.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut grammar.definition(), "peerage", &mut script);
        io::stdout().lock().write_all(&script).map_err(Failure::output)
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn every_shell_completes_every_command_and_flag() {
        let grammar = crate::cli::GRAMMAR;
        for shell in Shell::value_variants() {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut grammar.definition(), "peerage", &mut script);
            let script = String::from_utf8(script).unwrap();
            for command in grammar.definition().get_subcommands() {
                assert!(script.contains(command.get_name()), "{shell}: {}", command.get_name());
            }
            assert!(script.contains("data-dir"), "{shell}");
        }
    }
}
