//! Version provenance for EXPLAIN: how a version reached a replica, and whether it is still live.
//!
//! EXPLAIN reports what each replica holds of a key. A replica's `state` is `present`, `absent`,
//! `unknown` (corrupt) or `no_answer`. `came` says how its newest record of the key arrived:
//! `led here`, `write` (from the leader), `read repair`, `sync` (anti-entropy), `comparison` (key
//! by key) or `hint`. It is `expiry` if the record purged another version, `notes` if it changed
//! only retry markers or the context, and `unknown` if it predates this field.
//!
//! `versions` lists each version that any replica holds, with `dot`, `written_ms`, `leader`,
//! `held_by`, `fate` and `why`. The fate is `shown` (the winner), `sibling`, or `replaced` (its
//! holders have missed a later write or delete).
//!
//! `intent` is present while a transaction across partitions has locked the key, according to the
//! nearest replica. It has the `home` partition that decides, the `attempt` and `started_ms`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Explained, Holding, Replica};
use crate::causality::Dot;
use crate::ordering::OrderBy;
use crate::time::Hlc;

/// Why a replica wrote a key's newest record. The numeric codes are stored in the log and sent
/// between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Not recorded: the record was stored without a cause, or comes from no write.
    #[default]
    Unsaid,
    /// This replica coordinated (led) a client write.
    Led,
    /// Replicated by the leader of a write.
    Write,
    /// Read repair.
    ReadRepair,
    /// Anti-entropy: another replica pushed a missed write.
    Sync,
    /// Anti-entropy: a key-by-key comparison with other replicas.
    Comparison,
    /// An expired value was removed.
    Expiry,
    /// Hinted handoff from a fallback node.
    Hint,
    /// Only metadata changed: a retry marker was added, or obsolete context was dropped.
    Notes,
}

impl Cause {
    const ALL: [Self; 9] = [
        Self::Unsaid,
        Self::Led,
        Self::Write,
        Self::ReadRepair,
        Self::Sync,
        Self::Comparison,
        Self::Expiry,
        Self::Hint,
        Self::Notes,
    ];

    /// The numeric code.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Decodes a numeric code. Unknown codes map to `Unsaid`.
    pub fn of(code: u8) -> Self {
        Self::ALL.get(usize::from(code)).copied().unwrap_or_default()
    }

    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unsaid => "unknown",
            Self::Led => "led here",
            Self::Write => "write",
            Self::ReadRepair => "read repair",
            Self::Sync => "sync",
            Self::Comparison => "comparison",
            Self::Expiry => "expiry",
            Self::Hint => "hint",
            Self::Notes => "notes",
        }
    }
}

/// One version of a key, combined from the reports of all replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The dot of the write.
    pub dot: Dot,
    /// The timestamp of the write.
    pub hlc: Hlc,
    /// The replica that coordinated the write; `None` if it is not among the current replicas.
    pub leader: Option<String>,
    /// The replicas that hold it.
    pub held_by: Vec<String>,
    /// The version's status.
    pub fate: Fate,
    /// An explanation of the status.
    pub why: String,
}

/// The status of a version: winner, sibling or superseded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The winner, which plain reads return.
    Shown,
    /// Concurrent with the winner.
    Sibling,
    /// Superseded by a later write. Replicas that still hold it have missed that write.
    Replaced,
}

impl Fate {
    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Shown => "shown",
            Self::Sibling => "sibling",
            Self::Replaced => "replaced",
        }
    }
}

impl Explained {
    /// Every version that some replica holds, with its status, winner first.
    pub fn versions(&self) -> Vec<Version> {
        self.versions_of(false)
    }

    /// The same for a key whose entries may be the parts of one convergent value.
    pub(crate) fn versions_of(&self, is_merged: bool) -> Vec<Version> {
        let mut times: BTreeMap<Dot, Hlc> = BTreeMap::new();
        for replica in &self.replicas {
            times.extend(siblings(replica).iter().map(|&(dot, hlc, _)| (dot, hlc)));
        }
        let is_alive = |dot: &Dot| self.replicas.iter().all(|replica| !has_replaced(replica, *dot));
        let alive = times.iter().filter(|(dot, _)| is_alive(dot));
        let shown = alive.clone().max_by_key(|(dot, hlc)| (**hlc, **dot)).map(|(dot, _)| *dot);
        let shown_why = match (is_merged, alive.count()) {
            (true, _) => "it is merged with the other entries into one value",
            (false, 2..) => "it has the latest timestamp among concurrent writes",
            (false, _) => "nothing has replaced it",
        };
        let mut versions: Vec<Version> = times
            .iter()
            .map(|(&dot, &hlc)| {
                let holds = |replica: &&Replica| siblings(replica).iter().any(|it| it.0 == dot);
                let leader = self.replicas.iter().find(|it| it.node.tag() == dot.actor.tag());
                let fate = match shown {
                    Some(shown) if shown == dot => Fate::Shown,
                    _ if is_merged && is_alive(&dot) => Fate::Shown,
                    _ if is_alive(&dot) => Fate::Sibling,
                    _ => Fate::Replaced,
                };
                Version {
                    dot,
                    hlc,
                    leader: leader.map(|replica| replica.name.clone()),
                    held_by: names(self.replicas.iter().filter(holds)),
                    fate,
                    why: self.why(dot, fate, shown_why),
                }
            })
            .collect();
        let rank = |version: &Version| (version.fate as u8, std::cmp::Reverse(version.hlc));
        versions.order_by_key(rank);
        versions
    }

