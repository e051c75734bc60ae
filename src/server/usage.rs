//! Collects the [`Usage`] of this node and of the other members, for `status` and the console.
//!
//! Nothing is sent until a client asks. Each link has at most one open request, and one
//! measurement answers all who wait, so the cost does not grow with the number of clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use peerage_core::api::transaction::{Broadcast, Notice, Scope};
use peerage_core::api::{Command, Op, Request, databases};
use peerage_core::causality::NodeId;
use peerage_core::hash::BucketId;
use peerage_core::wire::peer::{Usage, UsageFrame, encode_usage};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Duration, Instant, sleep, timeout, timeout_at};

use super::peer::links::Link;
use super::shared::Shared;
use super::threads::shard::Mail;

/// The pause after a measurement, which bounds the work of the control thread.
const PAUSE: Duration = Duration::from_millis(100);
/// The time between two counts of the requests, which give their rate.
const RATE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the shards have to count their keys.
const COUNT_TIMEOUT: Duration = Duration::from_millis(400);
/// How long a member has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The commands that monitor a cluster, which its rates leave out.
const MONITORING: [&str; 3] = ["status", "ring", "buckets"];

/// The node's own usage.
#[derive(Debug, Default)]
pub(crate) struct OwnUsage {
    wanted: Notify,
    latest: watch::Sender<Usage>,
}

/// The exchange of usage over one control link.
#[derive(Debug, Default)]
pub(crate) struct PeerUsage {
    /// Whether the peer waits for this node's usage.
    is_owed: AtomicBool,
    /// Whether this node waits for the peer's.
    is_awaited: AtomicBool,
    latest: watch::Sender<Usage>,
}

impl PeerUsage {
    pub(super) fn on_frame(&self, shared: &Shared, frame: &UsageFrame) {
        match frame {
            UsageFrame::Request => {
                self.is_owed.store(true, Relaxed);
                shared.stats.usage.wanted.notify_one();
            }
            UsageFrame::Answer(usage) => {
                self.is_awaited.store(false, Relaxed);
                self.latest.send_replace(usage.clone());
            }
        }
    }
}

/// The usage of every member that answers in time.
pub(super) async fn of_members(shared: &Shared) -> BTreeMap<NodeId, Usage> {
    let view = Arc::clone(&shared.view.borrow());
    let mut answers = vec![(view.me, shared.stats.usage.latest.subscribe())];
    shared.stats.usage.wanted.notify_one();
    for link in control_links(shared) {
        if view.layout.is_some() && view.reaches(link.node) {
            answers.push((link.node, link.usage.latest.subscribe()));
            if !link.usage.is_awaited.swap(true, Relaxed)
                && !link.push(encode_usage(&UsageFrame::Request))
            {
                link.usage.is_awaited.store(false, Relaxed);
            }
        }
    }
    let (deadline, mut found) = (Instant::now() + ANSWER_TIMEOUT, BTreeMap::new());
    for (node, mut answer) in answers {
        if matches!(timeout_at(deadline, answer.changed()).await, Ok(Ok(()))) {
            found.insert(node, answer.borrow().clone());
        }
    }
    found
}

/// Measures the node's usage whenever it is wanted, forever.
pub(super) async fn serve(shared: Arc<Shared>) {
    // When the requests were last counted, and the time before that, with their numbers.
    let mut counts = [(Instant::now(), 0); 2];
    loop {
        let is_wanted = timeout(RATE_INTERVAL, shared.stats.usage.wanted.notified()).await.is_ok();
        let keys = if is_wanted { count_keys(&shared).await } else { None };
        let mut usage = measure(&shared, keys);
        if counts[0].0.elapsed() >= RATE_INTERVAL {
            counts = [(Instant::now(), usage.requests), counts[0]];
        }
        if !is_wanted {
            continue;
        }
        let (since, earlier) = counts[1];
        let span_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        usage.requests_per_second = usage.requests.saturating_sub(earlier) * 1_000 / span_ms;
        let frame = encode_usage(&UsageFrame::Answer(usage.clone()));
        shared.stats.usage.latest.send_replace(usage);
        for link in control_links(&shared) {
            if link.usage.is_owed.swap(false, Relaxed) && !link.push(frame.clone()) {
                // The peer will not ask again, so try again after the pause.
                link.usage.on_frame(&shared, &UsageFrame::Request);
            }
        }
        sleep(PAUSE).await;
    }
}

fn control_links(shared: &Shared) -> Vec<Arc<Link>> {
    shared.peers.change(|peers| peers.values().filter_map(|it| it.control.clone()).collect())
}

fn measure(shared: &Shared, keys: Option<u64>) -> Usage {
    let (gauges, memory) = (&shared.stats.gauges, &shared.memory);
    let mut usage = Usage {
        uptime_ms: shared.clock.now().unix_ms.saturating_sub(shared.started_unix_ms),
        keys,
        memory_bytes: (memory.stores() + memory.clients() + shared.index.memory_bytes()) as u64,
        memory_budget_bytes: memory.budget().total as u64,
        disk_bytes: gauges.figure("storage_file_bytes"),
        appended_bytes: gauges.figure("storage_appended_bytes"),
        version: String::from(env!("CARGO_PKG_VERSION")),
        fsync_us: gauges.fsyncs().usual_us(),
        disk_free_bytes: gauges.process().disk_free_bytes,
        ..Usage::default()
    };
    for (command, stats) in gauges.requests() {
        if !MONITORING.contains(&command) {
            let [ok, refused, unknown] = stats.outcomes;
            usage.requests += ok + refused + unknown;
            usage.errors += refused + unknown;
            usage.request_us += stats.latency.sum_us;
        }
    }
    usage
}

/// The keys that this node stores, in all buckets.
async fn count_keys(shared: &Shared) -> Option<u64> {
    let named = shared.view.borrow().layout.as_ref()?.buckets.by_name();
    let named = named.keys().map(|name| BucketId::named(name));
    let buckets: BTreeSet<BucketId> = named.chain(*databases()).collect();
    let counts = timeout(COUNT_TIMEOUT, stored(shared, buckets)).await.ok()??;
    u64::try_from(counts.into_iter().sum::<i64>()).ok()
}

/// For each bucket, the sum of the keys that this node's shards store.
async fn stored(shared: &Shared, buckets: BTreeSet<BucketId>) -> Option<Vec<i64>> {
    let notices = buckets.into_iter().map(Notice::CountKeys).collect();
    let command = Command::Broadcast(Broadcast::new(Scope::Node, notices));
    let request = Box::new(Request::new(Op::Conditional(Box::new(command))));
    let (sender, receiver) = oneshot::channel();
    shared.shards.first()?.post(Mail::Local(request, sender), 0);
    let reply = receiver.await.ok()?;
    matches!(*reply, peerage_core::api::Reply::Answers(_)).then(|| reply.sums())
}
