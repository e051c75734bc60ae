//! Redis clients of the other nodes get no error when a leader stops or runs out of disk.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;

use super::{StopOnDrop, cluster, members, primary};
use crate::harness::disk::SmallDisk;
use crate::harness::{Node, Resp, Value, skip, skip_if_small, wait_for};

const COUNTERS: usize = 20;

/// Increments counters through a node until `stop`, without request ids. Returns how often.
fn increment(port: u16, done: &AtomicUsize, stop: &AtomicBool) -> usize {
    let mut client = Resp::open(port);
    let mut count = 0;
    while !stop.load(SeqCst) {
        client.say(&format!("INCR c{}", count % COUNTERS)).int();
        count += 1;
        done.fetch_add(1, SeqCst);
    }
    count
}

fn total(node: &Node) -> usize {
    let mut client = node.resp();
    let sum: i64 = (0..COUNTERS).map(|it| client.say(&format!("INCRBY c{it} 0")).int()).sum();
    sum.try_into().unwrap()
}

#[test]
fn a_rolling_restart_fails_no_increment_and_repeats_none() {
    if skip_if_small() {
        return;
    }
    for mut nodes in [Node::cluster(3, &["--partitions", "16"]), cluster(&[])] {
        let mut acknowledged = 0;
        for victim in 0..3 {
            let (done, stop) = (&AtomicUsize::new(0), &AtomicBool::new(false));
            let ports = [1, 2].map(|next| nodes[(victim + next) % 3].port);
            acknowledged += thread::scope(|scope| {
                let stopper = StopOnDrop(stop);
                let clients = ports.map(|port| scope.spawn(move || increment(port, done, stop)));
                let progress = || {
                    let wanted = done.load(SeqCst) + 2 * COUNTERS;
                    wait_for("increments", || (done.load(SeqCst) >= wanted).then_some(()));
                };
                progress();
                assert!(nodes[victim].stop().success());
                progress();
                drop(stopper);
                clients.map(|client| client.join().unwrap()).iter().sum::<usize>()
            });
            nodes[victim].start();
            Node::wait_connected(&nodes);
        }
        assert_eq!(total(&nodes[0]), acknowledged);
    }
}

#[test]
fn a_primary_with_a_full_disk_steps_down() {
    if skip_if_small() {
        return;
    }
    let Some(disk) = SmallDisk::mount(24) else {
        return skip("mounting a small disk needs root");
    };
    let mut nodes = members(3, &["--segment-bytes", "1MiB"]);
    nodes[0].data = disk.path().join("data");
    nodes.iter_mut().for_each(Node::start);
    Node::wait_connected(&nodes);
    assert_eq!(primary(&nodes).0, 0);
    let (mut client, value) = (nodes[1].resp(), vec![b'v'; 200_000]);
    for key in 0..150 {
        let reply = client.call(&[b"SET", format!("k{key}").as_bytes(), &value]);
        assert_eq!(reply, Value::Simple("OK".into()), "write {key}");
    }
    assert_ne!(primary(&nodes).0, 0);
}
