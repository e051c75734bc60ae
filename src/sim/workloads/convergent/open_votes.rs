//! A part of X3: a site is cut off during a write of the log, and then removes the key.
//!
//! The write is at `local`, so its round has read a majority of that site. A removal at `local`
//! must therefore stay, wherever the vote is. One at `one` must stay if its replica has sent or
//! received the round's read or entry. To any other replica the round could as well have begun
//! after the removal, so a key that returns is counted.

use std::collections::BTreeSet;

use peerage_core::hash::Key;
use peerage_core::shard::ShownRound;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;

use super::cut::{Case, PAUSE_US, POLL_US, receive};
use crate::clients::resp::replies::Reply;
use crate::scenario::Place;
use crate::scenario::keyspace::VOTED_PREFIX;
use crate::trace::excuses::Cause;
use crate::trace::reasons::LONE_DELETE;
use crate::world::World;

/// The setup, the write that stays open, the removal, and the check with its reply.
const CASES: [&str; 5] = [
    "HSET K old 1 a 2 b 3 | HSET K new 1 | DEL K | HEXISTS K old = 0",
    "RPUSH K a b c | LSET K 0 d | DEL K | RPUSH K later; LINDEX K 0 = later",
    "SET K 1 | SET K 2 XX | SET K 3; DEL K | EXISTS K = 0",
    "SADD K old | SADD K new | SET K 3; EXPIRE K 0 | SISMEMBER K old = 0",
    "SADD K old | SADD K new | DEL K | SADD K later; SISMEMBER K later = 1",
];

/// `site` is cut off, and `far` is a node of another site.
pub(super) fn check(
    world: &mut World,
    (site, far): (&[Place], Place),
    random: &mut Xoshiro256PlusPlus,
) {
    let text = CASES.choose(random).expect("there are cases");
    let case =
        Case { bucket: "db1", key: format!("{VOTED_PREFIX}{}", random.random::<u8>()), text };
    let [near, via] = [(); 2].map(|()| *site.choose(random).expect("a site has nodes"));
    let (writer, is_led_afar) = (world.clients.checkers().start + 1, random.random_ratio(2, 3));
    let first = if is_led_afar { far } else { near };
    if case.run(world, (first, "all"), 0).is_none() {
        return;
    }
    let key = case.key.as_bytes();
    let earlier = world.truth.ordered.votes_on(key).map(|(_, dot)| dot).max();
    let of_setup = proposed_rounds(world);
    let voters = |world: &World| -> Vec<Place> {
        world.truth.ordered.votes_on(key).filter(|it| Some(it.1) > earlier).map(|it| it.0).collect()
    };
    if !case.send(world, writer, (near, "local"), case.part(1)) {
        return;
    }
    // Messages in flight still arrive. To keep a far leader's entry from the site, the cut comes
    // while the answers to its read are on their way.
    let is_early = is_led_afar && random.random_ratio(2, 3);
    let wait_us = if is_early { world.truth.sites.delay_us(near, far) * 11 / 4 } else { PAUSE_US };
    let end_us = world.env.now_us + wait_us;
    while voters(world).is_empty() && world.env.now_us < end_us {
        world.run_until(world.env.now_us + POLL_US);
    }
    let others = (0..world.hosts.len()).filter(|place| !site.contains(place)).collect();
    world.env.network.partition(&[site.to_vec(), others], world.hosts.len());
    world.env.keep_cuts();
    receive(world, writer);
    let is_open = !voters(world).is_empty();
    let level = if random.random_ratio(1, 3) { "one" } else { "local" };
    let open = &proposed_rounds(world) - &of_setup;
    let may_miss = level == "one"
        && !voters(world).contains(&via)
        && !open.iter().all(|&round| is_known_to_leader(world, (site, via), round));
    let began_us = world.env.now_us;
    let is_removed = case.run(world, (via, level), 2).is_some();
    let cause = Cause::new("level one", began_us..=world.env.now_us).at(via);
    world.env.network.heal();
    world.env.keep_cuts();
    world.run_until(world.env.now_us + 2 * PAUSE_US);
    if is_open && is_removed && may_miss {
        let is_back = |reply| reply != Reply::Text(case.part(4).to_owned());
        let is_back = case.run(world, (far, "all"), 3).is_some_and(is_back);
        world.env.books.excuse(
            LONE_DELETE,
            &Key::plain(case.key.clone()),
            is_back.then_some(cause),
        );
    } else if is_open && is_removed {
        case.check(world, (far, "all"));
    }
}

fn known_rounds(world: &World, place: Place) -> impl Iterator<Item = ShownRound> {
    let known = world.hosts[place].process.as_ref().and_then(|it| Some(&it.known_rounds()?.0));
    known.into_iter().flatten().copied()
}

fn proposed_rounds(world: &World) -> BTreeSet<ShownRound> {
    let known = (0..world.hosts.len()).flat_map(|place| known_rounds(world, place));
    known.filter(|round| round.has_entry).collect()
}

/// Whether every replica that may lead a write through `via` knows of a round.
fn is_known_to_leader(world: &World, (site, via): (&[Place], Place), round: ShownRound) -> bool {
    let is_replica = |&place: &Place| {
        let process = world.hosts[place].process.as_ref();
        process.is_some_and(|it| it.ready_replica(round.partition).is_some())
    };
    let knows = |place| known_rounds(world, place).any(|it| it.is_same_round(round));
    if is_replica(&via) { knows(via) } else { site.iter().copied().filter(is_replica).all(knows) }
}
