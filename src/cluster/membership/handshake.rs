//! The peer handshake: this node's hello, the admission checks, and the handling of refusals.

use crate::cluster::message::{
    CODE_BAD_HELLO, CODE_IDENTITY_CLONED, CODE_IDENTITY_IN_USE, CODE_OTHER_CLUSTER,
    CODE_SEED_IS_SELF, CODE_STARTING, CODE_STOPPING,
};
use crate::cluster::{
    Cluster, Hello, LayoutHash, Output, Refusal, Role, Severity, layout, node_id,
};
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// Longest name, zone or address in a hello, in bytes.
const TEXT_BYTES_MAX: usize = 255;
/// How long peers must keep reporting a clone before this node believes them, in milliseconds.
/// After a restart at a new address, the old link may still be open for a while.
const CLONED_MS: u64 = 3_000;
/// Time after which such a report is forgotten, in milliseconds.
const CLONED_FORGET_MS: u64 = 60_000;
/// Maximum number of distinct refusals to log.
const WARNINGS_MAX: usize = 100;

impl Cluster {
    /// The current hello, which this node sends first on every link.
    pub fn hello(&self) -> Hello {
        let link = self.chain.durable(&self.journal);
        Hello {
            node: self.me,
            public_key: self.settings.public_key,
            name: self.name().to_owned(),
            zone: self.settings.zone.clone(),
            generation: self.generation,
            cluster_addr: self.settings.cluster_addr.clone(),
            client_addr: self.settings.client_addr.clone(),
            cluster: link.map(|link| link.layout.cluster),
            layout_epoch: link.map_or(0, |link| link.layout.epoch),
            layout_hash: link.map_or(LayoutHash::default(), |link| link.hash),
            partitions: self.settings.partitions,
            replicas: self.settings.replicas,
        }
    }

    /// Whether this node may send its hello, which requires its epoch to be durable. Peers trust a
    /// node's latest epoch, so a restart that had forgotten it would look like a rollback.
    pub fn may_send_hello(&self) -> bool {
        self.generation_seq.is_some_and(|seq| self.journal.is_durable(seq))
    }

    #[doc(hidden)]
    pub fn may_greet(&self) -> bool {
        self.may_send_hello()
    }

    /// Checks whether to accept the node that sent `hello`. On refusal, the peer is told why and
    /// the link is closed.
    pub fn admit(&self, hello: &Hello) -> Result<(), Refusal> {
        check(hello)?;
        if !self.may_send_hello() {
            let text = format!("{} is still starting", self.settings.name);
            return Err(Refusal::new(CODE_STARTING, text));
        }
        if self.stopping || self.refused.is_some() {
            let text = format!("{} is shutting down", self.settings.name);
            return Err(Refusal::new(CODE_STOPPING, text));
        }
        if hello.node == self.me {
            return Err(self.meets_itself(hello));
        }
        if let Some(peer) = self.links.peer(hello.node)
            && peer.is_reachable()
            && peer.hello.cluster_addr != hello.cluster_addr
            && !planted(Bug::CopyAdmitted)
        {
            let was_first = hello.generation < peer.hello.generation;
            return Err(if was_first { in_use(&peer.hello) } else { cloned(&peer.hello, hello) });
        }
        let mine = self.chain.newest().map(|link| link.layout.cluster);
        match (mine, hello.cluster) {
            (Some(mine), Some(theirs)) if mine != theirs => Err(Refusal::new(
                CODE_OTHER_CLUSTER,
                format!(
                    "{} belongs to cluster {mine}, but {} to cluster {theirs}; all seeds must be \
                     in the same cluster. A member that lost its data and started a cluster of its \
                     own needs an empty data directory and --replace",
                    self.settings.name, hello.name
                ),
            )),
            (Some(_) | None, _) => Ok(()),
        }
    }

    fn meets_itself(&self, hello: &Hello) -> Refusal {
        // This node may have switched epochs since it sent that hello.
        let is_own = (self.started_as..=self.generation).contains(&hello.generation);
        if is_own && hello.cluster_addr == self.settings.cluster_addr {
            let text = format!("{} is this node itself", hello.cluster_addr);
            return Refusal::new(CODE_SEED_IS_SELF, text);
        }
        let mine = self.hello();
        // If this process is the one that must stop, its refusal must not stop the other too.
        if was_first(hello, &mine) { in_use(&mine) } else { cloned(&mine, hello) }
    }

    /// Handles this node's refusal of another.
    pub(crate) fn on_not_admitted(
        &mut self,
        hello: &Hello,
        dialed: Option<String>,
        out: &mut Output,
    ) {
        let Err(refusal) = self.admit(hello) else { return };
        if refusal.code == CODE_STARTING {
            return;
        }
        if hello.node != self.me {
            if refusal.code == CODE_IDENTITY_IN_USE {
                // The original process is alive, so the current link belongs to a clone.
                out.reset.push(hello.node);
            }
            self.warn_once(&refusal, out);
            return;
        }
        if refusal.code == CODE_SEED_IS_SELF {
            self.on_own_addr(dialed);
        } else if was_first(hello, &self.hello()) && self.refused.is_none() {
            // The process that started later stops; the original continues.
            self.refuse(cloned(&self.hello(), hello));
        } else {
            self.warn_once(&refusal, out);
        }
    }

    /// Handles a refusal of this node. A node that dials itself receives its own refusal here.
    pub(crate) fn on_refused(
        &mut self,
        dialed: Option<String>,
        refusal: Refusal,
        out: &mut Output,
    ) {
        let now = self.now.mono;
        if refusal.code == CODE_STARTING {
            return;
        }
        if refusal.code == CODE_SEED_IS_SELF {
            self.on_own_addr(dialed);
            return;
        }
        if refusal.code != CODE_IDENTITY_CLONED {
            self.warn_once(&refusal, out);
            return;
        }
        // Redials repeat the report for as long as it is true.
        self.amnesia.dispute(now.plus_ms(CLONED_MS));
        let first = self.cloned_since.filter(|&since| now.ms_since(since) < CLONED_FORGET_MS);
        let first: Mono = *self.cloned_since.insert(first.unwrap_or(now));
        if now.ms_since(first) >= CLONED_MS && self.refused.is_none() {
            self.refuse(refusal);
        }
    }

    /// Records that a dialled address is this node's own.
    fn on_own_addr(&mut self, dialed: Option<String>) {
        if let Some(addr) = dialed {
            self.unborn.on_answer(addr, self.me);
            self.changed = true;
        }
    }

    /// Logs a refusal only once, although every redial repeats it.
    pub(crate) fn warn_once(&mut self, refusal: &Refusal, out: &mut Output) {
        let text = refusal.to_string();
        if self.warned.len() < WARNINGS_MAX && self.warned.insert(text.clone()) {
            out.notices.push((Severity::Warning, text));
        }
    }

    /// This node's name: the one in the layout, which peers display, or else the configured one.
    pub(crate) fn name(&self) -> &str {
        let role = self.chain.newest().and_then(|link| link.layout.roles.get(&self.me));
        role.map_or(&self.settings.name, |role| &role.name)
    }

    /// Records a fatal refusal, which stops this node.
    pub(crate) fn refuse(&mut self, refusal: Refusal) {
        self.refused = Some(refusal);
        self.changed = true;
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
