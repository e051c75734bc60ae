//! Libraries of functions are stored, replicated and backed up, and behave as in Redis.

use super::{cluster, cluster_with, command, pipeline, replies, text};
use crate::harness::{
    Node, RedisServer, Resp, Value, cli, folder, printed, skip_if_small, wait_for,
};

/// Sources that cannot be loaded. `%` stands for a first line, `R` for `redis.register_function`,
/// and `F` for a function.
const BAD_SOURCES: &str = "x|#!lua|#!lua\n|#!js name=a\n|#!lua name=a b=c\n|#!lua name=a name=b\n|\
    #!lua name=a-b\n|#!lua name=own\n|%|%x x|%x=1|%local a=nil+1|%redis.call('ping')|%R()|%R(1)|\
    %R({},1)|%R('a',1)|%R('a-',F)|%R('a',F) R('a',F)|%R('Version',F)|%R{}|%R{1}|%R{[true]=1}|\
    %R{function_name={}}|%R{function_name='a'}|%R{callback=1}|%R{description={}}|%R{flags=1}|\
    %R{flags={'x'}}";

/// A library whose function `version` counts its calls in its keys, and returns the version.
fn library(version: i64) -> String {
    format!(
        "#!lua name=own\nredis.register_function('version', function(keys)\n\
         for _, key in ipairs(keys) do redis.call('incr', key) end return {version} end)"
    )
}

fn load(client: &mut Resp, version: i64) {
    let source = library(version);
    let reply = wait_for("the library to be stored", || {
        let reply = client.call(&[b"FUNCTION", b"LOAD", b"REPLACE", source.as_bytes()]);
        (!reply.is_transient()).then_some(reply)
    });
    assert_eq!(reply, Value::text("own"));
}

#[test]
fn every_shard_runs_the_new_code_once_a_change_is_acknowledged() {
    if skip_if_small() {
        return;
    }
    let nodes = cluster(5, 2);
    let mut clients: Vec<Resp> = nodes.iter().chain(&nodes).map(Node::resp).collect();
    for version in 1..=5 {
        clients.rotate_left(1);
        load(&mut clients[0], version);
        for (index, client) in clients.iter_mut().enumerate() {
            assert_eq!(
                replies(client, &format!("MULTI | FCALL version 1 k{index} | GET k{index} | EXEC")),
                format!("OK | QUEUED | QUEUED | [{version} {version}]")
            );
        }
    }
    let steps = "FLUSHALL | SELECT 3 | FCALL version 2 a b | MGET a b | FUNCTION DELETE own";
    assert_eq!(replies(&mut clients[0], steps), "OK | OK | 5 | [1 1] | OK");
    for client in &mut clients {
        assert_eq!(client.say("FCALL version 0"), Value::Error("ERR Function not found".into()));
    }
}

#[test]
fn a_change_keeps_its_place_in_a_pipeline() {
    let nodes = cluster(3, 1);
    let step = |version| {
        let load = [command("FUNCTION LOAD REPLACE"), vec![library(version)]].concat();
        [load, command("FCALL version 1 a"), command("FCALL version 1 a")]
    };
    let results = pipeline(&mut nodes[0].resp(), &[step(1), step(2)].concat());
    assert_eq!(text(&Value::Array(results)), "[own 1 1 own 2 2]");
}

#[test]
fn libraries_survive_a_pause_a_crash_and_a_restore() {
    let mut nodes = cluster(3, 1);
    load(&mut nodes[0].resp(), 1);
    let mut paused = nodes[2].resp();
    assert_eq!(paused.say("FCALL version 0"), Value::Int(1));
    nodes[2].signal("-STOP");
    load(&mut nodes[0].resp(), 2);
    nodes[2].signal("-CONT");
    assert_eq!(paused.say_with_retries("FCALL version 0"), Value::Int(2));

    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    nodes.iter().for_each(Node::wait_ready);
    Node::wait_connected(&nodes);
    assert_eq!(nodes[1].resp().say_with_retries("FCALL version 0"), Value::Int(2));

    let (folder, target) = (folder(), cluster_with(1, 1, &["--redis-mode", "standalone"]));
    let path = folder.path().join("backup");
    for (action, node) in [("create", &nodes[1]), ("restore", &target[0])] {
        let address = node.addr();
        let mut words = vec!["backup", action, path.to_str().unwrap(), "--addr", &address];
        words.extend((action == "restore").then_some("--yes"));
        let output = cli(&words);
        assert!(output.status.success(), "{}", printed(&output));
    }
    assert_eq!(replies(&mut target[0].resp(), "FCALL version 0 | DBSIZE"), "2 | 0");
}

#[test]
fn errors_and_dumps_are_those_of_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = cluster(1, 1);
    let mut clients = [nodes[0].resp(), reference.resp()];
    for client in &mut clients {
        load(client, 1);
    }
    for source in BAD_SOURCES.split('|') {
        let source = source.replace('%', "#!lua name=other\n").replace('F', "function() end");
        let source = source.replace('R', "redis.register_function");
        let [ours, redis] =
            clients.each_mut().map(|it| it.call(&[b"FUNCTION", b"LOAD", source.as_bytes()]));
        assert_eq!(ours, redis, "{source}");
    }
    let dumps = clients.each_mut().map(|it| it.say("FUNCTION DUMP"));
    for (dump, policy) in dumps.iter().cycle().zip(["APPEND", "REPLACE", "FLUSH", "x"]) {
        let [ours, redis] = clients.each_mut().map(|client| {
            load(client, 2);
            let reply = client.call(&[b"FUNCTION", b"RESTORE", dump.bytes(), policy.as_bytes()]);
            (reply, replies(client, "FCALL version 0 | FUNCTION LIST WITHCODE"))
        });
        assert_eq!(ours, redis, "{policy}");
    }
    let greedy = clients[0].call(&[b"FUNCTION", b"LOAD", b"#!lua name=a\nstring.rep('x', 2^30)"]);
    assert_eq!((text(&greedy), clients[0].say("FCALL version 0").int()), ("ERR".into(), 2));
}
