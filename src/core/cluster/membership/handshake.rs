//! The peer handshake: the admission checks, and the handling of refusals.

use super::rollback::RollbackDetector;
use super::stray::StrayDetector;
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::message::{
    CODE_BAD_HELLO, CODE_IDENTITY_CLONED, CODE_IDENTITY_IN_USE, CODE_OTHER_PROTOCOL,
    CODE_SEED_IS_SELF, CODE_STARTING, CODE_STOPPING,
};
use crate::cluster::{Context, Hello, Refusal, Role, check_site_name, layout, node_id};
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// Longest name, zone or address in a hello, in bytes.
const TEXT_BYTES_MAX: usize = 255;
/// How long peers must keep reporting a clone before this node believes them, in milliseconds.
/// After a restart at a new address, the old link may still be open for a while.
const CLONED_MS: u64 = 3_000;
/// Time after which the report of a cloned identity is forgotten, in milliseconds.
const CLONED_FORGET_MS: u64 = 60_000;

/// Decides which peers to admit, and detects another process with this node's identity.
#[derive(Debug)]
pub(crate) struct Handshakes {
    /// The epoch with which this process started.
    started_as: u32,
    /// When a peer first reported a clone of this node.
    cloned_since: Option<Mono>,
    pub(crate) stray: StrayDetector,
}

impl Handshakes {
    pub(crate) fn new(started_as: u32) -> Self {
        Self { started_as, cloned_since: None, stray: StrayDetector::default() }
    }

    /// Checks whether to accept the node that sent `hello`. On refusal, the peer is told why and
    /// the link is closed.
    pub(crate) fn admit(&self, cx: &Context, hello: &Hello) -> Result<(), Refusal> {
        check(hello)?;
        if !cx.may_send_hello() {
            let text = format!("{} is still starting", cx.settings.name);
            return Err(Refusal::new(CODE_STARTING, text));
        }
        if cx.stopping || cx.refused.is_some() {
            let text = format!("{} is shutting down", cx.settings.name);
            return Err(Refusal::new(CODE_STOPPING, text));
        }
        if hello.node == cx.me {
            return Err(self.refuse_own_identity(cx, hello));
        }
        let mut linked = cx.links.peer(hello.node);
        if planted(Bug::CopyAdmitted) {
            linked = None;
        }
        if let Some(peer) = linked
            && peer.is_reachable()
            && peer.hello.cluster_addr != hello.cluster_addr
        {
            let was_first = hello.generation < peer.hello.generation;
            return Err(if was_first { in_use(&peer.hello) } else { cloned(&peer.hello, hello) });
        }
        self.stray.admit(cx, hello)
    }

    fn refuse_own_identity(&self, cx: &Context, hello: &Hello) -> Refusal {
        // This node may have switched epochs since it sent that hello.
        let is_own = (self.started_as..=cx.generation).contains(&hello.generation);
        if is_own && hello.cluster_addr == cx.settings.cluster_addr {
            let text = format!("{} is this node itself", hello.cluster_addr);
            return Refusal::new(CODE_SEED_IS_SELF, text);
        }
        let mine = cx.hello();
        // If this process is the one that must stop, its refusal must not stop the other too.
        if was_first(hello, &mine) { in_use(&mine) } else { cloned(&mine, hello) }
    }

    /// Handles this node's refusal of another.
    pub(crate) fn on_not_admitted(
        &mut self,
        cx: &mut Context,
        bootstrap: &mut Bootstrap,
        hello: &Hello,
        dialed: Option<String>,
    ) {
        let Err(refusal) = self.admit(cx, hello) else { return };
        if refusal.code == CODE_STARTING {
            return;
        }
        if hello.node != cx.me {
            if refusal.code == CODE_IDENTITY_IN_USE {
                // The original process is alive, so the current link belongs to a clone.
                cx.out.reset.push(hello.node);
            } else if refusal.is_other_cluster() {
                self.stray.on_call(cx, hello);
            }
            cx.warn_once(&refusal);
            return;
        }
        if refusal.code == CODE_SEED_IS_SELF {
            bootstrap.on_own_addr(cx, dialed);
        } else if was_first(hello, &cx.hello()) && cx.refused.is_none() {
            // The process that started later stops; the original continues.
            cx.refuse(cloned(&cx.hello(), hello));
        } else {
            cx.warn_once(&refusal);
        }
    }

