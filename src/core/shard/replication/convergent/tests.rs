//! The rules of convergent writes, against a plain model.
//!
//! The model keeps every operation with the set of operations that its replica knew, and derives a
//! value from those alone. The replicas keep entries, and exchange objects in any order.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rand::RngExt as _;

use super::chunks::writing::Chunks;
use super::draft::{Draft, Leader, mint_parts};
use crate::api::collection::{Kind, encode_members};
use crate::api::convergent::Edit;
use crate::api::convergent::chunks::{chunk_key, chunk_of, members_in, number_at, with_members};
use crate::api::convergent::entries::{Part, Share, merged};
use crate::api::convergent::runs::fold_point;
use crate::api::convergent::spans::{Spans, is_split};
use crate::api::{ConvergentWrite, Expiry, Fault, OnlyIf, Rejection};
use crate::causality::{Actor, Entry, NodeId, NodeTag, Object, Overwrite, PartitionClock, merge};
use crate::hash::{Key, PartitionId, Token};
use crate::redis::Refusal;
use crate::shard::protocol::ReplicaItem;
use crate::shard::replica::partition::State;
use crate::shard::replica::partition::dot_log::DotLog;
use crate::shard::replica::{Partition, WriteEffect};
use crate::time::Hlc;

struct Replica {
    actor: Actor,
    /// Whether the other replicas have reported all their resets to it.
    is_stable: bool,
    partition: Partition,
    stored: Object,
    chunks: BTreeMap<u16, Object>,
    /// The size at which it splits a collection.
    head_bytes_max: Option<usize>,
    /// The operations of the model that it knows.
    known: BTreeSet<usize>,
}

/// An operation of the model, and those that it has seen.
type Operation = (Edit, BTreeSet<usize>);

impl Replica {
    fn new(node: u32) -> Self {
        let dot_log = DotLog::new(&[], NodeId::default(), 0);
        let mut partition =
            Partition::new(PartitionId(0), PartitionClock::new(), State::Ready, dot_log);
        let actor = Actor::new(NodeTag(node), 1);
        partition.open(Some(actor));
        Self {
            actor,
            is_stable: false,
            partition,
            stored: Object::default(),
            chunks: BTreeMap::new(),
            head_bytes_max: None,
            known: BTreeSet::new(),
        }
    }

    fn restart(&mut self) {
        self.actor = Actor(self.actor.0 + 1);
        self.partition.open(Some(self.actor));
    }

    fn write(&mut self, edit: Edit, time: usize) -> Result<i64, Fault> {
        let write = ConvergentWrite { key: Key::plain("k"), edit, bytes_max: u64::MAX };
        let (next, unix_ms) = (self.partition.peek_dot(), time as u64);
        let leader = Leader {
            next,
            hlc: Hlc(unix_ms),
            unix_ms,
            fold_point: self.stored.entries.iter().find_map(fold_point).filter(|_| self.is_stable),
            overwrite: Overwrite::AllValues,
        };
        let (head, mut chunks) = (self.object(), Chunks::default());
        if let Some(bytes) = self.head_bytes_max {
            let numbers = write.edit.names().into_iter().map(|name| chunk_of(name));
            (chunks.named, chunks.head_bytes_max) =
                (numbers.map(|it| (it, self.chunk(it))).collect(), bytes);
        }
        let draft = Draft::new(&write, &head, &chunks, leader).map_err(|refusal| {
            let Refusal::Fault(fault) = refusal else { panic!("{refusal:?}") };
            fault
        })?;
        let (result, held) = (draft.result(), (write.key, &head, &chunks));
        let (minted, records) = mint_parts(&mut self.partition, held, draft, None);
        self.chunks.extend(records.into_iter().map(|it| (number_at(it.key.token), it.object)));
        let WriteEffect::Change(record) = minted.effect else { panic!("a new write is stored") };
        self.stored = record.object;
        Ok(result)
    }

    /// Adds 1 to a counter that is one [`Part::Share`], a form that only stored data has.
    fn increment_plain_share(&mut self) {
        let key = Key::plain("k");
        let share = Share::after(&self.stored.entries.iter().collect::<Vec<_>>(), self.actor, 1);
        let (before, dot) = (self.object(), self.partition.next_dot());
        let entry =
            Entry { tag: Part::Share.tag(), ..Entry::register(dot, Hlc(0), share.encode()) };
        let after = Object { entries: vec![entry], ..before.clone() };
        self.stored =
            self.partition.led_record(key, &before, after, [dot].into_iter().collect()).object;
    }

    fn object(&self) -> Object {
        self.partition.fill_context(Key::plain("k").token, self.stored.clone())
    }

