//! Applies reloaded tokens to open connections.
//!
//! A command is authorized when it is decoded, so one that still waits must not outlast its token.
//! Its connection is closed, as Redis does for a deleted user. An error would be a false answer to
//! a write that is under way. An idle connection stays open, and must authenticate again.
//!
//! Invariant: a connection is checked before anything is added to its output. The reaper checks
//! those that get nothing.

use std::sync::Arc;

use peerage_core::api::{AccessChange, Tokens};

use super::socket::ClientSocket;
use crate::threads::shard::Shell;

impl Shell {
    /// Gives a connection the access that its token has in `tokens`. Returns `false` if it is
    /// closed.
    #[inline]
    pub(super) fn apply_tokens(&self, socket: &ClientSocket, tokens: Option<&Arc<Tokens>>) -> bool {
        let Some(tokens) = tokens else { return true };
        let mut client = socket.client.borrow_mut();
        let must_close = match client.codec.use_tokens(tokens) {
            AccessChange::None => false,
            // Each pushed message is checked against the current role and scope.
            AccessChange::Restricted => client.pipeline.has_blocking_call(),
            AccessChange::Revoked => !client.is_idle() || client.codec.is_listening(),
        };
        drop(client);
        if must_close {
            self.disconnect(socket);
        }
        !socket.broken.get()
    }
}