    fn why(&self, dot: Dot, fate: Fate, shown_why: &str) -> String {
        let why = match fate {
            Fate::Replaced => {
                let knows = self.replicas.iter().filter(|replica| has_replaced(replica, dot));
                let is_gone = knows.clone().all(|replica| siblings(replica).is_empty());
                let what = if is_gone { "a delete" } else { "a later write" };
                return format!(
                    "it was superseded by {what}, which has reached {}",
                    names(knows).join(", ")
                );
            }
            Fate::Shown => shown_why,
            Fate::Sibling => "it was written concurrently with the winning version",
        };
        let lacks = |replica: &&Replica| match &replica.holds {
            Some(Holding::Versions { vector_clock, .. }) => !vector_clock.covers(dot),
            Some(Holding::Unknown) | None => false,
        };
        let late = names(self.replicas.iter().filter(lacks));
        if late.is_empty() {
            return why.to_owned();
        }
        format!("{why}; it has not reached {} yet", late.join(", "))
    }
}

fn names<'a>(replicas: impl Iterator<Item = &'a Replica>) -> Vec<String> {
    replicas.map(|replica| replica.name.clone()).collect()
}

fn siblings(replica: &Replica) -> &[(Dot, Hlc, u64)] {
    match &replica.holds {
        Some(Holding::Versions { siblings, .. }) => siblings,
        Some(Holding::Unknown) | None => &[],
    }
}

/// Whether a replica knows a version and does not hold it any more.
fn has_replaced(replica: &Replica, dot: Dot) -> bool {
    match &replica.holds {
        Some(Holding::Versions { siblings, vector_clock, .. }) => {
            vector_clock.covers(dot) && siblings.iter().all(|sibling| sibling.0 != dot)
        }
        Some(Holding::Unknown) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, NodeId};
    use crate::hash::{Key, PartitionId};

    /// Builds replicas n1, n2, ... from the event numbers that each one holds and has seen.
    fn explained(held: &[(&[u64], &[u64])]) -> Explained {
        let node = |index: usize| NodeId([u8::try_from(index + 1).unwrap(); 16]);
        // Each event has its own actor; all actors belong to the first node.
        let epoch = |number: &u64| u32::try_from(*number).unwrap();
        let actor = |number: &u64| Actor::new(node(0).tag(), epoch(number));
        let dot = |number: &u64| Dot { actor: actor(number), seq: 1 };
        let replica = |(index, (held, known)): (usize, &(&[u64], &[u64]))| Replica {
            node: node(index),
            name: format!("n{}", index + 1),
            holds: Some(Holding::Versions {
                siblings: held.iter().map(|number| (dot(number), Hlc(*number), 1)).collect(),
                vector_clock: held.iter().chain(*known).map(dot).collect(),
                cause: Cause::Write,
            }),
        };
        Explained {
            key: Key::plain("k"),
            slot: 1,
            partition: PartitionId(0),
            epoch: 1,
            replicas: held.iter().enumerate().map(replica).collect(),
        }
    }

    fn told(held: &[(&[u64], &[u64])]) -> Vec<(u64, Fate, String)> {
        let versions = explained(held).versions().into_iter();
        versions.map(|version| (version.hlc.0, version.fate, version.why)).collect()
    }

    #[test]
    fn each_version_is_shown_beside_it_or_replaced_and_the_reason_is_told() {
        let shown = "nothing has replaced it";
        assert_eq!(told(&[(&[2], &[1]), (&[2], &[1])]), [(2, Fate::Shown, shown.into())]);
        // The second replica missed the newer write.
        let late = format!("{shown}; it has not reached n2 yet");
        let gone = "it was superseded by a later write, which has reached n1";
        assert_eq!(
            told(&[(&[2], &[1]), (&[1], &[])]),
            [(2, Fate::Shown, late), (1, Fate::Replaced, gone.into())]
        );
        let deleted = "it was superseded by a delete, which has reached n1";
        assert_eq!(told(&[(&[], &[1, 2]), (&[1], &[])]), [(1, Fate::Replaced, deleted.into())]);
        let both = told(&[(&[1, 2], &[]), (&[1, 2], &[])]);
        assert_eq!([both[0].1, both[1].1], [Fate::Shown, Fate::Sibling]);
        assert!(both[1].2.contains("concurrent"), "{both:?}");
    }

    #[test]
    fn a_cause_is_known_by_its_number() {
        for cause in Cause::ALL {
            assert_eq!(Cause::of(cause.code()), cause);
        }
        assert_eq!(Cause::of(200), Cause::Unsaid, "a later version may know more");
    }
}
