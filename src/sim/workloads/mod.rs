//! The workloads. Each has the clients of one feature, with their model and their oracle.
//!
//! A workload implements [`ClientFamily`] and is listed in [`clients`]. `run/mod.rs` calls its
//! setup and its final checks.

mod availability;
pub(crate) mod buckets;
pub(crate) mod cache;
pub(crate) mod chains;
pub(crate) mod commands;
pub(crate) mod consumers;
pub(crate) mod convergent;
pub(crate) mod conversions;
pub(crate) mod data_loss;
pub(crate) mod disaster;
mod final_reads;
pub(crate) mod freshness;
mod health_checks;
mod model;
mod overload;
pub(crate) mod pipelines;
pub(crate) mod races;
pub(crate) mod rehearsed;
mod ring_failures;
pub(crate) mod spanning;
pub(crate) mod strict;
mod subscribers;
mod trackers;
pub(crate) mod transactions;
mod verdict;

use std::ops::Range;

use crate::clients::Clients;
use crate::clients::family::ClientFamily;
use crate::machines::Env;
use availability::Probers;
use cache::Cachers;
use chains::ChainWriters;
use commands::CommandClients;
use consumers::Consumers;
use convergent::Mergers;
use conversions::Converters;
use freshness::Followers;
use health_checks::HealthChecks;
use overload::Flooders;
use pipelines::PipelineClient;
use races::Races;
use rehearsed::RedisClients;
use ring_failures::RingProbers;
use spanning::SpanningClients;
use spanning::cuts::{self, Cuts};
use spanning::heartbeats::{self, Heartbeats};
use spanning::listings::Listings;
use spanning::weak_writes::{self, WeakWriters};
use strict::StrictClients;
use subscribers::PubSub;
use trackers::Trackers;
use transactions::Transactions;
use transactions::backups::{self, Backups};
use transactions::uploads::{self, Uploads};

/// The clients of a run with so many scripted ones. The history of a seed depends on the order of
/// the connections and on that of the families.
pub(crate) fn clients(env: &Env, scripted: usize) -> Clients {
    let options = &env.options;
    let after = |before: &Range<usize>, count: usize| before.end..before.end + count;
    let random = scripted..scripted + options.clients + usize::from(options.search);
    let racers = after(&random, options.racers.into());
    let partitioner = after(&racers, (options.racers > 0 && options.single_partition).into());
    let probers = after(&partitioner, options.probers.into());
    let ring_probers = after(&probers, options.ring_probers.into());
    let pubsub = after(&ring_probers, (options.subscribers + options.subscribers.min(1)).into());
    let uploads = after(&pubsub, usize::from(options.transactions > 0) * uploads::CONNECTIONS);
    let backups = after(&uploads, usize::from(options.transactions > 0) * backups::CONNECTIONS);
    let mergers = after(&backups, if env.has_primary() { 0 } else { options.mergers.into() });
    let cachers = after(&mergers, options.cachers.into());
    let chained = after(&cachers, if env.has_primary() { 0 } else { options.chain_writers.into() });
    let converters = after(&chained, (options.converters + options.converters.min(1)).into());
    let flooders = after(&converters, options.flooders.into());
    let trackers = after(&flooders, (options.trackers + options.trackers.min(1)).into());
    let spanning = after(&trackers, options.spanning.into());
    let weak = after(&spanning, usize::from(options.spanning > 0) * weak_writes::CONNECTIONS);
    let has_cuts = options.spanning > 0 && !env.has_primary();
    let cuts = after(&weak, usize::from(has_cuts) * cuts::CONNECTIONS);
    let beats = after(&cuts, usize::from(has_cuts) * heartbeats::CONNECTIONS);
    let commands = after(&beats, options.commands.into());
    let listings = after(&commands, usize::from(options.spanning > 0));
    let health_checks = after(&listings, options.health_checks.into());
    let strict = after(&health_checks, options.strict.clients.into());
    let followers = after(&strict, options.followers.into());
    let consumers = after(&followers, options.consumers.into());
    let transactions = after(&consumers, options.transactions.into());
    let piped = after(&transactions, usize::from(options.pipelines) * pipelines::CONNECTIONS);
    let timed = racers.start..consumers.end;

    let mut families: Vec<Box<dyn ClientFamily>> = vec![
        Box::new(Races::new(racers, partitioner.last(), &env.rng)),
        Box::new(Probers::new(probers)),
        Box::new(RingProbers::new(ring_probers)),
        Box::new(PubSub::new(pubsub)),
        Box::new(Uploads::new(uploads)),
        Box::new(Backups::new(backups)),
        Box::new(Mergers::new(mergers, &env.rng)),
        Box::new(Cachers::new(cachers, &env.rng)),
        Box::new(ChainWriters::new(chained, &env.rng)),
        Box::new(Converters::new(converters, &env.rng)),
        Box::new(Flooders::new(flooders)),
        Box::new(Trackers::new(trackers)),
        Box::new(SpanningClients::new(spanning, &env.rng)),
        Box::new(WeakWriters::new(weak)),
        Box::new(Cuts::new(cuts)),
        Box::new(Heartbeats::new(beats)),
        Box::new(CommandClients::new(commands, &env.rng)),
        Box::new(Listings::new(listings)),
        Box::new(HealthChecks::new(health_checks)),
        Box::new(StrictClients::new(strict, env)),
        Box::new(Followers::new(followers, env)),
        Box::new(Consumers::new(consumers, &env.rng)),
    ];
    for (index, first) in piped.step_by(pipelines::CONNECTIONS).enumerate() {
        families.push(Box::new(PipelineClient::new(index, first, &env.rng)));
    }
    families.push(Box::new(Transactions::new(transactions, &env.rng)));
    // A rehearsal gives this family connections later, after those of the checker clients.
    families.push(Box::<RedisClients>::default());
    Clients::new(options, random, timed, families)
}
