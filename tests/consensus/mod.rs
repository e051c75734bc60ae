//! Primary-secondary mode and conditional writes on real processes, with kills and pauses.

mod conditional_writes;
mod failover;
mod leaders;
mod members;
mod one_order;
mod races;
mod startup;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Json, Node, wait_at_most, wait_for};

/// How long one request may take with all its retries: a pause, an election and a busy machine.
const SETTLE_WITHIN: Duration = Duration::from_mins(1);

/// Primary-secondary nodes that are not started yet. The first has `--primary`.
fn members(count: usize, options: &[&str]) -> Vec<Node> {
    let mut nodes = Node::several(count);
    let peers: Vec<String> = nodes.iter().map(peer).collect();
    for (index, node) in nodes.iter_mut().enumerate() {
        let mut others = peers.clone();
        others.remove(index);
        node.options(&["--peers", &others.join(",")]);
        node.options(options);
    }
    nodes[0].options(&["--primary"]);
    nodes
}

/// A running primary-secondary cluster of three.
fn cluster(options: &[&str]) -> Vec<Node> {
    let mut nodes = members(3, options);
    nodes.iter_mut().for_each(Node::start);
    Node::wait_connected(&nodes);
    nodes
}

/// The node's entry in `--peers`.
fn peer(node: &Node) -> String {
    format!("{}:{}:{}", node.name, node.port, node.cluster_port)
}

/// The reply of a node that may be down.
fn ask(node: &Node, request: &Value) -> Option<Value> {
    Json::try_open(node.port)?.try_call(request)
}

/// Waits until these nodes agree that one of them is the primary, and returns its index and term.
fn primary_among(nodes: &[Node], among: &[usize]) -> (usize, u64) {
    wait_for("the nodes to agree on a primary", || {
        let info = |&index: &usize| ask(&nodes[index], &json!({"cmd": "INFO"}));
        let infos: Vec<Value> = among.iter().map(info).collect::<Option<_>>()?;
        let primary = infos.iter().find(|info| info["role"] == "primary")?;
        let is_agreed =
            |info: &Value| info["primary"] == primary["node_id"] && info["term"] == primary["term"];
        let index = nodes.iter().position(|node| primary["node_id"] == node.name)?;
        infos.iter().all(is_agreed).then_some((index, primary["term"].as_u64()?))
    })
}

fn primary(nodes: &[Node]) -> (usize, u64) {
    primary_among(nodes, &(0..nodes.len()).collect::<Vec<_>>())
}

fn ports(nodes: &[Node]) -> Vec<u16> {
    nodes.iter().map(|node| node.port).collect()
}

/// A client that retries each request under one id, node after node, until it has its result.
struct Persistent {
    ports: Vec<u16>,
    connection: Option<Json>,
}

impl Persistent {
    /// A client that tries the node with index `first` first.
    fn new(ports: &[u16], first: usize) -> Self {
        let mut ports = ports.to_vec();
        let first = first % ports.len();
        ports.rotate_left(first);
        Self { ports, connection: None }
    }

    fn call(&mut self, mut request: Value) -> Value {
        request["request_id"] = json!(peerage::client::new_request_id().unwrap().to_string());
        request["first_try"] = json!(true);
        wait_at_most(SETTLE_WITHIN, &format!("the result of {request}"), || {
            let mut connection = self.connection.take().or_else(|| Json::try_open(self.ports[0]));
            let reply = connection.as_mut().and_then(|connection| connection.try_call(&request));
            request["first_try"] = json!(false);
            match reply.as_ref().map(|reply| reply["code"].as_str()) {
                Some(None | Some("not_found" | "condition_failed")) => {
                    self.connection = connection;
                    return reply;
                }
                None
                | Some(Some("unavailable" | "outcome_unknown" | "timed_out" | "no_cluster")) => {}
                Some(Some(_)) => panic!("{request} got {reply:?}"),
            }
            self.ports.rotate_left(1);
            None
        })
    }
}

/// Sets a flag when it is dropped, so that client threads also end if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
