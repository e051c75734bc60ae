//! Pipelined commands on one key share commits, and still get their own replies and errors.

use super::clients::info;
use super::{Command, cluster, command, pipeline};
use crate::harness::{Node, RedisServer, Value};

const COUNTER: &str = "return(redis.call('incr',KEYS[1]))";

/// Commands that are separated by `|`, repeated with a new number in place of each `#`.
fn repeated(lines: &str, times: usize) -> Vec<Command> {
    let rounds: Vec<_> = (1..=times).map(|it| lines.replace('#', &it.to_string())).collect();
    rounds.iter().flat_map(|round| round.split('|')).map(command).collect()
}

fn fsyncs(node: &Node) -> u64 {
    info(&mut node.resp(), "storage_syncs").parse().expect("it is a number")
}

#[test]
fn a_thousand_commands_on_one_key_take_at_most_a_hundred_fsyncs() {
    for size in [1, 3] {
        let Some(reference) = RedisServer::start() else { return };
        let nodes = cluster(size, 1);
        let (mut ours, mut redis) = (nodes[0].resp(), reference.resp());
        let digest = ours.say(&format!("SCRIPT LOAD {COUNTER}"));
        assert_eq!(redis.say(&format!("SCRIPT LOAD {COUNTER}")), digest);
        for (lines, times) in [
            ("RPUSH list #", 1000),
            ("XADD stream #-1 f v", 1000),
            ("INCR counter", 1000),
            ("HSET hash # v", 1000),
            ("SET string #", 1000),
            (&format!("EVALSHA {} 1 scripted", digest.bytes().escape_ascii()), 1000),
            ("RPUSH a #|RPUSH b #", 500),
            ("MULTI|INCR n|INCR n|EXEC|GET n|EXPIRE n 900|LPOP n|STRLEN n", 125),
        ] {
            let (commands, before) = (repeated(lines, times), nodes.iter().map(fsyncs));
            let before: Vec<u64> = before.collect();
            assert_eq!(pipeline(&mut ours, &commands), pipeline(&mut redis, &commands), "{lines}");
            for (node, before) in nodes.iter().zip(before) {
                let taken = fsyncs(node) - before;
                assert!(taken <= 100, "{lines} took {taken} fsyncs on one of {size} nodes");
            }
        }
        let reads = repeated("GET string|LRANGE list 0 -1|HLEN hash|XLEN stream", 1);
        assert_eq!(pipeline(&mut ours, &reads), pipeline(&mut redis, &reads));
    }
}

#[test]
fn a_command_that_is_aborted_undoes_only_itself() {
    let nodes = cluster(3, 1);
    let mut commands = repeated("INCR n", 41);
    commands[20] = command("EVAL redis.call('incr',KEYS[1]);redis.set_repl(0) 1 n");
    let mut replies = pipeline(&mut nodes[0].resp(), &[&commands[20..21], &commands].concat());
    let alone = replies.remove(0);
    assert!(matches!(alone, Value::Error(_)), "{alone:?}");
    assert_eq!(replies.remove(20), alone);
    assert_eq!(replies, (1..=40).map(Value::Int).collect::<Vec<_>>());
}

#[test]
fn undeclared_keys_unknown_scripts_and_long_replies_get_the_answers_of_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = cluster(3, 2);
    let unknown = "0".repeat(40);
    for commands in [
        repeated("EVAL return(redis.call('incr','{t}'..ARGV[1])) 1 {t} #|INCR {t}#", 20),
        repeated(&format!("INCR n|EVALSHA {unknown} 1 n"), 20),
        repeated("SETRANGE long 100000 #|GETRANGE long 0 -1", 20),
    ] {
        let expected = pipeline(&mut reference.resp(), &commands);
        assert!(pipeline(&mut nodes[0].resp(), &commands) == expected, "{:?}", commands[0]);
    }
}