    fn receive(&mut self, object: Object) {
        let item = ReplicaItem::of_state(Key::plain("k"), object);
        if let Some(record) = self.partition.absorb(Some(self.stored.clone()), item, false) {
            self.stored = record.object;
        }
    }

    fn chunk(&self, number: u16) -> Object {
        self.partition.fill_context(Token(0), self.chunks.get(&number).cloned().unwrap_or_default())
    }

    fn all_chunks(&self) -> Vec<(u16, Object)> {
        self.chunks.keys().map(|&number| (number, self.chunk(number))).collect()
    }

    fn receive_chunks(&mut self, chunks: Vec<(u16, Object)>) {
        for (number, chunk) in chunks {
            let (before, spans) = (self.chunk(number), Spans::of(&self.object()));
            let item = ReplicaItem::of_state(chunk_key(&Key::plain("k"), number), chunk);
            if let Some(mut record) = self.partition.absorb(Some(before.clone()), item, false) {
                self.partition.keep_resets(&mut record, &before, &spans, (Hlc(0), 1));
                self.chunks.insert(number, record.object);
            }
        }
    }

    fn sweep(&mut self) {
        let spans = Spans::of(&self.object());
        for chunk in self.chunks.values_mut() {
            let record = self.partition.rewrite(Key::plain("k"), chunk, |entries, next_dot| {
                spans.sweep(entries, (Hlc(0), 1), next_dot);
                true
            });
            *chunk = record.unwrap().object;
        }
    }

    fn value(&self) -> Option<Bytes> {
        if is_split(&self.stored) {
            let members = members_in(&self.object(), self.chunks.values().cloned(), |_| true);
            return Some(with_members(&self.stored, members)?.payload).filter(|it| !it.is_empty());
        }
        merged(&self.stored).map(|entry| entry.payload)
    }
}

fn insertion(kind: Kind, name: &str, value: &str) -> Edit {
    let pairs = vec![(name.to_owned().into(), value.to_owned().into())];
    Edit::Insert { kind, pairs, is_counted: true }
}

/// The value that these operations make: the sum of the increments that no reset has seen, or for
/// each name the newest add that no write of that name has seen.
fn expected(kind: Kind, operations: &[Operation], known: &BTreeSet<usize>) -> Option<Bytes> {
    let name_of = |index: usize| match &operations[index].0 {
        Edit::Insert { pairs, .. } | Edit::Replace { pairs, .. } => Some(&pairs[0].0),
        Edit::Remove { names, .. } => Some(&names[0]),
        Edit::IncrementField(name, _) => Some(name),
        Edit::Increment(_)
        | Edit::Expire(..)
        | Edit::Block(_)
        | Edit::Set(..)
        | Edit::Read(_)
        | Edit::Delete => None,
    };
    let (mut sum, mut members) = (None, BTreeMap::new());
    for &index in known {
        let replaces = |&later: &usize| {
            let (edit, seen) = &operations[later];
            let is_by_name = matches!(edit, Edit::Insert { .. } | Edit::Remove { .. });
            seen.contains(&index)
                && (is_by_name && name_of(later) == name_of(index)
                    || matches!(edit, Edit::Replace { .. } | Edit::Delete))
        };
        match &operations[index].0 {
            _ if known.iter().any(replaces) => {}
            Edit::Increment(by) | Edit::IncrementField(_, by) => *sum.get_or_insert(0) += by,
            Edit::Insert { pairs, .. } | Edit::Replace { pairs, .. } => {
                members.extend(pairs.iter().cloned());
            }
            Edit::Remove { .. }
            | Edit::Expire(..)
            | Edit::Block(_)
            | Edit::Set(..)
            | Edit::Read(_)
            | Edit::Delete => {}
        }
    }
    let sum = sum.map(|sum: i64| Bytes::from(sum.to_string()));
    if kind == Kind::String {
        return sum;
    }
    members.extend(sum.map(|sum| (Bytes::from("count"), sum)));
    (!members.is_empty()).then(|| encode_members(kind, &members))
}

