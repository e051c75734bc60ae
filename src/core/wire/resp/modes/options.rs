//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO, with the errors of Redis 7.2.
//!
//! Nothing is decoded behind `CLIENT TRACKING ON` until the shard holds its leases, and the shell
//! has found the target of a redirection.

use bytes::Bytes;

use super::Modes;
use super::cache::Cache;
use crate::api::transaction::{Notice, Scope};
use crate::api::{Reply, Session};
use crate::limits::TRACKED_PREFIX_BYTES_MAX;
use crate::redis::tracking::{Interest, Prefixes, prefix_bytes};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};
use crate::wire::call::{Call, Replies};
use crate::wire::resp::admin::clients::{ClientAddress, ClientsCall};
use crate::wire::resp::answer::{Body, put_fault};
use crate::wire::resp::plan::Planner;
use crate::wire::resp::writer::Writer;

const SWITCH: &str =
    "before disabling tracking for this client, and then re-enabling it with a different mode.";

#[derive(Clone, Debug, Default)]
pub(super) struct Options {
    /// Empty unless the mode is BCAST.
    pub(super) prefixes: Prefixes,
    pub(super) opts_in: bool,
    pub(super) opts_out: bool,
    pub(super) skips_own_writes: bool,
    pub(super) redirect: Option<ClientAddress>,
}

/// A `CLIENT TRACKING ON` that is not answered yet.
#[derive(Debug, Default)]
pub(in crate::wire::resp) struct Enabling {
    options: Options,
    /// The search for the target of its redirection.
    pub(in crate::wire::resp) target: Option<ClientsCall>,
}

impl Planner {
    pub(super) fn tracking(
        &mut self,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let (mut new, mut prefixes, mut is_broadcast) = (Enabling::default(), Vec::new(), false);
        let mut indexes = 3..arguments.len();
        while let Some(index) = indexes.next() {
            let mut value = || indexes.next().ok_or_else(syntax_error);
            match arguments.at(index).to_ascii_lowercase().as_slice() {
                b"bcast" => is_broadcast = true,
                b"optin" => new.options.opts_in = true,
                b"optout" => new.options.opts_out = true,
                b"noloop" => new.options.skips_own_writes = true,
                b"prefix" => prefixes.push(Bytes::copy_from_slice(arguments.at(value()?))),
                b"redirect" => {
                    let search = ClientsCall::find(arguments.integer(value()?)?, &session.access);
                    if new.target.replace(search).is_some() {
                        return Err(error("A client can only redirect to a single other client"));
                    }
                }
                _ => return Err(syntax_error()),
            }
        }
        let modes = self.modes.get_or_insert_default();
        if arguments.is(2, "off") {
            modes.stop_tracking();
            return Ok(self.immediate(Body::Done));
        } else if !arguments.is(2, "on") {
            return Err(syntax_error());
        } else if !is_broadcast && !prefixes.is_empty() {
            return Err(error("PREFIX option requires BCAST mode to be enabled"));
        }
        let old = modes.cache.as_ref().map(|cache| &cache.options);
        new.options.check(is_broadcast, old)?;
        if is_broadcast {
            new.options.prefixes = joined(old.map_or(&[], |it| it.prefixes.as_slice()), prefixes)?;
        }
        modes.events.push(Interest::Start(new.options.prefixes.clone()).into());
        let body = Body::Tracking(Box::new(new));
        self.transactions.pause_for(&body);
        Ok(self.broadcast((Scope::Shard, vec![Notice::AwaitTracking]), body, session))
    }
}

impl Options {
    pub(super) fn is_broadcast(&self) -> bool {
        !self.prefixes.is_empty()
    }

    fn check(&self, is_broadcast: bool, old: Option<&Self>) -> Result<(), Refusal> {
        if old.is_some_and(|old| old.is_broadcast() != is_broadcast) {
            Err(error(&format!("You can't switch BCAST mode on/off {SWITCH}")))
        } else if is_broadcast && (self.opts_in || self.opts_out) {
            Err(error("OPTIN and OPTOUT are not compatible with BCAST"))
        } else if self.opts_in && self.opts_out {
            Err(error("You can't specify both OPTIN mode and OPTOUT mode"))
        } else if old.is_some_and(|it| self.opts_in && it.opts_out || self.opts_out && it.opts_in) {
            Err(error(&format!("You can't switch OPTIN/OPTOUT mode {SWITCH}")))
        } else {
            Ok(())
        }
    }
}

