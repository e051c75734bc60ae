//! A late phase of runs with sites: two sides of a cut change the same keys, at `local`.
//!
//! - X3: a delete stays, a change of expiry revives nothing and is not lost, a reset is exact, and
//!   the later SET wins. Each case states its result, by the rules of docs/convergent.md and the
//!   core's `api/consistency.rs`.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;

use super::BUCKET;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, Words, words};
use crate::machines::Family;
use crate::scenario::Place;
use crate::world::World;

const MERGED: &str = "X3 deletes and expiries merge across sites";

/// Each case has four parts: the commands before the cut, those of the site that is cut off, the
/// later ones of the others, and a read with its reply. `K` is the key. These run in both buckets.
const STRINGS: [&str; 6] = [
    "SET K old | EXPIRE K 9000 | DEL K | EXISTS K = 0",
    "SET K old EX 9000 | DEL K | PERSIST K | EXISTS K = 0",
    "SET K old | EXPIRE K 9000 | SET K new EX 1 | EXISTS K = 0",
    "SET K old | EXPIRE K 9000; EXPIRE K 9001 | SET K new; DEL K | EXISTS K = 0",
    "SET K old | EXPIRE K 9000 | EXPIRE K 9001 | GET K = old",
    "SET K old | SET K earlier | MULTI; SET K later; EXEC | GET K = later",
];
const OF_LOG: [&str; 2] = [
    "HSET K f old | DEL K | EXISTS K | EXISTS K = 0",
    "HSET K f old | DEL K | EXPIRE K 9000 | EXISTS K = 0",
];
const CONVERGENT: [&str; 12] = [
    "INCRBY K 100 | INCR K | MSET K 10 log:other 1 | GET K = 11",
    "HINCRBY K f 100 | HINCRBY K f 1 | DEL K | HGET K f = 1",
    "SADD K m | SADD K n | DEL K | SCARD K = 1",
    "SADD K m n | SREM K m | SREM K n | SCARD K = 0",
    "INCRBY K 100 | INCR K | DEL K | GET K = 1",
    "INCRBY K 100 | INCR K | SET K 10; INCRBY K 20 | GET K = 31",
    "HINCRBY K f 100 | HINCRBY K f 1 | HDEL K f | HGET K f = 1",
    "INCRBY K 100 | INCR K | PEXPIRE K 1; MULTI; INCRBY K 2; EXPIRE K 9000; EXEC | GET K = 3",
    "SADD K m | EXPIRE K 9000 | DEL K | EXISTS K = 0",
    "SADD K m | EXPIRE K 9000 | EXPIRE K 1 | SCARD K = 1",
    "SADD K m | SADD K n | EXPIRE K 1 | EXISTS K = 0",
    "INCR K; EXPIREAT K 90000000000 | INCR K | DEL K | EXPIRETIME K = 90000000000",
];
/// These are set last, so that their TTL is extended in time. In a long cut the other side purges.
const EXTENDED: [&str; 1] = ["SET K old EX 20 | EXPIRE K 9000 | EXISTS K | GET K = old"];

/// The pause between the two sides, and the rest of a short and of a long cut.
pub(super) const PAUSE_US: u64 = 3_000_000;
const LONG_CUT_US: u64 = 80_000_000;
const DISK_US_MAX: u64 = 2_000;
pub(super) const POLL_US: u64 = 2_000;
/// Attempts of the last read, and races between a delete and a write of the log.
const ATTEMPTS: usize = 6;

pub(super) struct Case {
    pub(super) bucket: &'static str,
    pub(super) key: String,
    pub(super) text: &'static str,
}

pub(crate) fn check_cut(world: &mut World) {
    let sites = world.truth.sites;
    let mut stocked: Vec<usize> =
        (0..sites.len()).filter(|&site| world.truth.ring.stocked_sites[site]).collect();
    if stocked.len() < 2
        || !world.hosts[0].has_bucket(BUCKET)
        || !world.truth.history.violations().is_empty()
    {
        return;
    }
    world.env.options.disk_us = world.env.options.disk_us.min(DISK_US_MAX);
    let mut random = world.env.rng_now(Family::Process, 0, 10);
    let minority = sites.places(stocked.swap_remove(random.random_range(0..stocked.len())));
    let [early, late] = [&minority, &sites.places(stocked[0])]
        .map(|places| *places.choose(&mut random).expect("a site has nodes"));
    // After a jump, timestamps may still be ahead of the clocks.
    let has_true_time = world.truth.clocks.error_us(world.env.now_us..=world.env.now_us) == 0;
    if has_true_time {
        race_deletes(world, early, &mut random);
    }
    super::open_votes::check(world, (&minority, late), &mut random);
    let mut cases = cases();
    cases.retain(|case| has_true_time || !case.text.contains("earlier"));
    // A case that gets an error has no certain result. Whether it may get one is V3's concern.
    cases.retain(|case| case.run(world, (early, "all"), 0).is_some());
    let others = (0..world.hosts.len()).filter(|place| !minority.contains(place)).collect();
    world.env.network.partition(&[minority, others], world.hosts.len());
    world.env.keep_cuts();
    cases.reverse();
    cases.retain(|case| case.run(world, (early, "local"), 1).is_some());
    world.run_until(world.env.now_us + PAUSE_US);
    cases.retain(|case| case.run(world, (late, "local"), 2).is_some());
    let is_long = sites.len() > 2 || random.random_ratio(1, 4);
    world.run_until(world.env.now_us + if is_long { LONG_CUT_US } else { PAUSE_US });
    world.env.network.heal();
    world.env.keep_cuts();
    world.run_until(world.env.now_us + PAUSE_US);
    for case in &cases {
        case.check(world, (late, "all"));
    }
    world.env.books.check("X3");
    // Two cases need a majority in the cut, and two need true time; one needs both.
    if cases.len() + 3 < self::cases().len() {
        world.env.books.skip("X3");
    }
}

