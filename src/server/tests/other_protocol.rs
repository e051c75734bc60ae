//! A node and a mock peer that speaks another peer protocol, in both directions of dialling.

use std::net::TcpListener;

use peerage_core::causality::NodeId;
use peerage_core::cluster::{Hello, LayoutHash, Refusal};
use peerage_core::wire::peer::{Greeting, PROTOCOL};
use serde_json::Value;

use super::access::wait_for;
use super::*;

fn send(stream: &mut TcpStream, frame: &Frame) {
    let mut bytes = BytesMut::new();
    peer::encode(frame, &mut bytes).unwrap();
    stream.write_all(&bytes).unwrap();
}

fn receive(stream: &mut TcpStream) -> Frame {
    stream.set_read_timeout(Some(TIMEOUTS)).unwrap();
    let (mut bytes, mut byte) = (BytesMut::new(), [0]);
    loop {
        if let Some(frame) = peer::decode_greeting(&mut bytes).unwrap() {
            return frame;
        }
        stream.read_exact(&mut byte).unwrap();
        bytes.extend(byte);
    }
}

fn status(node: &Node) -> Value {
    serde_json::from_str(&LineClient::to(node.client_addr()).ask(r#"{"cmd":"STATUS"}"#)).unwrap()
}

/// Dials the node in the next protocol as the node `id`, and returns the refusal.
fn dial(node: &Node, id: NodeId, cluster_addr: SocketAddr) -> Refusal {
    let hello = Hello {
        node: id,
        public_key: [0; 32],
        name: String::from("n2"),
        zone: String::new(),
        generation: 1,
        cluster_addr: cluster_addr.to_string(),
        client_addr: String::new(),
        cluster: None,
        layout_epoch: 0,
        layout_hash: LayoutHash::default(),
        partitions: 16,
        replicas: 3,
    };
    let greeting = Greeting { protocol: PROTOCOL + 1, link: peer::Link::Control, hello };
    let mut stream = TcpStream::connect(node.cluster_addr()).unwrap();
    send(&mut stream, &Frame::Hello(greeting));
    let Frame::Refusal(refusal) = receive(&mut stream) else { panic!("the peer was admitted") };
    refusal
}

#[test]
fn a_member_that_dials_in_another_protocol_is_refused_and_shown_until_it_stops() {
    let (folder, links) = (tempfile::tempdir().unwrap(), LinkControl::default());
    let first = start(&folder.path().join("n1"), vec![], &links);
    let second = start(&folder.path().join("n2"), vec![first.cluster_addr().to_string()], &links);
    wait_until(&second, "joining", is_ready);
    let (id, addr) = (second.id(), second.cluster_addr());
    second.kill();
    wait_until(&first, "the loss of n2", |view| {
        view.members.contains_key(&id) && !view.reaches(id)
    });

    let refusal = dial(&first, id, addr);
    assert!(refusal.text.contains(&format!("speaks peer protocol {PROTOCOL},")), "{refusal}");
    let mut shown = Value::Null;
    wait_for(|| {
        dial(&first, id, addr);
        shown = status(&first);
        shown["members"][1]["other_protocol"] == PROTOCOL + 1
    });
    let expected = format!(
        "node n2 speaks peer protocol {}, and this node {PROTOCOL}; restart every node that speaks \
         protocol {PROTOCOL} with the newer release",
        PROTOCOL + 1
    );
    assert!(shown["notes"][0].as_str().unwrap().starts_with(&expected), "{shown}");
    wait_for(|| status(&first)["protocol_mismatch"].is_null());
}

#[test]
fn an_empty_node_that_its_seed_refuses_names_both_protocols_and_forms_no_cluster() {
    let (folder, seed) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let addr = seed.local_addr().unwrap().to_string();
    let mut options = NodeOptions::default();
    (options.cluster.bootstrap_expect, options.cluster.bootstrap_delay_ms) = (Some(1), 0);
    let node = Node::start(config(&folder.path().join("n1"), vec![addr.clone()]), options).unwrap();
    // The words of release 0.1.5.
    let text = "no common peer protocol version: this node supports 1 to 6, the other 7 to 7; \
                upgrade the older one";
    let refusal = Refusal { code: String::from("no_common_version"), text: String::from(text) };
    let expected = format!("node {addr} speaks peer protocol 6, and this node {PROTOCOL}; restart");
    // A bootstrap would be over after fewer dials than these.
    for stream in seed.incoming().take(10) {
        let mut stream = stream.unwrap();
        stream.set_read_timeout(Some(TIMEOUTS)).unwrap();
        let mut first = [0];
        stream.peek(&mut first).unwrap();
        // The node also asks a silent seed in JSON whether it is a client port.
        if first != *b"{" {
            assert!(matches!(receive(&mut stream), Frame::Hello(_)));
            send(&mut stream, &Frame::Refusal(refusal.clone()));
        }
    }
    let shown = status(&node);
    assert!(shown["protocol_mismatch"].as_str().unwrap().starts_with(&expected), "{shown}");
    assert_eq!(shown["phase"], "unborn");
}
