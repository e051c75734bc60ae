//! A newline-JSON client that uploads numbered generations of a collection with `SET_PART`, and
//! reads them meanwhile with `GET_PART` on a second connection.
//!
//! - M7: a complete read shows one whole generation. That is no older than any which was
//!   acknowledged or shown before the read began, unless its own outcome is unknown.
//! - M8: no upload is lost between its parts, and a healed cluster serves an upload and a read.

use std::collections::BTreeSet;
use std::ops::Range;

use peerage_core::api::RequestId;
use peerage_core::api::collection::Kind;
use peerage_core::bounds::Bound;
use peerage_core::hash::Key;
use rand::RngExt as _;
use serde_json::{Value, json};

use super::FINAL_READ_US;
use super::link::Link;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::machines::Family;
use crate::machines::clock::UNIX_MS_START;
use crate::trace::reasons::MISJUDGED_EXPIRY;
use crate::world::{POLL_US, World};

const WHOLE: &str = "M7 a read in parts shows one whole upload";
const COMPLETES: &str = "M8 uploads and reads in parts complete";

pub(crate) const CONNECTIONS: usize = 2;
const KEY: &str = "log:uploaded";
const PART_ELEMENTS: u64 = 4;
/// The failed attempts after which an upload is abandoned.
const FAILURES_MAX: u8 = 10;
/// The longest pause between two uploads.
const PAUSE_US: u64 = 6_000_000;

/// The client, and what it was told.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    /// The writer and the reader; none in a run without this client.
    links: Vec<Link>,
    upload: Option<Upload>,
    next_upload_us: u64,
    /// When the last part that was stored had been sent.
    stored_us: u64,
    /// The newest generation that was begun; they count from 1.
    begun: u64,
    /// The newest generation that was acknowledged or shown.
    settled: u64,
    /// The generations whose last part was sent and never acknowledged. It may arrive at any time.
    unknown: BTreeSet<u64>,
    acknowledged: BTreeSet<u64>,
    read: Option<Read>,
    /// Whether the key may have changed since the newest read began.
    wants_read: bool,
}

#[derive(Debug)]
struct Upload {
    generation: u64,
    part: u64,
    last_part_id: RequestId,
    failures: u8,
}

#[derive(Debug, Default)]
struct Read {
    /// What was settled when it began.
    oldest: u64,
    cursor: Option<String>,
    /// The type, the name and the value or score of each element so far.
    elements: Vec<[String; 3]>,
}

