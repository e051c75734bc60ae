//! Blocking commands: who is woken, by what, and what is never popped.

use std::thread;
use std::time::Duration;

use super::clients::wait_for_blocked;
use super::{cluster, replies, text};
use crate::harness::{Node, Resp, Value, now, skip_if_small, wait_for};

/// Sends a command that blocks on `keys`, and returns once its first attempt has found nothing.
fn block(node: &Node, keys: &str, line: &str) -> Resp {
    let (mut client, mut observer) = (node.resp(), node.resp());
    let list = format!("CLIENT LIST ID {}", client.say("CLIENT ID").int());
    client.send(format!("{line}\r\n").as_bytes());
    wait_for("the client to block", || {
        text(&observer.say(&list)).contains("flags=b").then_some(())
    });
    wait_for_attempts(&mut observer, keys);
    // Clients of different nodes are ordered by the millisecond of their arrival.
    let clock = || node.status()["clock"]["now_ms"].as_u64();
    let arrived = clock();
    wait_for("the next millisecond", || (clock() > arrived).then_some(()));
    client
}

/// A client counts as blocked before its attempt has run. A pop that changes nothing follows that
/// attempt through the log of each key.
fn wait_for_attempts(client: &mut Resp, keys: &str) {
    for key in keys.split(' ') {
        let reply = text(&client.say_with_retries(&format!("LPOP {key}")));
        assert!(reply == "nil" || reply == "WRONGTYPE", "{reply}");
    }
}

#[test]
fn a_write_through_any_node_ends_the_wait() {
    for nodes in [cluster(3, 2), Node::cluster(3, &["--mode", "primary-secondary"])] {
        let mut writer = nodes[0].resp();
        assert_eq!(replies(&mut writer, "XADD s 1-1 f old | XGROUP CREATE s g $"), "1-1 | OK");
        // A client that no write wakes would look again only after its timeout.
        for (index, (keys, wait, write, expected)) in [
            ("a b c", "BLPOP a b c 2.5", "RPUSH c x", "[c x]"),
            ("a b", "BLMPOP 2.5 2 a b RIGHT COUNT 2", "RPUSH b x y", "[b [y x]]"),
            (
                "{t}a",
                "BLMOVE {t}a {t}b LEFT LEFT 2.5",
                "EVAL return(redis.call('lpush','{t}a',7)) 0",
                "7",
            ),
            ("{t}z", "BZPOPMIN {t}z 2.5", "ZADD {t}y 1 m | RENAME {t}y {t}z", "[{t}z m 1]"),
            (
                "s",
                "XREADGROUP GROUP g c BLOCK 2500 STREAMS s >",
                "XADD s 2-1 f v",
                "[[s [[2-1 [f v]]]]]",
            ),
            (
                "s",
                "XREAD BLOCK 2500 STREAMS s $",
                "MULTI | XADD s 3-1 f w | EXEC",
                "[[s [[3-1 [f w]]]]]",
            ),
        ]
        .into_iter()
        .enumerate()
        {
            let mut waiter = block(&nodes[index % 3], keys, wait);
            replies(&mut writer, write);
            assert_eq!(text(&waiter.reply()), expected, "{wait}");
        }
    }
}

#[test]
fn clients_that_are_woken_together_are_served_longest_waiter_first() {
    if skip_if_small() {
        return;
    }
    for nodes in [cluster(3, 2), Node::cluster(3, &["--mode", "primary-secondary"])] {
        let mut writer = nodes[0].resp();
        assert_eq!(replies(&mut writer, "LPOP q | XGROUP CREATE s g $ MKSTREAM"), "nil | OK");
        let adds: Vec<String> = (1..=6).map(|job| format!("XADD s {job} f v")).collect();
        let adds = format!("MULTI | {} | EXEC", adds.join(" | "));
        for (keys, wait, write, reply) in [
            ("q", "BLPOP q 0", "RPUSH q 1 2 3 4 5 6", "[q #]"),
            ("s", "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >", &adds, "[[s [[#-0 [f v]]]]]"),
        ] {
            let expected = [1, 2, 3, 4, 5, 6].map(|job| reply.replace('#', &job.to_string()));
            let waiters = [2, 1, 0, 1, 2, 0].map(|index| block(&nodes[index], keys, wait));
            let began = now();
            replies(&mut writer, write);
            let mut served = waiters.map(|mut waiter| text(&waiter.reply()));
            // A client loses its turn after 100 ms, which a busy machine can take.
            if now() - began >= Duration::from_millis(100) {
                served.sort();
            }
            assert_eq!(served, expected);
        }
    }
}

