//! The modes in which a connection gets more or less than one reply for each command.
//!
//! | where | what |
//! | --- | --- |
//! | here | CLIENT REPLY and MONITOR, and the note that is kept for each call |
//! | `options` | the subcommands that set up client tracking |
//! | `cache` | the keys that a tracking client may have cached |
//! | `pushes` | writes invalidations and monitored commands, and talks to the shell |
//! | `rdb` | the commands that ask for an RDB file |
//!
//! A connection in none of these modes has no [`Modes`], and its calls have no [`Note`].

mod cache;
pub(super) mod options;
pub(super) mod pushes;
mod rdb;

use std::collections::VecDeque;

use super::ClientInfo;
use super::answer::Body;
use super::plan::Planner;
use crate::api::Session;
use crate::redis::commands::{Command, Control};
use crate::redis::tracking::Interest;
use crate::redis::{Arguments, Refusal, syntax_error};
use crate::time::Mono;
use crate::wire::Call;
use crate::wire::diagnostics::monitor::Monitor;
use cache::{Cache, KeyUse};
use pushes::ModeEvent;
use rdb::Handshake;

#[derive(Debug, Default)]
pub(in crate::wire) struct Modes {
    replies: ReplyMode,
    cache: Option<Cache>,
    monitor: Option<Monitor>,
    handshake: Handshake,
    /// What the shell has not taken yet.
    events: Vec<ModeEvent>,
    /// Those of the unanswered calls, with their numbers.
    notes: VecDeque<(u64, Note)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReplyMode {
    #[default]
    On,
    Off,
    /// So many commands get no reply, counting the current one.
    Skip(u8),
}

/// What is to be done when a call is answered.
#[derive(Debug, Default)]
struct Note {
    is_muted: bool,
    /// Whether an RDB file takes the place of the answer.
    sends_rdb: bool,
    /// Whether the connection is a monitor from then on, if that changes.
    monitors: Option<bool>,
    keys: KeyUse,
}

impl Planner {
    /// The subcommands of CLIENT that concern a mode; `None` for any other.
    pub(super) fn client_mode(
        &mut self,
        subcommand: &str,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Option<Call>, Refusal> {
        let cache = self.modes.as_mut().and_then(|modes| modes.cache.as_mut());
        let body = match subcommand {
            "tracking" => return self.tracking(arguments, session).map(Some),
            "caching" => options::caching(cache, arguments)?,
            "getredir" => Body::Number(options::redirect_id(cache.as_deref())),
            "trackinginfo" => Body::Known(Box::new(options::info(cache.as_deref()))),
            "reply" => self.modes.get_or_insert_default().set_replies(arguments)?,
            _ => return Ok(None),
        };
        Ok(Some(self.immediate(body)))
    }

    pub(super) fn monitor(&mut self) -> Call {
        self.modes.get_or_insert_default();
        self.immediate(Body::Done)
    }

    /// Gives a new call its note. `accepted` is its command, unless that was refused.
    #[cold]
    pub(super) fn note(
        &mut self,
        call: &Call,
        accepted: Option<(&Command, Arguments<'_>)>,
        session: &Session,
        now: Mono,
    ) {
        let Some(modes) = self.modes.as_deref_mut() else { return };
        let is = |control| accepted.is_some_and(|(command, _)| command.is(control));
        let mut note = Note { sends_rdb: is(Control::Sync), ..Note::default() };
        if is(Control::Reset) {
            modes.stop_tracking();
            modes.handshake = Handshake::default();
            (modes.replies, note.monitors) = (ReplyMode::On, Some(false));
        } else if is(Control::Monitor) {
            note.monitors = Some(true);
        }
        // The confirmation of a subscription is a push, and no reply.
        note.is_muted =
            modes.replies != ReplyMode::On && !is(Control::Subscribe) && !is(Control::Unsubscribe);
        if let ReplyMode::Skip(count) = modes.replies {
            modes.replies = if count > 1 { ReplyMode::Skip(count - 1) } else { ReplyMode::On };
        }
        if let Some(cache) = &mut modes.cache {
            let block_bytes = self.transactions.queued().map(|(_, bytes)| bytes);
            note.keys = cache.keys_of(accepted, block_bytes);
            cache.begin(&mut note.keys, call, now, &mut modes.events);
        }
        modes.notes.push_back((session.pending_calls().end, note));
    }
}

impl Modes {
    /// Adds its part to a line of CLIENT LIST.
    pub(super) fn describe(&self, info: &mut ClientInfo) {
        info.modes.extend(self.monitor.as_ref().map(|_| 'O'));
        if let Some(cache) = &self.cache {
            info.modes.push('t');
            info.modes.extend(cache.is_redirect_broken.then_some('R'));
            info.modes.extend(cache.options.is_broadcast().then_some('B'));
            info.redirect = Some(options::redirect_id(Some(cache)));
        }
    }

    pub(super) fn is_listening(&self) -> bool {
        self.cache.is_some() || self.monitor.is_some()
    }

    fn set_replies(&mut self, arguments: Arguments<'_>) -> Result<Body, Refusal> {
        if arguments.is(2, "on") {
            self.replies = ReplyMode::On;
        } else if arguments.is(2, "off") {
            self.replies = ReplyMode::Off;
        } else if !arguments.is(2, "skip") {
            return Err(syntax_error());
        } else if self.replies != ReplyMode::Off {
            self.replies = ReplyMode::Skip(2);
        }
        Ok(Body::Done)
    }

    fn stop_tracking(&mut self) {
        self.cache = None;
        self.events.push(Interest::Stop.into());
    }

    fn is_idle(&self) -> bool {
        self.replies == ReplyMode::On
            && self.cache.is_none()
            && self.monitor.is_none()
            && self.handshake == Handshake::default()
            && self.notes.is_empty()
    }
}
