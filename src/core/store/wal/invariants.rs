//! The invariants of the WAL; see [`crate::invariants`].

use super::Wal;
use crate::config::Durability;
use crate::invariants::Findings;

/// Checks one WAL after each call of [`Wal::pump`].
#[derive(Debug, Default)]
pub struct WalCheck {
    announced: u64,
    synced: u64,
}

impl WalCheck {
    pub fn run(&mut self, wal: &Wal, findings: &mut Findings) {
        let Wal { lsns, writers, config, .. } = wal;
        if (self.announced, self.synced) == (lsns.announced, lsns.synced) {
            return;
        }
        findings.require(
            (self.announced..=lsns.next).contains(&lsns.announced)
                && (self.synced..=lsns.next).contains(&lsns.synced),
            "IN4 the durable part of the WAL is a prefix that only grows",
            &(&*self, lsns),
        );
        findings.require(
            config.durability != Durability::Always || lsns.announced <= lsns.synced,
            "IN4 a record is reported durable only after its fsync",
            lsns,
        );
        findings.require(
            writers.durable.iter().zip(&writers.handed).all(|(durable, handed)| durable <= handed),
            "IN4 only puts that the WAL has received are reported durable",
            writers,
        );
        *self = Self { announced: lsns.announced, synced: lsns.synced };
    }
}
