//! What the coordinator of a cut tells the other shards.

use crate::limits::LARGE_SCRIPT_TIMEOUT_MS;
use crate::shard::calls::Context;
use crate::shard::calls::cuts::{Cut, PAUSE_MS_MAX};
use crate::shard::protocol::cut::CutNotice;
use crate::shard::protocol::survey::Body;
use crate::shard::protocol::{CallId, Seq};

/// The round trips between sites that a pause allows for.
const PAUSE_ROUND_TRIPS: u64 = 4;
/// The shortest time between two extensions of a pause, in milliseconds.
const EXTENSION_INTERVAL_MS: u64 = 100;
/// An extension lasts this many times as long as the work so far, and at most so many milliseconds.
/// That is enough for the longest run of a script, during which its shard sends nothing.
const EXTENSION_FACTOR: u64 = 4;
const EXTENSION_MS_MAX: u64 = 3_000;

/// Tells every shard of every node that can be reached.
pub(crate) fn announce(cx: &mut Context<'_>, cut: CallId, notice: &CutNotice) {
    let view = cx.view;
    let members = view.layout().into_iter().flat_map(|layout| layout.roles.keys());
    for &node in members.filter(|&&node| view.reaches(node)) {
        let body = Body::Notice { shard: None, notice: notice.clone() };
        cx.send(Seq(0), node, body.into_message(cut));
    }
}

/// Keeps writers paused, because the transaction of a cut has made progress. If it is stuck or its
/// node dies, the pause ends by itself.
pub(crate) fn extend_pause(cx: &mut Context<'_>, cut: &Cut) {
    let now = cx.now.mono;
    let (last_cut, last_time) = cx.cuts.last_extension;
    let quiet_ms = now.ms_since(if last_cut == Some(cut.id) { last_time } else { cut.since });
    let spent_ms = now.ms_since(cut.since);
    if quiet_ms >= EXTENSION_INTERVAL_MS && spent_ms < LARGE_SCRIPT_TIMEOUT_MS {
        cx.cuts.last_extension = (Some(cut.id), now);
        let ms = pause_ms(cx, (EXTENSION_FACTOR * spent_ms).clamp(PAUSE_MS_MAX, EXTENSION_MS_MAX));
        announce(cx, cut.id, &CutNotice::Extend { ms });
    }
}

/// The length of a pause that would last `local_ms` within one site.
pub(super) fn pause_ms(cx: &Context<'_>, local_ms: u64) -> u64 {
    local_ms + PAUSE_ROUND_TRIPS * cx.latency.round_trips.longest_ms()
}
