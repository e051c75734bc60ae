//! Commands on keys of several partitions, beside other clients.

use std::thread;

use super::single_partition::done;
use super::{cluster, cluster_with, command, pipeline, replies, text};
use crate::harness::{Node, Resp, Value, rounds};

/// The reply to the last of these commands.
pub(crate) fn last(client: &mut Resp, commands: &str) -> Value {
    let commands: Vec<_> = commands.split('|').map(command).collect();
    pipeline(client, &commands).pop().expect("there is a command")
}

/// Calls `check` through one node while another gets `writes`, with `#` as the round's number.
pub(crate) fn beside(nodes: &[Node], writes: &str, mut check: impl FnMut(&mut Resp)) {
    let (mut writer, mut reader) = (nodes[0].resp(), nodes[nodes.len() - 1].resp());
    thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for round in 1..=rounds(10, 30, 1_000) {
                let reply = last(&mut writer, &writes.replace('#', &round.to_string()));
                assert!(!matches!(reply, Value::Error(_)), "{writes}: {reply:?}");
            }
        });
        while !writing.is_finished() {
            check(&mut reader);
        }
    });
    check(&mut reader);
}

#[test]
fn commands_move_data_between_any_keys() {
    for nodes in [cluster(1, 2), cluster(5, 1)] {
        for (commands, expected) in [
            ("SET a 1 | RENAME a b | MSETNX a 2 b 2 | MGET a b", "OK | OK | 0 | [nil 1]"),
            ("LPUSH jobs x | LMOVE jobs active LEFT RIGHT | LLEN active", "1 | x | 1"),
            ("MULTI | SADD workers w1 | HSET w1 beat 7 | EXEC", "OK | QUEUED | QUEUED | [1 1]"),
            ("HSET w1 beat 8 | SORT workers ALPHA GET *->beat", "0 | [8]"),
            ("RPUSH low 1 2 | LMPOP 2 high low LEFT", "2 | [low [1]]"),
            ("ZADD late 1 a | ZMPOP 2 soon late MIN", "1 | [late [[a 1]]]"),
            ("XADD sms 1-1 to ada | XGROUP CREATE sms g 0", "1-1 | OK"),
            ("XGROUP CREATE mail g 0 MKSTREAM", "OK"),
            ("XREAD BLOCK 0 STREAMS mail sms 0 0", "[[sms [[1-1 [to ada]]]]]"),
            ("XREADGROUP GROUP g c STREAMS mail sms > >", "[[sms [[1-1 [to ada]]]]]"),
        ] {
            assert_eq!(replies(&mut nodes[0].resp(), commands), expected, "{commands}");
        }
    }
}

#[test]
fn a_collection_in_pages_moves_between_databases_with_its_ttl() {
    let nodes = cluster_with(3, 1, &["--collection-page-bytes", "1"]);
    done(&nodes[0], "bucket set db2 --single-partition");
    done(&nodes[0], "bucket set db3 --convergent");
    let mut client = nodes[0].resp();
    for (commands, expected) in [
        ("RPUSH l a b c | EXPIREAT l 4102444800 | MOVE l 3", "3 | 1 | ERR"),
        ("MOVE l 1 | EXISTS l | SELECT 1 | COPY l m DB 2", "1 | 0 | OK | 1"),
        ("RPUSH l d | EVAL return(redis.call('move','l',2)) 0 | DBSIZE", "4 | 1 | 0"),
        ("SET l other | MOVE l 2 | SELECT 2 | EXPIRETIME l", "OK | 0 | OK | 4102444800"),
        ("LRANGE l 0 -1 | MOVE m 0 | SELECT 0 | LRANGE m 0 -1", "[a b c d] | 1 | OK | [a b c]"),
    ] {
        assert_eq!(replies(&mut client, commands), expected, "{commands}");
    }
}

#[test]
fn a_pipelined_script_keeps_its_place_among_the_commands_on_its_undeclared_keys() {
    let nodes = cluster(3, 1);
    let round = "INCR far | EVAL return(redis.call('incr','far')) 1 near";
    let expected: Vec<String> = (1..=20).map(|number| number.to_string()).collect();
    assert_eq!(replies(&mut nodes[0].resp(), &[round; 10].join("|")), expected.join(" | "));
}

#[test]
fn a_cached_script_keeps_its_place_when_it_first_leaves_its_partition() {
    let nodes = cluster(3, 1);
    let sha = replies(&mut nodes[0].resp(), "SCRIPT LOAD return(redis.call('incr',ARGV[1]))");
    for far in ["a", "b", "c"] {
        let (mut client, script) = (nodes[0].resp(), format!("EVALSHA {sha} 1 near"));
        last(&mut client, &format!("{script} near | {script} near"));
        let commands = format!("SET {far} 5 | {script} {far} | GET {far} | INCR {far}");
        assert_eq!(replies(&mut client, &commands), "OK | 6 | 6 | 7");
    }
}

#[test]
fn a_reader_never_sees_half_a_transaction() {
    let nodes = cluster(3, 1);
    beside(&nodes, "MULTI | SET a # | SET b # | EXEC", |client| {
        let values = last(client, "MULTI | GET a | GET b | EXEC");
        assert_eq!(values.array()[0], values.array()[1]);
    });
    for [from, to] in [["from", "to"], ["{s}from", "{s}to"]] {
        nodes[0].resp().say(&format!("SADD {from} m"));
        beside(&nodes, &format!("SMOVE {from} {to} m | SMOVE {to} {from} m"), |client| {
            assert_eq!(replies(client, &format!("SUNION {from} {to}")), "[m]");
        });
    }
}

#[test]
fn only_one_of_two_transactions_deletes_a_key() {
    let nodes = cluster(3, 1);
    let mut clients = [nodes[0].resp(), nodes[1].resp()];
    clients[0].say("KV.CONSISTENCY LEVEL quorum");
    for _ in 0..rounds(10, 30, 1_000) {
        assert_eq!(text(&clients[0].say("SET a 1")), "OK");
        for client in &mut clients {
            replies(client, "MULTI | DEL a | SET b 1");
        }
        for client in &mut clients {
            client.send(b"EXEC\r\n");
        }
        assert_eq!(clients.iter_mut().map(|it| it.reply().array()[0].int()).sum::<i64>(), 1);
    }
}
