//! Tests of slow, silent and greedy clients, and of their effect on other clients.

use std::sync::Arc;

use peerage_core::api::{Grant, Role, Tokens};
use peerage_core::limits::{CLIENT_BYTES_MIN, CONNECTIONS_RESERVED, SWEEP_MS};

use super::access::wait_for;
use super::*;

/// Long enough for a node to notice, and short for a test.
const SOON_MS: u64 = 300;

/// Starts a node with these settings, and waits until it is ready.
fn node(folder: &Path, change: impl FnOnce(Config) -> Config) -> Node {
    let config = change(config(&folder.join("n1"), vec![]));
    let node = Node::start(config, NodeOptions::default()).unwrap();
    wait_until(&node, "birth", is_ready);
    node
}

/// Sends bytes as a client, and returns everything received until the node closes.
fn read_until_closed(node: &Node, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(node.client_addr()).unwrap();
    stream.set_read_timeout(Some(TIMEOUTS)).unwrap();
    stream.write_all(bytes).unwrap();
    let mut heard = String::new();
    stream.read_to_string(&mut heard).unwrap();
    heard
}

#[test]
fn a_connection_without_a_first_request_ends_and_one_between_requests_stays() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config { first_request_ms: SOON_MS, ..base });
    let mut known = LineClient::to(node.client_addr());
    assert_eq!(known.ask("PING"), "+PONG");
    assert!(
        read_until_closed(&node, b"").starts_with("-ERR timed out waiting for the first request")
    );
    assert_eq!(node.metrics().connections_overdue.count(), 1);
    assert_eq!(known.ask("PING"), "+PONG");
}

#[test]
fn an_incomplete_request_times_out_with_an_error_in_its_protocol() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config { request_ms: SOON_MS, ..base });
    let halves: [&[u8]; 5] = [
        b"PING\r\n*2\r\n$3\r\nGET\r\n$5\r\nab",
        b"PING\r\n*2\r\n",
        b"PING\r\nGET ab",
        b"PI",
        // A declared length alone allocates nothing.
        b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\nv",
    ];
    for half in halves {
        let heard = read_until_closed(&node, half);
        assert!(heard.contains("-ERR timed out waiting for the rest of the request"), "{heard}");
    }
    let heard = read_until_closed(&node, br#"{"cmd":"SET","#);
    assert!(heard.contains(r#""ok":false"#) && heard.contains("nothing was applied"), "{heard}");
}

#[test]
fn a_client_that_does_not_authenticate_in_time_is_disconnected() {
    let folder = tempfile::tempdir().unwrap();
    let grant = Grant::of("right", Role::Write, "app").line();
    let tokens = Some(Arc::new(Tokens::parse(&grant).unwrap()));
    let config = Config { auth_ms: SOON_MS, ..config(&folder.path().join("n1"), vec![]) };
    let node = Node::start(config, NodeOptions { tokens, ..NodeOptions::default() }).unwrap();
    wait_until(&node, "birth", is_ready);
    let mut known = LineClient::to(node.client_addr());
    assert_eq!(known.ask("AUTH right"), "+OK");
    let heard = read_until_closed(&node, b"GET k\r\nGET k\r\n");
    assert!(heard.starts_with("-NOAUTH"), "{heard}");
    assert!(heard.contains("-ERR timed out waiting for authentication"), "{heard}");
    assert_eq!(known.ask("SET k v"), "+OK");
}

/// Such a value is buffered below the low-water mark. The kernel must still wake the shard for the
/// last byte and for later input, and the buffered bytes must extend the request timeout.
#[test]
fn a_slowly_sent_value_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config { request_ms: 2 * SWEEP_MS, ..base });
    let mut client = LineClient::to(node.client_addr());
    client.reader.get_mut().write_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\n").unwrap();
    let stream = client.reader.get_mut();
    stream.set_read_timeout(Some(Duration::from_millis(SWEEP_MS / 2))).unwrap();
    for _ in 0..10 {
        assert!(stream.peek(&mut [0]).is_err(), "it answers before it has heard all");
        stream.write_all(&[b'v'; 5_000]).unwrap();
    }
    stream.set_read_timeout(Some(TIMEOUTS)).unwrap();
    assert_eq!(client.ask(""), "+OK");
    assert_eq!(client.ask("STRLEN k"), ":50000");
}

#[test]
fn unread_replies_close_their_connection() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config { unread_ms: SOON_MS, ..base });
    let mut honest = LineClient::to(node.client_addr());
    assert_eq!(honest.ask(&format!("SET k {}", "v".repeat(60_000))), "+OK");
    let mut deaf = TcpStream::connect(node.client_addr()).unwrap();
    deaf.write_all("GET k\r\n".repeat(1_000).as_bytes()).unwrap();
    wait_for(|| node.metrics().connections_overdue.count() == 1);
    assert_eq!(honest.ask("PING"), "+PONG");
}

