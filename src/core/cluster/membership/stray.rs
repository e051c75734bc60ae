//! Finds out that this node is a *stray*: it has formed a cluster alone, although it belongs to
//! another. That happens when a member is restarted without its data directory and seeds.
//!
//! A call from another cluster proves little, because the caller may be the stray. So a lone node
//! dials the caller, whose refusal says what its cluster knows. The node is a stray if
//!
//! * the other cluster misses a member with its name or address, or
//! * one of its own seeds belongs to another cluster that is in use, or
//! * it is empty, and a seed or two callers belong to another cluster.
//!
//! A stray is unready until it restarts. It does not exit, because a supervisor would start it
//! again, and every start looks healthy until the first call.
//!
//! Invariants: a node that has had fellow members is never a stray, and an empty lone node never
//! makes a node with data one. The shell passes on only what authenticated peers have said.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::cluster::bootstrap::seeds::Seeds;
use crate::cluster::message::{
    CODE_OTHER_CLUSTER, CODE_OTHER_CLUSTER_IN_USE, CODE_OTHER_CLUSTER_MISSES_NODE,
};
use crate::cluster::{ClusterId, Context, Hello, Refusal, Role};
use crate::time::Mono;

/// Time after which a caller is forgotten, and so may be dialled again, in milliseconds.
const CALLER_MS: u64 = 5_000;
/// The most callers that are remembered.
const CALLERS_MAX: usize = 8;
/// Time after the start in which running members reach a stray, in milliseconds. Their clients may
/// be faster, so writes that arrive in this time do not entitle it to take more.
const FIRST_CALL_MS: u64 = 2_000;

/// The evidence that this node is a stray, and the verdict.
#[derive(Debug, Default)]
pub(crate) struct StrayDetector {
    /// Whether the node is known never to have stored a write.
    is_empty: bool,
    /// When the node started, if it was empty then.
    started_empty: Option<Mono>,
    /// The recent callers from other clusters, by cluster address.
    callers: BTreeMap<String, Caller>,
    verdict: Option<Verdict>,
}

/// The client requests that a stray refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusedRequests {
    /// The node has data, which stays readable.
    Writes,
    /// The node is empty, so a read would miss the keys of its real cluster.
    All,
}

#[derive(Debug)]
struct Caller {
    cluster: ClusterId,
    until: Mono,
    has_answered: bool,
}

#[derive(Debug)]
struct Verdict {
    /// The cluster address of a member of the other cluster.
    member_addr: String,
    takes_writes: bool,
}

impl StrayDetector {
    pub(crate) fn set_empty(&mut self, cx: &mut Context, is_empty: bool) {
        self.is_empty = is_empty;
        self.started_empty = self.started_empty.or(is_empty.then_some(cx.now.mono));
        cx.changed = true;
    }

    /// Refuses a member of another cluster. A stray also refuses newcomers, which would join it.
    pub(crate) fn admit(&self, cx: &Context, hello: &Hello) -> Result<(), Refusal> {
        let Some(mine) = cx.chain.layout().map(|layout| layout.cluster) else { return Ok(()) };
        let name = cx.name();
        match (hello.cluster, &self.verdict) {
            (Some(theirs), _) if theirs != mine => {
                let text = format!(
                    "{name} belongs to cluster {mine}, but {} to cluster {theirs}. Clusters never \
                     merge, and each keeps its data. To move a node, start it with a new \
                     --data-dir and a --seed, and with --replace if it was a member there",
                    hello.name
                );
                Err(Refusal::new(self.refusal_code(cx, hello), text))
            }
            (None, Some(Verdict { member_addr, .. })) => {
                let text =
                    format!("{name} has formed a cluster by mistake; use --seed {member_addr}");
                Err(Refusal::new(CODE_OTHER_CLUSTER, text))
            }
            (Some(_), _) | (None, None) => Ok(()),
        }
    }

