//! The last phase of some runs: most replicas of two large collections are lost for good while the
//! others catch up, and are removed by force.
//!
//! - G3: each collection is then a state that it once had, with every write that `all` has
//!   acknowledged, and can be written.
//!
//! It follows all other checks, because such a removal may lose what those rely on.

mod model;

use peerage_core::cluster::ring::Command;
use peerage_core::hash::Key;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::checks::pages;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, Words, words};
use crate::machines::Family;
use crate::scenario::Place;
use crate::world::World;
use model::{Collection, Model, ROTATED_READS, ROTATION};

const WHOLE: &str = "G3 a forced removal leaves whole collections";

/// The writes that every replica acknowledges, and those that the survivors miss.
const PROMISED_WRITES: usize = 4;
const MISSED_WRITES: usize = 4;
/// Time limit for a request with its retries, and for the removal.
const PATIENCE_US: u64 = 120_000_000;
/// Longer than a node works on a request, so that no attempt overtakes a later write.
const RETRY_US: u64 = 6_000_000;
/// How long the survivors may take to begin their catch-up.
const RETURN_US: u64 = 10_000_000;
/// The slowest disk on which a transaction reads all its pages within its timeout.
const DISK_US_MAX: u64 = 10_000;
const POLL_US: u64 = 500;

struct Disaster {
    random: Xoshiro256PlusPlus,
    model: Model,
    /// The replicas that stay, and the nodes that are lost.
    survivors: Vec<Place>,
    victims: Vec<Place>,
    removal: Command,
    client: usize,
}

pub(crate) fn strike(world: &mut World) {
    if !world.env.options.disaster || !world.truth.history.violations().is_empty() {
        return;
    }
    let Some(mut disaster) = Disaster::plan(world) else { return };
    world.env.books.check("G3");
    world.env.options.disk_us = world.env.options.disk_us.min(DISK_US_MAX);
    match disaster.run(world) {
        Ok(()) => pages::await_collection(world),
        Err(text) => world.truth.violate(WHOLE, format!("{text}: {}", world.hosts.states())),
    }
}

impl Disaster {
    /// `None` if no replica can be away while the others write.
    fn plan(world: &World) -> Option<Self> {
        let (layout, sites) = (world.hosts[0].layout()?, world.truth.sites);
        let client = world.clients.checkers().start;
        let mut random = world.env.rng_now(Family::Process, client, 9);
        let replicas =
            layout.replica_set(world.truth.partition(&Key::plain(Collection::Hash.key())));
        let mut survivors: Vec<Place> = replicas.iter().map(|it| world.hosts.places[it]).collect();
        let minority = Some((survivors.len() - 1) / 2).filter(|&count| count > 0)?;
        survivors.shuffle(&mut random);
        let site = sites.of(survivors[0]);
        let (victims, removal) = if survivors.iter().any(|&it| sites.of(it) != site) {
            let removal = Command::RemoveSite { site: sites.name(site).to_owned(), force: true };
            (sites.places(site), removal)
        } else {
            let victims = survivors.split_off(minority);
            let names = victims.iter().map(|&it| world.hosts[it].settings.name.clone()).collect();
            (victims, Command::ForceRemove(names))
        };
        survivors.retain(|place| !victims.contains(place));
        survivors.truncate(minority);
        let model = Model::new(world.env.options.page_bytes);
        Some(Self { random, model, survivors, victims, removal, client })
    }

    fn run(&mut self, world: &mut World) -> Result<(), String> {
        self.call(world, "all", vec![self.model.fill_rotated()])?;
        (0..PROMISED_WRITES).try_for_each(|_| self.write(world, "all"))?;
        for index in 0..MISSED_WRITES {
            self.survivors.get(index).into_iter().for_each(|&place| world.stop(place));
            self.write(world, "quorum")?;
        }
        self.call(world, "quorum", ROTATION.map(words).into())?;
        self.interrupt_catch_up(world);
        self.remove_victims(world)?;
        let found = self.call(world, "quorum", ROTATED_READS.map(words).into())?;
        if !found.contains(&Reply::Text(String::from("1"))) {
            return Err(format!("a renamed hash is under neither of its names: {found:?}"));
        }
        for collection in Collection::BOTH {
            let reply = self.call(world, "quorum", vec![collection.read()])?;
            self.model.go_back(collection, &reply[0], PROMISED_WRITES)?;
        }
        self.write(world, "quorum")
    }

