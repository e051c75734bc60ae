//! A model of a cluster with one bucket of strings, which loses requests and replies.
//!
//! Only pipelines fail, because the tools leave the retries of single calls to [`Nodes::call`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use peerage_client::{Answer, Call, Error, Unknown};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::tools::client::{Client, Nodes};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::text::from_base64;

const PAGE_KEYS: usize = 7;

#[derive(Clone, Debug)]
pub(super) struct Cluster(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    values: BTreeMap<String, String>,
    random: StdRng,
    loss_percent: u32,
}

impl Cluster {
    /// A client of a new, empty cluster.
    pub(super) fn client(host: &Host, seed: u64, loss_percent: u32) -> Client {
        let random = StdRng::seed_from_u64(seed);
        let state = State { values: BTreeMap::new(), random, loss_percent };
        Client::new(Box::new(Self(Arc::new(Mutex::new(state)))), host.clone())
    }
}

impl Nodes for Cluster {
    fn call(&mut self, call: &Call) -> Result<Answer, Error> {
        Ok(self.0.lock().unwrap().answer(call))
    }

    fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        let mut state = self.0.lock().unwrap();
        calls.iter().map(|call| state.answer_or_lose(call)).collect()
    }

    fn count(&self) -> usize {
        1
    }

    fn leave(&mut self, _: Option<&str>) {}

    fn fork(&self, _: usize, _: Option<u32>) -> Result<Box<dyn Nodes>, Failure> {
        Ok(Box::new(self.clone()))
    }

    fn session(&self) -> Option<&str> {
        None
    }

    fn keep_session(&mut self, _: Vec<String>) -> Result<(), Failure> {
        Ok(())
    }
}

impl State {
    fn answer_or_lose(&mut self, call: &Call) -> Result<Answer, Error> {
        if !self.random.random_ratio(self.loss_percent, 100) {
            return Ok(self.answer(call));
        } else if self.random.random() {
            self.answer(call);
        }
        Err(Error::Unknown(Unknown { node: "n1".into(), text: "the link broke".into() }))
    }

    fn answer(&mut self, call: &Call) -> Answer {
        let request: Answer = serde_json::from_str(&call.line()).unwrap();
        let mut reply = match request.text("cmd").unwrap().as_str() {
            "STATUS" => json!({
                "cluster": "c", "clock": {"now_ms": 1, "suspect": false}, "partitions": 4,
                "mode": "masterless", "replicas": 1, "owners": 1,
            }),
            "BUCKETS" => json!({"buckets": [{
                "name": "default", "level": "quorum", "view": "winner", "linearizable": false,
                "rules": [], "search": "off", "language": "english", "embedder": "none",
            }]}),
            "COUNT" if request.text("bucket").unwrap() != "default" => json!({"count": 0}),
            "COUNT" => json!({"count": self.values.len()}),
            "SCAN" => self.page(request.number("cursor").unwrap().try_into().unwrap()),
            "SET" => {
                self.values.insert(request.text("key").unwrap(), request.text("value").unwrap());
                json!({})
            }
            "BULK_SET" => {
                for item in request.objects("items").unwrap() {
                    let bytes = |name| from_base64(&item.text(name).unwrap()).unwrap();
                    let text = |name| String::from_utf8(bytes(name)).unwrap();
                    self.values.insert(text("key"), text("value"));
                }
                json!({})
            }
            "INFO" | "AUDIT" => json!({}),
            other => panic!("the model has no {other}"),
        };
        reply["ok"] = true.into();
        serde_json::from_str(&reply.to_string()).unwrap()
    }

    fn page(&self, start: usize) -> Value {
        let found = self.values.iter().skip(start).take(PAGE_KEYS);
        let items: Vec<_> = found.map(|(key, value)| json!({"key": key, "value": value})).collect();
        let cursor = if items.len() < PAGE_KEYS { 0 } else { start + PAGE_KEYS };
        json!({"items": items, "cursor": cursor, "siblings": true})
    }
}