/// The prefixes of a connection that asks for more. None stands for all keys.
fn joined(old: &[Bytes], mut new: Vec<Bytes>) -> Result<Prefixes, Refusal> {
    if prefix_bytes(old) + prefix_bytes(&new) > TRACKED_PREFIX_BYTES_MAX {
        return Err(error(&format!(
            "the tracked prefixes of a connection may take at most {TRACKED_PREFIX_BYTES_MAX} \
             bytes; nothing was changed"
        )));
    }
    let mut rest = new.as_slice();
    while let Some((prefix, later)) = rest.split_first() {
        let overlaps = |other: &&Bytes| other.starts_with(prefix) || prefix.starts_with(other);
        for (which, others) in [("an existing", old), ("another provided", later)] {
            if let Some(other) = others.iter().find(overlaps) {
                let (prefix, other) = (prefix.escape_ascii(), other.escape_ascii());
                return Err(error(&format!(
                    "Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a \
                     single client must not overlap."
                )));
            }
        }
        rest = later;
    }
    new.extend(new.is_empty().then(Bytes::new));
    new.extend_from_slice(old);
    Ok(Prefixes::new(new))
}

impl Enabling {
    fn lacks_target(&self) -> bool {
        self.target.as_ref().is_some_and(|search| search.address().is_none())
    }

    /// Puts the options into effect, or takes back what the shard was told.
    pub(super) fn finish(&self, modes: &mut Modes, replies: &Replies) {
        let is_ready = matches!(replies, Replies::One(it) if !matches!(**it, Reply::Fault(_)));
        if is_ready && !self.lacks_target() {
            let redirect = self.target.as_ref().and_then(ClientsCall::address);
            let cache = modes.cache.get_or_insert_default();
            cache.options = Options { redirect, ..self.options.clone() };
            cache.is_redirect_broken = false;
        } else {
            let old = modes.cache.as_ref().map(|cache| cache.options.prefixes.clone());
            modes.events.push(old.map_or(Interest::Stop, Interest::Start).into());
        }
    }

    pub(in crate::wire::resp) fn put(&self, writer: &mut Writer<'_>, reply: &Reply) {
        if let Reply::Fault(fault) = reply {
            put_fault(writer, fault);
        } else if self.lacks_target() {
            writer.error("ERR The client ID you want redirect to does not exist");
        } else {
            writer.simple("OK");
        }
    }
}

pub(super) fn caching(cache: Option<&mut Cache>, words: Arguments<'_>) -> Result<Body, Refusal> {
    let Some(cache) = cache else {
        return Err(error(
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
             OPTOUT mode enabled",
        ));
    };
    let choices =
        [("YES", "OPTIN", cache.options.opts_in), ("NO", "OPTOUT", cache.options.opts_out)];
    let (word, mode, is_valid) =
        choices.into_iter().find(|(word, ..)| words.is(2, word)).ok_or_else(syntax_error)?;
    if !is_valid {
        return Err(error(&format!(
            "CLIENT CACHING {word} is only valid when tracking is enabled in {mode} mode."
        )));
    }
    cache.has_opted = true;
    Ok(Body::Done)
}

/// -1 without tracking, and 0 without a redirection.
pub(super) fn redirect_id(cache: Option<&Cache>) -> i64 {
    cache.map_or(-1, |it| it.options.redirect.map_or(0, |target| target.id.cast_signed()))
}

pub(super) fn info(cache: Option<&Cache>) -> Value {
    let off = Cache::default();
    let Cache { options, has_opted, is_redirect_broken, .. } = cache.unwrap_or(&off);
    let flags = [
        ("off", cache.is_none()),
        ("on", cache.is_some()),
        ("bcast", options.is_broadcast()),
        ("optin", options.opts_in),
        ("caching-yes", options.opts_in && *has_opted),
        ("optout", options.opts_out),
        ("caching-no", options.opts_out && *has_opted),
        ("noloop", options.skips_own_writes),
        ("broken_redirect", *is_redirect_broken),
    ];
    let text = |word: &'static str| Value::Bulk(word.into());
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| text(name));
    let prefixes = options.prefixes.as_slice().iter().map(Value::bulk);
    Value::Map(vec![
        (text("flags"), Value::Set(flags.collect())),
        (text("redirect"), Value::Integer(redirect_id(cache))),
        (text("prefixes"), Value::Array(prefixes.collect())),
    ])
}
