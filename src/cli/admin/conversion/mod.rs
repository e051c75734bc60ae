//! Plans the conversion of buckets to or from a single partition, starts it and shows its progress.
//! The cluster does the work, so it goes on if this process ends.

mod room;

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount};
use peerage_client::Call;
use peerage_core::api::Subcode;
use peerage_core::hash::DEFAULT_BUCKET;
use peerage_core::limits::{CHANGE_TIMEOUT_MS, PAGE_KEYS_MAX};
use serde::Deserialize;

use super::cluster::confirm;
use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::serve::RedisMode;
use crate::tools::client::retry;
use crate::tools::pages::{FullPage, Large, Stored, databases, with_siblings};
use crate::tools::text::{counted, printable_cut};
use room::Size;

const POLL: Duration = Duration::from_millis(50);

/// What happens once the plan is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consent {
    DryRun,
    Ask,
    /// A script runs the command, and needs `--yes` only if values would be dropped.
    Implied,
    Given,
}

/// The plan for one bucket.
struct Move {
    name: String,
    size: Size,
    targets: BTreeMap<String, u64>,
}

/// A bucket as BUCKETS lists it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Listed {
    name: String,
    single_partition: bool,
    convergent: bool,
    view: String,
    conversion: Option<State>,
}

#[derive(Deserialize)]
struct State {
    stage: String,
    keys: u64,
    obstacle: Option<String>,
    failure: Option<String>,
}

impl Consent {
    pub(super) fn of(is_dry_run: bool, is_given: bool) -> Self {
        if is_dry_run {
            Self::DryRun
        } else if is_given {
            Self::Given
        } else {
            Self::Ask
        }
    }
}

impl Listed {
    /// Asks for a bucket in a layout of this epoch or a later one.
    fn of(client: &mut Client, name: &str, epoch: Option<u64>) -> Result<Self, Failure> {
        loop {
            let answer = retry::call(client, &Call::read("BUCKETS"))?;
            if answer.number("epoch") >= epoch {
                let all: Vec<Self> =
                    serde_json::from_str(answer.raw("buckets").map_or("", |it| it.get()))
                        .map_err(|error| Failure::unreadable(error.to_string()))?;
                return Ok(all.into_iter().find(|it| it.name == name).unwrap_or_default());
            }
            client.pause(POLL);
        }
    }

    fn running(&self) -> Option<&State> {
        self.conversion.as_ref().filter(|it| it.stage != "done")
    }
}

/// `cluster set-redis-mode`.
pub(super) fn set_redis_mode(
    flags: &ClientFlags,
    mode: RedisMode,
    consent: Consent,
) -> Result<(), Failure> {
    let names: Vec<String> = [DEFAULT_BUCKET.to_owned()].into_iter().chain(databases()).collect();
    convert(flags, &names, mode == RedisMode::Standalone, consent)?;
    if consent != Consent::DryRun {
        retry::call(
            &mut connect(flags)?,
            &Call::write("SET_REDIS_MODE").text("mode", mode.name()),
        )?;
        eprintln!("The Redis mode is {}.", mode.name());
    }
    Ok(())
}

/// Converts those of the buckets that have the other policy, one after the other.
pub(super) fn convert(
    flags: &ClientFlags,
    names: &[String],
    to_single: bool,
    consent: Consent,
) -> Result<(), Failure> {
    let (client, mut moves) = (&mut connect(flags)?, Vec::new());
    let mut drops_values = false;
    if consent != Consent::DryRun {
        settle(client)?;
    }
    for name in names {
        let mut listed = Listed::of(client, name, None)?;
        if listed.running().is_some() {
            eprintln!("{name} is being converted already");
            if consent == Consent::DryRun {
                continue;
            }
            listed = watch(client, name, None, None)?;
        }
        if listed.single_partition == to_single {
            continue;
        }
        if to_single && (listed.convergent || listed.view == "siblings") {
            return Err(Failure::Failed(format!(
                "bucket {name} keeps concurrent values, which a single partition cannot; nothing \
                 was changed"
            )));
        }
        let it = Move {
            name: name.clone(),
            size: Size::of(client, name)?,
            targets: room::targets(client, name, to_single)?,
        };
        let nodes: Vec<&str> = it.targets.keys().map(String::as_str).collect();
        eprintln!(
            "{name}: {}, {}, to {} on {}",
            counted(HumanCount(it.size.keys), "key"),
            HumanBytes(it.size.bytes),
            if to_single { "one partition" } else { "all partitions" },
            nodes.join(", ")
        );
        if to_single && it.size.keys > 0 && consent != Consent::Given {
            drops_values |= warn_of_siblings(client, name)?;
        }
        moves.push(it);
    }
    if !moves.is_empty() {
        room::check(client, flags, &moves, to_single)?;
        eprintln!("A bucket refuses requests while it is converted, which needs every node.");
    }
    match consent {
        Consent::DryRun => {
            eprintln!("Nothing was changed.");
            return Ok(());
        }
        Consent::Ask if !moves.is_empty() => confirm()?,
        Consent::Implied if drops_values => confirm()?,
        Consent::Ask | Consent::Implied | Consent::Given => {}
    }
    run(client, moves, to_single)
}

