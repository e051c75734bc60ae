//! Writes that clients send several times: under one id, through one node after the other, whatever
//! was answered; and at the end they ask what became of it, or take the id for another write. Where
//! they are told that it was not applied, and never will be, they send it once more.
//!
//! A write is refused only where every try was, for a refusal speaks of its own try. Invariants: A1
//! (a leader carries a request out once, and no reader is shown it twice) and O2 (an outcome is
//! true, now and later).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::workload::key_of_write;
use super::{Kind, quoted};
use crate::api::RequestId;
use crate::hash::Key;
use crate::sim::oracle::{Claim, Fate, WriteId};
use crate::sim::world::World;
use crate::sim::world::clock::UNIX_MS_START;

/// What is broken where an outcome is not true.
const TRUE: &str = "O2 an outcome is true";

/// A write that is sent more than once.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Tries {
    id: RequestId,
    /// By what it is decided what becomes of the id.
    mark: u64,
    /// What is sent, and what it is.
    question: String,
    kind: Kind,
    /// Tries that are left.
    left: u8,
    /// The node of the last one.
    place: usize,
    fates: Vec<Fate>,
}

/// A write whose tries have ended.
#[derive(Clone, Debug)]
pub(in crate::sim) struct Late {
    /// Its key; of a batch, the first.
    pub(in crate::sim) key: Key,
    pub(in crate::sim) ids: Vec<WriteId>,
    /// The line by which it was asked for.
    pub(in crate::sim) question: String,
}

impl World {
    /// The id that the next write of a client has, if it is to be sent more than once.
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

    /// A client sends a write for the first time.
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

    /// One try has ended. `true` = the client goes on with the same write.
    pub(in crate::sim) fn on_try(&mut self, client: usize, fate: Fate) -> bool {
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

    /// What became of a write, from what its tries were answered.
    pub(in crate::sim) fn fate_of_tries(fates: &[Fate]) -> Fate {
        if fates.contains(&Fate::Acknowledged) {
            Fate::Acknowledged
        } else if fates.contains(&Fate::Open) {
            Fate::Open
        } else {
            Fate::Refused
        }
    }

    /// All tries have ended: the client asks for the outcome. `true` = it waits for that.
    pub(in crate::sim) fn end_tries(&mut self, client: usize, tries: Tries) -> bool {
        let fate = Self::fate_of_tries(&tries.fates);
        let kind = &tries.kind;
        if fate != Fate::Acknowledged {
            for &id in kind.writes() {
                self.history.told(id, fate, self.now_us, false);
            }
        }
        // What became of a batch is open as long as its log is held, so its id is taken more often.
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

    /// The client takes the id of a write for another one, at the node of the last try. `true` = it
    /// waits for the answer: a refusal, if its leader remembers the id.
    fn reuse(&mut self, client: usize, tries: &Tries) -> bool {
        let Tries { id, mark, kind, place, .. } = tries;
        let Some(&first) = kind.writes().first() else { return false };
        if !self.connect(client, Some(*place)) {
            return false;
        }
        let fields = format!("\"level\":\"quorum\",\"request_id\":\"{id}\"");
        let (kind, question) = if let Kind::Bulk { .. } = kind {
            // On other keys, whose leaders need not know the id, and in half of the cases on one of
            // the same. Nothing is drawn: a scenario that was recorded draws nothing either.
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

    /// What a node says became of a write. `true` = the client sends it once more, and waits.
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
                let text = String::from("an acknowledged write is said never to have been applied");
                self.history.violate(TRUE, key, text);
            }
            for &id in ids {
                self.history.told(id, Fate::Refused, self.now_us, false);
            }
            return self.insist(client, late);
        }
        if known == "applied" && fate == Fate::Refused {
            let text = String::from("every try was refused, and the write was applied");
            self.history.violate(TRUE, key, text);
        }
        false
    }

    /// A client sends a write although it was told that it never will be applied.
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

    /// A write that never will be applied was sent once more. That it does not show is for the
    /// history to say, which was told that it is refused.
    pub(in crate::sim) fn on_late(&mut self, late: &Late, fate: Fate) {
        let is_excused = late.ids.iter().any(|&id| self.history.was_not_stored_of(id));
        if fate == Fate::Acknowledged && !is_excused {
            let text = String::from("a write was said never to be applied, and then it was");
            self.history.violate(TRUE, &late.key, text);
        }
    }

    /// A reader is shown each value once: every write has its own.
    pub(in crate::sim) fn check_doubles(&mut self, key: &Key, values: &[Bytes]) {
        let twice = values.iter().enumerate().find(|(at, value)| values[..*at].contains(value));
        if let Some((_, value)) = twice {
            let text = format!("{} was shown twice", value.escape_ascii());
            self.history.violate("A1 a request shows once", key, text);
        }
    }
}

/// The value of one of the writes that take the id of this one.
fn again(first: WriteId, at: u64) -> Bytes {
    Bytes::from(format!("again{}.{at}", first.0))
}

/// The field by which a write asks for what it replaces: one in four does, by its number, so that
/// a run that is written down asks alike.
pub(in crate::sim) fn asks_for_previous(id: WriteId) -> &'static str {
    if id.0.is_multiple_of(4) { ",\"previous\":true" } else { "" }
}
