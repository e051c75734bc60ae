//! A client that keeps writing, and the states that a backup of its writes may hold.
//!
//! Write number n is a plain write of a new key, or a transaction across partitions. Each of those
//! appends n to the key `log`, so a state names its transactions, and must equal their replay.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use peerage_client::{Call, Level};
use peerage_sim::testbed::Testbed;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

const CLIENT: usize = 1;
const PATIENCE_US: u64 = 1_500_000;
/// The list `queue` is trimmed to this length, at which it has several pages.
const QUEUE_LENGTH: usize = 8;
const ELEMENT_BYTES: usize = 600;
pub(super) const QUEUE_BYTES: usize = QUEUE_LENGTH * ELEMENT_BYTES;

/// Each key with its value, as an export shows it.
pub(super) type Contents = BTreeMap<String, String>;

pub(super) struct Writer {
    pub(super) is_active: bool,
    random: Xoshiro256PlusPlus,
    nodes: usize,
    /// When each write was known to be acknowledged.
    acknowledged_us: Vec<Option<u64>>,
    /// When the write in flight was sent.
    sent_us: Option<u64>,
}

impl Writer {
    pub(super) fn new(seed: u64, nodes: usize) -> Self {
        let random = Xoshiro256PlusPlus::seed_from_u64(seed);
        Self { is_active: false, random, nodes, acknowledged_us: Vec::new(), sent_us: None }
    }

    /// It is called more often while a tool sends requests, so many writes race with those.
    pub(super) fn advance(&mut self, testbed: &mut Testbed) {
        let (now_us, count) = (testbed.unix_us(), self.acknowledged_us.len());
        if let Some(sent_us) = self.sent_us {
            let reply = String::from_utf8_lossy(testbed.received(CLIENT));
            if reply.contains("*6\r\n") || reply.contains(r#""ok":true"#) {
                (self.acknowledged_us[count - 1], self.sent_us) = (Some(now_us), None);
            } else if !testbed.is_connected(CLIENT) || now_us - sent_us > PATIENCE_US {
                self.sent_us = None;
            }
        } else if self.is_active && self.random.random_ratio(1, 16) {
            testbed.send(CLIENT, self.random.random_range(0..self.nodes), request(count).into());
            self.acknowledged_us.push(None);
            self.sent_us = Some(now_us);
        }
    }

    /// For each write that has been sent, whether it was acknowledged by a time.
    pub(super) fn required_at(&self, time_us: u64) -> Vec<bool> {
        self.acknowledged_us.iter().map(|at| at.is_some_and(|at_us| at_us <= time_us)).collect()
    }
}

/// Panics unless a state has all required writes, no write that was not sent, and no half of one.
pub(super) fn check(found: &Contents, required: &[bool]) {
    let log = found.get("log").map_or("", String::as_str);
    let mut applied: Vec<usize> = log.split_terminator(',').map(|n| n.parse().unwrap()).collect();
    let (mut expected, mut queue) = (Contents::new(), Vec::new());
    for &number in &applied {
        expected.extend(["log", "twin"].map(|key| (key.into(), log.into())));
        expected.insert(format!("slot{}", number % 5), number.to_string());
        expected.remove(&format!("slot{}", (number + 2) % 5));
        queue.extend([number; 2]);
    }
    if !queue.is_empty() {
        let kept = queue.drain(queue.len().saturating_sub(QUEUE_LENGTH)..).map(element);
        expected.insert("queue".into(), format!("{:?}", kept.collect::<Vec<_>>()).replace(' ', ""));
    }
    for (number, &is_required) in required.iter().enumerate() {
        let key = format!("plain{number}");
        if is_plain(number) && found.contains_key(&key) {
            expected.insert(key, number.to_string());
        } else if let Some(index) = applied.iter().position(|&other| other == number) {
            applied.remove(index);
        } else {
            assert!(!is_required, "the acknowledged write {number} is missing; the log is {log}");
        }
    }
    assert!(applied.is_empty(), "{applied:?} are repeated, or were never sent");
    for key in found.keys().chain(expected.keys()) {
        assert_eq!(found.get(key), expected.get(key), "{key}, with the log {log}");
    }
}

fn is_plain(number: usize) -> bool {
    number % 3 == 2
}

fn element(number: usize) -> String {
    format!("{number:06}").repeat(ELEMENT_BYTES / 6)
}

fn request(number: usize) -> String {
    if is_plain(number) {
        let (key, value) = (format!("plain{number}"), number.to_string());
        return Call::set(key.as_bytes(), value.as_bytes()).level(Level::Quorum).line();
    }
    let (set, deleted, element) = (number % 5, (number + 2) % 5, element(number));
    let commands = format!(
        "MULTI;APPEND log {number},;APPEND twin {number},;SET slot{set} {number};\
         DEL slot{deleted};RPUSH queue {element} {element};LTRIM queue -{QUEUE_LENGTH} -1;EXEC"
    );
    let mut text = String::new();
    for command in commands.split(';') {
        let words: Vec<&str> = command.split(' ').collect();
        write!(text, "*{}\r\n", words.len()).unwrap();
        for word in words {
            write!(text, "${}\r\n{word}\r\n", word.len()).unwrap();
        }
    }
    text
}