    /// The code that says what this cluster knows that may prove the sender of `hello` a stray.
    fn refusal_code(&self, cx: &Context, hello: &Hello) -> &'static str {
        let has_fellows = cx.member_count() > 1;
        if has_fellows && misses(cx, hello) {
            CODE_OTHER_CLUSTER_MISSES_NODE
        } else if has_fellows || !self.is_empty && self.verdict.is_none() {
            CODE_OTHER_CLUSTER_IN_USE
        } else {
            CODE_OTHER_CLUSTER
        }
    }

    /// Handles the hello of a member of another cluster.
    pub(crate) fn on_call(&mut self, cx: &mut Context, hello: &Hello) {
        let Some(cluster) = hello.cluster else { return };
        if self.may_become_stray(cx) && self.callers.len() < CALLERS_MAX {
            let until = cx.now.mono.plus_ms(CALLER_MS);
            let caller = Caller { cluster, until, has_answered: false };
            self.callers.entry(hello.cluster_addr.clone()).or_insert(caller);
            cx.changed = true;
        }
    }

    /// Handles the refusal by a member of another cluster, which this node dialled at `addr`.
    pub(crate) fn on_refused(&mut self, cx: &mut Context, seeds: &Seeds, addr: &str, code: &str) {
        let cluster = self.callers.get_mut(addr).map(|caller| {
            (caller.has_answered, cx.changed) = (true, true);
            caller.cluster
        });
        let callers = self.callers.values().filter(|caller| Some(caller.cluster) == cluster);
        let is_seed = seeds.addrs(cx).any(|seed| seed == addr);
        let is_evident = code == CODE_OTHER_CLUSTER_MISSES_NODE
            || is_seed && code == CODE_OTHER_CLUSTER_IN_USE
            || self.is_empty && (is_seed || callers.count() > 1);
        if is_evident && self.may_become_stray(cx) {
            let is_new =
                self.started_empty.is_some_and(|at| cx.now.mono.ms_since(at) < FIRST_CALL_MS);
            let takes_writes = !self.is_empty && !is_new;
            self.verdict = Some(Verdict { member_addr: addr.to_owned(), takes_writes });
            cx.changed = true;
        }
    }

    fn may_become_stray(&self, cx: &Context) -> bool {
        self.verdict.is_none()
            && cx.member_count() == 1
            && cx.chain.since(0).iter().all(|layout| layout.roles.len() == 1)
    }

    /// The callers that this node has yet to ask.
    pub(crate) fn addrs_to_dial(&self) -> impl Iterator<Item = &str> {
        let unanswered = self.callers.iter().filter(|(_, caller)| !caller.has_answered);
        unanswered.map(|(addr, _)| addr.as_str())
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.callers.values().map(|caller| caller.until).min()
    }

    pub(crate) fn on_tick(&mut self, cx: &mut Context) {
        if self.deadline().is_some_and(|due| due <= cx.now.mono) {
            self.callers.retain(|_, caller| cx.now.mono < caller.until);
            cx.changed = true;
        }
    }

    pub(crate) fn refused_requests(&self) -> Option<RefusedRequests> {
        self.verdict.as_ref().filter(|verdict| !verdict.takes_writes)?;
        Some(if self.is_empty { RefusedRequests::All } else { RefusedRequests::Writes })
    }

    /// What is wrong and what to do, if this node is a stray.
    pub(crate) fn remedy(&self, cx: &Context) -> Option<String> {
        let addr = &self.verdict.as_ref()?.member_addr;
        let state = match self.refused_requests() {
            Some(RefusedRequests::All) => "It is empty, and refuses requests",
            Some(RefusedRequests::Writes) => {
                "It refuses writes, and keeps its data, which `peerage backup` can save"
            }
            None => "It keeps its data, which `peerage backup` can save",
        };
        Some(format!(
            "{} has formed a cluster of its own, but belongs to that of {addr}. {state}. If it was \
             a member there, restart it with its original --data-dir. Otherwise start it with a \
             new --data-dir and --seed {addr}; a member that lost its data also needs its \
             --node-id and --replace",
            cx.name()
        ))
    }
}

/// Whether the sender of `hello` is where a member should be, or has the name of an absent one.
fn misses(cx: &Context, hello: &Hello) -> bool {
    let Some(layout) = cx.chain.layout() else { return false };
    let is_at_address = |(&node, role): (&NodeId, &Role)| {
        let current = cx.links.peer(node).map(|peer| &peer.hello.cluster_addr);
        node != cx.me && *current.unwrap_or(&role.cluster_addr) == hello.cluster_addr
    };
    let is_name_absent = match layout.roles.iter().find(|(_, role)| role.name == hello.name) {
        Some((&node, _)) => !cx.is_up(node),
        None => cx.options.peer_names.contains(&hello.name),
    };
    is_name_absent || layout.roles.iter().any(is_at_address)
}
