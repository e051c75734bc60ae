//! The client that turns search on and then searches, through every node and at every level.

use peerage_core::api::Consistency;
use peerage_core::api::search::IndexKind;
use peerage_core::hash::{BucketId, Key};
use rand::RngExt as _;

use super::oracle::{Probe, Shape};
use crate::clients::io::Io;
use crate::clients::scans::Query;
use crate::clients::{Client, Kind, quoted};
use crate::machines::{Env, Family, Host};
use crate::scenario::Place;

/// The longest pause between two searches.
const PAUSE_US: u64 = 400_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Searcher {
    /// The last of the random clients.
    pub(crate) client: usize,
}

impl Searcher {
    pub(crate) fn pause_us(self, env: &Env) -> u64 {
        env.rng_now(Family::Wire, self.client, 1).random_range(1..=PAUSE_US)
    }

    /// Sends the searcher's next request.
    pub(crate) fn search(self, io: &mut Io<'_>, clients: &mut [Client], keys: &[Key]) {
        let client = self.client;
        let mut rng = io.env.rng_now(Family::Wire, client, 2);
        let place = rng.random_range(0..io.hosts.len());
        let level = [
            Consistency::One,
            Consistency::Quorum,
            Consistency::Strict,
            Consistency::Strict,
            Consistency::All,
        ][rng.random_range(0..5)];
        let mut probe = Probe::new(client, io.env.now_us, level);
        let word = |back: u64| format!("w{}", io.truth.writes.saturating_sub(back));
        let words = format!("{} OR {} OR w1*", word(0), word(rng.random_range(0..30)));
        let key = keys.get(rng.random_range(0..keys.len().max(1))).map(|key| quoted(&key.bytes));
        let roll = if has_index(&io.hosts[place]) { rng.random_range(0..100) } else { 0 };
        let fields = match (roll, key) {
            (0, _) => {
                let language = ["none", "english"][rng.random_range(0..2)];
                let set = r#""cmd":"BUCKET_SET","bucket":"default","search":"semantic""#;
                // Plain values are searched whatever is chosen, but the index is built again.
                let chosen = if rng.random() { r#","search_fields":"n""# } else { "" };
                return probe.send(
                    io,
                    clients,
                    place,
                    &format!(r#"{set},"language":"{language}"{chosen}"#),
                );
            }
            (1, _) => return probe.send(io, clients, place, r#""cmd":"INDEX_REBUILD""#),
            (2..10, Some(key)) => format!(r#""cmd":"FIND_SIMILAR","key":{key},"limit":3"#),
            (10..20, _) => format!(r#""cmd":"SEARCH","mode":"hybrid","query":"{words}""#),
            (20..30, _) => format!(r#""cmd":"SEARCH","query":"{words}","limit":2"#),
            (30..45, _) => r#""cmd":"TERMS""#.to_owned(),
            (45..60, _) => {
                let (above, is_descending) = (rng.random_range(0..=io.truth.writes), rng.random());
                probe.shape = Shape::Sorted { above, is_descending };
                let mode =
                    [r#""mode":"semantic","query":"w1"#, r#""query":"w*"#][rng.random_range(0..2)];
                let sort = if is_descending { "-n" } else { "n" };
                format!(r#""cmd":"SEARCH",{mode} n:>{above}","sort":"{sort}","count_by":"odd""#)
            }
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
        if io.env.options.sessions && client > 0 && rng.random() {
            let (token, seen) = clients[rng.random_range(0..client)].session.snapshot();
            probe.session = Some(seen);
            fields = format!(r#"{fields},"session":"{token}""#);
        }
        probe.send(io, clients, place, &fields);
    }
}

impl Probe {
    pub(crate) fn send(self, io: &mut Io<'_>, clients: &mut [Client], place: Place, fields: &str) {
        let client = &mut clients[self.client];
        if io.connect(self.client, Some(place)) {
            // Other requests would take longer than a simulated client waits.
            let line = format!("{{{fields},\"timeout_ms\":3000}}\n");
            client.ask(io, (Kind::Query(Query::Search(Box::new(self))), line), None);
        } else {
            client.rest(io);
        }
    }
}

/// Whether this node knows that the default bucket has an index.
pub(crate) fn has_index(host: &Host) -> bool {
    let indexes = host.layout().map(|layout| layout.extension.indexes());
    indexes.is_some_and(|indexes| indexes.of(BucketId::default()).kind != IndexKind::Off)
}
