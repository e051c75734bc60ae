//! Warns of the steps of a file that a run has skipped, or that probably mean something else.
//!
//! A warning changes neither the run nor its verdict. Its text does not depend on the seed, so that
//! many runs report it once.

use peerage_core::hash::Key;

use crate::clients::SCENARIO;
use crate::scenario::Place;
use crate::scenario::file::nodes::listed;
use crate::scenario::redis::words::{self, TEXT_CHARS_MAX};
use crate::text::span;
use crate::trace::journal::Uninjected;
use crate::world::World;

/// Checks the first layout against the pin, which assumes that all founders take part in it.
pub(crate) fn check_pin(world: &mut World) {
    let Some(pin) = world.env.options.pin() else { return };
    let found = replicas(world, &pin.key);
    if pin.replicas.iter().any(|place| !found.contains(place)) {
        let text = "`pin` was ignored, because the cluster formed without some of its nodes";
        world.env.books.warn(None, text.into());
    }
}

/// Adds the warnings that are known only at the end of a run.
pub(crate) fn finish(world: &mut World) {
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
        options.pin().is_some_and(|pin| truth.partition(&pin.key) == truth.partition(key));
    let moves =
        !is_pinned && !world.env.has_primary() && replicas(world, key).len() < options.founders();
    (moves && !key.bytes.is_empty() && world.scenario.faults() > 0).then(|| key.clone())
}

fn replicas(World { truth, hosts, .. }: &World, key: &Key) -> Vec<Place> {
    let owners = truth.ring.newest.iter().flat_map(|ring| ring.replica_set(truth.partition(key)));
    owners.filter_map(|node| hosts.places.get(node).copied()).collect()
}
