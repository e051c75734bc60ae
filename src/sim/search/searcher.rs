//! The client that turns search on and then searches, through every node and at every level.

use rand::RngExt as _;

use super::oracle::{Probe, Shape};
use crate::api::Level;
use crate::api::search::IndexKind;
use crate::hash::BucketId;
use crate::sim::clients::scans::Look;
use crate::sim::clients::{Kind, quoted};
use crate::sim::scenario::Scenario;
use crate::sim::world::World;
use crate::sim::world::network::Place;
use crate::sim::world::rng::Family;

/// The longest pause between two searches.
const PAUSE_US: u64 = 400_000;

impl World {
    /// The searcher is the last of the random clients.
    pub(in crate::sim) fn searcher(&self) -> Option<usize> {
        let Scenario { options, clients, .. } = &self.scenario;
        options.search.then_some(clients.len() + options.clients)
    }

    pub(in crate::sim) fn searcher_pause_us(&self, client: usize) -> u64 {
        self.chance.at(Family::Wire, client, self.now_us, 1).random_range(1..=PAUSE_US)
    }

    /// Sends the searcher's next request.
    pub(in crate::sim) fn search(&mut self, client: usize) {
        let mut rng = self.chance.at(Family::Wire, client, self.now_us, 2);
        let place = rng.random_range(0..self.machines.len());
        let level = [Level::One, Level::Quorum, Level::Quorum, Level::All][rng.random_range(0..4)];
        let mut probe = Probe::new(client, self.now_us, level);
        let word = |back: u64| format!("w{}", self.writes.saturating_sub(back));
        let words = format!("{} OR {} OR w1*", word(0), word(rng.random_range(0..30)));
        let key = self
            .keys
            .get(rng.random_range(0..self.keys.len().max(1)))
            .map(|key| quoted(&key.bytes));
        let roll = if self.has_index(place) { rng.random_range(0..100) } else { 0 };
        let fields = match (roll, key) {
            (0, _) => {
                let language = ["none", "english"][rng.random_range(0..2)];
                let set = r#""cmd":"BUCKET_SET","bucket":"default","search":"semantic""#;
                return self.send_probe(place, probe, &format!(r#"{set},"language":"{language}""#));
            }
            (1, _) => return self.send_probe(place, probe, r#""cmd":"INDEX_REBUILD""#),
            (2..10, Some(key)) => format!(r#""cmd":"FIND_SIMILAR","key":{key},"limit":3"#),
            (10..20, _) => format!(r#""cmd":"SEARCH","mode":"hybrid","query":"{words}""#),
            (20..30, _) => format!(r#""cmd":"SEARCH","query":"{words}","limit":2"#),
            (30..50, _) => r#""cmd":"TERMS""#.to_owned(),
            _ => {
                probe.shape = Shape::Everything;
                r#""cmd":"SEARCH_PREFIX","prefix":"w","limit":1000"#.to_owned()
            }
        };
        probe.is_fresh = rng.random();
        let is_partial = rng.random_range(0..4) == 0;
        let (is_fresh, level) = (probe.is_fresh, level.name());
        let mut fields = format!(
            r#"{fields},"fresh":{is_fresh},"allow_partial":{is_partial},"level":"{level}""#
        );
        // It goes on from where one of the writers is.
        if self.scenario.options.sessions && client > 0 && rng.random() {
            let (token, seen) = self.clients[rng.random_range(0..client)].carried.snapshot();
            probe.session = Some(seen);
            fields = format!(r#"{fields},"session":"{token}""#);
        }
        self.send_probe(place, probe, &fields);
    }

    /// Whether this node knows that the default bucket has an index.
    pub(super) fn has_index(&self, place: Place) -> bool {
        let view = self.machines[place].process.as_ref().and_then(|process| process.view());
        let layout = view.and_then(|view| view.layout.as_ref());
        layout.is_some_and(|it| it.extension.indexes.of(BucketId::default()).kind != IndexKind::Off)
    }

    pub(super) fn send_probe(&mut self, place: Place, probe: Probe, fields: &str) {
        let client = probe.client;
        if self.connect(client, Some(place)) {
            // Other requests would take longer than a simulated client waits.
            let line = format!("{{{fields},\"timeout_ms\":3000}}\n");
            self.ask(client, Kind::Look(Look::Search(Box::new(probe))), None, line);
        } else {
            self.rest(client);
        }
    }
}