impl Uploads {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        Self { links: connections.map(Link::new).collect(), ..Self::default() }
    }

    fn send_part(&mut self, io: &mut Io<'_>) {
        if self.upload.is_none() && io.env.now_us >= self.next_upload_us {
            self.begun += 1;
            let number = u128::from(self.begun) << 8 | self.links[0].client as u128;
            let last_part_id = RequestId::of_time(UNIX_MS_START + io.env.now_us / 1_000, number);
            self.upload =
                Some(Upload { generation: self.begun, part: 1, last_part_id, failures: 0 });
        }
        let Some(Upload { generation, part, last_part_id, .. }) = self.upload else { return };
        let elements = elements(generation, part).map(|[_, name, value]| (name, value));
        let value: Value = if kind(generation) == Kind::List {
            elements.map(|(name, _)| name).collect()
        } else {
            elements.collect()
        };
        let (upload, kind) = (generation.to_string(), kind(generation).name());
        let mut request = json!({"cmd": "SET_PART", "upload": upload, "part": part});
        (request[Kind::field_for(kind)], request["value"]) = (json!(kind), value);
        if part == parts(generation) {
            (request["last"], request["request_id"]) =
                (json!(true), json!(last_part_id.to_string()));
            if !self.acknowledged.contains(&generation) {
                self.unknown.insert(generation);
            }
        }
        self.links[0].send(io, KEY, request);
        self.wants_read = true;
    }

    /// Goes on to the next part, or now and then repeats this one or abandons the upload.
    fn on_stored(&mut self, io: &mut Io<'_>, reply: &Value) {
        let upload = self.upload.as_mut().expect("a part belongs to an upload");
        let Upload { generation, part, .. } = *upload;
        let mut random = io.env.rng_now(Family::Wire, self.links[0].client, 4);
        let is_over = if reply["code"] == "aborted" {
            // Only a clock that jumps can make an upload expire before its time.
            let is_due = self.stored_us + Bound::UploadIdleMs.get() * 1_000 < io.env.now_us + 1_000;
            let cause = io.truth.clocks.wrong_during(self.next_upload_us..=io.env.now_us);
            if !is_due && !io.env.books.excuse(MISJUDGED_EXPIRY, &Key::plain(KEY), cause) {
                io.truth.violate(COMPLETES, format!("part {part} of upload {generation}: {reply}"));
            }
            true
        } else if reply["ok"] != true {
            upload.failures += 1;
            upload.failures == FAILURES_MAX
        } else if part == parts(generation) {
            self.unknown.remove(&generation);
            self.acknowledged.insert(generation);
            (self.settled, self.wants_read) = (generation, true);
            random.random_ratio(3, 4)
        } else {
            upload.part += u64::from(random.random_ratio(3, 4));
            random.random_ratio(1, 10)
        };
        if is_over {
            self.upload = None;
            self.next_upload_us = io.env.now_us + random.random_range(0..PAUSE_US);
        }
    }

    fn on_read(&mut self, io: &mut Io<'_>, reply: &Value) {
        let mut read = self.read.take().expect("a part belongs to a read");
        if reply["code"] == "bad_cursor" {
            return self.wants_read = true;
        }
        if reply["ok"] == true {
            read.elements.extend(shown(reply));
            read.cursor = reply["cursor"].as_str().map(String::from);
        }
        if reply["code"] != "not_found" && (reply["ok"] != true || read.cursor.is_some()) {
            return self.read = Some(read);
        }
        // Nobody deletes the key, so it cannot be gone after a first part.
        let generation = generation_of(&read.elements).filter(|_| read.cursor.is_none());
        if let Some(generation) = generation.filter(|&it| self.may_show(it, read.oldest)) {
            self.settled = self.settled.max(generation);
        } else {
            let Read { oldest, elements, .. } = read;
            let text = format!("a read after upload {oldest} got {elements:?}, and last {reply}");
            io.truth.violate(WHOLE, text);
        }
    }

    fn may_show(&self, generation: u64, oldest: u64) -> bool {
        let is_known = generation == 0 || self.acknowledged.contains(&generation);
        is_known && generation >= oldest || self.unknown.contains(&generation)
    }
}

impl ClientFamily for Uploads {
    fn connections(&self) -> Range<usize> {
        self.links.first().map_or(0..0, |it| it.client..it.client + self.links.len())
    }

    /// Looks at the replies, and sends what follows them.
    fn tick(&mut self, io: &mut Io<'_>) {
        if self.links.is_empty() {
            return;
        }
        let sent_us = self.links[0].sent_us;
        if let Some(reply) = self.links[0].poll(io) {
            self.on_stored(io, &reply);
            self.stored_us = sent_us.filter(|_| reply["ok"] == true).unwrap_or(self.stored_us);
        }
        if let Some(reply) = self.links[1].poll(io) {
            self.on_read(io, &reply);
        }
        if self.links[0].sent_us.is_none() {
            self.send_part(io);
        }
        if self.read.is_none() && std::mem::take(&mut self.wants_read) {
            self.read = Some(Read { oldest: self.settled, ..Read::default() });
        }
        if let Some(read) = self.read.as_ref().filter(|_| self.links[1].sent_us.is_none()) {
            let mut request = json!({"cmd": "GET_PART"});
            if let Some(cursor) = &read.cursor {
                request["cursor"] = json!(cursor);
            }
            self.links[1].send(io, KEY, request);
        }
    }

    /// Takes the bytes that a node writes to a connection, if it is one of these.
    fn receive(&mut self, _io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        let link = self.links.iter_mut().find(|link| link.client == client);
        link.map(|link| link.received.extend(bytes)).is_some()
    }
}