#[test]
fn clients_that_block_in_the_same_millisecond_are_all_woken() {
    let nodes = Node::cluster(3, &["--mode", "primary-secondary", "--shards", "4"]);
    let mut writer = nodes[0].resp();
    assert_eq!(replies(&mut writer, "LPOP q"), "nil");
    let mut waiters: Vec<Resp> = (0..32).map(|_| nodes[0].resp()).collect();
    for waiter in &mut waiters {
        assert_eq!(replies(waiter, "PING"), "PONG");
    }
    for waiter in &mut waiters {
        // The timeout comes before the renewal, which would hide a lost wake-up.
        waiter.send(b"BLPOP q 2.9\r\n");
    }
    wait_for_blocked(&mut writer, waiters.len());
    wait_for_attempts(&mut writer, "q");
    replies(&mut writer, &format!("RPUSH q{}", " x".repeat(waiters.len())));
    for mut waiter in waiters {
        assert_eq!(text(&waiter.reply()), "[q x]");
    }
}

#[test]
fn nothing_is_popped_for_a_client_that_has_gone() {
    let nodes = cluster(3, 1);
    let mut writer = nodes[0].resp();
    assert_eq!(replies(&mut writer, "LPOP q"), "nil");
    // More commands than a pipeline holds, so that the node would otherwise stop reading.
    let backlog = format!("BLPOP q 0{}", "\r\nPING".repeat(3_000));
    let gone = [block(&nodes[1], "q", "BLPOP q 0"), block(&nodes[1], "q", &backlog)];
    let waiters: Vec<Resp> = nodes.iter().rev().map(|node| block(node, "q", "BLPOP q 0")).collect();
    drop(gone);
    wait_for_blocked(&mut nodes[1].resp(), 1);
    let mut served = Vec::new();
    for job in 0..3 {
        assert_eq!(replies(&mut writer, &format!("RPUSH q {job}")), "1");
        wait_for("a waiter to take the job", || {
            (writer.say("LLEN q") == Value::Int(0)).then_some(())
        });
    }
    for mut waiter in waiters {
        served.push(text(&waiter.reply()));
    }
    served.sort();
    assert_eq!(served, ["[q 0]", "[q 1]", "[q 2]"]);
}

#[test]
fn a_key_of_another_type_does_not_end_the_wait() {
    let nodes = cluster(3, 1);
    let mut writer = nodes[0].resp();
    let mut ranked = block(&nodes[1], "k", "BZPOPMIN k 0");
    let mut reader = block(&nodes[2], "k", "XREAD BLOCK 0 STREAMS k $");
    let mut listed = block(&nodes[2], "k", "BLPOP k 0");
    assert_eq!(replies(&mut writer, "SADD k a | DEL k | RPUSH k b"), "1 | 1 | 1");
    assert_eq!(text(&listed.reply()), "[k b]");
    assert_eq!(replies(&mut writer, "ZADD k 1 c"), "1");
    assert_eq!(text(&ranked.reply()), "[k c 1]");
    assert_eq!(replies(&mut writer, "XADD k 1-1 f v"), "1-1");
    assert_eq!(text(&reader.reply()), "[[k [[1-1 [f v]]]]]");
    // This wait outlasts a renewal.
    let mut late = block(&nodes[1], "a b", "BLPOP a b 4");
    assert_eq!(replies(&mut writer, "SET a text"), "OK");
    assert_eq!(text(&late.reply()), "nil");
}

