//! An operator that sets and removes the single-partition policy of the racers' databases, just
//! before and while they are first written. A key that such a change strands violates K1.

use peerage_core::hash::BucketId;
use rand::RngExt as _;

use super::workload::RaceKey;
use crate::clients::io::Io;
use crate::machines::Family;

#[derive(Debug)]
pub(super) struct Partitioner {
    pub(super) client: usize,
    /// When it sent the command that is not answered yet.
    pub(super) sent_us: Option<u64>,
}

impl Partitioner {
    /// Changes the database of this round or of one of the next, unless a command is under way.
    /// A database that a failed command has left closed comes first; without a round, only that.
    pub(super) fn tick(&mut self, io: &mut Io<'_>, round: Option<u64>) {
        if self.sent_us.is_some_and(|sent_us| io.keeps_waiting(self.client, sent_us)) {
            return;
        }
        self.sent_us = None;
        io.hang_up(self.client);
        let mut random = io.env.rng_now(Family::Wire, self.client, 3);
        let via = random.random_range(0..io.hosts.len());
        let Some(layout) = io.hosts[via].layout() else { return };
        let name = |round| format!("db{}", RaceKey { round, is_second: false }.database());
        let closed = &layout.extension.partitioning().closed;
        let mut names = (0..peerage_core::limits::DATABASES as u64).map(name);
        let unfinished = names.find(|name| closed.contains(&BucketId::named(name)));
        let next = round.map(|round| name(round + random.random_range(0..3)));
        let Some(name) = unfinished.or(next) else { return };
        let wanted = round.is_some() && random.random_ratio(5, 6);
        let fields = format!(r#""bucket":"{name}","single_partition":{wanted},"timeout_ms":5000"#);
        if io.connect(self.client, Some(via)) {
            io.send(self.client, format!("{{\"cmd\":\"BUCKET_SET\",{fields}}}\n").into());
            self.sent_us = Some(io.env.now_us);
        }
    }
}