/// Converts the buckets one after another.
fn run(client: &mut Client, moves: Vec<Move>, to_single: bool) -> Result<(), Failure> {
    for Move { name, size, .. } in moves {
        let call = |command| {
            Call::write(command)
                .text("bucket", &name)
                .json("single_partition", &to_single.to_string())
        };
        // A conversion reads the records of all buckets, which an empty one can do without.
        if size.keys == 0 && client.call(&call("BUCKET_SET")).is_ok() {
            continue;
        }
        let epoch = client.call(&call("BUCKET_CONVERT"))?.number("epoch");
        if let Some(why) =
            watch(client, &name, epoch, Some(size.keys))?.conversion.and_then(|it| it.failure)
        {
            return Err(Failure::Failed(format!(
                "bucket {name} keeps its keys and its old policy: {why}"
            )));
        }
    }
    Ok(())
}

/// Warns, and returns true, if a key has siblings that no merge rule makes one value of.
fn warn_of_siblings(client: &mut Client, bucket: &str) -> Result<bool, Failure> {
    let mut next = Some(0);
    while let Some(cursor) = next {
        let scan = with_siblings(Call::scan(cursor, PAGE_KEYS_MAX as u64)).text("bucket", bucket);
        let page = FullPage::of(&retry::call(client, &scan)?)?;
        for (index, Stored { key, shown, siblings }) in page.records.iter().enumerate() {
            let drops = match page.large.get(&index) {
                Some(Large::Sibling) => true,
                Some(Large::Shown(_)) => !siblings.is_empty(),
                None => siblings.first().is_some_and(|winner| winner.value == shown.value),
            };
            if drops {
                eprintln!(
                    "{bucket}: keys with siblings, such as '{}', will keep only the value that a \
                     read shows",
                    printable_cut(key, 60)
                );
                return Ok(true);
            }
        }
        next = page.next;
    }
    Ok(false)
}

/// `bucket cancel`.
pub(super) fn cancel(flags: &ClientFlags, name: &str) -> Result<(), Failure> {
    let client = &mut connect(flags)?;
    settle(client)?;
    if Listed::of(client, name, None)?.running().is_none() {
        return Err(Failure::Failed(format!(
            "bucket {name} is not being converted; nothing was changed"
        )));
    }
    let answer =
        client.call(&Call::write("BUCKET_CONVERT").text("bucket", name).json("cancel", "true"))?;
    let failure =
        watch(client, name, answer.number("epoch"), None)?.conversion.and_then(|it| it.failure);
    failure.map(drop).ok_or_else(|| {
        Failure::Failed(format!("it was too late: bucket {name} has been converted"))
    })
}

/// Has the cluster decide every earlier change, so that the next listing of the buckets is final.
fn settle(client: &mut Client) -> Result<(), Failure> {
    match client.call(&Call::write("BUCKET_SET").text("bucket", DEFAULT_BUCKET)) {
        // The refusal of an empty change settles as much as its success.
        Err(Failure::Failed(why)) if Subcode::BucketConverting.is_in(&why) => Ok(()),
        result => result.map(drop),
    }
}

/// Shows the progress until the bucket serves again.
fn watch(
    client: &mut Client,
    name: &str,
    epoch: Option<u64>,
    keys: Option<u64>,
) -> Result<Listed, Failure> {
    let (progress, mut counted) = (Progress::start("convert", keys), 0);
    loop {
        let listed = Listed::of(client, name, epoch).map_err(|why| {
            Failure::Unknown(format!(
                "{why}; the conversion goes on; repeat the command to follow it"
            ))
        })?;
        let Some(state) = listed.running() else {
            let has_failed = listed.conversion.as_ref().is_some_and(|it| it.failure.is_some());
            if let Some(keys) = keys.filter(|&keys| keys > 0 && !has_failed) {
                progress.reach(keys.saturating_sub(counted), keys);
                eprintln!("{name}: {}", progress.finish());
            }
            // An empty change is answered once every node has the newest layout.
            retry::call(client, &Call::write("BUCKET_SET").text("bucket", name))?;
            return Ok(listed);
        };
        // Copying a key and deleting its original count as half each.
        let copied = keys.filter(|_| state.stage == "cleaning" && state.failure.is_none());
        let done = state.keys.midpoint(copied.unwrap_or(0)).max(counted);
        progress.set_status(state.obstacle.as_ref().unwrap_or(&state.stage).clone());
        progress.reach(done - std::mem::replace(&mut counted, done), done);
        client.pause(POLL);
    }
}

fn connect(flags: &ClientFlags) -> Result<Client, Failure> {
    flags.outside_buckets().client_with_timeout(CHANGE_TIMEOUT_MS)
}
