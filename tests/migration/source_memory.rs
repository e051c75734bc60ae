//! An import leaves a Redis unharmed that has little memory or small buffers.

use std::thread;
use std::time::Duration;

use rand::RngExt;

use super::contents::{DATABASES, assert_same, fill, send};
use super::{Server, import, info, relay, url};
use crate::harness::{
    Node, RedisServer, Resp, expect_exit, generator, has, is_full, let_pass, skip_if_small,
};

fn used_bytes(redis: &mut Resp) -> usize {
    info(redis, "used_memory").parse().unwrap()
}

/// Values of every type from 10 bytes to 1 MB, which Redis cannot compress.
fn fill_with_all_sizes(redis: &mut Resp) {
    let mut random = generator();
    let text: String = (0..1_000_000).map(|_| random.random_range('a'..='z')).collect();
    for (bytes, count) in [(10, 40), (1_000, 10), (100_000, 2), (1_000_000, 1)] {
        for command in ["SET s#", "RPUSH l#", "SADD m#", "HSET h# f", "ZADD z# 1", "XADD x# 1 f"] {
            let named = (0..count).map(|n| command.replace('#', &format!("{bytes}:{n}")));
            send(redis, named.map(|command| format!("{command} {}", &text[..bytes])));
        }
    }
    send(redis, (0..40).map(|n| format!("SET page:{n} {}", &text[..100_000])));
    // Database 1 brings the server to 64 MB. Only the long form copies it.
    send(redis, ["SELECT 1"]);
    while used_bytes(redis) < 64_000_000 {
        send(redis, [format!("SET {} {}", random.random::<u64>(), &text[..500_000])]);
    }
}

#[test]
fn a_redis_at_95_percent_of_its_memory_evicts_no_key_and_refuses_no_write() {
    if skip_if_small() {
        return;
    }
    let cases = [
        (Server::System, "allkeys-lru"),
        (Server::NewRedis, "noeviction"),
        (Server::Valkey, "allkeys-lfu"),
    ];
    for (server, policy) in cases.into_iter().take(if is_full() { 3 } else { 2 }) {
        let Some(source) = server.start(&["--maxmemory-policy", policy]) else { continue };
        let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
        fill_with_all_sizes(&mut source.resp());
        send(&mut redis, ["CLIENT KILL TYPE normal", "SET beat 1"]);
        let limit = used_bytes(&mut redis) * 100 / 95;
        send(&mut redis, [format!("CONFIG SET maxmemory {limit}")]);
        let url = url(&source) + if is_full() { "" } else { "/0" };
        thread::scope(|scope| {
            let copy = scope.spawn(|| {
                has(&expect_exit(1, &import(&node, &url, &[])), "any writes that Redis took");
            });
            while !copy.is_finished() {
                send(&mut redis, ["SET beat 1"]);
                let_pass(Duration::from_millis(2));
            }
        });
        assert_eq!(info(&mut redis, "evicted_keys"), "0");
        send(&mut redis, ["CONFIG SET maxmemory 0"]);
        assert_same(&mut node.resp(), &mut [redis], if is_full() { &[0, 1] } else { &[0] });
    }
}

#[test]
fn values_above_the_limit_on_replies_are_read_in_pieces() {
    for server in Server::ALL {
        let Some(source) = server.start(&[]) else { continue };
        let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
        fill(&mut redis);
        send(&mut redis, (0..300).map(|n| format!("SADD large:set {n:01000}")));
        send(&mut redis, ["SETRANGE large:string 600000 end", "CONFIG SET rdbcompression no"]);
        let mut limit = |text: &[u8]| {
            redis.call(&[b"CONFIG", b"SET", b"client-output-buffer-limit", text]);
        };
        limit(b"normal 256kb 0 0");
        let mut url = url(&source);
        if server == Server::System {
            // This user can learn of the limit only by reaching it.
            send(&mut source.resp(), ["ACL SETUSER ann on >word ~* +@read +@connection +info"]);
            url = url.replace("//", "//ann:word@");
        }
        expect_exit(0, &import(&node, &url, &[]));
        limit(b"normal 0 0 0");
        if server != Server::System {
            assert_eq!(info(&mut redis, "client_output_buffer_limit_disconnections"), "0");
        }
        assert_same(&mut node.resp(), &mut [redis], &DATABASES);
    }
}

#[test]
fn large_elements_behind_many_small_ones_do_not_come_in_one_piece() {
    let Some(source) = Server::NewRedis.start(&["--rdbcompression", "no"]) else { return };
    let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
    send(&mut redis, (0..2_000).map(|n| format!("RPUSH uneven {n}")));
    send(&mut redis, (0..10).map(|_| format!("RPUSH uneven {}", "x".repeat(300_000))));
    redis.call(&[b"CONFIG", b"SET", b"client-output-buffer-limit", b"normal 1mb 0 0"]);
    expect_exit(0, &import(&node, &url(&source), &[]));
    assert_eq!(info(&mut redis, "client_output_buffer_limit_disconnections"), "0");
    assert_eq!(node.resp().say_with_retries("LLEN uneven").int(), 2_010);
}

#[test]
fn an_import_stops_if_redis_is_full_or_evicts_unless_that_is_allowed() {
    let Some(source) = RedisServer::start_with(&["--maxmemory-policy", "volatile-lru"]) else {
        return;
    };
    let (node, mut redis) = (Node::cluster(1, &[]).remove(0), source.resp());
    send(&mut redis, ["SET kept 1", "SET cached 1 EX 9000"]);
    let mut other = source.resp();
    let evict = move || send(&mut other, ["CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"]);
    let relayed = relay::before(&source, ("SCAN", 1), evict);
    has(&expect_exit(1, &import(&node, &relayed, &[])), "has evicted 1 key");
    send(&mut redis, ["CONFIG SET maxmemory 20mb repl-backlog-size 30mb"]);
    has(&expect_exit(1, &import(&node, &url(&source), &["--follow"])), "repl-backlog-size");
    send(&mut redis, ["CONFIG SET maxmemory 1"]);
    has(&expect_exit(1, &import(&node, &url(&source), &[])), "--allow-eviction. Nothing was");
    expect_exit(0, &import(&node, &url(&source), &["--allow-eviction"]));
}
