//! `model`: installs the embedding model that search by meaning needs.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use peerage_server::{NodeOptions, default_model_dir};
use serde::Deserialize;

use crate::cli::failure::Failure;
use crate::cli::settings::home;
use crate::tools::output_file::Replace;

/// The setting of `serve` that names the model. Given as a flag, as a variable or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
pub(crate) struct SearchSettings {
    /// Folder of the embedding model [default: ~/.cache/peerage/models/all-MiniLM-L6-v2]
    #[arg(long, value_name = "DIR", env = "PEERAGE_MODEL_DIR", hide_env_values = true)]
    model_dir: Option<PathBuf>,
}

/// Arguments of `model`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Downloads sentence-transformers/all-MiniLM-L6-v2 (Apache-2.0, 91 MB) from Hugging Face, or from the
mirror that HF_ENDPOINT names, and verifies its checksums. Run it on every machine that has a node,
as the user that runs the node. A running node finds the model without a restart.
The first of all_proxy, https_proxy and http_proxy applies, and no_proxy.

Examples:
  peerage model fetch
  peerage model fetch --model-dir /srv/model    for nodes started with the same --model-dir")]
pub(crate) struct ModelCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Download the model, unless it is there already, and print its folder
    Fetch {
        /// Folder for the model [default: ~/.cache/peerage/models/all-MiniLM-L6-v2]
        #[arg(long, value_name = "DIR", env = "PEERAGE_MODEL_DIR", hide_env_values = true)]
        #[arg(value_parser = home::parser())]
        model_dir: Option<PathBuf>,
        /// Replace the files in --model-dir that are damaged, or belong to another model
        #[arg(long)]
        replace: bool,
    },
}

impl SearchSettings {
    /// The name of the setting in the file.
    pub(crate) const KEY: &str = "model_dir";

    /// Sets in `options` what was given.
    pub(crate) fn apply(&self, options: &mut NodeOptions) {
        options.model_dir = self.model_dir.clone().or(options.model_dir.take());
    }
}

impl ModelCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let Action::Fetch { model_dir, replace } = &self.action;
        let folder = model_dir.clone().unwrap_or_else(default_model_dir);
        // The default folder holds nothing but this model.
        super::download::fetch(&folder, Replace::from_flag(*replace || model_dir.is_none()))?;
        writeln!(io::stdout(), "{}", folder.display()).map_err(Failure::output)
    }
}
