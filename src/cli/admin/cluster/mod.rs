//! `cluster`: commands that change who owns the data, and one that waits until they are done.

mod plan;
pub(in crate::cli) mod progress;
mod wait;

use std::io::{self, BufRead, Write};

use clap::{Args, Subcommand};
use peerage_client::Call;
use peerage_core::limits;

use super::conversion::{Consent, set_redis_mode};
use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;
use crate::cli::output::Format;
use crate::cli::serve::RedisMode;

/// Arguments of `cluster`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A node joins by starting with --seed, and a dead one is replaced by `peerage serve --replace`. The
commands here do the rest. Each change prints its plan and asks before it does anything; it then
runs in the background while the cluster serves. Where tokens are needed, changes need an admin's.

Examples:
  peerage cluster wait --nodes 3          until three nodes own their share
  peerage cluster remove n2 --dry-run     only print what would move
  peerage cluster remove n2 --yes && peerage cluster wait
  peerage cluster set-replicas 5
  peerage cluster set-replicas 3 --site us   once the nodes of a new site have joined
  peerage cluster remove-site eu")]
pub(crate) struct ClusterCommand {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Give a member that owns nothing its share of the data
    Add {
        /// The member, as `peerage status` names it
        name: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Move the data of a living or dead member to the others, then remove it
    Remove {
        /// The member, as `peerage status` names it
        name: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Change the replication factor, or give a new site its first one
    SetReplicas {
        /// Copies of each key, 1 to 7; `remove-site` takes the last copy from a site
        #[arg(value_name = "N")]
        #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(limits::REPLICAS_MAX)))]
        replicas: u8,
        /// The site that is to hold these copies; required if there are several
        #[arg(long, value_name = "NAME")]
        site: Option<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Hand the data of a site to the other sites, then remove all its members
    RemoveSite {
        /// The site, as `peerage status` names it
        name: String,
        /// The site is gone for good: remove it at once, even if no majority is left; writes that
        /// only it had are lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Convert the databases 0 to 15, pausing one at a time, and change what Redis clients are told
    SetRedisMode {
        /// The new mode
        mode: RedisMode,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Abandon the change that is still copying data, and all queued ones
    Cancel {
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove dead members when no majority is left; acknowledged writes may be lost
    ForceRemove {
        /// The members that are gone for good
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Show progress until no change is pending, every member is up and every copy is complete
    Wait(wait::Wait),
}

#[derive(Args, Debug)]
struct ChangeFlags {
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl ClusterCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match &self.what {
            What::Add { name, flags } => flags.run("CLUSTER_ADD", |call| call.text("node", name)),
            What::Remove { name, flags } => {
                flags.run("CLUSTER_REMOVE", |call| call.text("node", name))
            }
            What::SetReplicas { replicas, site, flags } => {
                flags.run("CLUSTER_SET_REPLICAS", |call| {
                    let call = call.number("replicas", u64::from(*replicas));
                    site.iter().fold(call, |call, site| call.text("site", site))
                })
            }
            What::RemoveSite { name, force, flags } => flags.run("CLUSTER_REMOVE_SITE", |call| {
                call.text("site", name).json("force", &force.to_string())
            }),
            What::Cancel { flags } => flags.run("CLUSTER_CANCEL", |call| call),
            What::ForceRemove { names, flags } => {
                let names = serde_json::Value::from(&names[..]).to_string();
                flags.run("CLUSTER_FORCE_REMOVE", |call| call.json("nodes", &names))
            }
            What::SetRedisMode { mode, flags } => {
                set_redis_mode(&flags.client, *mode, Consent::of(flags.dry_run, flags.yes))
            }
            What::Wait(wait) => wait.run(),
        }
    }
}

impl ChangeFlags {
    /// Shows the plan of a command and, once that is confirmed, carries it out.
    fn run(&self, command: &str, with_arguments: impl Fn(Call) -> Call) -> Result<(), Failure> {
        let mut client =
            self.client.outside_buckets().client_with_timeout(limits::CHANGE_TIMEOUT_MS)?;
        let dry_run = with_arguments(Call::read(command)).json("dry_run", "true");
        let mut answer = client.call(&dry_run).map_err(nothing_changed)?;
        let mut plan = plan::Plan::of(&answer)?;
        plan.warn_of_transactions(&mut client).map_err(nothing_changed)?;
        let is_for_display = self.client.format() == Format::Table;
        let will_apply = !self.dry_run && !plan.changes_nothing;
        if is_for_display {
            plan.show(&mut io::stdout().lock()).map_err(Failure::output)?;
        } else if will_apply && !self.yes {
            plan.show(&mut io::stderr().lock()).map_err(Failure::output)?;
        }
        if will_apply {
            if !self.yes {
                confirm()?;
            }
            answer = client.call(&with_arguments(Call::write(command)))?;
        }
        let last_line = if !is_for_display {
            plan.json_reply(&answer)
        } else if !answer.claim("applied") {
            String::from("Nothing was changed.")
        } else if plan.moves > 0 || !plan.sites.is_empty() {
            String::from("Accepted. `peerage cluster wait` shows the progress.")
        } else {
            String::from("Accepted.")
        };
        writeln!(io::stdout().lock(), "{last_line}").map_err(Failure::output)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the failure")]
fn nothing_changed(failure: Failure) -> Failure {
    Failure::Failed(format!("{failure} Nothing was changed."))
}

/// Asks the user whether to go ahead.
pub(in crate::cli) fn confirm() -> Result<(), Failure> {
    eprint!("Go ahead? [y/N] ");
    let mut line = String::new();
    // Input that cannot be read confirms nothing.
    if io::stdin().lock().read_line(&mut line).unwrap_or(0) == 0 {
        eprintln!();
        let text = "no confirmation could be read, and nothing was changed; add --yes";
        return Err(Failure::Usage(String::from(text)));
    }
    match line.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::Failed(String::from("not confirmed; nothing was changed"))),
    }
}
