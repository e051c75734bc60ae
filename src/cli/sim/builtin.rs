//! The scenarios of `simulations/`, built into the binary, and `sim list`.

use std::io;

use clap::Args;
use peerage_sim::Scenario;

use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};

macro_rules! scenarios {
    ($folder:literal: $($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../", $folder, "/", $name, ".toml")))),*]
    };
}

/// The name and the text of each scenario that shows one idea to a new user.
const TUTORIALS: &[(&str, &str)] = scenarios!["simulations":
    "bridge_partition",
    "concurrent_writes",
    "contended_lock",
    "disk_full",
    "minority_write_then_heal",
    "one_way_link",
    "power_loss_of_all",
    "primary_fails_over",
    "quorum_refused_then_heal",
    "ring_grows_and_shrinks",
    "sessions_across_nodes",
    "sloppy_quorum_and_hints",
    "slow_disk",
    "split_cart",
];

/// The name and the text of each scenario that tests one mechanism under faults.
const FAULT_TESTS: &[(&str, &str)] = scenarios!["simulations/faults":
    "aimed_faults",
    "back_after_a_year",
    "batch_across_replica_sets",
    "batch_through_a_crash",
    "bit_rot_in_a_sealed_segment",
    "blocked_consumers",
    "broken_minority",
    "change_feed",
    "clock_ten_minutes_ahead",
    "clock_two_hours_ahead",
    "cloned_node",
    "context_chains",
    "convergent_removals",
    "convergent_retries",
    "corruption_of_any_record",
    "counter_with_expiry",
    "crashes_before_the_sync",
    "every_command",
    "eviction",
    "expire_through_a_stale_leader",
    "expiry_under_clock_skew",
    "flapping_node",
    "health_during_a_conversion",
    "misbehaving_clients",
    "older_backup",
    "overload",
    "overwritten_value_stays_gone",
    "pages_come_and_go",
    "pipelines_in_order",
    "pipelines_over_shards",
    "primary_partitioned",
    "primary_with_a_wrong_clock",
    "races_on_shared_keys",
    "races_under_clock_skew",
    "retries_through_every_node",
    "ring_copies_from_a_majority",
    "ring_fences_a_stale_coordinator",
    "ring_forces_out_a_lost_majority",
    "ring_replaces_a_lost_disk",
    "ring_waits_for_the_copy",
    "search_while_nodes_fail",
    "sessions_through_random_nodes",
    "sick_leader_yields",
    "sick_primary_yields",
    "silent_divergence",
    "single_partition_conversion",
    "single_partition_databases",
    "stale_context_after_delete",
    "subscriber_moves",
    "tracked_keys",
    "transactions_through_crashes",
    "ttl_with_a_slow_clock",
    "wiped_disk",
    "write_during_a_purge",
    "zombies",
];

/// The text of the built-in scenario with this name.
pub(super) fn text(name: &str) -> Option<&'static str> {
    TUTORIALS.iter().chain(FAULT_TESTS).find(|(known, _)| *known == name).map(|(_, text)| *text)
}

/// The built-in scenario whose name is spelled most like this one, unless none is similar.
pub(super) fn nearest(name: &str) -> Option<&'static str> {
    let names = TUTORIALS.iter().chain(FAULT_TESTS).map(|(known, _)| *known);
    let (distance, nearest) = names.map(|known| (strsim::levenshtein(name, known), known)).min()?;
    (distance <= name.len() / 2).then_some(nearest)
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
        let mut printer = Printer::new(format, &["name", "title", "kind"], io::stdout().lock());
        let tutorials = TUTORIALS.iter().map(|scenario| (scenario, "tutorial"));
        let fault_tests = FAULT_TESTS.iter().map(|scenario| (scenario, "fault test"));
        let mut rows: Vec<_> = tutorials.chain(fault_tests).collect();
        rows.sort_unstable();
        for (&(name, text), kind) in rows {
            let scenario = Scenario::from_toml(text).expect("a built-in scenario is valid");
            let cells = [name.to_owned(), scenario.name, kind.to_owned()].map(Cell::Text);
            printer.row(&cells).map_err(Failure::output)?;
        }
        printer.end().map_err(Failure::output)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_misspelled_name_has_a_nearest_scenario() {
        assert_eq!(nearest("bulk_through_a_crash"), Some("batch_through_a_crash"));
        assert_eq!(nearest("mine"), None);
    }

    #[test]
    fn every_scenario_file_is_built_in_and_valid() {
        assert_built_in("simulations", TUTORIALS);
        assert_built_in("simulations/faults", FAULT_TESTS);
    }

    fn assert_built_in(folder: &str, scenarios: &[(&str, &str)]) {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let files = std::fs::read_dir(folder).unwrap();
        let mut names: Vec<String> = files
            .filter_map(|file| {
                Some(file.unwrap().file_name().to_str()?.strip_suffix(".toml")?.to_owned())
            })
            .collect();
        names.sort();
        assert_eq!(names, scenarios.iter().map(|(name, _)| *name).collect::<Vec<_>>());
        for (name, text) in scenarios {
            assert!(Scenario::from_toml(text).is_ok(), "{name}");
        }
    }
}
