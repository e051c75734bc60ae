//! An import that ends with exit code 0 has copied everything.

use std::fs;

use super::contents::{fill_as_fixtures, send, text};
use super::{Server, import, info, redis_cluster, relay, replica_of, setting, url};
use crate::harness::{self, Node, RedisServer, Value, expect_exit, has, run, wait_for};

fn as_reader(server: &RedisServer) -> String {
    send(&mut server.resp(), ["ACL SETUSER reader on >word ~* +@read"]);
    url(server).replace("//", "//reader:word@")
}

#[test]
fn databases_that_the_user_may_not_see_and_a_stale_replica_are_named() {
    let Some(primary) = Server::System.start(&[]) else { return };
    let node = Node::cluster(1, &[]).remove(0);
    send(&mut primary.resp(), ["SET a 0", "SELECT 1", "SET b 1"]);
    has(&expect_exit(1, &import(&node, &as_reader(&primary), &[])), "may not SELECT");
    let printed = expect_exit(0, &import(&node, &as_reader(&primary), &["--database", "0"]));
    has(&printed, "default: 1 key in the source, 1 read, 1 in Peerage");

    let replica = replica_of(Server::System, &primary);
    has(&expect_exit(0, &import(&node, &url(&replica), &[])), "db1: 1 key in the source");
    send(&mut primary.resp(), ["CONFIG SET requirepass changed", "CLIENT KILL TYPE replica"]);
    let mut redis = replica.resp();
    wait_for("the link to fail", || {
        (info(&mut redis, "master_link_status") == "down").then_some(())
    });
    for url in [url(&replica), as_reader(&replica) + "/0"] {
        has(&expect_exit(1, &import(&node, &url, &[])), "any writes that the replica");
    }
}

#[test]
fn primaries_that_the_user_may_not_see_and_a_moving_slot_are_named() {
    let Some(servers) = redis_cluster(Server::System) else { return };
    let node = Node::cluster(1, &[]).remove(0);
    has(&expect_exit(1, &import(&node, &as_reader(&servers[0]), &[])), "needs CLUSTER SLOTS");
    let taker = text(&servers[1].resp().say("CLUSTER MYID"));
    send(&mut servers[0].resp(), [format!("CLUSTER SETSLOT 3300 MIGRATING {taker}")]);
    has(&expect_exit(1, &import(&node, &url(&servers[1]), &[])), "moving with slot 3300");
}

#[test]
fn the_counts_reveal_a_key_that_the_scan_missed_and_one_that_the_cluster_lost() {
    let Some(source) = RedisServer::start() else { return };
    let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
    send(&mut redis, ["SET a 1", "SET b 2"]);
    let url = relay::before(&source, ("PTTL", 1), move || send(&mut redis, ["RENAME b c"]));
    has(&expect_exit(1, &import(&node, &url, &[])), "any writes that Redis took during the copy");
    assert_eq!(node.resp().say("GET c"), Value::text("2"));

    // Without INFO, a second scan counts the keys once all are stored.
    as_reader(&source);
    let mut copy = node.resp();
    let url = relay::before(&source, ("SCAN", 2), move || {
        copy.say_with_retries("DEL a");
    });
    let output = import(&node, &url.replace("//", "//reader:word@"), &["--database", "0"]);
    has(&expect_exit(1, &output), "1 stored key that the bucket default has evicted or deleted");
}

#[test]
fn the_older_keys_of_a_cache_do_not_hide_a_copied_key_that_it_lost() {
    let Some(source) = RedisServer::start() else { return };
    let node = Node::cluster(1, &[]).remove(0);
    let evict = ["bucket", "set", "default", "--evict", "--addr", &node.addr()];
    expect_exit(0, &harness::cli(&evict));
    let mut copy = node.resp();
    copy.say_with_retries("MSET old 1 older 2");
    send(&mut source.resp(), ["SET a 1", "SET b 2"]);
    expect_exit(0, &import(&node, &url(&source), &[]));
    as_reader(&source);
    let url = relay::before(&source, ("SCAN", 2), move || {
        copy.say_with_retries("DEL a");
    });
    let output = import(&node, &url.replace("//", "//reader:word@"), &["--database", "0"]);
    has(&expect_exit(1, &output), "1 stored key that the bucket default has evicted or deleted");
}

