//! `import --follow` while Redis is written to.

use std::fs::{self, File};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::contents::{DATABASES, assert_same, fill, send, text};
use super::{Server, import, info, redis_cluster, replica_of, setting, url};
use crate::harness::{
    Node, Process, RedisServer, Resp, Value, binary, expect_exit, folder, generator, has, let_pass,
    run, signal, skip_if_small, wait_for,
};

/// Makes Redis serve a replica without waiting for more of them.
pub(super) const AT_ONCE: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

/// Writes of every kind. `$` stands for a small number.
const WRITES: [&str; 24] = [
    "SET k$ v$",
    "SET k$ v EX 900$",
    "MSET k$ $ k$ $",
    "INCR k$",
    "DEL k$ k$",
    "UNLINK k$",
    "EXPIRE k$ 800$",
    "PERSIST k$",
    "RENAME k$ k$",
    "HSET k$ f$ $",
    "HDEL k$ f$",
    "RPUSH k$ $ $",
    "LMOVE k$ k$ LEFT RIGHT",
    "SADD k$ $ m$",
    "SPOP k$",
    "ZADD k$ $.5 m$",
    "ZUNIONSTORE k$ 2 k$ k$",
    "SORT k$ ALPHA STORE k$",
    "XADD log * n $",
    "XREADGROUP GROUP readers c$ COUNT 1 STREAMS log >",
    "XGROUP CREATECONSUMER log idle c$",
    "MOVE k$ 2",
    "COPY k$ k$ DB 15 REPLACE",
    "EVAL redis.call('set','k$',1) 0",
];

/// A running `import --follow`.
struct Follower {
    process: Process,
    folder: tempfile::TempDir,
}

impl Follower {
    /// Returns once everything has been copied.
    fn start(source: &RedisServer, node: &Node) -> Self {
        Self::start_with(source, node, &[])
    }

    fn start_with(source: &RedisServer, node: &Node, flags: &[&str]) -> Self {
        let folder = folder();
        let mut command = Command::new(binary());
        command.args(["import", "--follow", "--from", &url(source), "--addr", &node.addr()]);
        command.args(flags).stderr(File::create(folder.path().join("log")).unwrap());
        let follower = Self { process: Process::start(&mut command), folder };
        follower.wait_for("copied every key");
        follower
    }

