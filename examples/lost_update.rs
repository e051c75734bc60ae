//! A shopping cart with a lost-update bug, and the one-line fix.
//!
//! Four clients fill one cart. Each reads it, adds an item, and writes it back with the causal
//! context of its read. That works as long as no two writes are concurrent. The careless version
//! uses only the first sibling that it reads; the careful one merges them all. The program prints
//! the seed in which the careless cart loses an item, and shows that the careful one passes all
//! seeds.
//!
//! `cargo run --release --example lost_update`

use std::collections::BTreeSet;

use peerage::sim::application::{
    Answer, Application, Draws, End, Next, Question, Trial, first_failure,
};

const CART: &str = "cart";
const CLIENTS: usize = 4;
/// Number of items that each client adds.
const THINGS: u64 = 10;

/// The application: each client's state, and the acknowledged items.
pub(crate) struct Cart {
    careful: bool,
    clients: Vec<Client>,
    /// Items whose writes the store has acknowledged.
    promised: BTreeSet<String>,
}

#[derive(Default)]
struct Client {
    added: u64,
    /// The item being added.
    thing: String,
    /// The cart's contents when this client read it.
    read: Option<BTreeSet<String>>,
}

impl Cart {
    /// `careful`: whether concurrent versions of the cart are merged.
    pub(crate) fn new(careful: bool) -> Self {
        let clients = (0..CLIENTS).map(|_| Client::default()).collect();
        Self { careful, clients, promised: BTreeSet::new() }
    }
}

impl Application for Cart {
    fn clients(&self) -> usize {
        CLIENTS
    }

    fn next(&mut self, client: usize, draws: &mut Draws<'_>) -> Next {
        let state = &mut self.clients[client];
        if let Some(read) = &state.read {
            let things = read.iter().map(String::as_str).chain([state.thing.as_str()]);
            return Next::Ask(Question::set(CART, things.collect::<Vec<_>>().join(" ")));
        }
        if state.added == THINGS {
            return Next::Stop;
        }
        if state.thing.is_empty() {
            state.thing = format!("{client}.{}", state.added);
            return Next::Wait(draws.below(2_000_000));
        }
        Next::Ask(Question::get(CART))
    }

    fn answered(&mut self, client: usize, answer: Answer) {
        let state = &mut self.clients[client];
        match answer {
            Answer::Values(versions) => {
                // The bug: concurrent writes leave two siblings, and a write with the read's
                // context supersedes both, even if it used only one.
                let known = if self.careful { versions.len() } else { 1 };
                let things = versions.iter().take(known).flat_map(|version| version.split(' '));
                state.read = Some(things.map(str::to_owned).collect());
            }
            Answer::Done => {
                self.promised.insert(std::mem::take(&mut state.thing));
                state.added += 1;
                state.read = None;
            }
            // Read again: the cart may have changed, and may already contain the item.
            Answer::Refused(_) | Answer::Unknown => state.read = None,
        }
    }

    fn judge(&self, end: &End) -> Result<(), String> {
        let found: BTreeSet<&str> =
            end.values(CART).iter().flat_map(|version| version.split(' ')).collect();
        let lost: Vec<&String> =
            self.promised.iter().filter(|thing| !found.contains(thing.as_str())).collect();
        if lost.is_empty() {
            return Ok(());
        }
        let all = self.promised.len();
        Err(format!("of {all} things that were put into the cart, these are gone: {lost:?}"))
    }
}

/// The first of these seeds in which the cart loses an item.
pub(crate) fn failure(careful: bool, seeds: std::ops::Range<u64>) -> Option<Trial> {
    first_failure(seeds, || Cart::new(careful))
}

fn main() {
    match failure(false, 1..101) {
        Some(trial) => println!("careless cart: {trial}"),
        None => println!("careless cart: right in 100 worlds"),
    }
    match failure(true, 1..101) {
        Some(trial) => println!("careful cart: {trial}"),
        None => println!("careful cart: right in 100 worlds"),
    }
}
