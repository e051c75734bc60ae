//! Client retries. A client sends a write several times under one request id, through successive
//! nodes and regardless of the replies. It then queries the outcome, or reuses the id for another
//! write. If the outcome is "never applied", it sends the write once more.
//!
//! A write counts as refused only if every attempt was, because a refusal covers only its own
//! attempt. Invariants: A1 (a coordinator executes a request once, and no read returns it twice)
//! and O2 (a reported outcome is true and stays true).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::workload::key_of_write;
use super::{Kind, quoted};
use crate::api::RequestId;
use crate::hash::Key;
use crate::sim::oracle::{Claim, Fate, WriteId};
use crate::sim::world::World;
use crate::sim::world::clock::UNIX_MS_START;

/// The invariant that a false outcome violates.
const TRUE: &str = "O2 an outcome is true";

/// A write that is sent more than once.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Tries {
    id: RequestId,
    /// Fingerprint of the request; it decides whether and how the id is reused.
    mark: u64,
    /// The request line, followed by its bookkeeping.
    question: String,
    kind: Kind,
    /// Attempts remaining.
    left: u8,
    /// The node of the last attempt.
    place: usize,
    fates: Vec<Fate>,
}

/// A write whose attempts have all finished.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Late {
    /// The write's key; for a batch, the first.
    pub(in crate::sim) key: Key,
    pub(in crate::sim) ids: Vec<WriteId>,
    /// The request line, for resending.
    pub(in crate::sim) question: String,
}

impl World {
    /// The request id of a client's next write, if retries are enabled.
    pub(in crate::sim) fn id_of_write(&self, client: usize) -> Option<RequestId> {
        let is_once = self.scenario.options.tries < 2 || self.is_driven(client);
        (!is_once).then(|| self.new_request_id(client))
    }

    /// An id for the next write of a client.
    pub(in crate::sim) fn new_request_id(&self, client: usize) -> RequestId {
        let unix_ms = UNIX_MS_START + self.now_us / 1_000;
        let number = u128::from(self.writes) << 8 | client as u128;
        RequestId::of_time(unix_ms, number)
    }

    /// Records the first attempt of a write.
    pub(in crate::sim) fn begin_tries(
        &mut self,
        client: usize,
        (id, mark): (RequestId, u64),
        question: &str,
        kind: &Kind,
    ) {
        self.history.named(kind.writes(), id);
        let place = self.clients[client].connected.map_or(0, |(place, _)| place);
        let left = self.scenario.options.tries.saturating_sub(1);
        let (question, kind) = (String::from(question), kind.clone());
        let tries = Tries { id, mark, question, kind, left, place, fates: vec![] };
        self.clients[client].tries = Some(tries);
    }

    /// Handles the end of an attempt. Returns `true` if the client has sent another one.
    pub(in crate::sim) fn on_try(&mut self, client: usize, fate: Fate) -> bool {
        if self.is_running_ordered(client) {
            return self.continue_ordered(client, fate);
        }
        let Some(mut tries) = self.clients[client].tries.take() else { return false };
        tries.fates.push(fate);
        let mut goes_on = false;
        while tries.left > 0 && !goes_on {
            tries.left -= 1;
            tries.place = (tries.place + 1) % self.machines.len();
            goes_on = self.connect(client, Some(tries.place));
        }
        let (kind, question) = (tries.kind.clone(), tries.question.clone());
        self.clients[client].tries = Some(tries);
        if goes_on {
            self.ask(client, kind, None, question);
        }
        goes_on
    }

    /// Combines the outcomes of all attempts into the outcome of the write.
    pub(in crate::sim) fn fate_of_tries(fates: &[Fate]) -> Fate {
        if fates.contains(&Fate::Acknowledged) {
            Fate::Acknowledged
        } else if fates.contains(&Fate::Open) {
            Fate::Open
        } else {
            Fate::Refused
        }
    }

    /// After the last attempt, queries the outcome or reuses the id. Returns `true` if the client
    /// now waits for a reply.
    pub(in crate::sim) fn end_tries(&mut self, client: usize, tries: Tries) -> bool {
        let fate = Self::fate_of_tries(&tries.fates);
        let kind = &tries.kind;
        if fate != Fate::Acknowledged {
            for &id in kind.writes() {
                self.history.told(id, fate, self.now_us, false);
            }
        }
        // A batch stays undecided while its batch log exists, so reuse its id more often.
        let is_logged = matches!(kind, Kind::Bulk { .. }) && fate != Fate::Acknowledged;
        let share = if is_logged { 2 } else { 5 };
        if tries.mark.is_multiple_of(share) {
            return self.reuse(client, &tries);
        }
        let Tries { id, question, kind, place, .. } = tries;
        let place = (place + 1) % self.machines.len();
        if !self.connect(client, Some(place)) {
            return false;
        }
        let key = kind.key();
        let name = quoted(&key.bytes);
        let line = format!("{{\"cmd\":\"OUTCOME\",\"key\":{name},\"request_id\":\"{id}\"}}\n");
        let late = Late { key, ids: kind.writes().to_vec(), question };
        self.ask(client, Kind::Outcome { late, fate }, None, line);
        true
    }