#[test]
fn replicas_show_what_the_operations_that_they_know_add_up_to() {
    let (mut random, rounds) = crate::fuzz::start(900, 20_000);
    for round in 0..rounds {
        let kind = [Kind::String, Kind::Set, Kind::Hash][round % 3];
        let head_bytes_max = [None, None, Some(0), Some(70)][round % 4];
        let mut replicas = [1, 2, 3].map(|node| Replica { head_bytes_max, ..Replica::new(node) });
        let (mut operations, mut messages) = (Vec::<Operation>::new(), Vec::new());
        for time in 1..60 {
            let replica = &mut replicas[random.random_range(0..3)];
            let (name, by) = (random.random_range(0..3).to_string(), random.random_range(-9..9));
            let value = if kind == Kind::Hash { time.to_string() } else { String::new() };
            let edit = match (random.random_range(0..15), kind) {
                (0, _) => {
                    replica.restart();
                    replica.sweep();
                    None
                }
                (1..6, _) if !messages.is_empty() => {
                    let message: &(Object, BTreeSet<usize>, Vec<_>) =
                        &messages[random.random_range(0..messages.len())];
                    replica.receive(message.0.clone());
                    replica.receive_chunks(message.2.clone());
                    replica.known.extend(&message.1);
                    None
                }
                (12, _) => Some(Edit::Delete),
                (13, _) => Some(Edit::Expire(Expiry::After(1_000), OnlyIf::default())),
                (14, Kind::Hash) => Some(Edit::Remove { kind, names: vec!["count".into()] }),
                (_, Kind::String) => Some(Edit::Increment(by)),
                (6 | 9, Kind::Hash) => Some(Edit::IncrementField("count".into(), by)),
                (6, _) => Some(Edit::Replace { kind, pairs: vec![(name.into(), value.into())] }),
                (7 | 8, _) => Some(Edit::Remove { kind, names: vec![name.into()] }),
                _ => Some(insertion(kind, &name, &value)),
            };
            if let Some(edit) = edit {
                replica.write(edit.clone(), time).expect("nothing is refused");
                operations.push((edit, replica.known.clone()));
                replica.known.insert(operations.len() - 1);
            }
            messages.push((replica.object(), replica.known.clone(), replica.all_chunks()));
            assert_eq!(replica.value(), expected(kind, &operations, &replica.known), "{round}");
            assert!(
                kind != Kind::String || replica.stored.values().count() <= 3,
                "one share a node"
            );
        }
    }
}

#[test]
fn a_node_that_lost_data_neither_drops_nor_repeats_its_later_share() {
    let (mut before, mut after) = (Replica::new(1), Replica::new(1));
    before.write(Edit::Increment(100), 1).unwrap();
    after.restart();
    after.receive(before.object());
    before.write(Edit::Increment(10), 2).unwrap();
    assert_eq!(after.write(Edit::Increment(1), 3), Ok(101));
    after.receive(before.object());
    assert_eq!(after.value().unwrap(), "111");
    assert_eq!(after.write(Edit::Increment(1), 4), Ok(112));
    assert_eq!(after.stored.entries.len(), 1);
}

#[test]
fn a_reset_is_exact_for_a_stored_share_without_runs_and_a_thousand_restarts() {
    let mut busy = Replica { is_stable: true, ..Replica::new(1) };
    let mut other = Replica::new(2);
    for time in 1..=1_000 {
        if time <= 5 {
            busy.increment_plain_share();
        } else {
            assert_eq!(busy.write(Edit::Increment(1), time), Ok(time.try_into().unwrap()));
        }
        assert_eq!(busy.value().unwrap(), time.to_string());
        busy.restart();
    }
    assert!(busy.stored.entries.iter().map(|it| it.payload.len()).sum::<usize>() < 300);
    other.receive(busy.object());
    other.write(Edit::Delete, 1_001).unwrap();
    busy.write(Edit::Increment(7), 1_002).unwrap();
    busy.receive(other.object());
    assert_eq!(busy.value().unwrap(), "7");
}

#[test]
fn a_reset_is_exact_however_often_a_node_restarts_before_it_arrives() {
    let [mut busy, mut other] = [1, 2].map(Replica::new);
    for time in 1..=100 {
        busy.write(Edit::Increment(1), time).unwrap();
        busy.restart();
        if time == 40 {
            other.receive(busy.object());
            other.write(Edit::Delete, time).unwrap();
        }
    }
    busy.receive(other.object());
    assert_eq!(busy.value().unwrap(), "60");
    busy.is_stable = true;
    busy.write(Edit::Increment(1), 101).unwrap();
    assert_eq!(busy.value().unwrap(), "61");
    assert!(busy.stored.values().all(|share| share.payload.len() < 300));
}

#[test]
fn the_latest_concurrent_expiry_wins_and_a_write_after_it_starts_afresh() {
    let expire = |at_ms| Edit::Expire(Expiry::At(at_ms), OnlyIf::default());
    let [mut one, mut other] = [1, 2].map(Replica::new);
    one.write(Edit::Block(vec![Edit::Increment(5), expire(900)]), 1).unwrap();
    other.receive(one.object());
    one.write(expire(200), 2).unwrap();
    other.write(expire(100), 3).unwrap();
    other.receive(one.object());
    assert_eq!([199, 200].map(|at_ms| other.stored.is_present(at_ms)), [true, false]);
    assert_eq!(other.write(Edit::Increment(1), 200), Ok(1));
    assert_eq!(other.stored.joint_expiry_ms(), 0);
}

