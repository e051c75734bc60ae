//! The control plane's persistent state: its slots in the WAL, and which records are durable.
//!
//! Every record is a complete state that replaces the previous record of its slot. Each body starts
//! with a format number. Invariant: a message that depends on a record carries its [`Seq`] and is
//! sent only once that record is durable.
//!
//! At every feature level, [`Unheard`] and [`Bypassed`] follow the epoch in its record unless they
//! are empty. Earlier releases ignore the bytes that they do not know, and drop them when they
//! store the epoch of their own start.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::membership::gossip::Moved;
use super::membership::rollback::RebuildState;
use super::membership::witnesses::{Bypassed, Unheard};
use super::message::{Ballot, NodePosition, Refusal};
use super::{ClusterId, ControlRecord, Layout, Output};
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::cluster::{LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5, LEVEL_6};
use crate::ordering::OrderBy;
use crate::seq::Seq;

/// Number of slots for layouts. Smaller in tests, so that they reach the limit.
pub(crate) const CHAIN_LINKS_MAX: u64 = if cfg!(test) { 4 } else { Bound::LayoutsKept.real() };

pub(crate) const FORMAT: u8 = 2;
/// The format of a record that holds a level-5 layout. The encoding is the same, but an earlier
/// release then refuses the record as newer, where it would call the unknown level damage.
const FORMAT_OF_LEVEL_5: u8 = 3;
/// The format of a record that holds a level-6 layout.
const FORMAT_OF_LEVEL_6: u8 = 4;
const SLOT_EPOCH: u8 = 0;
pub(super) const SLOT_ACCEPTOR: u8 = 1;
const SLOT_JOIN_TARGET: u8 = 2;
const SLOT_REBUILD: u8 = 3;
const SLOT_PEER_POSITIONS: u8 = 4;
/// Comes before the first record that holds a level-5 layout. It makes the WAL move to format 5.
pub(crate) const SLOT_LOG_FORMAT_5: u8 = 11;
/// Comes before the first record that holds a level-4 layout. Earlier releases do not know this
/// slot, and so refuse the log as newer.
const SLOT_LEVEL_4: u8 = 12;
/// Comes before the first record that holds a level-3 layout. It makes the WAL move to format 4.
pub(crate) const SLOT_LOG_FORMAT_4: u8 = 13;
/// Written only from feature level 2 on.
const SLOT_MOVED: u8 = 14;
/// Comes before the first record that holds a level-2 layout. It makes the WAL move to format 3.
pub(crate) const SLOT_LOG_FORMAT: u8 = 15;
/// The layout of epoch e is stored in slot `SLOT_CHAIN + e % CHAIN_LINKS_MAX`.
const SLOT_CHAIN: u8 = 16;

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
    /// The highest feature level whose log format this process has announced.
    announced_level: u32,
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
        let format = state
            .accepted
            .as_ref()
            .map_or(FORMAT, |(_, layout)| self.raise_format_for(layout, out));
        self.write_as(format, SLOT_ACCEPTOR, state, out)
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
        let format = self.raise_format_for(layout, out);
        let place = u8::try_from(layout.epoch % CHAIN_LINKS_MAX).expect("a remainder of 32");
        self.write_as(format, SLOT_CHAIN + place, layout, out)
    }

    /// Announces the level of a layout, and returns the format of a record that holds it.
    fn raise_format_for(&mut self, layout: &Layout, out: &mut Output) -> u8 {
        let level = layout.feature_level;
        if level >= LEVEL_2 && level > self.announced_level {
            self.announced_level = level;
            let slot = if level >= LEVEL_3 { SLOT_LOG_FORMAT_4 } else { SLOT_LOG_FORMAT };
            self.write(slot, &(), out);
            if level >= LEVEL_4 {
                self.write(SLOT_LEVEL_4, &(), out);
            }
            if level >= LEVEL_5 {
                self.write(SLOT_LOG_FORMAT_5, &(), out);
            }
        }
        match level {
            ..LEVEL_5 => FORMAT,
            LEVEL_5 => FORMAT_OF_LEVEL_5,
            LEVEL_6.. => FORMAT_OF_LEVEL_6,
        }
    }

    fn write<T: Serialize>(&mut self, slot: u8, state: &T, out: &mut Output) -> Seq {
        self.write_as(FORMAT, slot, state, out)
    }

    fn write_as<T: Serialize>(&mut self, format: u8, slot: u8, state: &T, out: &mut Output) -> Seq {
        let body = postcard::to_extend(state, vec![format]).expect("memory takes every record");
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
                SLOT_ACCEPTOR => recovered.acceptor = Some(decode(slot, body)?),
                SLOT_JOIN_TARGET => recovered.join_target = Some(decode(slot, body)?),
                SLOT_REBUILD => {
                    let corruption =
                        decode::<(RebuildState, u64)>(slot, body).ok().map(|both| both.1);
                    recovered.rebuild = RebuildState { corruption, ..decode(slot, body)? };
                }
                SLOT_PEER_POSITIONS => recovered.peer_positions = decode(slot, body)?,
                SLOT_MOVED => recovered.moved = decode(slot, body)?,
                SLOT_LOG_FORMAT | SLOT_LOG_FORMAT_4 | SLOT_LEVEL_4 | SLOT_LOG_FORMAT_5 => {
                    decode::<()>(slot, body)?;
                }
                SLOT_CHAIN.. => recovered.chain.push(Arc::new(decode(slot, body)?)),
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
    let [FORMAT | FORMAT_OF_LEVEL_5 | FORMAT_OF_LEVEL_6, rest @ ..] = body else {
        return Err(newer(slot));
    };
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
    use crate::cluster::message::WalPosition;

    #[test]
    fn earlier_releases_can_read_a_rebuild_record_with_a_fingerprint() {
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
    fn earlier_releases_can_read_an_epoch_record_with_unheard_members() {
        let member = (NodeId([1; 16]), WalPosition { since: 2, records: 3 });
        for unheard in [Unheard::new(), Unheard::from([member])] {
            let mut out = Output::default();
            let bypassed = unheard.keys().map(|&node| (node, 2)).collect();
            Journal::default().store_epoch(300, &unheard, &bypassed, &mut out);
            let ControlRecord { slot, body } = out.records.remove(0).1;
            assert_eq!((body[0], postcard::from_bytes::<u32>(&body[1..])), (2, Ok(300)));
            let read = Recovered::read(&BTreeMap::from([(slot, body)])).unwrap();
            assert_eq!((read.epoch, read.unheard, read.bypassed), (Some(300), unheard, bypassed));
        }
    }
}
