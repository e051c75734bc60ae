//! Moving from real Redis servers, from their RDB files, and from other files.

mod completeness;
mod contents;
mod existing_keys;
mod files;
mod follow;
mod relay;
mod source_memory;

use std::fs;
use std::path::Path;
use std::process::Output;

use contents::{DATABASES, assert_same, fill_as_fixtures, send, text};

use crate::harness::{
    Node, RedisServer, Resp, Value, cli, cli_with_input, expect_exit, folder, free_port, has, run,
    skip, wait_for,
};

/// The builds that are imported from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Server {
    /// The `redis-server` of the PATH.
    System,
    /// Redis 8.8 and Valkey 9, whose programs `REDIS_NEW` and `VALKEY` name.
    NewRedis,
    Valkey,
}

impl Server {
    const ALL: [Self; 3] = [Self::System, Self::NewRedis, Self::Valkey];

    fn start(self, flags: &[&str]) -> Option<RedisServer> {
        let flags = [flags, &follow::AT_ONCE].concat();
        let variable = match self {
            Self::System => return RedisServer::start_with(&flags),
            Self::NewRedis => "REDIS_NEW",
            Self::Valkey => "VALKEY",
        };
        let program = std::env::var(variable)
            .inspect_err(|_| skip(&format!("a part of it needs ${variable}")));
        RedisServer::start_program(&program.ok()?, &flags)
    }
}

/// A replica that has the keys of its primary.
fn replica_of(server: Server, primary: &RedisServer) -> RedisServer {
    let replica = server.start(&["--replicaof", "127.0.0.1", &setting(primary, "port")]).unwrap();
    let mut redis = replica.resp();
    wait_for("the replica", || (info(&mut redis, "master_link_status") == "up").then_some(()));
    replica
}

fn import(node: &Node, url: &str, flags: &[&str]) -> Output {
    run(node, &[&["import", "--from", url], flags].concat())
}

fn info(server: &mut Resp, name: &str) -> String {
    let text = String::from_utf8_lossy(server.say("INFO").bytes()).into_owned();
    text.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(':')).unwrap().to_owned()
}

fn setting(server: &RedisServer, name: &str) -> String {
    text(&server.resp().say(&format!("CONFIG GET {name}")).array()[1])
}

fn url(server: &RedisServer) -> String {
    format!("redis://127.0.0.1:{}", setting(server, "port"))
}

fn fixture(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/rdb").join(name)).unwrap()
}

#[test]
fn the_rdb_files_of_other_versions_import_and_name_what_is_left_out() {
    let Some(source) = RedisServer::start() else { return };
    fill_as_fixtures(&mut source.resp());
    let node = Node::cluster(1, &[]).remove(0);
    let streams = ["without the ids of idempotent producers", "entries that have no consumer"];
    for (name, left_out) in [
        ("redis-6.2.rdb", Vec::new()),
        ("redis-7.4.rdb", Vec::new()),
        ("valkey-9.1.rdb", Vec::new()),
        ("redis-8.8.rdb", streams.to_vec()),
    ] {
        send(&mut node.resp(), ["FLUSHALL", "FUNCTION FLUSH"]);
        let output = cli_with_input(&["import", "-", "--addr", &node.addr()], &fixture(name));
        let printed = expect_exit(i32::from(!left_out.is_empty()), &output);
        assert_eq!(printed.matches("left out: ").count(), left_out.len(), "{name}: {printed}");
        for what in left_out {
            has(&printed, what);
        }
        let mut copy = node.resp();
        assert!(name == "redis-6.2.rdb" || copy.say("FCALL one 0").int() == 1);
        assert_eq!(copy.say("PEXPIRETIME expiring").int(), 32_503_680_000_123);
        assert_same(&mut copy, &mut [source.resp()], &DATABASES);
        send(&mut copy, ["SELECT 9"]);
        assert_eq!(["HLEN packed", "HLEN table"].map(|it| copy.say(it).int()), [2, 5], "{name}");
        let times = ["packed", "table"].map(|it| format!("HEXPIRETIME {it} FIELDS 2 a b"));
        for reply in times.iter().filter(|_| name != "redis-6.2.rdb").map(|it| copy.say(it)) {
            assert_eq!(reply.array(), [Value::Int(32_503_680_000), Value::Int(-1)], "{name}");
        }
    }
}

#[test]
fn functions_join_those_of_the_cluster_unless_their_names_are_taken() {
    let Some(source) = RedisServer::start() else { return };
    let node = Node::cluster(1, &[]).remove(0);
    let load = |mut server: Resp, library: &str, function: &str| {
        let code = format!(
            "#!lua name={library}\nredis.register_function('{function}', \
             function() return '{library}' end)"
        );
        assert_eq!(text(&server.call(&[b"FUNCTION", b"LOAD", code.as_bytes()])), library);
    };
    load(node.resp(), "own", "f");
    load(source.resp(), "clash", "f");
    load(source.resp(), "new", "g");
    let printed = expect_exit(1, &import(&node, &url(&source), &[]));
    has(&printed, "left out: a library of functions (#!lua name=clash)");
    has(&printed, "Function f already exists");
    assert_eq!(["FCALL f 0", "FCALL g 0"].map(|it| text(&node.resp().say(it))), ["own", "new"]);
}