    fn printed(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    fn wait_for(&self, part: &str) {
        wait_for(part, || {
            let printed = self.printed();
            assert!(printed.contains(part) || !printed.contains("stopped"), "{printed}");
            printed.contains(part).then_some(())
        });
    }

    fn signal(&self, name: &str) {
        signal(&self.process.0, name);
    }

    /// What it printed, if it ends with `code`.
    fn expect_exit(mut self, code: i32) -> String {
        let status = wait_for("the import to end", || self.process.0.try_wait().unwrap());
        assert_eq!(status.code(), Some(code), "{}", self.printed());
        self.printed()
    }
}

fn write_until(is_over: &AtomicBool, mut redis: Resp) {
    let mut random = generator();
    // The bound ends this thread if the test fails.
    for _ in (0..3_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        redis.say(&format!("SELECT {}", DATABASES.choose(&mut random).unwrap()));
        for _ in 0..10 {
            let mut line = String::from(*WRITES.choose(&mut random).unwrap());
            while line.contains('$') {
                line = line.replacen('$', &random.random_range(0..20).to_string(), 1);
            }
            redis.say(&line);
        }
        let_pass(Duration::from_millis(20));
    }
}

/// Waits until the import has acknowledged everything that this connection has written.
fn catch_up(redis: &mut Resp) {
    wait_for("the import to catch up", || (redis.say("WAIT 1 500").int() == 1).then_some(()));
}

#[test]
fn a_redis_under_writes_and_its_rdb_file_are_both_copied_exactly() {
    if skip_if_small() {
        return;
    }
    let Some(source) = RedisServer::start_with(&AT_ONCE) else { return };
    let (node, is_over) = (Node::cluster(1, &[]).remove(0), AtomicBool::new(false));
    fill(&mut source.resp());
    let follower = thread::scope(|scope| {
        scope.spawn(|| write_until(&is_over, source.resp()));
        let follower = Follower::start(&source, &node);
        assert_eq!(source.resp().say("CLIENT KILL TYPE replica").int(), 1);
        follower.wait_for("; lag ");
        is_over.store(true, Ordering::Relaxed);
        follower
    });
    follower.signal("-INT");
    has(&follower.expect_exit(0), "applied every change");
    assert_same(&mut node.resp(), &mut [source.resp()], &DATABASES);

    send(&mut source.resp(), ["SAVE"]);
    let (node, file) = (Node::cluster(1, &[]).remove(0), setting(&source, "dir") + "/dump.rdb");
    expect_exit(0, &run(&node, &["import", &file]));
    assert_same(&mut node.resp(), &mut [source.resp()], &DATABASES);
}

#[test]
fn flushes_and_missed_changes_remove_only_keys_that_came_from_redis() {
    let flags = ["--repl-diskless-sync", "no", "--repl-backlog-size", "16384"];
    let Some(source) = RedisServer::start_with(&flags) else { return };
    let node = Node::cluster(1, &[]).remove(0);
    let (mut redis, mut copy) = (source.resp(), node.resp());
    send(&mut redis, ["SET a 0", "SADD b 0", "SELECT 2", "SET a 2", "SET c 2"]);
    send(&mut copy, ["SET own 1"]);
    let follower = Follower::start_with(&source, &node, &["--keep-extra"]);
    send(&mut redis, ["SWAPDB 0 2", "FLUSHDB", "SET d 2", "SET brief 1 PX 1", "PUBLISH news x"]);
    catch_up(&mut redis);
    let keys =
        |copy: &mut Resp| ["own", "a", "b", "c"].map(|it| copy.say(&format!("EXISTS {it}")).int());
    assert_eq!((keys(&mut copy), copy.say("GET a")), ([1, 1, 0, 1], Value::text("2")));

    // More is written than Redis keeps for a replica that has lost its connection. The transaction
    // keeps it from reconnecting in between.
    let filler = format!("SET filler {}", "x".repeat(30_000));
    send(&mut redis, ["MULTI", "CLIENT KILL TYPE replica", "SELECT 0", "DEL c"]);
    send(&mut redis, [&filler; 20]);
    send(&mut redis, ["EXEC"]);
    catch_up(&mut redis);
    has(&text(&redis.say("INFO stats")), "sync_full:2");
    assert_eq!(keys(&mut copy), [1, 1, 0, 0]);

    let library = b"#!lua name=tools\nredis.register_function('one', function() return 1 end)";
    redis.call(&[b"FUNCTION", b"LOAD", library]);
    follower.signal("-TERM");
    has(&follower.expect_exit(0), "stored a library of functions (#!lua name=tools)");
    assert_eq!(copy.say("FCALL one 0").int(), 1);
    send(&mut copy, ["DEL own"]);
    assert_same(&mut copy, &mut [source.resp()], &DATABASES);
}

#[test]
fn a_repeated_import_ends_equal_to_redis_or_stops_before_the_cut_over() {
    let Some(source) = RedisServer::start_with(&AT_ONCE) else { return };
    let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
    send(&mut redis, ["MSET gone 1 changed 1 same 1", "SELECT 2", "SET emptied 1"]);
    drop(Follower::start(&source, &node));
    // Without changes in between it needs no flag.
    drop(Follower::start(&source, &node));
    send(&mut redis, ["FLUSHDB", "SELECT 0", "DEL gone", "SET changed 2"]);
    let printed = expect_exit(1, &import(&node, &url(&source), &["--follow"]));
    has(&printed, "kept 1 existing key with another value or TTL (changed)");
    has(&printed, "kept 2 existing keys that the source lacks");
    assert_eq!(node.resp().say("DBSIZE").int(), 3);

    let follower =
        Follower::start_with(&source, &node, &["--replace", "--delete-extra", "--verify"]);
    follower.signal("-INT");
    follower.expect_exit(0);
    assert_same(&mut node.resp(), &mut [source.resp()], &DATABASES);
}

#[test]
fn a_key_that_was_written_here_since_its_copy_survives_changes_of_redis() {
    let Some(source) = RedisServer::start_with(&AT_ONCE) else { return };
    let node = Node::cluster(1, &[]).remove(0);
    let (mut redis, mut copy) = (source.resp(), node.resp());
    send(&mut redis, ["MSET flushed 1 changed 1 untouched 1"]);
    let follower = Follower::start(&source, &node);
    send(&mut copy, ["MSET flushed mine changed mine"]);
    send(&mut redis, ["FLUSHALL", "SET changed 2"]);
    follower.signal("-INT");
    has(&follower.expect_exit(1), "did not change 2 existing keys");
    assert_eq!(["GET flushed", "GET changed"].map(|it| text(&copy.say(it))), ["mine"; 2]);
    assert_eq!(copy.say("DBSIZE").int(), 2);
}

#[test]
fn a_redis_cluster_is_copied_and_followed_while_a_slot_moves() {
    let Some(servers) = redis_cluster(Server::System) else { return };
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = [servers[0].resp(), servers[1].resp()];
    // The slots of the tags `b` and `a` are 3300 and 15495.
    send(&mut redis[0], ["SET {b}1 x", "HSET {b}2 f v", "SET {b}3 x", "SET f first"]);
    send(&mut redis[1], ["SET {a}1 y", "ZADD {a}2 1 m"]);
    expect_exit(0, &run(&node, &["import", "--from", &url(&servers[0])]));
    assert_same(&mut node.resp(), &mut redis, &[0]);

    let follower = Follower::start(&servers[1], &node);
    let [from, to] = [0, 1].map(|index| text(&redis[index].say("CLUSTER MYID")));
    let migrate =
        |keys| format!("MIGRATE 127.0.0.1 {}  0 9000 KEYS {keys}", setting(&servers[1], "port"));
    send(
        &mut redis[1],
        [format!("CLUSTER SETSLOT 3300 IMPORTING {from}"), String::from("DEL {a}1")],
    );
    send(&mut redis[0], [format!("CLUSTER SETSLOT 3300 MIGRATING {to}"), migrate("{b}2")]);
    redis.iter_mut().for_each(catch_up);
    assert_eq!(node.resp().say("HGET {b}2 f"), Value::text("v"));
    send(&mut redis[0], ["DEL {b}3".into(), migrate("{b}1")]);
    for server in redis.iter_mut().rev() {
        send(server, [format!("CLUSTER SETSLOT 3300 NODE {to}")]);
    }
    send(&mut redis[1], ["APPEND {b}1 moved"]);
    follower.signal("-INT");
    follower.expect_exit(0);
    assert_same(&mut node.resp(), &mut redis, &[0]);
}

#[test]
fn the_lag_counts_changes_that_the_cluster_does_not_take() {
    let Some(source) = RedisServer::start_with(&AT_ONCE) else { return };
    let mut node = Node::cluster(1, &[]).remove(0);
    let follower = Follower::start(&source, &node);
    node.kill();
    source.resp().say("MSET a 1 b 2");
    follower.wait_for("retrying");
    source.resp().say("SET c 3");
    follower.wait_for("3 changed keys waiting");
    node.start();
    follower.signal("-INT");
    follower.expect_exit(0);
    assert_eq!(node.resp().say("DBSIZE").int(), 3);
}

#[test]
fn a_failover_chooses_a_real_replica_and_stops_the_import() {
    let node = Node::cluster(1, &[]).remove(0);
    for server in Server::ALL {
        let Some(source) = server.start(&[]) else { continue };
        send(&mut node.resp(), ["FLUSHALL"]);
        let (follower, mut redis) = (Follower::start(&source, &node), source.resp());
        let replica = replica_of(server, &source);
        send(&mut redis, ["SET a 1"]);
        wait_for("both replicas", || (redis.say("WAIT 2 500").int() == 2).then_some(()));
        // Redis would choose the import, its first replica, if that had exactly its offset.
        wait_for("the last acknowledgement", || {
            let about = info(&mut redis, "slave0");
            let offset =
                about.split(',').find_map(|it| it.strip_prefix("offset=")?.parse::<u64>().ok());
            (offset >= info(&mut redis, "master_repl_offset").parse().ok()).then_some(())
        });
        send(&mut redis, ["FAILOVER"]);
        has(&follower.expect_exit(1), "failed over");
        wait_for("the promotion", || (info(&mut replica.resp(), "role") == "master").then_some(()));
    }
}

#[test]
fn a_busy_script_only_delays_the_import() {
    let Some(source) = Server::System.start(&["--busy-reply-threshold", "10"]) else { return };
    let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
    let follower = Follower::start(&source, &node);
    follower.signal("-STOP");
    send(&mut redis, ["SET stock new"]);
    redis.send(b"EVAL 'while true do end' 0\r\n");
    let mut other = source.resp();
    wait_for("the script", || matches!(other.say("GET stock"), Value::Error(_)).then_some(()));
    follower.signal("-CONT");
    follower.wait_for("BUSY");
    send(&mut other, ["SCRIPT KILL"]);
    follower.signal("-INT");
    follower.expect_exit(0);
    assert_eq!(node.resp().say("GET stock"), Value::text("new"));
}

#[test]
fn newer_servers_are_followed_through_stream_reads_and_an_atomic_move_of_slots() {
    for server in [Server::NewRedis, Server::Valkey] {
        let Some(servers) = redis_cluster(server) else { continue };
        let node = Node::cluster(1, &[]).remove(0);
        let mut redis = [servers[0].resp(), servers[1].resp()];
        send(&mut redis[0], ["SET {b}1 x", "XGROUP CREATE {b}jobs g $ MKSTREAM"]);
        let follower = Follower::start(&servers[0], &node);
        let reads = ["XADD {b}jobs * n 1", "XREADGROUP GROUP g ann STREAMS {b}jobs >"];
        send(&mut redis[0], reads.repeat(5));
        send(&mut redis[0], ["MSETEX 2 {b}2 x {b}3 y EX 9000"]);
        catch_up(&mut redis[0]);
        assert!(!text(&redis[0].say("INFO commandstats")).contains("getkeys"));
        assert_same(&mut node.resp(), &mut redis, &[0]);
        if server == Server::Valkey {
            let taker = text(&redis[1].say("CLUSTER MYID"));
            send(
                &mut redis[0],
                [format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {taker}")],
            );
        } else {
            send(&mut redis[1], ["CLUSTER MIGRATION IMPORT 3300 3300"]);
        }
        wait_for("the move", || {
            (!text(&redis[0].say("INFO keyspace")).contains("db0")).then_some(())
        });
        send(&mut redis[1], ["APPEND {b}1 moved", "DEL {b}2"]);
        follower.signal("-INT");
        follower.expect_exit(0);
        assert_same(&mut node.resp(), &mut redis, &[0]);
    }
}
