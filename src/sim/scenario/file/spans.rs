//! `for` on a fault that does not end by itself, which stands for the steps that end it.

use peerage_core::ordering::OrderBy;

use crate::scenario::faults::{Fault, NodeFault};
use crate::scenario::{Action, Step};

/// The faults that undo this one; none if it cannot take `for`.
pub(super) fn undoing(fault: &Fault) -> Vec<Fault> {
    match fault {
        Fault::Partition(_) | Fault::OneWay(..) => vec![Fault::Heal],
        Fault::Crash(_) | Fault::PowerLoss(..) | Fault::Node(_, NodeFault::Stop) => {
            fault.places().into_iter().map(Fault::Start).collect()
        }
        Fault::Clock(place, _) => vec![Fault::Clock(*place, 0)],
        Fault::Node(place, NodeFault::Drift(_)) => vec![Fault::Node(*place, NodeFault::Drift(0))],
        Fault::Start(_)
        | Fault::Heal
        | Fault::Pause(..)
        | Fault::Disk(..)
        | Fault::Link(..)
        | Fault::Node(..)
        | Fault::Client(..) => Vec::new(),
    }
}

/// Sorts steps by time, and adds the ending of each that has an end. When a cut ends, the others
/// stay. Each given step is returned with its index.
pub(super) fn with_endings(steps: &[(Step, Option<u64>)]) -> Vec<(Step, Option<usize>)> {
    let starts = steps.iter().enumerate().map(|(index, (step, _))| (step.at_us, true, index));
    let ends =
        steps.iter().enumerate().filter_map(|(index, (_, end))| Some(((*end)?, false, index)));
    let mut moments: Vec<_> = starts.chain(ends).collect();
    moments.order_by(Ord::cmp);
    let (mut all, mut cuts) = (Vec::new(), Vec::<usize>::new());
    for (at_us, begins, index) in moments {
        let mut add = |action: &Action| {
            all.push((Step { at_us, action: action.clone() }, begins.then_some(index)));
        };
        let action = &steps[index].0.action;
        if begins {
            add(action);
        }
        let Action::Fault(fault) = action else { continue };
        let is_cut = matches!(fault, Fault::Partition(_) | Fault::OneWay(..));
        if *fault == Fault::Heal {
            cuts.clear();
        } else if begins {
            // A partition takes the place of the earlier cuts: for good, unless it has an end.
            cuts.retain(|_| !matches!(fault, Fault::Partition(_)) || steps[index].1.is_some());
            cuts.extend(is_cut.then_some(index));
        } else if !is_cut || cuts.contains(&index) {
            cuts.retain(|&other| other != index);
            let others = cuts.iter().filter(|_| is_cut).map(|&other| steps[other].0.action.clone());
            undoing(fault).into_iter().map(Action::Fault).chain(others).for_each(|it| add(&it));
        }
    }
    all
}
