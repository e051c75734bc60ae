//! Writes and deletes at level quorum, checked against a model while the ring changes.
//!
//! Each writer owns its keys. It reads a key, compares it with the model, and overwrites or deletes
//! it with the context of that read. A key whose write has an unknown outcome is not used again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::harness::{Json, Node, let_pass, wait_for};

const WRITERS: u64 = 2;
const KEYS_EACH: usize = 60;

/// Running writers.
pub(crate) struct Load {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Model>>,
}

#[derive(Default)]
struct Shared {
    ports: Mutex<Vec<u16>>,
    stop: AtomicBool,
    acknowledged: AtomicUsize,
}

/// For each key the states that it may be in: one, or two after an unknown outcome.
type Model = BTreeMap<String, Vec<Option<String>>>;

impl Load {
    pub(crate) fn start(node: &Node) -> Self {
        let shared = Arc::new(Shared { ports: Mutex::new(vec![node.port]), ..Shared::default() });
        let spawn = |writer| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || write(&shared, writer))
        };
        Self { writers: (0..WRITERS).map(spawn).collect(), shared }
    }

    /// Sends requests through this node too, whether or not it runs.
    pub(crate) fn add(&self, node: &Node) {
        self.shared.ports.lock().unwrap().push(node.port);
    }

    /// Waits for some more acknowledged writes: the cluster serves.
    pub(crate) fn advance(&self) {
        let wanted = self.shared.acknowledged.load(Ordering::Relaxed) + 40;
        wait_for("writes to be acknowledged", || {
            assert!(!self.writers.iter().any(JoinHandle::is_finished), "a writer has failed");
            (self.shared.acknowledged.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }

    /// Stops the writers and checks every key through each of the nodes.
    pub(crate) fn finish(mut self, nodes: &[&Node]) {
        self.shared.stop.store(true, Ordering::Relaxed);
        let models = self.writers.drain(..).flat_map(|writer| writer.join().unwrap());
        let model: Model = models.collect();
        assert!(model.values().any(|states| *states == [None]), "some keys end up deleted");
        for node in nodes {
            let mut client = node.json();
            for (key, states) in &model {
                check(key, states, &wait_for("a read", || read(&mut client, key)));
            }
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

fn write(shared: &Shared, writer: u64) -> Model {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(writer);
    let mut keys: Vec<String> = (0..KEYS_EACH).map(|index| format!("w{writer}:{index}")).collect();
    let mut model = Model::new();
    for turn in 0_u64.. {
        if shared.stop.load(Ordering::Relaxed) {
            break;
        }
        let_pass(Duration::from_millis(20));
        let ports = shared.ports.lock().unwrap().clone();
        let Some(mut client) = Json::try_open(ports[rng.random_range(0..ports.len())]) else {
            continue;
        };
        let key = &mut keys[rng.random_range(0..KEYS_EACH)];
        let Some(found) = read(&mut client, key) else { continue };
        let states = model.entry(key.clone()).or_insert_with(|| vec![None]);
        check(key, states, &found);
        let value = (rng.random_range(0..3) > 0).then(|| format!("turn {turn}"));
        let command = if value.is_some() { "SET" } else { "DELETE" };
        let context = &found["context"];
        let request = json!({
            "cmd": command, "key": key, "value": value, "context": context, "level": "quorum",
        });
        match client.try_call(&request) {
            Some(reply) if reply["ok"] == true => {
                *states = vec![value];
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Some(reply) if reply["outcome"] == "refused" => {}
            Some(_) | None => {
                states.push(value);
                *key = format!("w{writer}:after{turn}");
            }
        }
    }
    model
}

fn read(client: &mut Json, key: &str) -> Option<Value> {
    let request = json!({"cmd": "GET", "key": key, "siblings": true, "level": "quorum"});
    client.try_call(&request).filter(|reply| reply["ok"] == true)
}

fn check(key: &str, states: &[Option<String>], found: &Value) {
    let values = found["values"].as_array().unwrap();
    let is_allowed = |value: Option<&str>| states.iter().any(|state| state.as_deref() == value);
    let holds = if values.is_empty() {
        is_allowed(None)
    } else {
        values.iter().all(|value| is_allowed(value.as_str()))
    };
    assert!(holds, "{key} must be one of {states:?}: {found}");
}