#[test]
fn verify_names_every_kind_of_difference_and_no_other() {
    let Some(source) = RedisServer::start() else { return };
    // The low limit makes the cluster give the two long collections in parts.
    let node = Node::cluster(1, &["--value-bytes-max", "32768"]).remove(0);
    let mut redis = source.resp();
    fill_as_fixtures(&mut redis);
    send(
        &mut redis,
        (0..100)
            .flat_map(|n| ["RPUSH long", "XADD history * f"].map(|it| format!("{it} {n:0900}"))),
    );
    redis.call(&[b"HSET", b"\xff", b"z", b"\xfe", b"a", b""]);
    send(&mut redis, ["SET empty ", "ZADD zero -0 a 1 b"]);
    has(&expect_exit(0, &import(&node, &url(&source), &["--verify"])), ": 0 differences");
    let changes = [
        ("APPEND text !", "text: its value"),
        ("LMOVE numbers numbers LEFT RIGHT", "numbers: its value"),
        ("LSET long 90 other", "long: its value"),
        ("HSET wide a 2", "wide: its value"),
        ("SREM many a", "many: its value"),
        ("ZINCRBY ranks 0.5 a", "ranks: its value"),
        ("XACK log readers 2-0", "log: its value"),
        ("SET words x", "words: its type"),
        ("PERSIST user", "user: its TTL"),
        ("EXPIRE expiring 9000", "expiring: its TTL"),
        ("SET new 1", "new: it is missing"),
        ("DEL small", "small: the source lacks it"),
    ];
    let url = relay::before(&source, ("SCAN", 2), move || send(&mut redis, changes.map(|it| it.0)));
    let printed = expect_exit(1, &import(&node, &url, &["--verify", "--database", "0"]));
    for (_, difference) in changes {
        has(&printed, &format!("differs: {difference}"));
    }
    has(&printed, ": 12 differences");
}

#[test]
fn the_base_of_an_append_only_file_is_refused() {
    let node = Node::cluster(1, &[]).remove(0);
    for source in Server::ALL.iter().filter_map(|it| it.start(&["--appendonly", "yes"])) {
        let file = setting(&source, "dir") + "/appendonlydir/appendonly.aof.1.base.rdb";
        wait_for("the base file", || fs::metadata(&file).ok());
        has(&expect_exit(1, &run(&node, &["import", &file])), "lacks the later writes");
    }
}

#[test]
fn expired_hash_fields_stay_gone_and_an_array_is_listed() {
    for server in [Server::NewRedis, Server::Valkey] {
        let Some(source) = server.start(&["--enable-debug-command", "yes"]) else { continue };
        let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
        // Expired fields then stay in the server, and reach its file.
        send(
            &mut redis,
            [
                "DEBUG SET-ACTIVE-EXPIRE 0",
                "HSET small name x",
                &format!("HSET large name {:0200}", 0),
            ],
        );
        send(
            &mut redis,
            ["small", "large", "gone"].map(|it| format!("HSETEX {it} PX 50 FIELDS 1 code 1")),
        );
        let has_array = server == Server::NewRedis;
        send(&mut redis, has_array.then_some("ARSET readings 0 a 7 1.5 a-longer-text"));
        send(&mut redis, has_array.then_some("ARINSERT readings b"));
        let mut seconds = || text(&redis.say("TIME").array()[0]).parse::<u64>().unwrap();
        let expired_at = seconds() + 2;
        send(&mut source.resp(), ["SAVE"]);
        wait_for("the fields to expire", || (seconds() >= expired_at).then_some(()));
        for origin in [setting(&source, "dir") + "/dump.rdb", format!("--from={}", url(&source))] {
            let printed = expect_exit(has_array.into(), &run(&node, &["import", &origin]));
            assert_eq!(printed.matches("left out: ").count(), usize::from(has_array), "{printed}");
            assert_eq!(printed.contains("readings: Peerage has no type array"), has_array);
            let found = ["HLEN small", "HLEN large", "DBSIZE"]
                .map(|it| node.resp().say_with_retries(it).int());
            assert_eq!(found, [1, 1, 2]);
        }
    }
}
