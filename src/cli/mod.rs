//! The command line: `serve`, `dev`, and the client commands for a running cluster.
//!
//! Data commands use the newline-JSON protocol like any other client, with no special access.
//! Results go to stdout, everything else to stderr. Exit codes: 0 success, 1 the operation failed,
//! 2 bad usage, 3 the outcome of a write is unknown.
//!
//! # Connecting
//!
//! A command tries the nodes of `--addr` in order. `PEERAGE_TOKEN` can hold the access token, which
//! is never an argument because other users could read it. A read fails over to the next address
//! whenever a node does not answer. A write fails over if it was certainly not applied. `set`,
//! `del`, `incr`, `append` and `bulk` also fail over after a lost reply, because they send a
//! request id (`--request-id`, or a generated one). `import` sends no ids. All follow a redirect to
//! the primary.
//!
//! An address may leave out its port, 6379, or be only a port on 127.0.0.1. `--host` and `--port`
//! name one node in place of `--addr`.
//!
//! # Exit codes
//!
//! | code | meaning |
//! | --- | --- |
//! | 0 | success |
//! | 1 | no such key, an unmet condition, or a failure; the message says what was applied |
//! | 2 | invalid arguments, variables or settings file; nothing was done |
//! | 3 | it is unknown whether the write was applied |
//! | 141 | the reader of the output went away, as `head` does, so the output is incomplete |
//!
//! With exit code 3 the message gives the write's id. While nodes remember it, you can safely
//! repeat the command with `--request-id ID`. Alternatively, `peerage outcome ID KEY` exits with 0
//! if the write was applied, 1 if it was not and never will be, and 3 if that is still unknown.
//! Asking cancels a write that has not been applied.

mod admin;
mod backup;
mod bench;
mod client;
mod completions;
mod credentials;
mod data;
mod dev;
mod export;
mod failure;
mod file_name;
pub(crate) mod host;
mod import;
mod man;
mod output;
mod parser;
mod process;
mod scratch;
mod search;
mod serve;
mod settings;
mod short_help;
mod sim;
mod unsupported;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use peerage_server::logging::{self, LogFormat};

use failure::Failure;
use parser::Grammar;

const GRAMMAR: Grammar = Grammar(Cli::command);

/// The command line of `peerage`.
#[derive(Parser, Debug)]
#[command(name = "peerage", version, propagate_version = true, max_term_width = 100)]
#[command(about = "A masterless, durable key-value store")]
#[command(
    long_about = "A masterless, Dynamo-style key-value store. Any node accepts any request. By \
                  default, a write is acknowledged once it is on disk on a majority of its \
                  replicas."
)]
#[command(after_long_help = "\
Try a cluster in one process:
  peerage dev

Start a three-node cluster, in any order:
  peerage serve --port 6379 --data-dir d1 --seed 127.0.0.1:7380
  peerage serve --port 6380 --data-dir d2 --seed 127.0.0.1:7381
  peerage serve --port 6381 --data-dir d3 --seed 127.0.0.1:7379

Read and write through any node:
  peerage set user:1 Ada --addr 127.0.0.1:6379
  peerage get user:1 --addr 127.0.0.1:6381
  peerage status

Run a deterministic simulation with faults:
  peerage sim run --seed 17

Exit codes: 0 success, 1 the operation failed, 2 bad usage, 3 outcome unknown.
`peerage help COMMAND` shows examples. PEERAGE_LOG=debug makes `serve` log more.")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run one node
    Serve(Box<serve::Serve>),
    /// Run a whole cluster in this process, with a prompt for fault injection
    Dev(dev::Dev),
    /// Read a key
    Get(data::keys::Get),
    /// Write a key
    #[command(visible_alias = "put")]
    Set(data::keys::Set),
    /// Delete keys
    #[command(visible_alias = "delete")]
    Del(data::keys::Del),
    /// Add to a counter atomically
    Incr(data::conditional::Incr),
    /// Append to a value atomically
    Append(data::conditional::Append),
    /// Read several keys
    Mget(data::keys::Mget),
    /// Write many keys as one atomic batch
    Bulk(data::bulk::Bulk),
    /// List keys
    Scan(data::scan::Scan),
    /// Follow the changes of keys
    Watch(data::watch::Watch),
    /// Find values by their words or their meaning
    Search(search::Search),
    /// Import keys and values from JSON, CSV, Redis or a Python KV Database
    Import(import::Import),
    /// Export keys and values as JSON lines, CSV or an RDB file of Redis
    Export(export::Export),
    /// Create, verify and restore backups of a whole cluster
    Backup(backup::BackupCommand),
    /// Show the cluster as a node sees it
    Status(admin::status::Status),
    /// Show the hottest keys, the busiest clients and the largest keys of the cluster
    Top(admin::top::Top),
    /// Show how the partitions of the ring are spread over the nodes
    Ring(admin::status::Ring),
    /// Add, remove and replace nodes, change the replication factor, and wait for changes
    Cluster(admin::cluster::ClusterCommand),
    /// Show a key's replicas and the versions that each one holds
    Explain(admin::status::Explain),
    /// Check that replicas have converged, and show which ones lag
    Verify(admin::verify::Verify),
    /// Copy what is left of a damaged collection
    Salvage(data::salvage::Salvage),
    /// Look up by request id whether a write was applied
    Outcome(data::outcome::Outcome),
    /// List keys that have siblings (concurrent values)
    Conflicts(admin::status::Conflicts),
    /// Create, change and list buckets: key namespaces with their own policy
    Bucket(admin::bucket::BucketCommand),
    /// Set and list the rules that merge siblings, by key prefix
    Policy(admin::policy::PolicyCommand),
    /// Show, wait for or rebuild the search index of a node
    Index(search::index::IndexCommand),
    /// Install the model for search by meaning
    Model(search::model::ModelCommand),
    /// Check and show the settings that `serve` would use
    Config(serve::config::ConfigCommand),
    /// Create the settings and credentials of new nodes, and of their first client
    Init(credentials::init::Init),
    /// Generate a cluster secret
    Secret(credentials::secret::SecretCommand),
    /// Create, list and revoke client authentication tokens
    Token(credentials::token::TokenCommand),
    /// Create a CA and node certificates for TLS
    Certs(credentials::certs::CertsCommand),
    /// Benchmark throughput, or test durability under kill -9
    Bench(bench::Bench),
    /// Run deterministic cluster simulations with fault injection
    Sim(sim::Sim),
    /// Generate a shell completion script
    Completions(completions::Completions),
    /// Generate manual pages
    Man(man::Man),
}

