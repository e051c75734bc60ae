//! The commands about connections and the node: CLIENT, INFO and WAIT.

use std::collections::BTreeMap;

use serde_json::json;

use super::{cluster, replies, text};
use crate::harness::{Node, RedisServer, Resp, cli, printed, wait_for};

type Fields = BTreeMap<String, String>;

/// The fields of each line of a CLIENT LIST or CLIENT INFO.
fn list(client: &mut Resp, command: &str) -> Vec<Fields> {
    let field = |field: &str| field.split_once('=').map(|(name, it)| (name.into(), it.into()));
    let line =
        |line: &str| line.split(' ').map(|it| field(it).expect("a field has a name")).collect();
    text(&client.say(command.trim_end())).lines().map(line).collect()
}

pub(crate) fn info(client: &mut Resp, name: &str) -> String {
    let all = text(&client.say("INFO everything"));
    let value = all.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("{name} is not in {all}")).to_owned()
}

pub(crate) fn wait_for_blocked(client: &mut Resp, count: usize) {
    wait_for("blocked clients", || {
        (info(client, "blocked_clients") == count.to_string()).then_some(())
    });
}

/// Lists, unblocks and kills connections in various states, and returns all that it was told.
fn manage_connections(open: impl Fn() -> Resp) -> Vec<String> {
    let mut clients: Vec<Resp> = (0..5).map(|_| open()).collect();
    let mut own = Vec::new();
    for (index, client) in clients.iter_mut().enumerate() {
        replies(client, &format!("CLIENT SETNAME c{index} | SELECT {index}"));
        own.extend(list(client, "CLIENT INFO"));
    }
    let [me, blocked, subscriber, queueing, idle] = &mut clients[..] else { unreachable!() };
    let [id, addr] = ["id", "addr"].map(|it| own.iter().map(|of| &of[it]).collect::<Vec<_>>());
    let mut told = vec![
        replies(subscriber, "SUBSCRIBE a | PSUBSCRIBE b* | PSUBSCRIBE c*"),
        replies(queueing, "MULTI | SET k v | GET k"),
    ];
    for reason in ["", "TIMEOUT", "ERROR"] {
        blocked.send(b"BLPOP q 0\r\nPING\r\n");
        wait_for_blocked(me, 1);
        let ids = format!("ID {} {} 999", id[1], id[4]);
        for filter in ["", "TYPE normal", "TYPE pubsub", "TYPE master", &ids] {
            let shown = ["name", "flags", "db", "sub", "psub", "multi", "cmd", "user", "resp"];
            let all = list(me, &format!("CLIENT LIST {filter}"));
            let named = all.iter().filter(|fields| !fields["name"].is_empty());
            told.extend(named.map(|fields| shown.map(|name| fields[name].as_str()).join(" ")));
        }
        told.push(replies(me, &format!("CLIENT UNBLOCK {} {reason} | RPUSH q x | DEL q", id[1])));
        told.push(format!("{:?} {:?}", blocked.reply(), blocked.reply()));
        told.push(info(me, "blocked_clients"));
    }
    blocked.send(b"BLPOP q 0\r\n");
    wait_for_blocked(me, 1);
    for command in [
        format!("CLIENT UNBLOCK {}", id[4]),
        format!("CLIENT KILL {}", addr[4]),
        format!("CLIENT KILL {}", addr[4]),
        format!("CLIENT KILL ID {} TYPE pubsub", id[3]),
        format!("CLIENT KILL ADDR {} LADDR {} USER default", addr[3], own[3]["laddr"]),
        format!("CLIENT KILL ID {}", id[1]),
        String::from("CLIENT KILL TYPE pubsub"),
        format!("CLIENT KILL ID {}", id[0]),
    ] {
        told.push(format!("{:?}", me.say(&command)));
    }
    wait_for_blocked(me, 0);
    for command in BAD_INPUT.split('|') {
        told.push(format!("{command}: {:?}", me.say(command)));
    }
    told.push(replies(me, &format!("CLIENT KILL ID {} SKIPME no", id[0])));
    assert!([me, blocked, subscriber, queueing, idle].into_iter().all(Resp::is_closed));
    told
}

const BAD_INPUT: &str = "CLIENT LIST TYPE x|CLIENT LIST ID x|CLIENT LIST ID -1|CLIENT LIST ID|\
    CLIENT LIST a b|CLIENT KILL ID 0|CLIENT KILL ID x|CLIENT KILL TYPE x|CLIENT KILL SKIPME x|\
    CLIENT KILL a b|CLIENT KILL ID 1 x|CLIENT KILL|CLIENT UNBLOCK x|CLIENT UNBLOCK -1|\
    CLIENT UNBLOCK 1 x|WAIT x 0|WAIT 0 -1|WAIT 0 x|WAIT -1 0|WAIT 1 1|PUBSUB NUMPAT a";