#[test]
fn a_timeout_gives_null_and_later_commands_wait_for_it() {
    let nodes = cluster(1, 2);
    let mut client = nodes[0].resp();
    let commands = "BLPOP q 0.1 | RPUSH q x | BLPOP q 0 | BLMOVE q q LEFT LEFT 0.01 | \
                    XREAD BLOCK 10 STREAMS s $ | SET q v | BLPOP q 0 | BLPOP q -1 | \
                    BLMOVE a b LEFT LEFT 0.01";
    assert_eq!(
        replies(&mut client, commands),
        "nil | 1 | [q x] | nil | nil | OK | WRONGTYPE | ERR | nil"
    );
}

#[test]
fn a_wait_outlasts_the_death_of_any_other_node() {
    let mut nodes = cluster(3, 1);
    let keys = ["a", "b", "c", "d", "e", "f"];
    let waiters: Vec<Resp> =
        keys.iter().map(|key| block(&nodes[0], key, &format!("BRPOP {key} 0"))).collect();
    for victim in [1, 2] {
        nodes[victim].kill();
        nodes[0].wait_unreachable(&nodes[victim]);
        nodes[victim].start();
        Node::wait_connected(&nodes);
    }
    let mut writer = nodes[2].resp();
    for (key, mut waiter) in keys.into_iter().zip(waiters) {
        wait_for("a push", || {
            matches!(writer.say(&format!("LPUSH {key} x")), Value::Int(_)).then_some(())
        });
        assert_eq!(text(&waiter.reply()), format!("[{key} x]"));
    }
}

#[test]
fn consumers_on_all_nodes_get_each_job_once() {
    let nodes = cluster(3, 1);
    let consume = |node: &Node| {
        let mut client = node.resp();
        let job = move || client.say("BLPOP q 0").array().get(1).map(text);
        thread::spawn(move || std::iter::from_fn(job).take_while(|job| job != "end").collect())
    };
    let consumers: Vec<_> = nodes.iter().cycle().take(6).map(consume).collect();
    let mut producer = nodes[0].resp();
    for job in (0..100).map(|job| job.to_string()).chain(["end"; 6].map(String::from)) {
        assert!(matches!(producer.say(&format!("RPUSH q {job}")), Value::Int(_)));
    }
    let jobs: Vec<Vec<String>> = consumers.into_iter().map(|it| it.join().unwrap()).collect();
    let mut jobs: Vec<u32> = jobs.concat().iter().map(|job| job.parse().unwrap()).collect();
    jobs.sort_unstable();
    assert!(jobs.into_iter().eq(0..100));
}

#[test]
fn a_graceful_stop_does_not_wait_for_blocked_clients() {
    // A renewal ends the waits too, so a round that lasts until then proves nothing.
    let renewal = Duration::from_secs(3);
    wait_for("a stop to end the waits before their renewal", || {
        (stop_with_blocked_clients() < renewal).then_some(())
    });
}

/// Stops a node that has blocked clients, and returns how long they were blocked.
fn stop_with_blocked_clients() -> Duration {
    let mut nodes = cluster(1, 3);
    let began = now();
    let waiters = ["a", "b", "c", "d"].map(|key| {
        let mut client = nodes[0].resp();
        client.send(format!("BLPOP {key} 0\r\nBLPOP {key} 0\r\n").as_bytes());
        client
    });
    wait_for_blocked(&mut nodes[0].resp(), 4);
    nodes[0].signal("-TERM");
    for mut waiter in waiters {
        assert_eq!([waiter.reply(), waiter.reply()], [Value::Null, Value::Null]);
    }
    let blocked = now() - began;
    assert!(nodes[0].wait_end().success());
    blocked
}

#[test]
fn a_wait_ends_when_too_much_is_sent_behind_it() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let echo = format!("ECHO {}\r\n", "x".repeat(1_000));
    let behind = ["PING\r\n".repeat(2_000), echo.repeat(1_100)].concat();
    client.send(format!("BLPOP q 0\r\n{behind}").as_bytes());
    assert_eq!([client.reply(), client.reply()].each_ref().map(text), ["nil", "PONG"]);
}
