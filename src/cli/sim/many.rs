//! Runs many seeds in parallel. Each run is single-threaded, and results are collected in seed
//! order, so the output does not depend on the number of threads.

use std::collections::BTreeMap;
use std::io::Write;
use std::num::NonZero;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use super::source::Source;
use super::summary::{Ran, Summary};
use super::verdict;
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::process::{self, StopSignals};

/// Maximum number of failing seeds to report as they occur; the rest are only counted.
const TOLD_MAX: usize = 10;

/// Selects the stdout output during the runs. Violations go to stderr unless selected here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Out {
    /// Violations.
    Told,
    /// The hash of each run.
    Hashes,
    /// Nothing, so that stdout holds only the JSON summary.
    Nothing,
}

/// The number of available cores, or 1 if unknown.
pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

/// Runs the seeds, reports those with violations, and sums up the results.
pub(super) fn run(
    source: &Source,
    seeds: Range<u64>,
    jobs: usize,
    out: Out,
) -> Result<Summary, Failure> {
    let stop = stop_flag("peerage: stopping after the seeds in progress")?;
    let progress = Progress::of("sim", "seeds", Some(seeds.end - seeds.start));
    let mut summary = Summary::new(seeds.start, jobs);
    let mut result = Ok(());
    in_order(
        seeds,
        jobs,
        &stop,
        |seed| ran(source, seed),
        |ran: Ran| {
            progress.advance(1, 1);
            let mut text = String::new();
            if out == Out::Hashes {
                text = format!("{} {}\n", ran.seed, ran.hash_text());
            }
            if !ran.broken.is_empty() && summary.broken() < TOLD_MAX {
                let told = ran.told(&verdict::again(source, ran.seed));
                match out {
                    Out::Told => text = told,
                    Out::Hashes | Out::Nothing => progress.suspend(|| eprint!("{told}")),
                }
            }
            let written = progress.suspend(|| std::io::stdout().write_all(text.as_bytes()));
            if let Err(error) = written {
                result = Err(Failure::output(error));
                stop.store(true, Ordering::Relaxed);
            }
            summary.add(ran);
        },
    );
    summary.took = progress.elapsed();
    progress.finish();
    result.map(|()| summary)
}

pub(super) fn ran(source: &Source, seed: u64) -> Ran {
    let ending = source.attempt(Some(seed), peerage_sim::rehearsal::Keep::Nothing);
    Ran::new(seed, ending.unwrap_or_else(|failure| Err(failure.to_string())))
}

/// Calls `work` for each seed on `jobs` threads, and `take` with the results in seed order.
pub(super) fn in_order<T: Send>(
    seeds: Range<u64>,
    jobs: usize,
    stop: &AtomicBool,
    work: impl Fn(u64) -> T + Sync,
    mut take: impl FnMut(T),
) {
    let next = AtomicU64::new(seeds.start);
    let (sender, results) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            let (sender, next, work) = (sender.clone(), &next, &work);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || sender.send((seed, work(seed))).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        let mut due = seeds.start;
        let mut early = BTreeMap::new();
        for (seed, result) in results {
            early.insert(seed, result);
            while let Some(result) = early.remove(&due) {
                take(result);
                due += 1;
            }
        }
    });
}

/// Returns a flag that Ctrl-C sets, after which `told` is printed. A second Ctrl-C exits at once.
pub(super) fn stop_flag(told: &'static str) -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let runtime = process::runtime()?;
    let mut signals = runtime.block_on(async { StopSignals::new() })?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            signals.next().await;
            flag.store(true, Ordering::Relaxed);
            eprintln!("{told}");
            signals.next().await;
            std::process::exit(2);
        });
    });
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_come_in_the_order_of_seeds_whatever_the_threads() {
        for jobs in [1, 2, 7] {
            let mut taken = Vec::new();
            let never = AtomicBool::new(false);
            in_order(5..40, jobs, &never, |seed| seed * 2, |result| taken.push(result));
            assert_eq!(taken, (5..40).map(|seed| seed * 2).collect::<Vec<_>>(), "{jobs} jobs");
        }
    }

    #[test]
    fn stopping_finishes_the_running_seeds_and_leaves_no_gap() {
        let stop = AtomicBool::new(false);
        let mut taken = Vec::new();
        let work = |seed| {
            stop.store(seed >= 10, Ordering::Relaxed);
            seed
        };
        in_order(0..1_000_000, 2, &stop, work, |seed| taken.push(seed));
        let expected: Vec<u64> = (0..taken.len() as u64).collect();
        assert_eq!(taken, expected);
        assert!(taken.len() < 1_000_000);
    }
}
