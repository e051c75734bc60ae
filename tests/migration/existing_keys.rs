//! An import changes the keys that the cluster already has only if it is asked to.

use std::process::Output;

use super::contents::{send, text};
use super::{import, url};
use crate::harness::{Node, RedisServer, Value, cli_with_input, expect_exit, has};

fn import_lines(node: &Node, lines: &[&str], flags: &[&str]) -> Output {
    let addr = node.addr();
    let command = [&["import", "-", "--addr", &addr], flags].concat();
    cli_with_input(&command, lines.join("\n").as_bytes())
}

#[test]
fn a_key_with_another_value_type_or_ttl_stays_unless_replace_is_given() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = node.resp();
    send(&mut redis, ["SET value mine", "HSET type f v", "SET lasting v", "SET brief v EX 9000"]);
    send(&mut redis, ["RPUSH parts mine", "SET same v"]);
    let lines = [
        r#"{"key":"value","value":"v"}"#,
        r#"{"key":"type","value":{"f":"v"}}"#,
        r#"{"key":"lasting","value":"v","ttl":9000}"#,
        r#"{"key":"brief","value":"v"}"#,
        r#"{"key":"parts","part_value":["a"],"collection":"list","part":1,"parts":2}"#,
        r#"{"key":"parts","part_value":["b"],"collection":"list","part":2,"parts":2}"#,
        r#"{"key":"same","value":"v"}"#,
        r#"{"key":"new","value":"v"}"#,
    ];
    let mut state = || {
        let texts = ["GET value", "TYPE type", "LINDEX parts 0", "GET new"];
        let texts = texts.map(|it| text(&redis.say(it)));
        (texts.join(" "), ["TTL lasting", "TTL brief"].map(|it| redis.say(it).int() > 0))
    };
    let printed = expect_exit(1, &import_lines(&node, &lines, &[]));
    has(&printed, "kept 5 existing keys with another value or TTL");
    has(&printed, "--replace");
    assert_eq!(state(), (String::from("mine hash mine v"), [false, true]));
    expect_exit(0, &import_lines(&node, &lines, &["--replace"]));
    assert_eq!(state(), (String::from("v string a v"), [true, false]));
}

#[test]
fn an_import_can_be_repeated_or_resumed_wherever_it_stopped() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = node.resp();
    let lines = [
        r#"{"key":"twice","value":"first"}"#,
        r#"{"key":"login","value":"v","ttl":9000}"#,
        r#"{"key":"set","value":["b","a"],"type":"set"}"#,
        r#"{"key":"ranks","value":{"m":"1.50"},"collection":"zset"}"#,
        r#"{"key":"parts","part_value":["a"],"collection":"list","part":1,"parts":2}"#,
        r#"{"key":"parts","part_value":["b"],"collection":"list","part":2,"parts":2}"#,
        r#"{"key":"twice","value":"second"}"#,
    ];
    for (stored, from_line) in [(1, "1"), (4, "1"), (4, "5"), (6, "1"), (7, "1")] {
        send(&mut redis, ["FLUSHDB"]);
        expect_exit(0, &import_lines(&node, &lines[..stored], &[]));
        expect_exit(0, &import_lines(&node, &lines, &["--from-line", from_line]));
        assert_eq!(redis.say("GET twice"), Value::text("second"));
        assert_eq!(["DBSIZE", "LLEN parts"].map(|it| redis.say(it).int()), [5, 2]);
    }
}

#[test]
fn verify_finds_the_keys_that_the_source_lacks_and_only_delete_extra_removes_them() {
    let Some(source) = RedisServer::start() else { return };
    let (node, url) = (Node::cluster(1, &[]).remove(0), url(&source));
    send(&mut source.resp(), ["SET a 1"]);
    send(&mut node.resp(), ["SET own 1", "SELECT 3", "SET other 1"]);
    let printed = expect_exit(1, &import(&node, &url, &["--verify", "--replace"]));
    has(&printed, "differs: own: the source lacks it");
    has(&printed, "differs: other in db3: the source lacks it");
    expect_exit(0, &import(&node, &url, &["--verify", "--keep-extra"]));
    assert_eq!(node.resp().say("DBSIZE").int(), 2);
    let flags = ["--verify", "--delete-extra", "--database", "0"];
    let printed = expect_exit(0, &import(&node, &url, &flags));
    has(&printed, "import: 1 key,");
    has(&printed, "default: deleted 1 key that the source lacks");
    assert_eq!(node.resp().say("DBSIZE").int(), 1);
    has(&expect_exit(1, &import(&node, &url, &["--verify"])), ": 1 difference");
}

#[test]
fn an_empty_source_does_not_empty_the_cluster() {
    let Some(source) = RedisServer::start_with(&super::follow::AT_ONCE) else { return };
    let (node, url) = (Node::cluster(1, &[]).remove(0), url(&source));
    expect_exit(0, &import(&node, &url, &["--delete-extra"]));
    send(&mut node.resp(), ["SET own 1"]);
    for flags in [&["--delete-extra"][..], &["--delete-extra", "--follow"]] {
        has(&expect_exit(1, &import(&node, &url, flags)), "FLUSHALL");
        assert_eq!(node.resp().say("DBSIZE").int(), 1);
    }
}

#[test]
fn a_ttl_is_extended_but_never_shortened_unless_replace_is_given() {
    let node = Node::cluster(1, &[]).remove(0);
    let expiry_after = |ttl: u32, code| {
        let line = format!(r#"{{"key":"k","value":"v","ttl":{ttl}}}"#);
        expect_exit(code, &import_lines(&node, &[&line], &[]));
        node.resp().say("PEXPIRETIME k").int()
    };
    let first = expiry_after(9_000, 0);
    assert!(expiry_after(8_995, 0) >= first);
    assert!(expiry_after(100, 1) >= first);
    assert!(expiry_after(20_000, 0) > first);
}

#[test]
fn a_library_of_the_same_name_stays_unless_replace_is_given() {
    let Some(source) = RedisServer::start() else { return };
    let (node, url) = (Node::cluster(1, &[]).remove(0), url(&source));
    for (mut server, result) in [(node.resp(), 1), (source.resp(), 2)] {
        let code =
            format!("#!lua name=l\nredis.register_function('f', function() return {result} end)");
        assert_eq!(text(&server.call(&[b"FUNCTION", b"LOAD", code.as_bytes()])), "l");
    }
    has(&expect_exit(1, &import(&node, &url, &[])), "another library of this name");
    assert_eq!(node.resp().say("FCALL f 0").int(), 1);
    for flags in [&["--replace"][..], &[]] {
        expect_exit(0, &import(&node, &url, flags));
        assert_eq!(node.resp().say("FCALL f 0").int(), 2);
    }
}
