//! The specification for the calls of one round: a serial run of the server's own evaluator, which
//! knows the whole command table. The store promises three things less than one Redis server does:
//!
//! * A plain read may show a plain write that is still in flight and that a later read misses. So
//!   the read may take its place as late as the end of that write.
//! * Each node hides an expired value or field by its own clock.
//! * A key of an evicting bucket may go at any time, but then stays away.

use peerage_core::api::databases;
use peerage_core::hash::Key;
use peerage_core::redis::serial::{self, LONG_TTL_S, SerialStore};
use peerage_core::wire::encode_resp2;

use super::replies::describe;
use crate::clients::resp::{Words, replies};
use crate::machines::clock::UNIX_MS_START;
use crate::oracle::clocks::Clocks;
use crate::oracle::order::{Model, Span, Timing};

/// Commands that take effect at one instant, if at all.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    pub(super) database: usize,
    pub(super) commands: Vec<Words>,
    /// The reply to each command; empty if they are not known.
    pub(super) replies: Vec<String>,
    pub(super) began_us: u64,
    /// `u64::MAX` if the outcome is unknown.
    pub(super) ended_us: u64,
    /// Whether it is one command that may bypass the log.
    pub(super) is_plain: bool,
    /// How the call was sent, for reports.
    pub(super) label: String,
}

/// What a call may find, with the keys in which only its node takes something to have expired.
type View<'k> = (SerialStore, Vec<&'k Key>);

pub(super) struct SerialRun<'a> {
    /// The history, in which each TTL names the call that has set it.
    pub(super) calls: &'a [Call],
    pub(super) clocks: &'a Clocks,
    pub(super) evicts: bool,
}

impl Call {
    pub(super) fn may_leave_its_database(&self) -> bool {
        self.commands.iter().flatten().any(|word| word == "MOVE" || word == "DB")
    }

    fn is_read(&self) -> bool {
        self.commands.iter().all(|command| serial::is_read(&command[0]))
    }

    /// Whether it names a key, or has a pattern of `SORT` for it.
    fn may_use(&self, key: &[u8]) -> bool {
        let mut words = self.commands.iter().flatten().map(String::as_bytes);
        words.any(|word| word.strip_suffix(b"*").map_or(word == key, |head| key.starts_with(head)))
    }

    /// Whether this is a plain read whose reply may come from that plain write.
    fn may_show_early(&self, write: &Self) -> bool {
        self.is_plain
            && write.is_plain
            && self.is_read()
            && !write.is_read()
            && write.began_us <= self.ended_us
            && self.may_use(write.commands[0][1].as_bytes())
    }

    /// Whether one of its commands has this relative TTL in milliseconds.
    fn has_ttl(&self, ttl_ms: &str) -> bool {
        self.commands.iter().any(|command| match command[0].as_str() {
            "HPEXPIRE" | "PEXPIRE" | "PSETEX" | "RESTORE" => command[2] == ttl_ms,
            _ => command.windows(2).any(|pair| pair[0] == "PX" && pair[1] == ttl_ms),
        })
    }

    /// The store after its commands, if they give its replies.
    fn run(&self, mut store: SerialStore) -> Option<SerialStore> {
        for (index, command) in self.commands.iter().enumerate() {
            let result = encode_resp2(&store.run(self.database, command, UNIX_MS_START));
            let reply = describe(command, replies::parse(&result).first()?);
            if self.replies.get(index).is_some_and(|told| *told != reply) {
                return None;
            }
        }
        Some(store)
    }
}