    /// Reuses a write's id for a different write, at the node of the last attempt. Returns `true`
    /// if the client waits for the reply, which is a refusal if the coordinator remembers the id.
    fn reuse(&mut self, client: usize, tries: &Tries) -> bool {
        let Tries { id, mark, kind, place, .. } = tries;
        let Some(&first) = kind.writes().first() else { return false };
        if !self.connect(client, Some(*place)) {
            return false;
        }
        let fields = format!("\"level\":\"quorum\",\"request_id\":\"{id}\"");
        let (kind, question) = if let Kind::Bulk { .. } = kind {
            // Use other keys, whose coordinators need not know the id, and in half of the cases one
            // of the original keys. Use no randomness, so that a recorded scenario replays
            // identically.
            let keys = self.scenario.options.keys;
            let others = (0..2 + (mark >> 4) % 5).map(|at| key_of_write((mark >> 8) + at, keys));
            let same = (mark >> 7 & 1 == 0).then(|| kind.key());
            let all: BTreeSet<Key> = others.chain(same).collect();
            let items: Vec<_> = all.into_iter().zip((0..).map(|at| again(first, at))).collect();
            let (kind, question) = self.bulk(client, &items, 0, &fields, true);
            self.batches.push(kind.writes().to_vec());
            (kind, question)
        } else {
            let key = kind.key();
            let value = again(first, 0);
            let write = self.begin_write(&key, Some(&value), Claim::Known);
            let (name, value) = (quoted(&key.bytes), quoted(&value));
            let question =
                format!("{{\"cmd\":\"SET\",\"key\":{name},\"value\":{value},{fields}}}\n");
            (Kind::Write { key, id: write, firm: true, is_foreign: false }, question)
        };
        self.history.named(kind.writes(), *id);
        self.ask(client, kind, None, question);
        true
    }

    /// Checks an OUTCOME reply. Returns `true` if the client has resent the write and waits.
    pub(in crate::sim) fn on_outcome(
        &mut self,
        client: usize,
        late: Late,
        fate: Fate,
        known: &str,
    ) -> bool {
        let Late { key, ids, .. } = &late;
        let is_excused = ids.iter().any(|&id| self.history.was_not_stored_of(id));
        if known == "not_applied" && !is_excused {
            self.tally.not_applied += 1;
            if fate == Fate::Acknowledged {
                let text = String::from("an acknowledged write is reported as never applied");
                self.history.violate(TRUE, key, text);
            }
            for &id in ids {
                self.history.told(id, Fate::Refused, self.now_us, false);
            }
            return self.insist(client, late);
        }
        if known == "applied" && fate == Fate::Refused {
            let text = String::from("every attempt was refused, but the write was applied");
            self.history.violate(TRUE, key, text);
        }
        false
    }

    /// Resends a write after being told that it will never be applied.
    fn insist(&mut self, client: usize, late: Late) -> bool {
        let here = self.clients[client].connected.map_or(0, |(place, _)| place);
        let next = (here + 1) % self.machines.len();
        if !self.connect(client, Some(next)) {
            return false;
        }
        let question = late.question.clone();
        self.ask(client, Kind::Late(late), None, question);
        true
    }

    /// Checks the reply to such a resend. The history already has the write as refused, and checks
    /// that its value never appears.
    pub(in crate::sim) fn on_late(&mut self, late: &Late, fate: Fate) {
        let is_excused = late.ids.iter().any(|&id| self.history.was_not_stored_of(id));
        if fate == Fate::Acknowledged && !is_excused {
            let text = String::from("a write was reported as never applied, and was applied later");
            self.history.violate(TRUE, &late.key, text);
        }
    }

    /// Checks that a read returns no value twice; every write has a unique value.
    pub(in crate::sim) fn check_doubles(&mut self, key: &Key, values: &[Bytes]) {
        let twice = values.iter().enumerate().find(|(at, value)| values[..*at].contains(value));
        if let Some((_, value)) = twice {
            let text = format!("{} was returned twice", value.escape_ascii());
            self.history.violate("A1 a request shows once", key, text);
        }
    }
}

/// The value of a write that reuses the request id of `first`.
fn again(first: WriteId, at: u64) -> Bytes {
    Bytes::from(format!("again{}.{at}", first.0))
}

/// The request field that asks for the previous value. Every fourth write has it, chosen by write
/// number so that a recorded run replays identically.
pub(in crate::sim) fn asks_for_previous(id: WriteId) -> &'static str {
    if id.0.is_multiple_of(4) { ",\"previous\":true" } else { "" }
}
