//! Released names of public methods that now have standard names.

use bytes::Bytes;
use peerage_core::hash::{Key, PartitionId};

use crate::application::Trial;
use crate::clients::application::Question;
use crate::machines::SimDisk;
use crate::machines::disk::WriteTarget;
use crate::oracle::{History, Reader, Scan, WriteId};
use crate::run::Outcome;
use crate::scenario::Scenario;

impl Question {
    #[doc(hidden)]
    #[must_use]
    pub fn ending_after(self, us: u64) -> Self {
        self.with_ttl(us)
    }
}

impl Trial {
    #[doc(hidden)]
    pub fn is_right(&self) -> bool {
        self.passed()
    }
}

impl Outcome {
    #[doc(hidden)]
    pub fn written_down(&self) -> Scenario {
        self.to_scenario()
    }
}

impl SimDisk {
    #[doc(hidden)]
    pub fn mend(&mut self) {
        self.heal();
    }

    #[doc(hidden)]
    pub fn lead_astray(&mut self, target: WriteTarget) {
        self.misdirect(target);
    }
}

impl Scan {
    #[doc(hidden)]
    pub fn comes_by(&mut self, key: Key) {
        self.push(key);
    }
}

impl History {
    #[doc(hidden)]
    pub fn walked(&mut self, scan: &Scan, home: impl Fn(&Key) -> PartitionId) {
        self.check_scan(scan, home);
    }

    #[doc(hidden)]
    pub fn half_done(&mut self, batch: &[WriteId]) -> Option<(Key, String)> {
        self.partial_batch(batch)
    }

    #[doc(hidden)]
    pub fn check_living(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        unix_ms: u64,
        reader: Option<Reader>,
    ) {
        self.check_unexpired(partition, key, values, unix_ms, reader);
    }
}