#[test]
fn connections_of_all_shards_are_listed_unblocked_and_killed_as_in_redis() {
    let Some(redis) = RedisServer::start() else { return };
    let nodes = cluster(1, 3);
    assert_eq!(manage_connections(|| nodes[0].resp()), manage_connections(|| redis.resp()));
    let [ours, theirs] = [nodes[0].resp(), redis.resp()].map(|mut it| list(&mut it, "CLIENT INFO"));
    let missing: Vec<_> = theirs[0].keys().filter(|name| !ours[0].contains_key(*name)).collect();
    assert_eq!(missing, ["rbp", "rbs"]);

    let (mut json, mut client) = (nodes[0].json(), nodes[0].resp());
    json.call(&json!({"cmd": "COUNT"}));
    assert!(list(&mut client, "CLIENT LIST").iter().any(|fields| fields["cmd"] == "count"));
    let pipelined = replies(&mut client, "CLIENT SETNAME a | CLIENT INFO | CLIENT SETNAME b");
    assert!(pipelined.contains(" name=a "), "{pipelined}");
}

#[test]
fn only_an_admin_reaches_the_connections_of_other_tokens() {
    let mut node = Node::new("n1");
    let file = node.data.with_extension("tokens");
    let file = file.to_str().unwrap();
    let tokens = ["read", "write", "admin"].map(|role| {
        let output = cli(&["token", "create", role, "--role", role, "--tokens-file", file]);
        assert!(output.status.success(), "{}", printed(&output));
        String::from_utf8(output.stdout).unwrap()
    });
    node.options(&["--tokens-file", file, "--partitions", "16"]);
    node.start();
    let [mut reader, mut writer, mut other_writer, mut admin] = [0, 1, 1, 2].map(|index| {
        let mut client = wait_for("the node to listen", || Resp::try_open(node.port));
        assert_eq!(replies(&mut client, &format!("AUTH {}", tokens[index])), "OK");
        client
    });
    let users = |client: &mut Resp| -> Vec<String> {
        list(client, "CLIENT LIST").iter().map(|fields| fields["user"].clone()).collect()
    };
    assert_eq!(users(&mut reader), ["read"]);
    assert_eq!(users(&mut writer), ["write", "write"]);
    assert_eq!(users(&mut admin), ["read", "write", "write", "admin"]);
    let refused = replies(&mut reader, "CLIENT KILL TYPE normal | CLIENT UNBLOCK 1");
    assert_eq!(refused, "NOPERM | NOPERM");
    assert_eq!(replies(&mut writer, "CLIENT KILL USER admin | CLIENT KILL TYPE normal"), "0 | 1");
    assert_eq!(replies(&mut admin, "CLIENT KILL USER read"), "1");
    assert!(other_writer.is_closed() && reader.is_closed());
}

#[test]
fn info_counts_what_clients_did() {
    let nodes = cluster(1, 2);
    let mut client = nodes[0].resp();
    let value = "v".repeat(100_000);
    let misses: u32 = info(&mut client, "keyspace_misses").parse().unwrap();
    replies(&mut client, &format!("SET k {value} | GET k | MGET k a b | HGET h f | STRLEN"));
    assert!(info(&mut client, "cmdstat_mget").starts_with("calls=1,usec="));
    assert!(info(&mut client, "cmdstat_strlen").ends_with("rejected_calls=1,failed_calls=0"));
    assert!(!text(&client.say("INFO")).contains("cmdstat"));
    let mut number = |name| info(&mut client, name).parse::<u32>().unwrap();
    assert_eq!((number("keyspace_hits"), number("keyspace_misses")), (2, misses + 3));
    assert_eq!(number("total_net_input_bytes") / 100_000, 1);
    assert_eq!(number("total_net_output_bytes") / 100_000, 2);
    assert_eq!((number("process_id"), number("uptime_in_days")), (nodes[0].pid(), 0));
    assert!(number("used_memory") <= number("used_memory_peak"));
    assert!(number("used_memory_rss") > 1_000_000);
    assert!(info(&mut client, "used_cpu_user").parse::<f64>().is_ok());
}

#[test]
fn wait_reports_only_copies_that_were_acknowledged() {
    let mut nodes = cluster(3, 1);
    let mut client = nodes[0].resp();
    replies(&mut client, "KV.CONSISTENCY LEVEL all");
    for write in ["SET k v", "MSET a 1 b 2", "RPUSH q x"] {
        assert!(replies(&mut client, &format!("{write} | WAIT 2 0")).ends_with("| 2"), "{write}");
    }
    nodes[2].kill();
    replies(&mut client, "KV.CONSISTENCY LEVEL quorum");
    let commands = "SET k w | WAIT 1 0 | WAIT 2 10 | WAIT 2 0 | MSET {a}a 1 {a}b 2 | WAIT 2 10";
    assert_eq!(replies(&mut client, commands), "OK | 1 | 1 | ERR | OK | 1");
    nodes[1].kill();
    replies(&mut client, "KV.CONSISTENCY LEVEL one");
    assert_eq!(replies(&mut client, "SET k x | WAIT 1 10"), "OK | 0");
}
