//! The scenarios of `simulations/`, built into the binary, and `sim list`.

use std::io;

use clap::Args;
use peerage_sim::Scenario;

use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};

macro_rules! scenarios {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../simulations/", $name, ".toml")))),*]
    };
}

/// The name and the text of each scenario, in order of name.
const SCENARIOS: &[(&str, &str)] = scenarios![
    "back_after_a_year",
    "batch_across_replica_sets",
    "batch_through_a_crash",
    "bit_rot_in_a_sealed_segment",
    "blocked_consumers",
    "bridge_partition",
    "change_feed",
    "clock_ten_minutes_ahead",
    "clock_two_hours_ahead",
    "cloned_node",
    "concurrent_writes",
    "contended_lock",
    "context_chains",
    "convergent_removals",
    "convergent_retries",
    "counter_with_expiry",
    "disk_full",
    "eviction",
    "expire_through_a_stale_leader",
    "expiry_under_clock_skew",
    "flapping_node",
    "health_during_a_conversion",
    "minority_write_then_heal",
    "misbehaving_clients",
    "older_backup",
    "one_way_link",
    "overload",
    "overwritten_value_stays_gone",
    "pages_come_and_go",
    "pipelines_in_order",
    "pipelines_over_shards",
    "power_loss_of_all",
    "primary_fails_over",
    "primary_partitioned",
    "primary_with_a_wrong_clock",
    "quorum_refused_then_heal",
    "races_on_shared_keys",
    "races_under_clock_skew",
    "retries_through_every_node",
    "ring_copies_from_a_majority",
    "ring_fences_a_stale_coordinator",
    "ring_forces_out_a_lost_majority",
    "ring_grows_and_shrinks",
    "ring_replaces_a_lost_disk",
    "ring_waits_for_the_copy",
    "search_while_nodes_fail",
    "sessions_across_nodes",
    "sessions_through_random_nodes",
    "sick_leader_yields",
    "sick_primary_yields",
    "silent_divergence",
    "single_partition_conversion",
    "single_partition_databases",
    "sloppy_quorum_and_hints",
    "slow_disk",
    "split_cart",
    "stale_context_after_delete",
    "subscriber_moves",
    "tracked_keys",
    "transactions_through_crashes",
    "ttl_with_a_slow_clock",
    "upgrade_behind_a_partition",
    "wiped_disk",
    "write_during_a_purge",
    "zombies",
];

/// The released name of each scenario that was renamed, and its present name.
const RENAMED: &[(&str, &str)] = &[
    ("another_end_through_a_stale_leader", "expire_through_a_stale_leader"),
    ("bulk_over_several_groups", "batch_across_replica_sets"),
    ("bulk_through_a_crash", "batch_through_a_crash"),
    ("clients_that_cannot_be_trusted", "misbehaving_clients"),
    ("directory_copied", "cloned_node"),
    ("disk_emptied", "wiped_disk"),
    ("value_that_ends", "ttl_with_a_slow_clock"),
    ("write_while_the_old_value_goes", "write_during_a_purge"),
];

/// The text of the built-in scenario with this name, or that once had it.
pub(super) fn text(name: &str) -> Option<&'static str> {
    let name = RENAMED.iter().find(|(old, _)| *old == name).map_or(name, |(_, new)| new);
    SCENARIOS.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

/// Arguments of `sim list`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage sim list
  peerage sim run bridge_partition    run one of them, from any folder")]
pub(super) struct List {
    /// Output format [default: a table on a terminal, jsonl elsewhere]
    #[arg(long, short, value_enum)]
    output: Option<Format>,
}

impl List {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let format = self.output.unwrap_or_else(Format::default_for_stdout);
        let mut printer = Printer::new(format, &["name", "title"], io::stdout().lock());
        for (name, text) in SCENARIOS {
            let scenario = Scenario::from_toml(text).expect("a built-in scenario is valid");
            let cells = [Cell::Text(String::from(*name)), Cell::Text(scenario.name)];
            printer.row(&cells).map_err(Failure::output)?;
        }
        printer.end().map_err(Failure::output)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_released_name_still_loads() {
        let names = concat!(
            include_str!("../../../tests/fixtures/ba1197c/scenario_names.txt"),
            include_str!("../../../tests/fixtures/afe88a1/scenario_names.txt"),
            include_str!("../../../tests/fixtures/93ecfef/scenario_names.txt"),
            include_str!("../../../tests/fixtures/7550ea5/scenario_names.txt")
        );
        assert_eq!(names.lines().count(), 44 + 55 + 56 + 64);
        for name in names.lines() {
            assert!(crate::cli::sim::source::load(Some(name.as_ref()), &[]).is_ok(), "{name}");
        }
    }

    #[test]
    fn every_scenario_file_is_built_in_and_valid() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/simulations");
        let files = std::fs::read_dir(folder).unwrap();
        let mut names: Vec<String> = files
            .filter_map(|file| {
                Some(file.unwrap().file_name().to_str()?.strip_suffix(".toml")?.to_owned())
            })
            .collect();
        names.sort();
        assert_eq!(names, SCENARIOS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
        for (name, text) in SCENARIOS {
            assert!(Scenario::from_toml(text).is_ok(), "{name}");
        }
    }
}
