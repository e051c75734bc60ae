//! What a newcomer asks for beyond membership: a share of the data, or a dead member's place.

use serde::{Deserialize, Serialize};

use super::commands::{check_copies, member, not_upgraded};
use super::state::Departure;
use super::{CODE_MEMBER_ALIVE, CODE_UNKNOWN_MEMBER, RingView};
use crate::api::Capability;
use crate::causality::NodeId;
use crate::cluster::membership::site_checks::sites_need_upgrade;
use crate::cluster::{
    Context, Health, Layout, LayoutExt, LayoutRingExt, LayoutSitesExt, Message, Refusal, Role,
    SITE_DEFAULT,
};

/// How a node wants to join. See [`Options`](crate::cluster::Options).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JoinOptions {
    auto_join: bool,
    pub(in crate::cluster) replace: bool,
}

impl Default for JoinOptions {
    fn default() -> Self {
        Self { auto_join: true, replace: false }
    }
}

/// The request to join that this node sends to `member`.
pub(crate) fn join_request(cx: &Context, member: NodeId) -> Result<Message, Refusal> {
    let (auto_join, replace) = (cx.options.auto_join, cx.options.replace);
    let options = JoinOptions { auto_join, replace };
    let site = cx.settings.site();
    // An earlier release would take the site for a part of the zone.
    if site != SITE_DEFAULT && cx.node_supports(member, Capability::Sites) == Some(false) {
        return Err(sites_need_upgrade(site));
    }
    match cx.node_supports(member, Capability::RingChanges) {
        Some(false) if replace => Err(not_upgraded()),
        Some(true) if options != JoinOptions::default() => Ok(Message::JoinAs(options)),
        Some(_) | None => Ok(Message::JoinRequest),
    }
}

impl RingView<'_> {
    /// Whether a newcomer may replace the member of its name. `Some` says what it waits for.
    pub(crate) fn judge_replacement(
        &self,
        layout: &Layout,
        name: &str,
    ) -> Result<Option<String>, Refusal> {
        if !layout.supports(Capability::RingChanges) {
            return Err(not_upgraded());
        }
        let old = member(layout, name).map_err(|Refusal { text, .. }| {
            let text = format!(
                "{text}. Empty this data directory and give --node-id the dead member's name, or \
                 omit --replace to join as a new member"
            );
            Refusal::new(CODE_UNKNOWN_MEMBER, text)
        })?;
        if self.cx.is_up(old) {
            let text = format!(
                "{name} is alive, so it cannot be replaced; stop it first, or start this node \
                 with an empty data directory, another --node-id and without --replace"
            );
            return Err(Refusal::new(CODE_MEMBER_ALIVE, text));
        }
        if self.is_starting || !matches!(self.health(old), Health::Down | Health::Left) {
            return Ok(Some(format!("waits until the members agree that the old {name} is down")));
        }
        check_copies(layout, old, |node| self.cx.is_up(node))?;
        // The newcomer waits instead of stopping, because the rebuild may end without the old node.
        if !layout.is_given_up(old)
            && let Err(refusal) = self.check_rebuilds(layout, old)
        {
            return Ok(Some(refusal.text));
        }
        Ok(self.check_majority(layout).err().map(|refusal| refusal.text))
    }
}

impl Layout {
    /// Adds a member that owns nothing yet, and queues what it asks for. A member that it replaces
    /// gets another name for the rest of its stay. In a site that stores no data, it is a standby.
    pub(in crate::cluster) fn admit(
        &mut self,
        (node, mut role): (NodeId, Role),
        options: JoinOptions,
        unix_ms: u64,
    ) {
        let old = member(self, &role.name).ok().filter(|_| options.replace);
        if self.supports(Capability::RingChanges) {
            role.capacity = 0;
        }
        self.roles.insert(node, role);
        self.update_sites();
        let stores = self.wanted_replicas(self.site_of(node)) > 0;
        if self.supports(Capability::RingChanges)
            && stores
            && (options.auto_join || options.replace)
        {
            self.extension.ring.joining.insert(node);
        }
        if let Some((old, role)) = old.and_then(|old| Some((old, self.roles.get_mut(&old)?))) {
            role.name = format!("{}-replaced-{:08x}", role.name, old.tag().0);
            self.queue_departure(old, Departure { is_dead: true, successor: Some(node) }, unix_ms);
        }
        self.elect_voters();
    }
}
