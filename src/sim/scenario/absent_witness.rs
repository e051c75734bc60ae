//! Random runs whose only event is a restore or a clone while those who could reveal it are away.
//!
//! A node and one witness take writes behind a partition. Then the node gets an earlier disk and
//! changes sides, so that it forms majorities with members that have missed those writes.

use peerage_core::api::Mode;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::bounds::stream;
use super::faults::{Fault, NodeFault};
use super::options::Options;
use super::{Action, Place, Step};

const CUT_US: u64 = 1_000_000;
const BACKUP_US: u64 = 2_000_000;
/// The witness has stored a later position by then.
const COPY_US: u64 = 9_000_000;

/// Turns one in nine of the masterless seeds without sites into such a run. Most have more
/// members than replicas, so that a majority of the one is none of the other.
pub(crate) fn draw_options(options: &mut Options) {
    let mut rng = stream(options.seed, "absent witness");
    if !rng.random_ratio(1, 9) || !options.sites().is_empty() || options.mode != Mode::Masterless {
        return;
    }
    *options = Options {
        nodes: [3, 4, 5, 5][rng.random_range(0..4)],
        conditional: 50,
        absent_witness: true,
        bounds: options.bounds,
        duration_us: 26_000_000,
        ..Options::calm(options.seed)
    };
}

/// The faults, if the run has them.
pub(crate) fn draw_steps(options: &Options) -> Vec<Step> {
    if !options.absent_witness {
        return Vec::new();
    }
    let mut rng = stream(options.seed, "steps of an absent witness");
    let mut places: Vec<Place> = (0..options.nodes).collect();
    places.shuffle(&mut rng);
    let [witness, node, other, ..] = places[..] else { return Vec::new() };
    let split = |at: usize| Fault::Partition(vec![places[..at].to_vec(), places[at..].to_vec()]);
    let mut plan = vec![(CUT_US, split(2)), (BACKUP_US, Fault::Node(node, NodeFault::Backup))];
    let restore = |how| [(COPY_US, split(1)), (COPY_US + 1, Fault::Node(node, how))];
    let variant = rng.random_range(0..6_u8);
    match variant {
        0 | 5 => plan.push((COPY_US, Fault::Node(other, NodeFault::Clone(node)))),
        1 | 2 => {
            plan.extend(restore(NodeFault::RestoreWithFlag));
            // The flag needs neither the witness's memory nor a start that survives.
            let victim = if rng.random() { witness } else { node };
            let crash_us = COPY_US + (1_u64 << rng.random_range(8..22_u32));
            plan.push((crash_us, Fault::power_loss(victim)));
            plan.push((crash_us + 100_000, Fault::Start(victim)));
        }
        _ => plan.extend(restore(NodeFault::Restore)),
    }
    let healed_us = COPY_US + rng.random_range(1_000_000..6_000_000);
    plan.push((healed_us, Fault::Heal));
    if variant == 0 {
        // The operator restarts the original as its warning says, while the clients go on.
        plan.push((healed_us + 2_000_000, Fault::Crash(node)));
        plan.push((healed_us + 2_100_000, Fault::Start(node)));
    }
    plan.into_iter().map(|(at_us, fault)| Step { at_us, action: Action::Fault(fault) }).collect()
}
