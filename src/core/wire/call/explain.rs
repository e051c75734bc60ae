//! The reads that follow an EXPLAIN. Its reply has no room for the type and length of a
//! collection, or for an intent on the key.

use super::Many;
use crate::api::collection::{self, Kind};
use crate::api::convergent::entries::is_merged;
use crate::api::{Consistency, Explained, Fate, InternalReply, Op, Read, Reply, Request};
use crate::causality::Object;
use crate::cluster::Layout;
use crate::hash::Key;
use crate::limits::READ_TIMEOUT_MS;
use crate::shard::Ledger;

/// The timeout of the reads if a replica has not answered, in milliseconds. The wait for it may
/// have taken the longest default timeout, and the reply must still come before a client gives up.
const SHORT_TIMEOUT_MS: u32 = 400;

/// What the layout says about the key of an EXPLAIN.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FollowUp {
    is_convergent: bool,
    /// The number of partitions, if a transaction across them may use the key; otherwise 0.
    partitions: u16,
}

/// What an explained key holds.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::wire) struct Contents {
    /// The type and the length of the winner, if that is a collection.
    pub(in crate::wire) members: Option<(Kind, usize)>,
    /// Whether its versions are the parts of one convergent value.
    pub(in crate::wire) is_merged: bool,
    /// The fields that describe the intent which locks it.
    pub(in crate::wire) intent: Option<[(&'static str, u64); 3]>,
}

impl FollowUp {
    pub(super) fn of(layout: &Layout, key: &Key) -> Self {
        let is_convergent = layout.is_convergent(key.bucket);
        Self { is_convergent, partitions: if is_convergent { 0 } else { layout.partitions } }
    }

    /// Reads the key if it may be a collection, and the ledger of its partition. A reply that needs
    /// neither is handed back.
    #[inline]
    pub(super) fn after(self, reply: Box<Reply>) -> Result<Box<Many>, Box<Reply>> {
        let Reply::Explained(explained) = &*reply else { return Err(reply) };
        let (key, ledger) = self.keys(explained);
        if key.is_none() && ledger.is_none() {
            return Err(reply);
        }
        let is_complete = explained.replicas.iter().all(|replica| replica.holds.is_some());
        let timeout_ms = if is_complete { READ_TIMEOUT_MS } else { SHORT_TIMEOUT_MS };
        // The key has its place among the replies even if it is not read.
        let skipped = key.is_none().then_some(Reply::Internal(InternalReply::Ack));
        let mut replies = vec![Some(*reply), skipped];
        replies.extend(ledger.is_some().then_some(None));
        let sent = if key.is_some() { 1 } else { 2 };
        let get = |key| {
            let mut request = Request { level: Consistency::One, ..Request::new(Op::Get { key }) };
            request.set_timeout(Some(timeout_ms), READ_TIMEOUT_MS);
            request
        };
        let requests: Vec<Request> = key.into_iter().chain(ledger).map(get).collect();
        let missing = requests.len();
        Ok(Box::new(Many { sent, ..Many::new(requests, replies, missing) }))
    }

    fn keys(self, explained: &Explained) -> (Option<Key>, Option<Key>) {
        let is_logged = explained.versions().iter().any(|version| version.dot.actor.is_log());
        let ledger = || Ledger::key(explained.partition.tokens(self.partitions));
        let key = (self.is_convergent || is_logged).then(|| explained.key.clone());
        (key, (self.partitions > 0).then(ledger))
    }
}

/// The explanation among the replies to an EXPLAIN, with what the reads have found.
pub(in crate::wire) fn explanation(replies: &[Reply]) -> Option<(&Explained, Contents)> {
    let [Reply::Explained(explained), read, rest @ ..] = replies else { return None };
    let intent =
        if let [Reply::Read(ledger)] = rest { intent(ledger, &explained.key) } else { None };
    let Reply::Read(read) = read else {
        return Some((explained, Contents { intent, ..Contents::default() }));
    };
    let merged = read.siblings.first().filter(|entry| is_merged(entry));
    let entry = merged.or_else(|| {
        let winner = explained.versions().into_iter().find(|it| it.fate == Fate::Shown)?;
        read.siblings.iter().find(|entry| entry.dot == winner.dot)
    });
    let members = entry.and_then(|entry| Some((Kind::of(entry), collection::length(entry)?)));
    Some((explained, Contents { members, is_merged: merged.is_some(), intent }))
}

fn intent(ledger: &Read, key: &Key) -> Option<[(&'static str, u64); 3]> {
    let newest = ledger.siblings.iter().max_by_key(|entry| entry.dot)?.clone();
    let ledger = Ledger::of(&Object { entries: vec![newest], ..Object::default() })?;
    let intent = ledger.intents.iter().find(|it| it.has_lock(key.token))?;
    Some([
        ("home", intent.home.partition.0.into()),
        ("attempt", u64::from(intent.id.number) + 1),
        ("started_ms", intent.id.age.time.unix_ms()),
    ])
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::api::{Holding, Replica};
    use crate::causality::NodeId;
    use crate::hash::PartitionId;
    use crate::limits::DISTANT_TIMEOUT_MS_MAX;
    use crate::time::Mono;
    use crate::wire::Connection;
    use crate::wire::testing::World;

    fn answer(command: &str) -> String {
        let (mut world, mut connection) = (World::new(), Connection::new(1_024));
        let ledger = Ledger::entry_that_locks(&Key::plain("locked"), PartitionId(5), 7_000);
        world.node().entries.insert(Ledger::key(PartitionId(3).tokens(8)), vec![ledger]);
        let mut call = connection.decode(Mono(0), &mut BytesMut::from(command)).unwrap();
        call.explain = FollowUp { is_convergent: false, partitions: 8 };
        world.node().serve(&mut call);
        let mut out = BytesMut::new();
        world.encode_on(&mut connection, call, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn the_reads_do_not_double_the_wait_for_a_distant_replica() {
        let timeout_ms = |holds| {
            let replicas = vec![Replica { node: NodeId([1; 16]), name: "n1".into(), holds }];
            let (key, partition) = (Key::plain("key"), PartitionId(3));
            let explained = Explained { key, slot: 0, partition, epoch: 1, replicas };
            let follow_up = FollowUp { is_convergent: true, partitions: 8 };
            let reads = follow_up.after(Box::new(Reply::Explained(explained))).unwrap().requests;
            reads.map(|read| read.initial_timeout_ms(400)).max().unwrap()
        };
        assert_eq!(timeout_ms(Some(Holding::Unknown)), READ_TIMEOUT_MS);
        assert!(DISTANT_TIMEOUT_MS_MAX + timeout_ms(None) < 4_000, "the client's timeout");
    }

    #[test]
    fn only_a_locked_key_is_explained_with_an_intent() {
        let json = answer("{\"cmd\":\"EXPLAIN\",\"key\":\"locked\"}\n");
        assert!(json.contains(r#","intent":{"home":5,"attempt":1,"started_ms":7000}"#), "{json}");
        let resp = answer("KV.EXPLAIN locked\r\n").replace("\r\n", " ");
        let fields = "$6 intent *6 $4 home :5 $7 attempt :1 $10 started_ms :7000 ";
        assert!(resp.starts_with("*16 ") && resp.ends_with(fields), "{resp}");
        assert!(answer("KV.EXPLAIN free\r\n").starts_with("*14\r\n"));
    }
}
