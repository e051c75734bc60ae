//! Measures the number of siblings and the context size of a key that all clients write.
//! `PEERAGE_FULL=1` uses the sizes of docs/testing.md.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::application::{Answer, Application, Draws, Driver, End, Next, Question};
use super::run::live;
use super::scenario::options::Options;
use super::scenario::{Operation, Request, Scenario};
use super::world::World;
use crate::api::Level;
use crate::causality::decode_context;
use crate::hash::Key;
use crate::is_full;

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
fn a_key_that_everybody_writes_has_few_siblings_and_a_short_context() {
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
    live(&mut world);
    assert_eq!(world.history.violations(), []);
    let driver = world.driver.take().expect("the world keeps its driver");
    assert_eq!(driver.0.judge(&End::default()), Ok(()));

    let (client, key) = (world.judges().start, Key::plain(COUNTER));
    let request = Request::Get { key: key.clone(), siblings: true };
    let via = Some(0);
    world.on_operation(Operation { client, via, request, level: Level::Quorum, expect: None });
    world.run_until(world.now_us + 1_000_000);
    let token = URL_SAFE_NO_PAD.decode(&world.clients[client].memory[&key].token).unwrap();
    let seen = decode_context(world.partition(&key), &token).unwrap();
    println!("once quiet its context has {} entries", seen.len());
    assert!(seen.len() <= 3, "{seen:?}");
}