#[test]
fn nothing_is_stored_of_a_damaged_rdb_file() {
    let (node, whole) = (Node::cluster(1, &[]).remove(0), fixture("redis-6.2.rdb"));
    let mut changed = whole.clone();
    changed[whole.windows(5).position(|it| it == b"hello").unwrap()] = b'j';
    for (bytes, cause) in [
        (changed, "the checksum is wrong"),
        (whole[..whole.len() - 9].to_vec(), "it is truncated"),
        ([&whole[..], b"*1\r\n$5\r\nMULTI\r\n"].concat(), "append-only file"),
    ] {
        let output = cli_with_input(&["import", "-", "--addr", &node.addr()], &bytes);
        has(&expect_exit(1, &output), cause);
    }
    let folder = folder();
    for (name, bytes, cause) in [
        ("dump.rdb", &whole[..0], "truncated"),
        ("dump.rdb", &whole[..4], "truncated"),
        ("people.jsonl", b"{\"name\":\"Ann\"}\n{\"name\":\"Bo\"}\n", "--key-column"),
    ] {
        let file = folder.path().join(name);
        fs::write(&file, bytes).unwrap();
        has(&expect_exit(1, &run(&node, &["import", file.to_str().unwrap()])), cause);
    }
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
}

#[test]
fn each_database_keeps_its_number_and_whatever_is_left_out_is_listed() {
    let Some(source) = RedisServer::start() else { return };
    let node = Node::cluster(1, &["--value-bytes-max", "1MiB"]).remove(0);
    let (mut redis, mut copy, url) = (source.resp(), node.resp(), url(&source));
    send(&mut redis, ["SET k zero", "SELECT 2", "SET k two", "SELECT 0"]);
    let import = |url: &str, flags: &[&str]| import(&node, url, flags);
    let mut get = |database: u8| {
        send(&mut copy, [format!("SELECT {database}")]);
        copy.say("GET k")
    };
    expect_exit(0, &import(&format!("{url}/2"), &[]));
    assert_eq!([get(0), get(2)], [Value::Null, Value::text("two")]);
    has(&expect_exit(1, &import(&url, &["--bucket", "db5"])), "left out: database 2 with 1 key");
    expect_exit(0, &import(&url, &["--bucket", "db6", "--database", "2"]));
    assert_eq!([get(5), get(6)], [Value::text("zero"), Value::text("two")]);

    // A user without INFO and DUMP still gets the strings of every database.
    send(&mut node.resp(), ["FLUSHALL"]);
    send(&mut redis, (0..30).map(|key| format!("RPUSH list:{key} a")));
    redis.call(&[b"SET", b"huge", &vec![b'x'; 2 << 20]]);
    send(&mut redis, ["ACL SETUSER ann on >p@ss ~* +get +pttl +scan +select"]);
    let printed = expect_exit(1, &import(&url.replace("//", "//ann:p%40ss@"), &[]));
    (0..30).for_each(|key| has(&printed, &format!("left out: list:{key}: ")));
    has(&printed, "left out: huge: ");
    assert_eq!([get(0), get(2)], [Value::text("zero"), Value::text("two")]);
    send(&mut redis, ["CONFIG SET requirepass secret"]);
    has(&expect_exit(1, &import(&url, &[])), "NOAUTH");
}

#[test]
fn a_server_that_wants_tls_and_a_client_certificate_is_copied() {
    let (folder, port) = (folder(), free_port().to_string());
    let dir = folder.path().to_str().unwrap();
    expect_exit(0, &cli(&["certs", "create", "redis", "--dir", dir]));
    let [ca, certificate, key] =
        ["ca.crt", "redis.crt", "redis.key"].map(|it| format!("{dir}/{it}"));
    let files =
        ["--tls-ca-cert-file", &ca, "--tls-cert-file", &certificate, "--tls-key-file", &key];
    let Some(source) = RedisServer::start_with(&[&files[..], &["--tls-port", &port]].concat())
    else {
        return;
    };
    fill_as_fixtures(&mut source.resp());
    let (node, url) = (Node::cluster(1, &[]).remove(0), format!("rediss://127.0.0.1:{port}"));
    let flags = ["--from-ca-file", &ca, "--from-cert-file", &certificate, "--from-key-file", &key];
    let import =
        |count: usize| run(&node, &[&["import", "--from", &url], &flags[..count]].concat());
    has(&expect_exit(1, &import(0)), "not issued by a trusted CA; use --from-ca-file");
    has(&expect_exit(1, &import(2)), "--from-cert-file");
    expect_exit(0, &import(6));
    assert_same(&mut node.resp(), &mut [source.resp()], &DATABASES);
}

/// A Redis Cluster of two primaries, with the slots below 8192 on the first.
fn redis_cluster(server: Server) -> Option<[RedisServer; 2]> {
    let start = |slots: &str| {
        let bus_port = free_port().to_string();
        let flags = ["--cluster-enabled", "yes", "--cluster-port", &bus_port];
        let server = server.start(&flags)?;
        send(&mut server.resp(), [format!("CLUSTER ADDSLOTSRANGE {slots}")]);
        Some(server)
    };
    let servers = [start("0 8191")?, start("8192 16383")?];
    let [port, bus_port] = ["port", "cluster-port"].map(|name| setting(&servers[1], name));
    send(&mut servers[0].resp(), [format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}")]);
    let is_up =
        |it: &RedisServer| text(&it.resp().say("CLUSTER INFO")).contains("cluster_state:ok");
    wait_for("the Redis Cluster", || servers.iter().all(is_up).then_some(()));
    Some(servers)
}
