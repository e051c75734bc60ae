//! The control plane's persistent state: its slots in the WAL, and which records are durable.
//!
//! Every record is a complete state that replaces the previous record of its slot. Each body starts
//! with a format number. Invariant: a message that depends on a record carries its [`Seq`] and is
//! sent only once that record is durable.
//!
//! [`Unheard`] and [`Bypassed`] follow the epoch in its record unless they are empty. The types in
//! the records are encoded by position, so their fields and variants never change.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::layout::encoding::Prefix;
use super::membership::gossip::Moved;
use super::membership::rollback::RebuildState;
use super::membership::witnesses::{Bypassed, Unheard};
use super::{ClusterId, ControlRecord, LEVEL_MAX, Layout, Output, Refusal};
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::ordering::OrderBy;
use crate::seq::Seq;

/// Number of slots for layouts. Smaller in tests, so that they reach the limit.
pub(crate) const CHAIN_LINKS_MAX: u64 = if cfg!(test) { 4 } else { Bound::LayoutsKept.real() };

/// The format of the records that are written. Every start writes one, so a higher number makes
/// earlier releases refuse the directory as newer. Raise it whenever they would misread any data.
pub(crate) const FORMAT: u8 = 5;
/// The oldest format that is read. All formats have the same encoding.
const FORMAT_MIN: u8 = 2;
const SLOT_EPOCH: u8 = 0;
pub(super) const SLOT_ACCEPTOR: u8 = 1;
const SLOT_JOIN_TARGET: u8 = 2;
const SLOT_REBUILD: u8 = 3;
const SLOT_PEER_POSITIONS: u8 = 4;
const SLOT_MOVED: u8 = 14;
/// The slots of empty records that announce a format of the WAL. They are only read.
const SLOTS_OF_FORMATS: [u8; 4] = [11, 12, 13, 15];
/// The layout of epoch e is stored in slot `SLOT_CHAIN + e % CHAIN_LINKS_MAX`.
const SLOT_CHAIN: u8 = 16;

/// A Paxos ballot number. Ballots are totally ordered, and no two proposers share one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// The round number; 0 means none yet.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
    /// The proposer's generation. A proposer forgets its rounds when it restarts, and must not use
    /// one ballot for two values.
    pub generation: u32,
}

/// A node's durable WAL position. It only grows, even across restarts, unless the disk is replaced
/// by an older copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WalPosition {
    /// The epoch in which the node last restarted after data loss; 0 if it never did.
    pub since: u32,
    /// Log sequence number of the newest record that is on stable storage.
    pub records: u64,
}

/// A node's generation and WAL position, as it reports them and as its peers remember them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePosition {
    /// The epoch of the node's latest start; 0 if none is known.
    pub generation: u32,
    /// The node's furthest WAL position.
    pub extent: WalPosition,
}

/// A Paxos acceptor's promised ballot and accepted value for one epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AcceptorRecord {
    pub(crate) instance: u64,
    pub(crate) promised: Ballot,
    pub(crate) accepted: Option<(Ballot, Arc<Layout>)>,
}

/// The control-plane state recovered from the WAL at startup.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) epoch: Option<u32>,
    pub(crate) unheard: Unheard,
    pub(crate) bypassed: Bypassed,
    pub(crate) acceptor: Option<AcceptorRecord>,
    pub(crate) join_target: Option<ClusterId>,
    pub(crate) rebuild: RebuildState,
    /// The last known WAL positions of the other members.
    pub(crate) peer_positions: BTreeMap<NodeId, NodePosition>,
    pub(crate) moved: Moved,
    /// Ascending by epoch, without gaps, the newest last.
    pub(crate) chain: Vec<Arc<Layout>>,
}

/// Numbers records and knows which are durable.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    newest: Seq,
    durable: Seq,
}

impl Journal {
    pub(crate) fn newest(&self) -> Seq {
        self.newest
    }

    pub(crate) fn is_durable(&self, seq: Seq) -> bool {
        seq <= self.durable
    }

    pub(crate) fn on_durable(&mut self, upto: Seq) {
        self.durable = self.durable.max(upto.min(self.newest));
    }

    pub(crate) fn store_epoch(
        &mut self,
        epoch: u32,
        unheard: &Unheard,
        bypassed: &Bypassed,
        out: &mut Output,
    ) -> Seq {
        if unheard.is_empty() {
            self.write(SLOT_EPOCH, &epoch, out)
        } else {
            self.write(SLOT_EPOCH, &(epoch, unheard, bypassed), out)
        }
    }

    pub(crate) fn store_acceptor(&mut self, state: &AcceptorRecord, out: &mut Output) -> Seq {
        self.write(SLOT_ACCEPTOR, state, out)
    }

    pub(crate) fn store_join_target(&mut self, cluster: ClusterId, out: &mut Output) -> Seq {
        self.write(SLOT_JOIN_TARGET, &cluster, out)
    }

    pub(crate) fn store_rebuild_state(&mut self, rebuild: RebuildState, out: &mut Output) -> Seq {
        match rebuild.corruption {
            Some(fingerprint) => self.write(SLOT_REBUILD, &(rebuild, fingerprint), out),
            None => self.write(SLOT_REBUILD, &rebuild, out),
        }
    }

    pub(crate) fn store_peer_positions(
        &mut self,
        peer_positions: &BTreeMap<NodeId, NodePosition>,
        out: &mut Output,
    ) -> Seq {
        self.write(SLOT_PEER_POSITIONS, peer_positions, out)
    }