    /// Starts the survivors, and stops the victims soon after the first pages have arrived.
    fn interrupt_catch_up(&mut self, world: &mut World) {
        let target = world.truth.ordered.undo_records + self.random.random_range(1..40);
        let end_us = world.env.now_us + RETURN_US;
        world.repair_as_in_scenario();
        self.survivors.iter().for_each(|&place| world.start(place));
        while world.truth.ordered.undo_records < target && world.env.now_us < end_us {
            world.run_until(world.env.now_us + POLL_US / 10);
        }
        world.destroy(&self.victims);
        world.repair_at_real_speed_soon();
    }

    /// A survivor may crash at about the time of its rollback.
    fn remove_victims(&mut self, world: &mut World) -> Result<(), String> {
        let (via, victim) = (self.survivors[0], world.hosts[self.victims[0]].node);
        let is_removed = |world: &World| {
            world.hosts[via].layout().is_some_and(|it| !it.roles.contains_key(&victim))
        };
        let end_us = world.env.now_us + PATIENCE_US;
        while !world.wait_long(RETRY_US, is_removed) {
            if world.env.now_us >= end_us {
                return Err(format!("{:?} is refused", self.removal));
            }
            world.with(via, |process, now, out| process.on_command(now, self.removal.clone(), out));
        }
        if self.random.random() {
            world.run_until(world.env.now_us + self.random.random_range(0..1_000_000));
            world.stop(via);
            world.start(via);
        }
        Ok(())
    }

    /// Changes both collections, and compares them with the model in the same transaction.
    fn write(&mut self, world: &mut World, level: &str) -> Result<(), String> {
        let mut commands = self.model.draw_write(&mut self.random);
        let writes = commands.len();
        commands.extend(Collection::BOTH.map(Collection::read));
        let replies = self.call(world, level, commands)?;
        let mut reads = Collection::BOTH.into_iter().zip(&replies[writes..]);
        reads.try_for_each(|(collection, reply)| self.model.check(collection, reply))
    }

    /// Repeats a transaction until it succeeds.
    fn call(
        &mut self,
        world: &mut World,
        level: &str,
        commands: Vec<Words>,
    ) -> Result<Vec<Reply>, String> {
        let start = [words(&format!("KV.CONSISTENCY LEVEL {level}")), words("MULTI")];
        let pipeline: Vec<Words> =
            start.into_iter().chain(commands).chain([words("EXEC")]).collect();
        let end_us = world.env.now_us + PATIENCE_US;
        loop {
            match self.attempt(world, &pipeline) {
                Some(Reply::Array(replies)) => return Ok(replies),
                other if world.env.now_us >= end_us => {
                    return Err(format!("a transaction at {level} ends with {other:?}"));
                }
                Some(_) | None => world.run_until(world.env.now_us + RETRY_US),
            }
        }
    }

    /// The last reply to a pipeline.
    fn attempt(&mut self, world: &mut World, pipeline: &[Words]) -> Option<Reply> {
        let running: Vec<Place> =
            (0..world.hosts.len()).filter(|&it| world.hosts[it].process.is_some()).collect();
        let (client, via) = (self.client, *running.choose(&mut self.random)?);
        world.with_clients(|_, io| {
            io.hang_up(client);
            io.send_resp(client, via, pipeline).then_some(())
        })?;
        loop {
            match world.with_clients(|_, io| io.poll_resp(client)) {
                Poll::Waiting => world.run_until(world.env.now_us + POLL_US),
                Poll::Answered(mut replies) => return replies.pop(),
                Poll::Lost => return None,
            }
        }
    }
}
