//! The scenarios of `simulations/`, built into the binary, and `sim list`.

use std::io;

use clap::Args;

use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};
use crate::sim::Scenario;

macro_rules! scenarios {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../simulations/", $name, ".toml")))),*]
    };
}

/// The name and the text of each scenario, in order of name.
const SCENARIOS: &[(&str, &str)] = scenarios![
    "another_end_through_a_stale_leader",
    "back_after_a_year",
    "bit_rot_in_a_sealed_segment",
    "bridge_partition",
    "bulk_over_several_groups",
    "bulk_through_a_crash",
    "clients_that_cannot_be_trusted",
    "clock_ten_minutes_ahead",
    "clock_two_hours_ahead",
    "concurrent_writes",
    "contended_lock",
    "counter_with_expiry",
    "directory_copied",
    "disk_emptied",
    "disk_full",
    "expiry_under_clock_skew",
    "flapping_node",
    "minority_write_then_heal",
    "older_backup",
    "one_way_link",
    "overwritten_value_stays_gone",
    "pipelines_in_order",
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
    "sloppy_quorum_and_hints",
    "slow_disk",
    "stale_context_after_delete",
    "transactions_through_crashes",
    "value_that_ends",
    "write_while_the_old_value_goes",
    "zombies",
];

/// The text of the built-in scenario with this name.
pub(super) fn text(name: &str) -> Option<&'static str> {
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
