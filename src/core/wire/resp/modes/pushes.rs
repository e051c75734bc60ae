//! Writes invalidations and monitored commands between the replies, and talks to the shell.

use std::mem;

use bytes::BytesMut;

use super::Modes;
pub use super::cache::Stale;
use crate::api::Role;
use crate::redis::tracking::{CHANNEL, Interest, Invalidation};
use crate::wire::call::{Answer, Replies};
use crate::wire::resp::Version;
use crate::wire::resp::admin::clients::ClientAddress;
use crate::wire::resp::answer::Body;
use crate::wire::resp::writer::Writer;
use crate::wire::{Codec, Connection, Facts};

/// What a connection in a special mode needs from the shell.
#[derive(Debug)]
pub enum ModeEvent {
    /// For its shard.
    Track(Interest),
    /// For [`Connection::put_stale`] of another connection.
    Redirect(ClientAddress, Stale),
    /// [`Connection::put_monitored`] must be called regularly from now on.
    Monitor,
    /// An RDB file must follow the answers so far, and end the connection.
    SendRdb,
}

impl From<Interest> for ModeEvent {
    fn from(interest: Interest) -> Self {
        Self::Track(interest)
    }
}

impl Codec {
    #[inline]
    pub(in crate::wire) fn modes(&mut self) -> Option<&mut Modes> {
        if let Self::Resp(decoder) = self { decoder.planner.modes.as_deref_mut() } else { None }
    }
}

impl Connection {
    /// Call it after decoding or encoding, before the shard's next turn.
    #[inline]
    pub fn take_mode_events(&mut self) -> Option<Vec<ModeEvent>> {
        let Codec::Resp(decoder) = &mut self.codec else { return None };
        let events = mem::take(&mut decoder.planner.modes.as_mut()?.events);
        decoder.planner.modes.take_if(|modes| modes.is_idle());
        Some(events)
    }

    /// Tells the client what its shard has found.
    pub fn invalidate(&mut self, invalidation: Invalidation, out: &mut BytesMut) {
        let Some(Modes { cache: Some(cache), events, .. }) = self.codec.modes() else { return };
        match invalidation {
            Invalidation::Keys(changes) => {
                cache.on_changes(changes, self.session.access.scope().map(|it| &**it), events);
            }
            Invalidation::Everything => cache.flush(events),
        }
        self.send_stale(out);
    }

    /// Appends an invalidation. In RESP2 only a subscriber can tell one from a reply.
    pub fn put_stale(&self, stale: &Stale, out: &mut BytesMut) {
        let Codec::Resp(decoder) = &self.codec else { return };
        let mut writer = Writer { out, version: decoder.planner.version() };
        if writer.version == Version::Two && !decoder.planner.subscriptions.restricts(Version::Two)
        {
            return;
        }
        if stale.is_everything {
            begin_invalidation(&mut writer);
            return writer.null();
        }
        let keys_per_message = if stale.is_broadcast { stale.names.len() } else { 1 };
        for (index, name) in stale.names.iter().enumerate() {
            if index.is_multiple_of(keys_per_message) {
                begin_invalidation(&mut writer);
                writer.array(keys_per_message);
            }
            writer.bulk(name);
        }
    }

    /// The connection with this id was closed before it could be given an invalidation.
    pub fn on_redirect_broken(&mut self, id: u64, out: &mut BytesMut) {
        let Codec::Resp(decoder) = &self.codec else { return };
        let mut writer = Writer { out, version: decoder.planner.version() };
        let Some(Modes { cache: Some(cache), .. }) = self.codec.modes() else { return };
        if cache.options.redirect.is_some_and(|target| target.id == id) {
            cache.is_redirect_broken = true;
            if writer.version == Version::Three {
                writer.push(2);
                writer.bulk(b"tracking-redir-broken");
                writer.number(id);
            }
        }
    }

    /// Appends the commands since the last call. Returns `None` unless it is a monitor, and `false`
    /// if it must be closed, because it has missed some or lost its role.
    pub fn put_monitored(&mut self, out: &mut BytesMut) -> Option<bool> {
        let is_allowed = self.is_unlimited_admin();
        let monitor = self.codec.modes()?.monitor.as_ref()?;
        Some(is_allowed && monitor.drain(out))
    }

    /// Whether the client has the role admin, and no scope.
    pub fn is_unlimited_admin(&self) -> bool {
        self.session.access.require(Role::Admin).is_ok() && self.session.access.scope().is_none()
    }

    /// Looks at the replies to the oldest call. Returns whether its answer is muted.
    #[cold]
    pub(in crate::wire) fn before_answer(
        &mut self,
        answer: &Answer,
        replies: &Replies,
        facts: &Facts<'_>,
    ) -> bool {
        let Some(modes) = self.codec.modes() else { return false };
        let oldest = self.session.pending_calls().start;
        let Some((_, note)) = modes.notes.pop_front_if(|it| it.0 == oldest) else { return false };
        if let Some(cache) = &mut modes.cache {
            let partitions = facts.view.layout.as_ref().map_or(1, |layout| layout.partitions);
            let scope = self.session.access.scope().map(|it| &**it);
            cache.finish(&note.keys, (replies, partitions), scope, &mut modes.events);
        }
        if let Answer::Resp(answer) = answer
            && let Body::Tracking(enabling) = &answer.body
        {
            enabling.finish(modes, replies);
        }
        if note.monitors == Some(false) {
            modes.monitor = None;
        } else if note.monitors == Some(true) && modes.monitor.is_none() {
            modes.monitor = Some(facts.gauges.activity.monitors.add(facts.now));
            modes.events.push(ModeEvent::Monitor);
        }
        modes.events.extend(note.sends_rdb.then_some(ModeEvent::SendRdb));
        note.is_muted || note.sends_rdb
    }

    /// Follows the answer, which begins at `start`.
    #[cold]
    pub(in crate::wire) fn after_answer(
        &mut self,
        is_muted: bool,
        start: usize,
        out: &mut BytesMut,
    ) {
        if is_muted {
            out.truncate(start);
        }
        self.send_stale(out);
    }

    fn send_stale(&mut self, out: &mut BytesMut) {
        let Some(Modes { cache: Some(cache), events, .. }) = self.codec.modes() else { return };
        let stale =
            Stale { is_broadcast: cache.options.is_broadcast(), ..mem::take(&mut cache.stale) };
        match cache.options.redirect {
            _ if stale.names.is_empty() && !stale.is_everything => {}
            Some(target) => events.push(ModeEvent::Redirect(target, stale)),
            None => self.put_stale(&stale, out),
        }
    }
}

fn begin_invalidation(writer: &mut Writer<'_>) {
    if writer.version == Version::Three {
        writer.push(2);
        writer.bulk(b"invalidate");
    } else {
        writer.push(3);
        writer.bulk(b"message");
        writer.bulk(CHANNEL);
    }
}
