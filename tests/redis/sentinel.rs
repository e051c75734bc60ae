//! Every node as a Sentinel. `tests/clients/sentinel.sh` has the client libraries.

use super::{replies, text};
use crate::harness::disk::SmallDisk;
use crate::harness::{Node, skip, wait_for};

const QUESTION: [&[u8]; 3] = [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", b"shop"];

/// The node that a Sentinel names, once that is running and has the role.
fn master(nodes: &mut [Node], sentinel: usize) -> usize {
    wait_for("a master", || {
        let named = text(&nodes[sentinel].resp().try_call(&QUESTION)?);
        let index = nodes.iter().position(|it| named == format!("[127.0.0.1 {}]", it.port))?;
        (nodes[index].runs() && text(&nodes[index].resp().say("ROLE")).starts_with("[master 0 ["))
            .then_some(index)
    })
}

#[test]
fn a_sentinel_names_a_live_master_and_announces_the_next() {
    for (flag, replicas) in [
        ("--redis-mode=cluster", 0),
        ("--redis-mode=standalone", 0),
        ("--mode=primary-secondary", 2),
    ] {
        let mut flags = vec![flag, "--shards", "2"];
        flags.extend((replicas == 0).then_some("--partitions=16"));
        let mut nodes = Node::cluster(3, &flags);
        let steps = "SENTINEL MASTER shop | SENTINEL GET-MASTER-ADDR-BY-NAME shop";
        assert_eq!(replies(&mut nodes[0].resp(), steps), "ERR | nil");
        assert_eq!(replies(&mut nodes[0].resp(), "CONFIG SET sentinel-name shop"), "OK");
        let first = master(&mut nodes, 0);
        let witness = (first + 1) % 3;
        master(&mut nodes, witness);
        let (mut client, mut subscriber) = (nodes[witness].resp(), nodes[witness].resp());
        assert_eq!(client.say("SENTINEL SENTINELS shop").array().len(), 2);
        assert_eq!(client.say("SENTINEL REPLICAS shop").array().len(), replicas);
        subscriber.say("SUBSCRIBE +switch-master");
        nodes[first].resp().say_with_retries("SET k v");

        nodes[first].kill();
        let message = text(&subscriber.reply());
        assert!(message.starts_with("[message +switch-master shop 127.0.0.1 "), "{message}");
        let second = master(&mut nodes, witness);
        assert_eq!(text(&nodes[second].resp().say_with_retries("GET k")), "v");

        nodes[(first + 2) % 3].kill();
        wait_for("a node without a majority to name nobody", || {
            nodes[witness].resp().try_call(&QUESTION).is_none().then_some(())
        });
        assert_eq!(replies(&mut client, "SENTINEL CKQUORUM shop"), "NOQUORUM");
    }
}

#[test]
fn a_sentinel_turns_away_from_a_full_disk_and_announces_it() {
    let Some(disks) = (0..3).map(|_| SmallDisk::mount(24)).collect::<Option<Vec<_>>>() else {
        return skip("mounting a small disk needs root");
    };
    let mut nodes = Node::several(3);
    let seeds: Vec<u16> = nodes.iter().map(|node| node.cluster_port).collect();
    for (index, node) in nodes.iter_mut().enumerate() {
        node.data = disks[index].path().join("data");
        node.options(&["--partitions=16", "--segment-bytes", "1MiB"]);
        node.seed(seeds[(index + 1) % 3]);
        node.start();
    }
    Node::wait_connected(&nodes);
    assert_eq!(replies(&mut nodes[0].resp(), "CONFIG SET sentinel-name shop"), "OK");
    let full = master(&mut nodes, 0);
    let witness = (full + 1) % 3;
    assert_eq!(master(&mut nodes, witness), full);
    let (mut client, mut subscriber) = (nodes[witness].resp(), nodes[witness].resp());
    subscriber.say("SUBSCRIBE +switch-master");

    let filler = disks[full].path().join("filler");
    assert!(std::fs::write(&filler, vec![0; 24 << 20]).is_err());
    let (value, mut count) = (vec![b'v'; 100_000], 0);
    wait_for("another master", || {
        count += 1;
        client.call(&[b"SET", format!("k{}", count % 20).as_bytes(), &value]);
        (master(&mut nodes, witness) != full).then_some(())
    });
    let message = text(&subscriber.reply());
    let former = format!("[message +switch-master shop 127.0.0.1 {} ", nodes[full].port);
    assert!(message.starts_with(&former), "{message}");
    wait_for("the full node to name another", || (master(&mut nodes, full) != full).then_some(()));

    std::fs::remove_file(filler).unwrap();
    wait_for("the former master", || (master(&mut nodes, witness) == full).then_some(()));
}