#[test]
fn connections_per_address_are_limited_and_loopback_has_a_reserve() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config { connections_per_address_max: Some(2), ..base });
    let clients: Vec<LineClient> = (0..2 + CONNECTIONS_RESERVED)
        .map(|_| {
            let mut client = LineClient::to(node.client_addr());
            assert_eq!(client.ask("PING"), "+PONG");
            client
        })
        .collect();
    let heard = LineClient::to(node.client_addr()).ask("PING");
    assert_eq!(heard, "-ERR max number of clients reached for this address");
    let heard = LineClient::to(node.client_addr()).ask(r#"{"cmd":"PING"}"#);
    assert!(heard.contains(r#""code":"overloaded""#), "{heard}");
    drop(clients);
    wait_for(|| LineClient::to(node.client_addr()).ask("PING") == "+PONG");
}

#[test]
fn client_memory_is_bounded_and_the_largest_holders_are_evicted() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config { client_bytes_max: CLIENT_BYTES_MIN, ..base });
    let mut honest = LineClient::to(node.client_addr());
    assert_eq!(honest.ask(&format!("SET k {}", "v".repeat(20_000))), "+OK");
    // Each client sends half a value (40 MiB in all), or as much as its socket accepts.
    let mut head = b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$1000000\r\n".to_vec();
    head.resize(512 * 1024, b'x');
    let greedy: Vec<TcpStream> = (0..80)
        .map(|_| {
            let stream = TcpStream::connect(node.client_addr()).unwrap();
            stream.set_nonblocking(true).unwrap();
            stream
        })
        .collect();
    let mut rest = vec![0; greedy.len()];
    wait_for(|| {
        for (mut stream, sent) in greedy.iter().zip(&mut rest) {
            let part = head.get(*sent..).unwrap_or_default();
            *sent += stream.write(part).unwrap_or(0);
        }
        node.shared.stats.requests_dropped.count() > 0
    });
    // Small values are served throughout, and large ones once the partial requests are dropped.
    assert_eq!(honest.ask("SET s v"), "+OK");
    assert_eq!(honest.ask("STRLEN s"), ":1");
    wait_for(|| honest.ask("STRLEN k") == ":20000");
    assert_eq!(node.metrics().connections_pressed_out.count(), 0);
}

/// An MSET of `keys` values of a megabyte, without its last line end.
fn large_mset(tag: usize, keys: usize) -> String {
    let pair =
        |key| format!("\r\n$6\r\n{{{tag}}}{key:03}\r\n$1000000\r\n{}", "v".repeat(1_000_000));
    format!("*{}\r\n$4\r\nMSET{}", 1 + 2 * keys, (0..keys).map(pair).collect::<String>())
}

#[test]
fn requests_nearly_as_large_as_the_memory_of_all_clients_get_through() {
    for shards in [1, 3] {
        let folder = tempfile::tempdir().unwrap();
        let node = node(folder.path(), |base| Config {
            client_bytes_max: CLIENT_BYTES_MIN,
            shards: Some(shards),
            durability: peerage_core::config::Durability::Os,
            ..base
        });
        let addr = node.client_addr();
        let write = |tag| {
            let (mut client, request) = (LineClient::to(addr), large_mset(tag, 15));
            wait_for(|| {
                let heard = client.ask(&request);
                let known = ["+OK", "-OVERLOADED", "-UNKNOWN"];
                assert!(known.iter().any(|start| heard.starts_with(start)), "{heard}");
                heard == "+OK"
            });
        };
        std::thread::scope(|scope| (0..3).for_each(|tag| drop(scope.spawn(move || write(tag)))));
    }
}

#[test]
fn a_request_larger_than_the_memory_of_all_clients_is_refused_and_its_connection_stays() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config {
        client_bytes_max: CLIENT_BYTES_MIN,
        value_bytes_max: peerage_core::limits::VALUE_BYTES_CEILING,
        ..base
    });
    let mut client = LineClient::to(node.client_addr());
    let value = "v".repeat(CLIENT_BYTES_MIN + 1_000_000);
    let heard = client.ask(&format!(r#"{{"cmd":"SET","key":"k","value":"{value}"}}"#));
    assert!(heard.contains("for client buffers; nothing was applied"), "{heard}");
    assert!(client.ask(r#"{"cmd":"GET","key":"k"}"#).contains("not found"));
}

#[test]
fn a_call_without_memory_for_its_reply_is_refused_and_frees_its_memory() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config {
        client_bytes_max: CLIENT_BYTES_MIN,
        shards: Some(1),
        ..base
    });
    let mut greedy = LineClient::to(node.client_addr());
    assert_eq!(greedy.ask(&format!("SET k {}", "v".repeat(60_000))), "+OK");
    let times = CLIENT_BYTES_MIN / 60_000 + 100;
    let heard = greedy.ask(&format!("MGET{}", " k".repeat(times)));
    assert!(heard.starts_with("-ERR the reply is larger than"), "{heard}");
    let mut honest = LineClient::to(node.client_addr());
    assert_eq!(honest.ask(&format!("SET s {}", "v".repeat(20_000))), "+OK");
    wait_for(|| greedy.ask("STRLEN k") == ":60000");
}

#[test]
fn one_client_may_use_more_than_the_part_of_its_thread() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| Config {
        client_bytes_max: CLIENT_BYTES_MIN,
        shards: Some(16),
        ..base
    });
    let mut client = LineClient::to(node.client_addr());
    let value = "v".repeat(1024 * 1024);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}", value.len());
    assert_eq!(client.ask(&set), "+OK");
    assert_eq!(client.ask("GET k"), format!("${}", value.len()));
    assert_eq!(client.receive(), value);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux shows the timers of a connection")]
fn idle_clients_get_tcp_keepalives() {
    let folder = tempfile::tempdir().unwrap();
    let node = node(folder.path(), |base| base);
    let mut client = LineClient::to(node.client_addr());
    assert_eq!(client.ask("PING"), "+PONG");
    let end = |addr: SocketAddr| format!(":{:04X}", addr.port());
    let ends = [end(node.client_addr()), end(client.reader.get_ref().local_addr().unwrap())];
    // Timer 2 is the keepalive timer.
    wait_for(|| {
        let connections = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
        connections.lines().any(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            fields[1].ends_with(&ends[0])
                && fields[2].ends_with(&ends[1])
                && fields[5].starts_with("02:")
        })
    });
}