    /// Handles a refusal of this node. A node that dials itself receives its own refusal here.
    pub(crate) fn on_refused(
        &mut self,
        cx: &mut Context,
        bootstrap: &mut Bootstrap,
        rollback: &mut RollbackDetector,
        dialed: Option<String>,
        refusal: Refusal,
    ) {
        let now = cx.now.mono;
        if refusal.code == CODE_STARTING {
            return;
        }
        if refusal.code == CODE_SEED_IS_SELF {
            bootstrap.on_own_addr(cx, dialed);
            return;
        }
        if let Some(addr) = dialed {
            if refusal.is_other_cluster() {
                self.stray.on_refused(cx, &bootstrap.seeds, &addr, &refusal.code);
            } else if refusal.code == CODE_OTHER_PROTOCOL {
                bootstrap.seeds.on_other_protocol(addr);
            }
        }
        if refusal.code != CODE_IDENTITY_CLONED {
            cx.warn_once(&refusal);
            return;
        }
        // Redials repeat the report for as long as it is true.
        rollback.dispute(now.plus_ms(CLONED_MS));
        let first = self.cloned_since.filter(|&since| now.ms_since(since) < CLONED_FORGET_MS);
        let first: Mono = *self.cloned_since.insert(first.unwrap_or(now));
        if now.ms_since(first) >= CLONED_MS && cx.refused.is_none() {
            cx.refuse(refusal);
        }
    }
}

impl Hello {
    pub(crate) fn role(&self) -> Role {
        Role {
            name: self.name.clone(),
            public_key: self.public_key,
            zone: self.zone.clone(),
            capacity: layout::CAPACITY_DEFAULT,
            cluster_addr: self.cluster_addr.clone(),
            client_addr: self.client_addr.clone(),
        }
    }
}

fn check(hello: &Hello) -> Result<(), Refusal> {
    let texts = [&hello.name, &hello.zone, &hello.cluster_addr, &hello.client_addr];
    let text = if node_id(&hello.public_key) != hello.node {
        "the node id in the handshake does not match its public key"
    } else if texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        "the handshake has a name, zone or address longer than 255 bytes"
    } else if hello.name.is_empty() || hello.cluster_addr.is_empty() {
        "the handshake has no name or no address"
    } else if check_site_name(hello.site()).is_err() {
        "the handshake has an invalid site name"
    } else if !layout::ring_is_valid(hello.partitions, hello.replicas) {
        "the handshake has invalid ring settings"
    } else {
        return Ok(());
    };
    Err(Refusal::new(CODE_BAD_HELLO, text))
}

/// Whether `one` has priority over `other`, a process with the same identity. The earlier start
/// wins; within the same second the address breaks the tie arbitrarily.
fn was_first(one: &Hello, other: &Hello) -> bool {
    (one.generation, &one.cluster_addr) < (other.generation, &other.cluster_addr)
}

fn in_use(later: &Hello) -> Refusal {
    Refusal::new(
        CODE_IDENTITY_IN_USE,
        format!(
            "{} at {} has the same identity as this node and started later; it will be told to \
             stop, and this node continues",
            later.name, later.cluster_addr
        ),
    )
}

fn cloned(one: &Hello, other: &Hello) -> Refusal {
    Refusal::new(
        CODE_IDENTITY_CLONED,
        format!(
            "{} at {} and {} at {} have the same identity; stop one of them and start it with an \
             empty data directory, its own --node-id and a --seed",
            one.name, one.cluster_addr, other.name, other.cluster_addr
        ),
    )
}
