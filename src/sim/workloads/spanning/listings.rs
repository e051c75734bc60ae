//! A client whose scripts create, delete and list keys of many partitions.
//!
//! - SP9: a script lists the keys that earlier scripts have left, with its own changes.
//!
//! No name is used twice, so a write of unknown outcome leaves only its own key in doubt.

use std::collections::BTreeSet;
use std::ops::Range;

use peerage_core::hash::Key;
use rand::RngExt as _;

use super::{FAST_STEP_US, SERVED, is_calm_since, last_reply, may_begin, step_us};
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::words;
use crate::machines::Family;

const LISTED: &str = "SP9 a script lists the keys that exist";
const PREFIX: &str = "log:listed";
/// A script is sent at one in so many ticks, or in four times as many if clients are frugal.
const TICKS_PER_SCRIPT: u32 = 6;
/// With this many keys, each script deletes one.
const KEYS_MAX: usize = 4;
const WRITES: &str = "redis.call('set', ARGV[1], 1) redis.call('del', ARGV[2])";
/// What a script does before its writes, and how it lists the keys after them.
const FORMS: [(&str, &str); 5] = [
    ("", "return redis.call('keys', ARGV[3])"),
    ("redis.call('keys', ARGV[3])", "return redis.call('keys', ARGV[3])"),
    ("", "return redis.call('dbsize') > 0 and redis.call('keys', ARGV[3])"),
    ("", "return redis.call('randomkey') and redis.call('keys', ARGV[3])"),
    (
        "local cursor, all = '0', {}",
        "repeat local page = redis.call('scan', cursor, 'match', ARGV[3], 'count', 2) \
         for _, key in ipairs(page[2]) do all[#all + 1] = key end \
         cursor = page[1] until cursor == '0' return all",
    ),
];

#[derive(Debug, Default)]
pub(crate) struct Listings {
    connections: Range<usize>,
    scripts: u64,
    existing: BTreeSet<String>,
    in_doubt: BTreeSet<String>,
    sent: Option<Script>,
}

#[derive(Debug)]
struct Script {
    created: String,
    deleted: String,
    began_us: u64,
}

impl Listings {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { connections, ..Self::default() }
    }

    fn send(&mut self, io: &mut Io<'_>) {
        let client = self.connections.start;
        let mut random = io.env.rng_now(Family::Wire, client, 3);
        self.scripts += 1;
        let created = format!("{PREFIX}{}", self.scripts);
        let deleted = self.existing.first().filter(|_| self.existing.len() >= KEYS_MAX);
        let deleted = deleted.map_or(PREFIX, String::as_str).to_owned();
        let (before, after) = FORMS[random.random_range(0..FORMS.len())];
        let arguments = [created.clone(), deleted.clone(), format!("{PREFIX}*")];
        let declared: usize = random.random_range(0..=2);
        let eval = ["EVAL".to_owned(), format!("{before} {WRITES} {after}"), declared.to_string()];
        let eval = [&eval[..], &arguments[..declared], &arguments[..]].concat();
        let pipeline = [words("SELECT 1"), words("KV.CONSISTENCY LEVEL strict"), eval];
        let via = random.random_range(0..io.hosts.len());
        if io.send_resp(client, via, &pipeline) {
            self.sent = Some(Script { created, deleted, began_us: io.env.now_us });
        }
    }

    fn on_error(&mut self, io: &mut Io<'_>, script: Script, error: &str) {
        let is_fast = step_us(io.env) <= FAST_STEP_US && io.env.options.flooders == 0;
        if is_fast && is_calm_since(io, script.began_us) {
            io.truth.violate(SERVED, format!("{script:?}, which lists keys, got {error}"));
        }
        if error.starts_with("UNKNOWN") {
            self.in_doubt.extend(self.existing.take(&script.deleted));
            self.in_doubt.insert(script.created);
        }
    }

    fn on_result(&mut self, io: &mut Io<'_>, script: &Script, reply: &Reply) {
        io.env.books.check("SP9");
        self.existing.remove(&script.deleted);
        self.existing.insert(script.created.clone());
        let name =
            |item: &Reply| if let Reply::Text(name) = item { Some(name.clone()) } else { None };
        let listed: BTreeSet<String> = reply.items().iter().filter_map(name).collect();
        let repeated = (listed.len() < reply.items().len()).then_some(&script.created);
        let mut differing = listed.symmetric_difference(&self.existing);
        if let Some(key) = differing.find(|key| !self.in_doubt.contains(*key)).or(repeated) {
            let text = format!("{script:?} listed {reply:?} instead of {:?}", self.existing);
            io.truth.history.violate(LISTED, &Key::plain(key.clone()), text);
        }
    }
}

impl ClientFamily for Listings {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, _index: usize) {
        let Some(script) = self.sent.take() else { return };
        match last_reply(io, self.connections.start) {
            None => self.sent = Some(script),
            Some(Reply::Error(error)) => self.on_error(io, script, &error),
            Some(reply) => self.on_result(io, &script, &reply),
        }
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        self.advance(io, 0);
        let ticks = TICKS_PER_SCRIPT * if io.env.options.frugal { 4 } else { 1 };
        let is_due = io.env.rng_now(Family::Wire, self.connections.start, 4).random_ratio(1, ticks);
        if (is_due || self.scripts == 0) && self.sent.is_none() && may_begin(io) {
            self.send(io);
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.sent = None;
    }
}
