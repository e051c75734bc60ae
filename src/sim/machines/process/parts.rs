//! Takes the parts of split pipelines to their shards and back.

use std::collections::BTreeMap;

use peerage_core::shard::{Direct, Ticket};
use peerage_core::time::Now;
use peerage_core::wire::Part;

use super::{Effect, Running, Setup};

/// The parts that are away, each with its client.
#[derive(Debug, Default)]
pub(super) struct Parts {
    /// Those that wait for a turn of their shard.
    queued: Vec<(usize, Part)>,
    /// Those that wait for the disk. Their tickets count down from the top, above all others.
    pub(super) unsynced: BTreeMap<Ticket, (usize, Part)>,
    tickets: u64,
}

impl Parts {
    pub(super) fn send(&mut self, client: usize, parts: Vec<Part>, out: &mut Vec<Effect>) {
        for part in parts {
            out.push(Effect::Turn(part.shard().0));
            self.queued.push((client, part));
        }
    }

    pub(super) fn forget(&mut self, client: usize) {
        self.queued.retain(|(owner, _)| *owner != client);
        self.unsynced.retain(|_, (owner, _)| *owner != client);
    }
}

impl Running {
    /// Runs the parts that wait for a shard. Its turn must follow.
    pub(super) fn run_parts(&mut self, now: Now, shard: u16, setup: &Setup, out: &mut Vec<Effect>) {
        let due: Vec<_> = self.parts.queued.extract_if(.., |it| it.1.shard().0 == shard).collect();
        for (client, mut part) in due {
            let worker = &mut self.lanes[usize::from(shard)].worker;
            if part.run(worker, now) {
                self.parts.tickets += 1;
                let ticket = Ticket(u64::MAX - self.parts.tickets);
                worker.acknowledge(now, ticket);
                self.parts.unsynced.insert(ticket, (client, part));
            } else {
                self.return_part(now, (client, part), setup, out);
            }
        }
    }

    pub(super) fn return_part(
        &mut self,
        now: Now,
        (client, part): (usize, Part),
        setup: &Setup,
        out: &mut Vec<Effect>,
    ) {
        match self.connections.get_mut(&client).and_then(|it| it.connection.on_part(part)) {
            Some(again) if again.is_empty() => {
                self.flush(now, client, setup, out);
                self.serve(now, client, setup, out);
            }
            Some(again) => self.parts.send(client, again, out),
            None => {}
        }
    }
}