impl Model for SerialRun<'_> {
    type Call = Call;
    type Store = SerialStore;

    fn timing(&self, call: &Call, history: &[Call]) -> Timing {
        let shown = history.iter().filter(|write| call.may_show_early(write));
        let last_us = shown.map(|write| write.ended_us).fold(call.ended_us, u64::max);
        Timing {
            span: (call.began_us, last_us),
            is_completed: call.ended_us < u64::MAX,
            after: None,
        }
    }

    fn is_passive(&self, call: &Call) -> bool {
        call.is_read()
    }

    fn describe(&self, call: &Call) -> String {
        let commands: Vec<String> = call.commands.iter().map(|words| words.join(" ")).collect();
        let (commands, replies) = (commands.join(", "), call.replies.join(", "));
        format!("{}: {} -> {replies}", call.label, commands.escape_default())
    }

    fn step(&self, store: &SerialStore, call: &Call, _by_us: u64) -> Vec<SerialStore> {
        let mut views: Vec<View<'_>> = vec![(store.clone(), Vec::new())];
        for (key, value) in store.values.iter().filter(|(key, _)| call.may_use(&key.bytes)) {
            for expiry_ms in value.field_expiries() {
                self.expire_fields(&mut views, call, key, expiry_ms);
            }
            let expiry = self.expiry(value.expiry_ms).filter(|span| span.0 <= call.ended_us);
            if expiry.is_some() || self.evicts && key.bucket == databases()[0] {
                let mut without = views.clone();
                for (view, hidden) in &mut without {
                    view.values.remove(key);
                    hidden.extend(expiry.map(|_| key));
                }
                if expiry.is_some_and(|span| span.1 < call.began_us) {
                    views.clear();
                }
                views.append(&mut without);
            }
        }
        let run = |(view, hidden): View<'_>| {
            let mut after = call.run(view)?;
            for key in hidden {
                if call.is_read() || !after.values.contains_key(key) {
                    after.values.insert(key.clone(), store.values[key].clone());
                }
            }
            Some(after)
        };
        views.into_iter().filter_map(run).collect()
    }
}

impl SerialRun<'_> {
    /// Adds the views in which the fields of a hash with this expiry time are gone. Drops the
    /// others if they must be gone.
    fn expire_fields<'k>(&self, views: &mut Vec<View<'k>>, call: &Call, key: &'k Key, at_ms: u64) {
        let Some(span) = self.expiry(at_ms).filter(|span| span.0 <= call.ended_us) else { return };
        let mut without = views.clone();
        for (view, hidden) in &mut without {
            view.expire_fields(key, at_ms);
            hidden.extend((call.is_read() || !view.values.contains_key(key)).then_some(key));
        }
        if span.1 < call.began_us {
            views.clear();
        }
        views.append(&mut without);
    }

    /// When a value of the serial run expires in the cluster, if it does during the simulation.
    fn expiry(&self, expiry_ms: u64) -> Option<Span> {
        let ttl_ms = expiry_ms.checked_sub(UNIX_MS_START).filter(|ms| ms / 1_000 < LONG_TTL_S)?;
        let (word, ttl_us) = (ttl_ms.to_string(), ttl_ms * 1_000);
        let calls = self.calls.iter().filter(|call| call.has_ttl(&word));
        let call = calls.min_by_key(|call| (call.ended_us == u64::MAX, call.began_us))?;
        Some(self.clocks.expiry((call.began_us, call.ended_us), ttl_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::resp::words;
    use crate::oracle::order::check;

    /// Whether these commands, sent 100 ms apart, may get these replies.
    fn holds(history: &[(&str, &str)], evicts: bool) -> bool {
        let call = |(step, &(line, reply)): (u64, &(&str, &str))| Call {
            commands: vec![words(line)],
            replies: vec![reply.to_owned()],
            began_us: step * 100_000,
            ended_us: step * 100_000 + 1,
            ..Call::default()
        };
        let calls: Vec<Call> = (0..).zip(history).map(call).collect();
        check(&SerialRun { calls: &calls, clocks: &Clocks::RIGHT, evicts }, &calls).is_ok()
    }

    #[test]
    fn a_value_expires_neither_early_nor_late() {
        let reads = |[first, second]: [&str; 2]| {
            holds(&[("SET a 7 PX 150", "OK"), ("GET a", first), ("GET a", second)], false)
        };
        assert_eq!([["7", "nil"], ["nil", "nil"], ["7", "7"]].map(reads), [true, false, false]);
    }

    #[test]
    fn a_field_expires_neither_early_nor_late() {
        let reads = |[first, second]: [&str; 2]| {
            let writes = [("HSET a g 1", "1"), ("HSETEX a PX 150 FIELDS 1 f 7", "1")];
            holds(&[writes, [("HLEN a", first), ("HLEN a", second)]].concat(), false)
        };
        assert_eq!([["2", "1"], ["1", "1"], ["2", "2"]].map(reads), [true, false, false]);
    }

    #[test]
    fn only_an_evicting_bucket_loses_a_key_and_then_for_good() {
        let history = [("SADD a 1 2", "2"), ("SCARD a", "0"), ("SCARD a", "2")];
        assert!(holds(&history[..2], true));
        assert!(!holds(&history[..2], false) && !holds(&history, true));
    }
}
