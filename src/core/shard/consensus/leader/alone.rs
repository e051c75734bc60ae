//! The log of a partition with one replica, which needs neither messages nor a vote.
//!
//! The writes of an entry are its only record, and a new ballot continues after the last of them.
//! The vote is stored beside them only if a retry could come after a restart.

use std::sync::Arc;

use super::replies::PendingReply;
use super::{Leader, Stage};
use crate::marks::sometimes;
use crate::shard::Table;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::message::{Head, LogEntry, Phase, Window};

impl Leader {
    pub(super) fn is_alone<T: Table>(env: &Env<'_, '_, T>) -> bool {
        env.quorums.is_single()
            && env.quorums.allows_shortcuts()
            && env.cx.table.headroom().is_none()
    }

    /// Decides and applies the entry that follows `parent`. Returns whether all of it is applied.
    pub(super) fn decide_alone<T: Table>(
        &mut self,
        env: &mut Env<'_, '_, T>,
        replica: &mut Replica,
        (parent, entry): (Head, &Arc<LogEntry>),
        pending: &[PendingReply],
    ) -> bool {
        let has_records =
            Window { newest_ms: parent.window.newest_ms, ..entry.head.window } != parent.window;
        let is_implied = !has_records && pending.iter().all(|it| it.caller.node == env.me);
        sometimes!("a lone replica wrote a log entry without a vote", is_implied);
        let decided = Arc::new(entry.without_values());
        let kept = Arc::clone(if is_implied { &decided } else { entry });
        let is_applied =
            replica.acceptor.decide(env, (self.ballot, Arc::clone(entry)), kept, is_implied);
        if is_applied {
            replica.follower.recent.learn(entry, env.now());
            self.stage = Stage::Leading(decided, Phase::Decided);
        }
        is_applied
    }
}