/// Runs the command line of this process and returns its exit code.
pub fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    if let Some(refusal) = unsupported::refusal(&args) {
        return refusal.report();
    }
    let cli = match GRAMMAR.parse::<Cli>(args) {
        Ok(cli) => cli,
        Err(error) => {
            // Clap reports help and version as errors too, with exit code 0. If printing fails,
            // there is nowhere to report that.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    let code = cli.command.run().map_or_else(|failure| failure.report(), |()| ExitCode::SUCCESS);
    logging::flush();
    code
}

impl Command {
    fn run(self) -> Result<(), Failure> {
        match self {
            Self::Serve(command) => command.run(GRAMMAR),
            Self::Dev(command) => {
                process::show_logs("error", LogFormat::Text)?;
                command.run(GRAMMAR)
            }
            Self::Get(command) => command.run(),
            Self::Set(command) => command.run(),
            Self::Del(command) => command.run(),
            Self::Incr(command) => command.run(),
            Self::Append(command) => command.run(),
            Self::Mget(command) => command.run(),
            Self::Bulk(command) => command.run(),
            Self::Scan(command) => command.run(),
            Self::Watch(command) => command.run(),
            Self::Search(command) => command.run(),
            Self::Index(command) => command.run(),
            Self::Model(command) => command.run(),
            Self::Import(command) => command.run(),
            Self::Export(command) => command.run(),
            Self::Backup(command) => command.run(),
            Self::Status(command) => command.run(),
            Self::Top(command) => command.run(),
            Self::Ring(command) => command.run(),
            Self::Cluster(command) => command.run(),
            Self::Explain(command) => command.run(),
            Self::Verify(command) => command.run(),
            Self::Salvage(command) => command.run(),
            Self::Outcome(command) => command.run(),
            Self::Conflicts(command) => command.run(),
            Self::Bucket(command) => command.run(),
            Self::Policy(command) => command.run(),
            Self::Config(command) => command.run(),
            Self::Init(command) => command.run(),
            Self::Secret(command) => command.run(),
            Self::Token(command) => command.run(),
            Self::Certs(command) => command.run(),
            Self::Bench(command) => command.run(),
            Self::Sim(command) => command.run(),
            Self::Completions(command) => command.run(GRAMMAR),
            Self::Man(command) => command.run(GRAMMAR),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        GRAMMAR.definition().debug_assert();
        short_help::shorten(GRAMMAR.definition()).debug_assert();
    }

    #[test]
    fn every_command_has_examples_in_its_help() {
        for command in Cli::command().get_subcommands_mut() {
            let name = command.get_name().to_owned();
            let help = command.render_long_help().to_string();
            assert!(help.contains(&format!("  peerage {name}")), "{name}: {help}");
        }
    }

    #[test]
    fn every_flag_of_serve_has_its_variable() {
        let known = serve::variables::known(GRAMMAR);
        let mut cli = Cli::command();
        let serve = cli.find_subcommand_mut("serve").unwrap();
        for flag in serve.get_arguments().filter_map(clap::Arg::get_long) {
            let name = format!("PEERAGE_{}", flag.replace('-', "_").to_uppercase());
            assert!(known.contains(&name), "{name}");
        }
    }

    #[test]
    fn bad_usage_is_reported_before_anything_is_done() {
        for line in [
            "peerage",
            "peerage set k",
            "peerage set k v --value-file f",
            "peerage get",
            "peerage get k --level most",
            "peerage get k -r 256",
            "peerage get k --timeout-ms 0",
            "peerage get k -o xml",
            "peerage del",
            "peerage import",
            "peerage import f --connections 0",
            "peerage scan --limit 0",
            "peerage nonsense",
        ] {
            let error = Cli::try_parse_from(line.split(' ')).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn the_port_flag_of_redis_gets_a_tip_where_a_command_has_a_port() {
        for (line, has_tip) in
            [("get k -p 7000", true), ("cluster wait -p 7000", true), ("man -p 1", false)]
        {
            let words: Vec<_> = line.split(' ').map(String::from).collect();
            let text = GRAMMAR.matches(&words).unwrap_err().to_string();
            assert_eq!(text.contains("use '--port PORT'"), has_tip, "{text}");
        }
    }

    #[test]
    fn values_may_begin_with_a_dash_and_addresses_may_be_listed() {
        let cli = Cli::try_parse_from(["peerage", "set", "k", "-5", "--addr", "a:1,b:2"]).unwrap();
        let Command::Set(set) = cli.command else { panic!("it is a set") };
        assert!(format!("{set:?}").contains(r#"["a:1", "b:2"]"#), "{set:?}");
    }
}
