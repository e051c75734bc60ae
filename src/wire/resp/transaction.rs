//! A `MULTI` that was refused.
//!
//! Clients pipeline a transaction without waiting for the reply to `MULTI`. If its commands ran one
//! by one, a client that is told that the transaction failed would find them applied. So everything
//! up to the `EXEC` or `DISCARD` is refused too.

use super::answer::Body;
use super::commands::Command;

/// Whether a connection is inside a refused transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefusedTransaction {
    is_open: bool,
}

impl RefusedTransaction {
    /// Looks at the next command, `None` for an unknown one. Returns its answer if it must not run.
    pub(super) fn intercept(&mut self, command: Option<&Command>) -> Option<Body> {
        if !self.is_open {
            self.is_open = command.is_some_and(|it| !it.is_served() && it.name == "multi");
            return None;
        }
        let name = command.map_or("", |command| command.name);
        self.is_open = !matches!(name, "exec" | "discard" | "reset");
        let error = |text: &str| Some(Body::Error(String::from(text)));
        match name {
            "reset" | "quit" => None,
            "discard" => Some(Body::Done),
            "exec" => error(
                "EXECABORT Transaction discarded because MULTI is not supported; nothing was \
                 applied",
            ),
            _ => error(
                "ERR the command was not run, because it follows a MULTI that was refused; send \
                 DISCARD to go on",
            ),
        }
    }
}
