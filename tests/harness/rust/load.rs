//! Load for crash tests: writers that record attempted and acknowledged writes, and the checker.
//!
//! Every key has one writer, which writes increasing numbers. After a crash, a read may return any
//! number from the last acknowledged one to the last attempted one. After a write with an unknown
//! outcome, writes to the key pause until the next check, because that write may still land.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Value as JsonValue, json};

use super::resp::Value;
use super::{Json, Node, Resp, wait_for};

/// Keys per batch.
pub(crate) const BULK_KEYS: usize = 5;
const NAMES_PER_WRITER: usize = 12;

/// Model of one key, or of the keys of one batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyModel {
    /// The last number that was acknowledged or read; 0 = none.
    pub(crate) acked: u64,
    /// The last number that was sent.
    pub(crate) tried: u64,
    /// Numbers refused since `acked`, which must never be read.
    pub(crate) refused: BTreeSet<u64>,
    /// Whether writes are paused because one has an unknown outcome.
    pub(crate) is_paused: bool,
}

/// Write outcomes, shared by all writers.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Models of single keys, by key.
    pub(crate) singles: BTreeMap<String, KeyModel>,
    /// Models of batches, by batch name.
    pub(crate) bulks: BTreeMap<String, KeyModel>,
    /// Single writes acknowledged so far.
    pub(crate) acked_writes: usize,
    /// Batches acknowledged so far.
    pub(crate) acked_bulks: usize,
    /// Counts of refused writes, by error.
    pub(crate) refusals: BTreeMap<String, usize>,
    /// Writes with an unknown outcome.
    pub(crate) unknown: usize,
}

/// Running writers.
pub(crate) struct Load {
    ledger: Arc<Mutex<Ledger>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

enum WriteOutcome {
    Acknowledged,
    Refused(String),
    Nothing,
}

enum Line {
    Json(Json),
    Resp(Resp),
}

impl Load {
    /// Starts `writers` single-key writers, half in each protocol, and `bulkers` batch writers,
    /// spread over the nodes on `ports`.
    pub(crate) fn start(
        ledger: &Arc<Mutex<Ledger>>,
        ports: &[u16],
        writers: usize,
        bulkers: usize,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for number in 0..writers + bulkers {
            let (ledger, stop, ports) = (Arc::clone(ledger), Arc::clone(&stop), ports.to_vec());
            let is_bulker = number >= writers;
            threads.push(std::thread::spawn(move || {
                write_until(&stop, &ledger, &ports, number, is_bulker);
            }));
        }
        Self { ledger: Arc::clone(ledger), stop, threads }
    }

    /// Waits until this many more writes and batches have been acknowledged.
    pub(crate) fn wait_acked(&self, writes: usize, bulks: usize) {
        let (first_writes, first_bulks) = {
            let ledger = lock(&self.ledger);
            (ledger.acked_writes, ledger.acked_bulks)
        };
        wait_for(&format!("{writes} acknowledged writes and {bulks} bulks"), || {
            let ledger = lock(&self.ledger);
            let enough = ledger.acked_writes >= first_writes + writes
                && ledger.acked_bulks >= first_bulks + bulks;
            enough.then_some(())
        });
    }

    /// Stops all writers.
    pub(crate) fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a writer does not panic");
        }
    }
}

/// Locks the ledger, ignoring poisoning.
pub(crate) fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Deadline for other nodes to settle the batch of a failed coordinator.
pub(crate) const FINISHED_WITHIN: Duration = Duration::from_secs(45);

/// Reads everything back through `node` and returns the violations. Each value read becomes the new
/// lower bound: once read at level `all`, it must not be lost. A batch that spans replica sets may
/// be partial until [`FINISHED_WITHIN`] after `since`.
pub(crate) fn check(ledger: &Mutex<Ledger>, node: &Node, since: Instant) -> Vec<String> {
    let mut client = node.json();
    let mut ledger = lock(ledger);
    let mut wrong = Vec::new();
    for (key, fate) in &mut ledger.singles {
        let found = read_number(&mut client, key, "all");
        fate.judge(key, found, &mut wrong);
    }
    for (name, fate) in &mut ledger.bulks {
        let mut read = || {
            bulk_keys(name)
                .iter()
                .map(|key| read_number(&mut client, key, "all"))
                .collect::<Vec<_>>()
        };
        let mut found = read();
        while found.iter().any(|&number| number != found[0])
            && super::now() < since + FINISHED_WITHIN
        {
            super::let_pass(Duration::from_millis(100));
            found = read();
        }
        if found.iter().any(|&number| number != found[0]) {
            wrong.push(format!("{name}: half of a bulk: {found:?}, {fate:?}"));
        }
        fate.judge(name, found[0], &mut wrong);
    }
    wrong
}

impl KeyModel {
    fn judge(&mut self, name: &str, found: u64, wrong: &mut Vec<String>) {
        if found < self.acked {
            wrong.push(format!("{name}: lost: {found} found, {self:?}"));
        } else if found > self.tried {
            wrong.push(format!("{name}: invented: {found} found, {self:?}"));
        } else if self.refused.contains(&found) {
            wrong.push(format!("{name}: refused and yet applied: {found} found, {self:?}"));
        }
        self.acked = found.max(self.acked);
        self.refused.clear();
        self.is_paused = false;
    }
}

