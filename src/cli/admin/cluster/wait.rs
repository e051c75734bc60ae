//! `cluster wait`: polls STATUS until a node may be stopped, and prints what changes meanwhile.
//!
//! While the nodes speak different peer protocols, only further restarts can help. So the command
//! fails then, instead of holding up the rollout that would make them.

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use peerage_client::{Answer, Call};
use peerage_core::wire::ProtocolMismatch;
use tokio::time::Instant;

use super::progress::{Member, RingState};
use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;
use crate::cli::output::Format;
use crate::cli::output::text::counted;
use crate::cli::process;
use crate::cli::settings::units;

/// Time between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Shortest time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which no node may answer, as while it starts, before the command gives up.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How long a protocol mismatch must last before the command gives up. Nodes go on reporting one
/// for a moment after the last restart.
const MISMATCH_MAX: Duration = Duration::from_millis(ProtocolMismatch::SHOWN_MS + 1_000);
/// The timeout for another member than the queried node, in milliseconds.
const MEMBER_TIMEOUT_MS: u32 = 500;

/// The backlog of an index that counts as current, because one that is written always has some.
const QUEUED_BYTES_MAX: u64 = 512 * 1024;
const UNEMBEDDED_MAX: u64 = 64;

/// Arguments of `cluster wait`.
#[derive(Args, Debug)]
pub(crate) struct Wait {
    /// Also wait until at least this many nodes are up and own data
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    nodes: Option<u64>,
    /// Give up with exit code 1 after this many seconds; the change goes on [default: never]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    timeout: Option<u64>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Wait {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let runtime = process::runtime()?;
        let mut flags = self.client.outside_buckets();
        let mut client = flags.client()?;
        let started = Instant::now();
        let (mut heard, mut next_report, mut reported) = (started, started, Vec::new());
        let mut split_since = None;
        loop {
            let pending = match client.try_read(&Call::read("STATUS"))? {
                Ok(answer) => {
                    heard = Instant::now();
                    let ring = RingState::of(&answer)?;
                    let mut pending = ring.pending_before_a_stop(self.nodes.unwrap_or(0));
                    if pending.is_empty() {
                        pending = self.indexing(&answer, &ring);
                    }
                    if pending.is_empty() {
                        return self.finish(&answer, &ring);
                    }
                    match self.mismatch(&ring) {
                        None => split_since = None,
                        Some(text)
                            if split_since.get_or_insert(heard).elapsed() >= MISMATCH_MAX =>
                        {
                            return Err(Failure::Failed(format!("cannot settle: {text}")));
                        }
                        Some(_) => {}
                    }
                    // The node that is asked may be the one that leaves.
                    let known = flags.addr.len();
                    for member in ring.members {
                        if !flags.addr.contains(&member.client_addr) {
                            flags.addr.push(member.client_addr);
                        }
                    }
                    if flags.addr.len() > known {
                        client = flags.client()?;
                    }
                    pending
                }
                Err(failure) if heard.elapsed() >= SILENCE_MAX => return Err(failure),
                Err(_) => vec![format!("waiting: no answer from {}", flags.addr.join(", "))],
            };
            if let Some(seconds) = self.timeout.filter(|&it| started.elapsed().as_secs() >= it) {
                let pending = pending.join("\n  ");
                return Err(Failure::Failed(format!(
                    "not settled after {seconds} s:\n  {pending}"
                )));
            }
            if pending != reported && Instant::now() >= next_report {
                eprintln!("{}", pending.join("\n"));
                (next_report, reported) = (Instant::now() + REPORT_INTERVAL, pending);
            }
            process::pause(&runtime, POLL_INTERVAL);
        }
    }

    /// A protocol mismatch that the queried node reports, or else a member that it cannot reach.
    fn mismatch(&self, ring: &RingState) -> Option<String> {
        ring.protocol_mismatch.clone().or_else(|| {
            let absent = ring.members.iter().find(|member| !member.reachable)?;
            let status = self.status_of(absent)?;
            Some(format!("{} says that {}", absent.name, status.text("protocol_mismatch")?))
        })
    }

    /// The members that cannot search yet. One that this command cannot reach itself is left out.
    fn indexing(&self, status: &Answer, ring: &RingState) -> Vec<String> {
        let figures = |status: &Answer| -> Option<Answer> {
            serde_json::from_str(status.raw("search")?.get()).ok()
        };
        let is_asked = |member: &Member| status.text("node").is_some_and(|it| it == member.name);
        let waiting = |member: &Member| {
            let index =
                if is_asked(member) { figures(status) } else { figures(&self.status_of(member)?) };
            Some(format!("waiting: {} {}", member.name, backlog(&index?)?))
        };
        // A node that owns data and has no index knows that no other node has one.
        let has_none = figures(status).is_some_and(|own| own.number("partitions") == Some(0))
            && ring.members.iter().any(|member| is_asked(member) && member.partitions > 0);
        ring.members.iter().filter(|_| !has_none).filter_map(waiting).collect()
    }

    fn status_of(&self, member: &Member) -> Option<Answer> {
        let mut flags = self.client.outside_buckets();
        flags.addr = vec![member.client_addr.clone()];
        flags.timeout_ms = Some(MEMBER_TIMEOUT_MS);
        flags.client().ok()?.try_read(&Call::read("STATUS")).ok()?.ok()
    }

    fn finish(&self, status: &Answer, ring: &RingState) -> Result<(), Failure> {
        for advice in ring.sites.iter().filter_map(|site| site.advice.as_ref()) {
            eprintln!("warning: {advice}");
        }
        let line = if self.client.output.is_some_and(|format| format != Format::Table) {
            status.to_json()
        } else {
            let owners = counted(ring.living_owners(), "node");
            format!("settled: data on {owners}, {}", ring.copies())
        };
        writeln!(io::stdout().lock(), "{line}").map_err(Failure::output)
    }
}

/// What the index with these figures has yet to do.
fn backlog(index: &Answer) -> Option<String> {
    let figure = |name| index.number(name).unwrap_or(0);
    let (current, all) = (figure("partitions_current"), figure("partitions"));
    if current < all {
        Some(format!("has indexed {current} of {all} partitions for search"))
    } else if figure("queued_bytes") > QUEUED_BYTES_MAX {
        Some(String::from("is indexing recent writes for search"))
    } else {
        let is_embedding = figure("unembedded") > UNEMBEDDED_MAX && figure("model_missing") == 0;
        is_embedding.then(|| format!("has {} values to embed", figure("unembedded")))
    }
}