    pub(crate) fn store_moved(&mut self, moved: &Moved, out: &mut Output) -> Seq {
        self.write(SLOT_MOVED, moved, out)
    }

    pub(crate) fn store_layout(&mut self, layout: &Layout, out: &mut Output) -> Seq {
        let place = u8::try_from(layout.epoch % CHAIN_LINKS_MAX).expect("a remainder of 32");
        self.write(SLOT_CHAIN + place, layout, out)
    }

    fn write<T: Serialize>(&mut self, slot: u8, state: &T, out: &mut Output) -> Seq {
        let body = postcard::to_extend(state, vec![FORMAT]).expect("memory takes every record");
        self.newest = Seq(self.newest.0 + 1);
        out.records.push((self.newest, ControlRecord { slot, body: Bytes::from(body) }));
        self.newest
    }
}

impl Recovered {
    /// Reads the newest record of each slot.
    pub(crate) fn read(slots: &BTreeMap<u8, Bytes>) -> Result<Self, Refusal> {
        let mut recovered = Self::default();
        for (&slot, body) in slots {
            match slot {
                SLOT_EPOCH => {
                    recovered.epoch = Some(decode(slot, body)?);
                    (_, recovered.unheard) =
                        decode::<(u32, Unheard)>(slot, body).unwrap_or_default();
                    (_, _, recovered.bypassed) =
                        decode::<(u32, Unheard, Bypassed)>(slot, body).unwrap_or_default();
                }
                SLOT_ACCEPTOR => {
                    let (_, _, vote): (u64, Ballot, Option<(Ballot, Prefix)>) = decode(slot, body)?;
                    vote.map_or(Ok(()), |(_, prefix)| check_level(slot, &prefix))?;
                    recovered.acceptor = Some(decode(slot, body)?);
                }
                SLOT_JOIN_TARGET => recovered.join_target = Some(decode(slot, body)?),
                SLOT_REBUILD => {
                    let corruption =
                        decode::<(RebuildState, u64)>(slot, body).ok().map(|both| both.1);
                    recovered.rebuild = RebuildState { corruption, ..decode(slot, body)? };
                }
                SLOT_PEER_POSITIONS => recovered.peer_positions = decode(slot, body)?,
                SLOT_MOVED => recovered.moved = decode(slot, body)?,
                SLOT_CHAIN.. => {
                    check_level(slot, &decode(slot, body)?)?;
                    recovered.chain.push(Arc::new(decode(slot, body)?));
                }
                _ if SLOTS_OF_FORMATS.contains(&slot) => decode::<()>(slot, body)?,
                _ => return Err(newer(slot)),
            }
        }
        recovered.chain.order_by_key(|layout| layout.epoch);
        // Links from before a skipped gap may remain; keep only the run that ends at the newest.
        let run = recovered.chain.windows(2).rposition(|pair| pair[0].epoch + 1 != pair[1].epoch);
        if let Some(gap) = run {
            recovered.chain.drain(..=gap);
        }
        Ok(recovered)
    }
}

fn decode<T: DeserializeOwned>(slot: u8, body: &[u8]) -> Result<T, Refusal> {
    let [FORMAT_MIN..=FORMAT, rest @ ..] = body else { return Err(newer(slot)) };
    postcard::from_bytes(rest).map_err(|error| {
        Refusal::new(
            "control_record_damaged",
            format!(
                "cannot read the cluster metadata in the log (slot {slot}): {error}; restore the \
                 data directory from a backup, or empty it and start with --replace"
            ),
        )
    })
}

/// Refuses a layout of a later release as newer, where decoding all of it would call it damaged.
fn check_level(slot: u8, layout: &Prefix) -> Result<(), Refusal> {
    if layout.feature_level > LEVEL_MAX { Err(newer(slot)) } else { Ok(()) }
}

fn newer(slot: u8) -> Refusal {
    Refusal::new(
        "newer_format",
        format!(
            "the log has cluster metadata (slot {slot}) that this version cannot read; run the \
             version that wrote it"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_optional_and_follows_the_rebuild_state() {
        for corruption in [None, Some(77)] {
            let (state, mut out) = (
                RebuildState { since: 9, corruption, ..RebuildState::default() },
                Output::default(),
            );
            Journal::default().store_rebuild_state(state, &mut out);
            let ControlRecord { slot, body } = out.records.remove(0).1;
            assert_eq!(
                postcard::from_bytes::<(u32, bool, bool)>(&body[1..]),
                Ok((9, false, false))
            );
            assert_eq!(Recovered::read(&BTreeMap::from([(slot, body)])).unwrap().rebuild, state);
        }
    }

    #[test]
    fn unheard_members_are_optional_and_follow_the_epoch() {
        let member = (NodeId([1; 16]), WalPosition { since: 2, records: 3 });
        for unheard in [Unheard::new(), Unheard::from([member])] {
            let mut out = Output::default();
            let bypassed = unheard.keys().map(|&node| (node, 2)).collect();
            Journal::default().store_epoch(300, &unheard, &bypassed, &mut out);
            let ControlRecord { slot, body } = out.records.remove(0).1;
            assert_eq!((body[0], postcard::from_bytes::<u32>(&body[1..])), (FORMAT, Ok(300)));
            let read = Recovered::read(&BTreeMap::from([(slot, body)])).unwrap();
            assert_eq!((read.epoch, read.unheard, read.bypassed), (Some(300), unheard, bypassed));
        }
    }
}
