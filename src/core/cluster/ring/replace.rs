//! What a newcomer asks for beyond membership: a share of the data, or a dead member's place.

use serde::{Deserialize, Serialize};

use super::commands::{check_copies, member};
use super::state::Departure;
use super::{CODE_MEMBER_ALIVE, CODE_UNKNOWN_MEMBER, RingView};
use crate::causality::NodeId;
use crate::cluster::{Health, Layout, Options, Refusal, Role};

/// How a node wants to join. See [`Options`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinOptions {
    auto_join: bool,
    pub(in crate::cluster) replace: bool,
}

impl JoinOptions {
    pub(in crate::cluster) fn of(options: &Options) -> Self {
        Self { auto_join: options.auto_join, replace: options.replace }
    }
}

#[cfg(test)]
impl Default for JoinOptions {
    fn default() -> Self {
        Self::of(&Options::default())
    }
}

impl RingView<'_> {
    /// Whether a newcomer may replace the member of its name. `Some` says what it waits for.
    pub(crate) fn judge_replacement(
        &self,
        layout: &Layout,
        name: &str,
    ) -> Result<Option<String>, Refusal> {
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
        role.capacity = 0;
        self.roles.insert(node, role);
        self.update_sites();
        let stores = self.wanted_replicas(self.site_of(node)) > 0;
        if stores && (options.auto_join || options.replace) {
            self.extension.ring.joining.insert(node);
        }
        if let Some((old, role)) = old.and_then(|old| Some((old, self.roles.get_mut(&old)?))) {
            role.name = format!("{}-replaced-{:08x}", role.name, old.tag().0);
            self.queue_departure(old, Departure { is_dead: true, successor: Some(node) }, unix_ms);
        }
        self.elect_voters();
    }
}