fn cases() -> Vec<Case> {
    let groups: [(_, &[&str]); 6] = [
        ("db1", &STRINGS),
        (BUCKET, &STRINGS),
        (BUCKET, &CONVERGENT),
        ("db1", &OF_LOG),
        ("db1", &EXTENDED),
        (BUCKET, &EXTENDED),
    ];
    let all =
        groups.into_iter().flat_map(|(bucket, texts)| texts.iter().map(move |it| (bucket, it)));
    let case = |(index, (bucket, &text))| Case { bucket, key: format!("log:cut{index}"), text };
    all.enumerate().map(case).collect()
}

/// Deletes a hash while a write of another field is under way.
fn race_deletes(world: &mut World, via: Place, random: &mut Xoshiro256PlusPlus) {
    let text = "HSET K old 1 | HSET K new 1 | DEL K | HEXISTS K old = 0";
    let (writer, to) = (world.clients.checkers().start + 1, (via, "local"));
    for attempt in 0..ATTEMPTS {
        let case = Case { bucket: "db1", key: format!("log:{{cut}}{attempt}"), text };
        if case.run(world, to, 0).is_none() || !case.send(world, writer, to, case.part(1)) {
            continue;
        }
        let delay_us = random.random_range(0..=4 * world.truth.sites.latency_max_us());
        world.run_until(world.env.now_us + delay_us);
        if case.run(world, to, 2).and(receive(world, writer)).is_some() {
            case.check(world, (via, "all"));
        }
    }
}

impl Case {
    pub(super) fn part(&self, index: usize) -> &'static str {
        self.text.split(['|', '=']).nth(index).expect("a case has all parts").trim()
    }

    /// The last reply to a part; `None` after an error. A MULTI is sent with all that follows it.
    pub(super) fn run(&self, world: &mut World, to: (Place, &str), part: usize) -> Option<Reply> {
        let (client, text) = (world.clients.checkers().start, self.part(part));
        let (before, block) = text.split_at(text.find("MULTI").unwrap_or(text.len()));
        [before, block].into_iter().filter(|it| !it.is_empty()).try_fold(Reply::Null, |_, lines| {
            world.run_until(world.env.now_us + POLL_US);
            self.send(world, client, to, lines).then(|| receive(world, client))?
        })
    }

    pub(crate) fn send(
        &self,
        world: &mut World,
        client: usize,
        (via, level): (Place, &str),
        lines: &str,
    ) -> bool {
        let lines = lines.replace(" K", &format!(" {}", self.key));
        let lines = format!("KV.BUCKET {};KV.CONSISTENCY LEVEL {level};{lines}", self.bucket);
        let lines = lines.split(';').map(str::trim).filter(|line| !line.is_empty());
        let pipeline: Vec<Words> = lines.map(words).collect();
        world.with_clients(|_, io| {
            io.hang_up(client);
            io.send_resp(client, via, &pipeline)
        })
    }

    pub(super) fn check(&self, world: &mut World, to: (Place, &str)) {
        let reply = (0..ATTEMPTS).find_map(|attempt| {
            world.run_until(world.env.now_us + attempt as u64 * PAUSE_US);
            self.run(world, to, 3)
        });
        // A key stays away once the log has announced its expiry, which it does for subscribers.
        let may_be_announced = world.env.options.subscribers > 0
            && self.bucket != BUCKET
            && EXTENDED.contains(&self.text);
        let is_gone = may_be_announced && reply == Some(Reply::Null);
        if !is_gone && reply != Some(Reply::Text(self.part(4).to_owned())) {
            let Self { bucket, key, text } = self;
            world.truth.violate(MERGED, format!("{key} in {bucket} is {reply:?} after: {text}"));
        }
    }
}

/// The last reply to a pipeline; `None` if any is an error.
pub(super) fn receive(world: &mut World, client: usize) -> Option<Reply> {
    loop {
        match world.with_clients(|_, io| io.poll_resp(client)) {
            Poll::Waiting => world.run_until(world.env.now_us + POLL_US),
            Poll::Answered(mut replies) => {
                let has_error = replies.iter().any(|reply| matches!(reply, Reply::Error(_)));
                return replies.pop().filter(|_| !has_error);
            }
            Poll::Lost => return None,
        }
    }
}
