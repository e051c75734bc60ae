//! Nodes that have formed a cluster of their own by mistake.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use bytes::BytesMut;
use peerage_core::cluster::Refusal;
use peerage_core::wire::peer::{self, Frame};
use serde_json::json;

use crate::harness::{Node, Value, cli, free_port, printed, wait_for};

const SMALL: [&str; 2] = ["--partitions", "16"];

fn wait_for_remedy(node: &Node, member: &Node) {
    let remedy = format!("--seed 127.0.0.1:{}", member.cluster_port);
    wait_for("the remedy in the log", || node.printed().contains(&remedy).then_some(()));
    let check = cli(&["status", "--check", "--addr", &node.addr()]);
    assert!(!check.status.success() && printed(&check).contains(&remedy), "{}", printed(&check));
    assert_eq!(member.status()["phase"], "member");
}

#[test]
fn a_member_without_its_directory_fails_every_health_check_and_takes_no_data() {
    let mut nodes = Node::cluster(2, &SMALL);
    nodes[0].kill();
    let (mut stray, http_port) = (Node::new("unnamed"), free_port());
    stray.cluster_port = nodes[0].cluster_port;
    stray.options(&["--http-port", &http_port.to_string()]);
    stray.start();
    wait_for_remedy(&stray, &nodes[1]);
    for route in ["live", "ready"] {
        let mut stream = TcpStream::connect(("127.0.0.1", http_port)).unwrap();
        write!(stream, "GET /health/{route} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        assert_eq!(&start, b"HTTP/1.1 503", "{route}");
    }
    for command in ["SET k v", "GET k", "INCR n", "MSET a 1 b 2"] {
        let reply = stray.resp().say(command);
        assert!(matches!(reply, Value::Error(_)), "{command}: {reply:?}");
    }
    let reply = stray.json().call(&json!({"cmd": "SET", "key": "k", "value": "v"}));
    assert!(reply["code"] == "no_cluster" && reply["outcome"] == "refused", "{reply}");
}

#[test]
fn former_peers_can_reach_a_stray_before_the_first_client_does() {
    let mut nodes = Node::cluster(2, &SMALL);
    nodes[0].kill();
    // A busy machine can delay the peer's call, so three refusals in a row may take some starts.
    let mut refusals = 0;
    let has_refused = (0..15).any(|_| {
        let mut stray = Node::new("unnamed");
        stray.cluster_port = nodes[0].cluster_port;
        stray.options(&SMALL);
        stray.start();
        let mut client = wait_for("the port", || TcpStream::connect(stray.addr()).ok());
        client.write_all(b"SET k v\r\n").unwrap();
        let mut kind = [0];
        client.read_exact(&mut kind).unwrap();
        stray.kill();
        refusals = if &kind == b"-" { refusals + 1 } else { 0 };
        refusals == 3
    });
    assert!(has_refused);
}

#[test]
fn a_node_with_data_whose_seed_is_in_another_cluster_keeps_it_and_says_so() {
    let mut nodes = Node::several(2);
    for node in &mut nodes {
        node.options(&SMALL);
        node.start();
        node.wait_ready();
        assert_eq!(node.resp().say("INCR n"), Value::Int(1));
    }
    let (mut late, real) = (nodes.remove(1), nodes.remove(0));
    late.kill();
    late.seed(real.cluster_port);
    late.start();
    wait_for_remedy(&late, &real);
    late.wait_ready();
    assert_eq!(late.resp().say("GET n").bytes(), b"1");
    assert_eq!(real.resp().say("INCR n"), Value::Int(2));
}

#[test]
fn a_refusal_without_the_secret_is_not_believed() {
    let mut node = Node::cluster(1, &SMALL).remove(0);
    node.kill();
    let secret = node.data.with_extension("secret").display().to_string();
    assert!(cli(&["secret", &secret]).status.success());
    let seed = TcpListener::bind("127.0.0.1:0").unwrap();
    seed.set_nonblocking(true).unwrap();
    node.options(&["--cluster-secret-file", &secret]);
    node.seed(seed.local_addr().unwrap().port());
    node.start();
    let refusal = Refusal { code: "other_cluster".into(), text: "unproven".into() };
    let (mut frame, mut open) = (BytesMut::new(), Vec::new());
    peer::encode(&Frame::Refusal(refusal), &mut frame).unwrap();
    wait_for("the failed authentication", || {
        if let Ok((mut stream, _)) = seed.accept() {
            let _ = stream.write_all(&frame);
            open.push(stream);
        }
        node.printed().contains("no_proof").then_some(())
    });
    node.wait_ready();
    assert_eq!(node.status()["phase"], "member");
}
