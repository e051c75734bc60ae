//! Random runs whose only events are a slow ring change and the failure of one node during it.

use peerage_core::api::Mode;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::faults::{Fault, NodeFault, RingStep};
use super::options::Options;
use super::{Action, Step};

/// These tell the random streams of the options and of the steps from the others of a seed.
const OPTIONS_STREAM: u64 = 0x6a6f_696e_7421_2121;
const STEPS_STREAM: u64 = 0x7669_6374_696d_2121;
/// When the change is asked for. The probers have stored their data by then.
const CHANGE_US: u64 = 2_000_000;
/// About the time until the members agree that a node is dead, and let it be replaced.
const REPLACEMENT_US: u64 = 10_000_000;

/// Turns one in ten of the seeds without sites into such a run, which keeps its further clients.
pub(crate) fn draw_options(options: &mut Options) {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(options.seed ^ OPTIONS_STREAM);
    if !rng.random_ratio(1, 10) || !options.sites().is_empty() {
        return;
    }
    let (nodes, newcomers, replicas) =
        [(4, 1, 3), (4, 1, 3), (5, 2, 3), (4, 0, 3), (4, 0, 3), (5, 0, 3), (5, 0, 5)]
            [rng.random_range(0..7)];
    // It has no disaster, whose large collections would take too long at this rate of transfers.
    *options = Options {
        nodes,
        newcomers,
        replicas,
        ring_failure: true,
        ring_probers: 3,
        sync_bytes_per_s: 32 * 1024,
        range_keys: 3,
        ops_per_s: 20,
        shards: options.shards,
        mode: options.mode,
        conditional: options.conditional,
        page_bytes: options.page_bytes,
        journal_bytes: options.journal_bytes,
        content_check_us: options.content_check_us,
        frugal: options.frugal,
        search: options.search,
        pipelines: options.pipelines,
        transactions: options.transactions,
        racers: options.racers,
        single_partition: options.single_partition,
        mergers: options.mergers,
        cachers: options.cachers,
        chain_writers: options.chain_writers,
        converters: options.converters,
        consumers: options.consumers,
        probers: options.probers,
        subscribers: options.subscribers,
        trackers: options.trackers,
        health_checks: options.health_checks,
        ..Options::calm(options.seed)
    };
}

/// The ring change and the failure, if the run has them.
pub(crate) fn draw_steps(options: &Options) -> Vec<Step> {
    if !options.ring_failure {
        return Vec::new();
    }
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(options.seed ^ STEPS_STREAM);
    let ring = |place, step| Fault::Node(place, NodeFault::Ring(step));
    let [place, mut victim] = [(); 2].map(|()| rng.random_range(0..options.nodes));
    let latest_us = if rng.random() { 2_000_000 } else { 9_000_000 };
    let mut failure_us = CHANGE_US + rng.random_range(200_000..latest_us);
    let change = match rng.random_range(0..4_u8) {
        _ if options.newcomers > 0 => {
            (options.founders()..options.nodes).map(|it| ring(it, RingStep::Join)).collect()
        }
        0 => {
            // Any other victim would be the second failure of a replica set.
            (victim, failure_us) = (place, failure_us + REPLACEMENT_US);
            vec![ring(place, RingStep::Replace)]
        }
        1 if options.mode == Mode::Masterless => {
            vec![ring(place, RingStep::SetReplicas(if options.replicas == 3 { 5 } else { 3 }))]
        }
        _ => vec![ring(place, RingStep::Remove)],
    };
    let mut plan: Vec<_> = change.into_iter().map(|fault| (CHANGE_US, fault)).collect();
    let span_us = rng.random_range(8_000_000..14_000_000);
    let failure = match rng.random_range(0..3_u8) {
        0 => Fault::Pause(victim, span_us),
        1 => Fault::power_loss(victim),
        _ => Fault::Crash(victim),
    };
    plan.extend([(failure_us, failure), (failure_us + span_us, Fault::Start(victim))]);
    if rng.random_ratio(1, 5) {
        let cancel = ring((victim + 1) % options.nodes, RingStep::Cancel);
        plan.push((failure_us + rng.random_range(0..5_000_000), cancel));
    }
    plan.into_iter().map(|(at_us, fault)| Step { at_us, action: Action::Fault(fault) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn default_seeds_fail_a_node_during_every_kind_of_change() {
        let seeds: Vec<_> = (1..3_000).map(|seed| Scenario::random(seed).options).collect();
        let draws = |mode, word: &str| {
            let mut steps = seeds.iter().filter(|it| it.mode == mode).flat_map(draw_steps);
            steps.any(|step| matches!(step.action, Action::Fault(fault) if fault.word() == word))
        };
        for word in ["join", "remove", "replace", "cancel", "crash", "pause"] {
            assert!(draws(Mode::Masterless, word) && draws(Mode::PrimarySecondary, word), "{word}");
        }
        assert!(draws(Mode::Masterless, "set_replicas"));
    }
}