#[test]
fn the_extension_of_a_purged_value_is_answered_with_an_event() {
    let [mut purged, mut late] = [1, 2].map(Replica::new);
    late.write(insertion(Kind::Set, "m", ""), 1).unwrap();
    purged.receive(late.object());
    purged.stored = Object::default();
    late.write(Edit::Expire(Expiry::At(900), OnlyIf::default()), 2).unwrap();
    purged.receive(late.object());
    assert_eq!(late.partition.clock().lacks(purged.partition.clock()), 1);
}

#[test]
fn concurrent_types_have_a_fixed_order_and_the_next_write_drops_the_hidden_one() {
    let [mut hash, mut set, mut counter] = [1, 2, 3].map(Replica::new);
    hash.write(insertion(Kind::Hash, "f", "v"), 1).unwrap();
    set.write(insertion(Kind::Set, "m", ""), 2).unwrap();
    counter.write(Edit::Increment(1), 3).unwrap();
    counter.receive(set.object());
    assert_eq!(counter.value(), set.value());
    assert_eq!(counter.write(Edit::Increment(1), 4), Err(Rejection::WrongType.into()));
    counter.receive(hash.object());
    assert_eq!(counter.value(), hash.value());
    assert_eq!(counter.write(Edit::Remove { kind: Kind::Hash, names: vec!["f".into()] }, 5), Ok(1));
    assert!(!merge(&counter.object(), &set.object()).has_value());
}

fn splitting(node: u32) -> Replica {
    Replica { head_bytes_max: Some(0), ..Replica::new(node) }
}

#[test]
fn a_field_is_there_whichever_record_of_its_overwrite_arrives_first() {
    for is_head_first in [false, true] {
        let [mut reader, mut writer] = [1, 2].map(splitting);
        reader.write(insertion(Kind::Hash, "f", "old"), 1).unwrap();
        writer.receive(reader.object());
        writer.receive_chunks(reader.all_chunks());
        writer.write(insertion(Kind::Hash, "f", "new"), 2).unwrap();
        if is_head_first {
            reader.receive(writer.object());
        } else {
            reader.receive_chunks(writer.all_chunks());
        }
        reader.sweep();
        assert!(reader.value().unwrap().ends_with(if is_head_first { b"old" } else { b"new" }));
    }
}

#[test]
fn the_delete_of_a_split_hash_resets_a_busy_field_exactly_and_restarts_leave_nothing() {
    let [mut busy, mut other] = [1, 2].map(splitting);
    for time in 1..=1_000 {
        busy.write(Edit::IncrementField("f".into(), 1), time).unwrap();
        if time < 70 {
            busy.restart();
        } else if time == 800 {
            other.receive(busy.object());
            other.receive_chunks(busy.all_chunks());
            other.write(Edit::Delete, time).unwrap();
        }
    }
    assert_eq!(busy.stored.entries.len(), 2, "a span and a tally");
    other.receive(busy.object());
    other.receive_chunks(busy.all_chunks());
    assert_eq!(other.value().unwrap(), "\x01f\x03200");
}

#[test]
fn a_block_that_changes_the_type_is_refused_whole_unless_the_key_is_known_to_be_empty() {
    let mut replica = splitting(1);
    replica.write(insertion(Kind::Hash, "f", "v"), 1).unwrap();
    let removal = Edit::Remove { kind: Kind::Hash, names: vec!["f".into()] };
    let block = Edit::Block(vec![removal, insertion(Kind::Set, "m", ""), Edit::Read(None)]);
    let fault = replica.write(block, 2).unwrap_err();
    assert!(fault.to_string().contains("cannot tell yet"), "{fault}");
    assert_eq!(replica.value().unwrap(), "\x01f\x01v");
}

#[test]
fn the_loser_of_a_set_in_a_block_expires_with_it() {
    let [mut one, mut other] = [1, 2].map(Replica::new);
    one.write(Edit::Set("old".into(), Expiry::Never), 1).unwrap();
    other.write(Edit::Block(vec![Edit::Set("new".into(), Expiry::At(100))]), 2).unwrap();
    one.receive(other.object());
    assert_eq!(one.stored.live_winner(99).unwrap().payload, "new");
    assert_eq!(one.stored.live_winner(100), None);
}