/// The type changes with every second generation, so a cursor also meets a new value of its type.
fn kind(generation: u64) -> Kind {
    match generation.div_ceil(2) % 3 {
        0 => Kind::Hash,
        1 => Kind::List,
        _ => Kind::SortedSet,
    }
}

fn parts(generation: u64) -> u64 {
    1 + (generation + 1) % 4
}

/// The elements of one part, in the form of [`Read::elements`]. Their names ascend.
fn elements(generation: u64, part: u64) -> impl Iterator<Item = [String; 3]> {
    let kind = kind(generation);
    (part * PART_ELEMENTS..(part + 1) * PART_ELEMENTS).map(move |index| {
        let value = if kind == Kind::List { String::new() } else { index.to_string() };
        [kind.name().into(), format!("{generation}:{index:04}"), value]
    })
}

/// The elements in a reply to `GET_PART`.
pub(super) fn shown(reply: &Value) -> Vec<[String; 3]> {
    let text = |value: &Value| String::from(value.as_str().unwrap_or_default());
    let kind = || text(&reply["type"]);
    let value: Value = serde_json::from_str(&text(&reply["value"])).unwrap_or_default();
    let items = value.as_array().into_iter().flatten().map(|it| [kind(), text(it), String::new()]);
    let pairs = value.as_object().into_iter().flatten();
    items.chain(pairs.map(|(name, value)| [kind(), name.clone(), text(value)])).collect()
}

/// The generation that has exactly these elements; 0 if there are none.
fn generation_of(found: &[[String; 3]]) -> Option<u64> {
    let Some([_, name, _]) = found.first() else { return Some(0) };
    let generation = name.split_once(':')?.0.parse().ok()?;
    let whole = (1..=parts(generation)).flat_map(|part| elements(generation, part));
    whole.eq(found.iter().cloned()).then_some(generation)
}

/// Abandons what the faults have interrupted, and then waits for a new upload and a read of it.
pub(super) fn check(world: &mut World) {
    let uploads = world.clients.family_mut::<Uploads>();
    for link in &mut uploads.links {
        (link.sent_us, link.received) = (None, Vec::new());
    }
    (uploads.upload, uploads.read) = (None, None);
    let (before, end_us) = (uploads.begun, world.env.now_us + FINAL_READ_US);
    while world.env.now_us < end_us {
        let uploads = world.clients.family_mut::<Uploads>();
        let is_stored = uploads.acknowledged.last() > Some(&before);
        if is_stored && uploads.upload.is_none() && uploads.read.is_none() && !uploads.wants_read {
            return;
        }
        uploads.next_upload_us = if is_stored { u64::MAX } else { 0 };
        world.with_family(|uploads: &mut Uploads, io| uploads.tick(io));
        world.run_until(world.env.now_us + POLL_US);
    }
    let Uploads { upload, read, .. } = world.clients.family();
    let text = format!("stuck at {upload:?} and {read:?}: {}", world.hosts.states());
    world.truth.violate(COMPLETES, text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_mixed_or_repeated_upload_is_no_generation() {
        let read = |parts: &[(u64, u64)]| {
            generation_of(&parts.iter().flat_map(|it| elements(it.0, it.1)).collect::<Vec<_>>())
        };
        assert_eq!(read(&[(4, 1), (4, 2)]), Some(4));
        assert_eq!(read(&[(4, 1)]), None);
        assert_eq!(read(&[(4, 1), (1, 2)]), None);
        assert_eq!(read(&[(4, 1), (4, 2), (4, 2)]), None);
    }

    #[test]
    fn a_read_may_not_show_an_outdated_or_unfinished_upload() {
        let (acknowledged, unknown) = ([1, 3].into(), [2, 5].into());
        let uploads = Uploads { unknown, acknowledged, ..Uploads::default() };
        let shown: Vec<u64> = (0..7).filter(|&it| uploads.may_show(it, 3)).collect();
        assert_eq!(shown, [2, 3, 5]);
    }
}