/// Reads a key's number at this consistency level; 0 if absent.
pub(crate) fn read_number(client: &mut Json, key: &str, level: &str) -> u64 {
    let reply = wait_for("a read", || {
        let reply = client.call(&json!({"cmd": "GET", "key": key, "level": level}));
        let settled = reply["ok"] == true || reply["error"] == "Key not found";
        settled.then_some(reply)
    });
    reply["value"].as_str().map_or(0, |text| text.parse().expect("the load writes numbers"))
}

/// The keys of a batch, which are in different partitions.
pub(crate) fn bulk_keys(name: &str) -> Vec<String> {
    (0..BULK_KEYS).map(|part| format!("{name}/{part}")).collect()
}

fn write_until(
    stop: &AtomicBool,
    ledger: &Mutex<Ledger>,
    ports: &[u16],
    writer: usize,
    is_bulker: bool,
) {
    let mut line = None;
    let mut turn = 0;
    while !stop.load(Ordering::Relaxed) {
        turn += 1;
        let port = ports[(writer + turn / 50) % ports.len()];
        if line.is_none() || turn % 50 == 0 {
            line = Line::open(port, writer.is_multiple_of(2) || is_bulker);
        }
        let Some(open) = &mut line else {
            super::let_pass(Duration::from_millis(20));
            turn += 49;
            continue;
        };
        let kind = if is_bulker { "bulk" } else { "key" };
        let name = format!("{kind}-{writer}-{}", turn % NAMES_PER_WRITER);
        let Some(number) = begin(ledger, &name, is_bulker) else { continue };
        let told = open.write(&name, number, is_bulker);
        if matches!(told, WriteOutcome::Nothing) {
            line = None;
        }
        end(ledger, &name, number, is_bulker, told);
    }
}

/// The next number to write to a key, or `None` while its writes are paused.
fn begin(ledger: &Mutex<Ledger>, name: &str, is_bulk: bool) -> Option<u64> {
    let mut ledger = lock(ledger);
    let models = if is_bulk { &mut ledger.bulks } else { &mut ledger.singles };
    let fate = models.entry(name.to_owned()).or_default();
    if fate.is_paused {
        return None;
    }
    fate.tried += 1;
    Some(fate.tried)
}

fn end(ledger: &Mutex<Ledger>, name: &str, number: u64, is_bulk: bool, told: WriteOutcome) {
    let mut guard = lock(ledger);
    let ledger = &mut *guard;
    let models = if is_bulk { &mut ledger.bulks } else { &mut ledger.singles };
    let fate = models.get_mut(name).expect("a write has begun");
    match told {
        WriteOutcome::Acknowledged => {
            fate.acked = number;
            fate.refused.clear();
            if is_bulk {
                ledger.acked_bulks += 1;
            } else {
                ledger.acked_writes += 1;
            }
        }
        WriteOutcome::Refused(why) => {
            fate.refused.insert(number);
            *ledger.refusals.entry(why).or_default() += 1;
        }
        WriteOutcome::Nothing => {
            fate.is_paused = true;
            ledger.unknown += 1;
        }
    }
}

impl Line {
    fn open(port: u16, json: bool) -> Option<Self> {
        if json {
            Json::try_open(port).map(Self::Json)
        } else {
            Resp::try_open(port).map(Self::Resp)
        }
    }

    fn write(&mut self, name: &str, number: u64, is_bulk: bool) -> WriteOutcome {
        let value = number.to_string();
        match self {
            Self::Json(client) => {
                let request = if is_bulk { bulk(name, &value) } else { set(name, &value) };
                client
                    .try_call(&request)
                    .map_or(WriteOutcome::Nothing, |reply| json_outcome(&reply))
            }
            Self::Resp(client) => {
                let words: [&[u8]; 3] = [b"SET", name.as_bytes(), value.as_bytes()];
                client.try_call(&words).map_or(WriteOutcome::Nothing, |reply| resp_outcome(&reply))
            }
        }
    }
}

fn set(name: &str, value: &str) -> JsonValue {
    json!({"cmd": "SET", "key": name, "value": value})
}

fn bulk(name: &str, value: &str) -> JsonValue {
    let item = |key: &String| json!({"key": key, "value": value});
    let items: Vec<_> = bulk_keys(name).iter().map(item).collect();
    json!({"cmd": "BULK_SET", "items": items})
}

fn json_outcome(reply: &JsonValue) -> WriteOutcome {
    if reply["ok"] == true {
        WriteOutcome::Acknowledged
    } else if reply["outcome"] == "unknown" {
        WriteOutcome::Nothing
    } else {
        WriteOutcome::Refused(format!("{}: {}", reply["code"], reply["error"]))
    }
}

fn resp_outcome(reply: &Value) -> WriteOutcome {
    match reply {
        Value::Simple(text) if text == "OK" => WriteOutcome::Acknowledged,
        Value::Error(text) if text.starts_with("UNKNOWN") => WriteOutcome::Nothing,
        Value::Error(text) => WriteOutcome::Refused(text.clone()),
        other => panic!("SET answered {other:?}"),
    }
}
