//! Warns of the steps of a file that a run has skipped, or that probably mean something else.
//!
//! A warning changes neither the run nor its verdict. Its text does not depend on the seed, so that
//! many runs report it once.

use std::fmt;

use peerage_core::hash::Key;

use super::summary::span;
use super::words::{self, TEXT_CHARS_MAX};
use crate::clients::SCENARIO;
use crate::scenario::file::nodes::listed;
use crate::{Fault, Place, World};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    pub(crate) line: Option<usize>,
    pub(crate) text: String,
}

/// A fault of the file that had no effect at its time. One that is only armed may have it later.
#[derive(Clone, Debug)]
pub(crate) struct Uninjected {
    line: usize,
    at_us: u64,
    word: &'static str,
    /// Those of its nodes that were not running.
    down: Vec<Place>,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&super::at_line(self.line, &self.text))
    }
}

/// Injects the fault in this line of the file, and returns whether it has taken effect.
pub(crate) fn inject(world: &mut World, line: usize, fault: Fault) -> bool {
    let (word, at_us) = (fault.word(), world.env.elapsed_us());
    let mut down = fault.places();
    down.retain(|&place| world.hosts[place].process.is_none());
    if let Some(why) = why_futile(world, &fault) {
        world.env.books.warn(Some(line), format!("`{word}` at {} did nothing: {why}", span(at_us)));
    }
    let is_injected = world.on_fault(fault);
    if !is_injected {
        world.env.trace.journal.uninjected.push(Uninjected { line, at_us, word, down });
    }
    is_injected
}

/// Why a fault that counts as injected changes nothing now.
fn why_futile(world: &World, fault: &Fault) -> Option<String> {
    let runs = |place: Place| world.hosts[place].process.is_some();
    if let Fault::Start(place) = *fault {
        if world.operator.is_removed(place) {
            return Some(format!("n{} was removed; `join` adds it again", place + 1));
        }
        runs(place).then(|| format!("n{} was running; kill it first", place + 1))
    } else if let Fault::Pause(place, _) = *fault {
        (!runs(place)).then(|| format!("n{} was not running", place + 1))
    } else {
        (*fault == Fault::Heal && world.env.network.is_healed())
            .then(|| "no link was cut, and it neither restarts nor resumes a node".into())
    }
}

/// Checks the first layout against the pin, which assumes that all founders take part in it.
pub(crate) fn check_pin(world: &mut World) {
    let Some(pin) = world.env.options.pin() else { return };
    let found = replicas(world, &pin.key());
    if pin.replicas().iter().any(|place| !found.contains(place)) {
        let text = "`pin` was ignored, because the cluster formed without some of its nodes";
        world.env.books.warn(None, text.into());
    }
}

/// Adds the warnings that are known only at the end of a run.
pub(super) fn finish(world: &mut World) {
    let uninjected = std::mem::take(&mut world.env.trace.journal.uninjected);
    for (word, missed) in world.env.books.missed_faults() {
        let steps = uninjected.iter().filter(|step| step.word == word);
        // Armed faults are counted by kind, so it is not known which of several was triggered.
        let verb = if steps.clone().count() as u64 > missed { "may have been" } else { "was" };
        for Uninjected { line, at_us, down, .. } in steps {
            let why = if down.is_empty() || !matches!(word, "crash" | "stop") {
                "it was impossible then, would have voided the guarantees, or was never triggered"
                    .into()
            } else {
                format!("{} was not running", listed(down))
            };
            let text = format!("`{word}` at {} {verb} skipped: {why}", span(*at_us));
            world.env.books.warn(Some(*line), text);
        }
    }
    if let Some(key) = failed_key_that_moves(world) {
        let key = words::printable(&key.bytes, TEXT_CHARS_MAX);
        let text = format!(
            "the seed decides which nodes hold {key}; `explain` shows them, and `pin` chooses them"
        );
        world.env.books.warn(None, text);
    }
}

/// The key of the first failed expectation, if faults may hit other replicas with another seed.
fn failed_key_that_moves(world: &World) -> Option<Key> {
    let (truth, options) = (&world.truth, &world.env.options);
    let key = &truth.history.violations().first().filter(|first| first.invariant == SCENARIO)?.key;
    let is_pinned =
        options.pin().is_some_and(|pin| truth.partition(&pin.key()) == truth.partition(key));
    let moves =
        !is_pinned && !world.env.has_primary() && replicas(world, key).len() < options.founders();
    (moves && !key.bytes.is_empty() && world.scenario.faults() > 0).then(|| key.clone())
}

fn replicas(World { truth, hosts, .. }: &World, key: &Key) -> Vec<Place> {
    let owners = truth.ring.newest.iter().flat_map(|ring| ring.replica_set(truth.partition(key)));
    owners.filter_map(|node| hosts.places.get(node).copied()).collect()
}
