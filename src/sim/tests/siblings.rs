//! Clients that write with contexts: how many siblings they make, and that none is dropped.
//! `PEERAGE_FULL=1` runs them at full size.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peerage_core::api::Consistency;
use peerage_core::causality::decode_context;
use peerage_core::hash::Key;

use super::is_full;
use crate::application::try_once;
use crate::clients::application::{Answer, Application, Draws, Driver, End, Next, Question};
use crate::run::run_phases;
use crate::scenario::hardware::NetworkFaults;
use crate::scenario::options::Options;
use crate::scenario::{Context, Operation, Request, Scenario};
use crate::world::World;

const COUNTER: &str = "counter";
const WRITERS: usize = 10;

/// Clients that repeat a read-modify-write of one key.
struct Writers {
    /// Remaining writes of each client.
    left: [usize; WRITERS],
    /// Whether each client has done the read for its next write.
    has_read: [bool; WRITERS],
    /// The largest number of siblings that a read returned.
    most: usize,
}

impl Application for Writers {
    fn clients(&self) -> usize {
        WRITERS
    }

    fn next(&mut self, client: usize, _: &mut Draws<'_>) -> Next {
        if self.left[client] == 0 {
            return Next::Stop;
        }
        if self.has_read[client] {
            return Next::Ask(Question::set(COUNTER, format!("{client}.{}", self.left[client])));
        }
        Next::Ask(Question::get(COUNTER))
    }

    fn answered(&mut self, client: usize, answer: Answer) {
        self.has_read[client] = matches!(answer, Answer::Values(_));
        match answer {
            Answer::Values(values) => self.most = self.most.max(values.len()),
            Answer::Done => self.left[client] -= 1,
            Answer::Refused(_) | Answer::Unknown => {}
        }
    }

    fn judge(&self, _: &End) -> Result<(), String> {
        let left: usize = self.left.iter().sum();
        if left == 0 && self.most <= WRITERS {
            println!("{WRITERS} writers: at most {} siblings", self.most);
            return Ok(());
        }
        Err(format!("{left} writes are left, and a reader was shown {} siblings", self.most))
    }
}

#[test]
fn a_contended_key_has_few_siblings_and_a_short_context() {
    let writes = if is_full() { 1_000 } else { 50 };
    let options = Options {
        nodes: 5,
        clients: WRITERS,
        ops_per_s: 1_000,
        duration_us: writes as u64 * 300_000,
        crash_every_us: 3_000_000,
        partition_every_us: 4_000_000,
        ..Options::calm(17)
    };
    let mut world = World::new(Scenario::of("writers", options), false);
    let writers = Writers { left: [writes; WRITERS], has_read: [false; WRITERS], most: 0 };
    world.driver = Some(Driver(Box::new(writers)));
    run_phases(&mut world);
    assert_eq!(world.truth.history.violations(), []);
    let driver = world.driver.take().expect("the world keeps its driver");
    assert_eq!(driver.0.judge(&End::default()), Ok(()));

    let (client, key) = (world.clients.checkers().start, Key::plain(COUNTER));
    let request = Request::Get { key: key.clone(), siblings: true };
    let via = Some(0);
    world.with_clients(|clients, io| {
        clients.submit(
            io,
            Operation { client, via, request, level: Consistency::Quorum, expect: None },
        );
    });
    world.run_until(world.env.now_us + 1_000_000);
    let token = URL_SAFE_NO_PAD.decode(&world.clients.json[client].contexts[&key].token).unwrap();
    let seen = decode_context(world.truth.partition(&key), &token).unwrap();
    println!("once quiet its context has {} entries", seen.len());
    assert!(seen.len() <= 3, "{seen:?}");
}

const EDITORS: usize = 8;
const DOCUMENTS: u64 = 20;

/// Clients that read and write keys of the default bucket. A write carries the context of its
/// client's last successful read of the key, which grows stale during a network partition.
#[derive(Default)]
struct Editors {
    written: u64,
    /// The key and value of each client's write in flight.
    writing: [Option<(String, String)>; EDITORS],
    acknowledged: Vec<(String, String)>,
    /// The values that a client has read, and may therefore have replaced.
    read: BTreeSet<String>,
    /// The key of each client's read in flight, and the keys for which it has a context.
    reading: [String; EDITORS],
    has_context: BTreeSet<(usize, String)>,
    most_siblings: usize,
}

impl Application for Editors {
    fn clients(&self) -> usize {
        EDITORS
    }

    fn next(&mut self, client: usize, draws: &mut Draws<'_>) -> Next {
        let key = format!("document {}", draws.below(DOCUMENTS));
        if draws.below(3) == 0 {
            self.reading[client].clone_from(&key);
            return Next::Ask(Question::get(key));
        }
        self.written += 1;
        let value = self.written.to_string();
        self.writing[client] = Some((key.clone(), value.clone()));
        let has_context = self.has_context.contains(&(client, key.clone()));
        let context = if has_context { Context::LastRead } else { Context::Empty };
        Next::Ask(Question::set(key, value).with_context(context).at(Consistency::Sloppy))
    }

    fn answered(&mut self, client: usize, answer: Answer) {
        let write = self.writing[client].take();
        match answer {
            Answer::Values(values) => {
                self.most_siblings = self.most_siblings.max(values.len());
                self.read.extend(values);
                self.has_context.insert((client, self.reading[client].clone()));
            }
            Answer::Done => self.acknowledged.extend(write),
            Answer::Refused(_) | Answer::Unknown => {}
        }
    }

    fn judge(&self, end: &End) -> Result<(), String> {
        let is_lost = |(key, value): &&(String, String)| {
            !self.read.contains(value) && !end.values(key).contains(value)
        };
        let (lost, all) =
            (self.acknowledged.iter().filter(is_lost).count(), self.acknowledged.len());
        let most = self.most_siblings;
        println!("{lost} of {all} acknowledged writes lost; up to {most} siblings");
        match lost {
            0 if most > EDITORS => Ok(()),
            0 => Err(format!("{most} siblings are too few to show that none is dropped")),
            _ => Err(format!("{lost} of {all} acknowledged writes are gone, and nobody read them")),
        }
    }
}

#[test]
fn eight_clients_with_contexts_lose_no_acknowledged_write_in_network_partitions() {
    for seed in 1..if is_full() { 21 } else { 2 } {
        let options = Options {
            nodes: 5,
            duration_us: 12_000_000,
            partition_every_us: 3_000_000,
            network: NetworkFaults { delay_max_us: 20_000, ..NetworkFaults::default() },
            ..Options::calm(seed)
        };
        let trial = try_once(options, Editors::default());
        assert_eq!((&trial.verdict, &trial.outcome.violations[..]), (&Ok(()), &[][..]));
        assert!(trial.outcome.tally.partitions > 0, "seed {seed}");
    }
}
