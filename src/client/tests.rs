//! Tests of the client against scripted mock nodes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread::{self, JoinHandle};

use super::*;

/// A mock node that serves one connection per list of replies. It answers each request line with
/// the next reply and then closes the connection. The thread returns the requests.
fn node(connections: &'static [&'static [&'static str]]) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let asked = thread::spawn(move || {
        let mut asked = Vec::new();
        for replies in connections {
            let (mut stream, _) = listener.accept().unwrap();
            let mut reader = BufReader::new(stream.try_clone().unwrap());
            let mut lines = || {
                let mut line = String::new();
                reader.read_line(&mut line).unwrap();
                line
            };
            asked.push(lines());
            for (index, reply) in replies.iter().enumerate() {
                if index > 0 {
                    asked.push(lines());
                }
                writeln!(stream, "{reply}").unwrap();
            }
        }
        asked
    });
    (addr, asked)
}

/// An address on which nothing can listen.
fn unreachable_addr() -> String {
    String::from("127.0.0.1:0")
}

fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(work)
}

const WRITTEN: &str = r#"{"ok":true,"seq":1,"context":"c1","acks":{"home":2,"fallback":1}}"#;
const PONG: &str = r#"{"ok":true,"pong":true}"#;
const STOPPING: &str =
    r#"{"ok":false,"error":"stopping","code":"shutting_down","outcome":"refused"}"#;
const TOO_LONG: &str =
    r#"{"ok":false,"error":"the key is long","code":"key_too_large","outcome":"refused"}"#;

#[test]
fn the_next_node_is_asked_when_one_cannot_be_reached_and_then_remembered() {
    let (addr, asked) = node(&[&[r#"{"ok":true,"pong":true}"#, r#"{"ok":true,"count":7}"#]]);
    let mut client =
        Client::new([unreachable_addr(), addr.clone()]).with_timeout(Duration::from_millis(500));
    run(async {
        client.ping().await.unwrap();
        assert_eq!(client.count().await, Ok(7));
    });
    assert_eq!(client.first, 1);
    let expected =
        ["PING", "COUNT"].map(|cmd| format!("{{\"cmd\":\"{cmd}\",\"timeout_ms\":500}}\n"));
    assert_eq!(asked.join().unwrap(), expected);
}

#[test]
fn an_error_does_not_quote_a_server_that_quotes_the_token() {
    let (addr, asked) = node(&[&[PONG, "-ERR unknown command 'hunter2'"]]);
    let mut client = Client::new([addr]).with_token("hunter2");
    let error = run(async { client.ping().await }).unwrap_err();
    assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    asked.join().unwrap();
}

#[test]
fn no_token_is_sent_in_plaintext_to_a_node_that_requires_tls() {
    let (addr, asked) = node(&[&[r#"{"ok":false,"code":"tls_required","outcome":"refused"}"#]]);
    let mut client = Client::new([addr]).with_token("hunter2");
    assert_eq!(run(async { client.count().await }).unwrap_err().code(), Some("tls_required"));
    assert_eq!(asked.join().unwrap(), ["{\"cmd\":\"PING\"}\n"]);
}

#[test]
fn a_key_with_siblings_lasts_as_long_as_the_last_of_them() {
    let (addr, asked) = node(&[&[
        r#"{"ok":true,"values":["a","b"],"expires_ms":[5,9],"context":"c"}"#,
        r#"{"ok":true,"values":["a","b"],"expires_ms":[5,null],"context":"c"}"#,
    ]]);
    let mut client = Client::new([addr]);
    run(async {
        assert_eq!(client.siblings("k").await.unwrap().expires_ms, Some(9));
        assert_eq!(client.siblings_typed("k").await.unwrap().expires_ms, None);
    });
    asked.join().unwrap();
}

#[test]
fn a_write_whose_reply_was_lost_is_not_resent() {
    let (first, asked) = node(&[&[]]);
    let error =
        run(async { Client::new([first, unreachable_addr()]).set("k", "v").await }).unwrap_err();
    assert!(error.is_unknown(), "{error}");
    assert_eq!(asked.join().unwrap().len(), 1);
}

#[test]
fn a_write_that_has_an_id_goes_to_the_next_node_when_its_reply_is_lost() {
    let (first, lost) = node(&[&[]]);
    let (second, asked) = node(&[&[WRITTEN]]);
    let call = Call::set(b"k", b"v").request_id(RequestId(0x1234));
    let answer = run(async { Client::new([first, second]).call(&call).await });
    assert!(answer.unwrap().is_ok());
    let asked = asked.join().unwrap();
    assert_eq!(lost.join().unwrap(), asked);
    assert!(asked[0].contains("\"request_id\":\"00000000000000000000000000001234\""));
}

#[test]
fn only_the_first_attempt_is_flagged_as_first() {
    let (first, lost) = node(&[&[]]);
    let (second, asked) = node(&[&[WRITTEN]]);
    let call = Call::set(b"k", b"v").request_id(RequestId(0x1234)).first_try();
    run(async { Client::new([first, second]).call(&call).await }).unwrap();
    assert!(lost.join().unwrap()[0].contains("\"first_try\":true"));
    assert!(!asked.join().unwrap()[0].contains("first_try"));
}

#[test]
fn a_typed_write_is_retried_under_its_id_and_its_outcome_is_read() {
    const APPLIED: &str = r#"{"ok":true,"outcome":"applied"}"#;
    const NOT_APPLIED: &str = r#"{"ok":true,"outcome":"not_applied"}"#;
    const UNKNOWN: &str = r#"{"ok":true,"outcome":"unknown"}"#;
    let (first, lost) = node(&[&[]]);
    let (second, asked) = node(&[&[WRITTEN, APPLIED, NOT_APPLIED, UNKNOWN, WRITTEN]]);
    let (mut client, id) = (Client::new([first, second]), new_request_id().unwrap());
    assert_ne!(id, new_request_id().unwrap());
    run(async {
        assert_eq!(client.set("k", "v").id(id).first_try().await.unwrap().acks, 3);
        for known in [Known::Applied, Known::NotApplied, Known::Unknown] {
            assert_eq!(client.outcome(id, "k").await, Ok(known));
        }
        assert!(client.outcome(id, "k").await.is_err());
    });
    let lines = [lost, asked].map(|node| node.join().unwrap()).concat();
    for (number, line) in lines.iter().enumerate() {
        assert!(line.contains(&format!(r#""request_id":"{id}""#)), "{line}");
        assert_eq!(line.contains("first_try"), number == 0, "{line}");
    }
}

#[test]
fn a_refused_retry_leaves_the_outcome_unknown() {
    let (first, _) = node(&[&[]]);
    let (second, _) = node(&[&[TOO_LONG]]);
    let call = Call::set(b"k", b"v").request_id(RequestId(0x1234));
    let error = run(async { Client::new([first, second]).call(&call).await }).unwrap_err();
    assert!(error.is_unknown(), "{error}");
}

#[test]
fn a_read_whose_reply_was_lost_is_retried_on_another_node() {
    let (first, _) = node(&[&[]]);
    let (second, _) = node(&[&[r#"{"ok":true,"value":"v"}"#]]);
    let value = run(async { Client::new([first, second]).get("k").await }).unwrap();
    assert_eq!(value.unwrap(), b"v");
}

/// A wrong token must not be treated like an unreachable node. Retrying it on every node would soon
/// lock out all clients at this address.
#[test]
fn a_wrong_token_is_reported_after_one_node() {
    const WRONG: &str =
        r#"{"ok":false,"error":"that is no token","code":"wrong_token","outcome":"refused"}"#;
    let (addr, asked) = node(&[&[PONG, WRONG], &[PONG, WRONG]]);
    let mut client = Client::new([addr, unreachable_addr()]).with_token("old");
    let refused = run(async { client.set("k", "v").await }).unwrap_err();
    assert_eq!(refused.code(), Some("wrong_token"), "{refused}");
    assert!(refused.is_unauthenticated());
    let outcomes = run(client.pipeline(&[Call::set(b"k", b"v")]));
    assert_eq!(outcomes[0].as_ref().unwrap_err().code(), Some("wrong_token"));
    assert_eq!(asked.join().unwrap().len(), 4);
}

#[test]
fn a_refused_write_is_retried_elsewhere_and_an_invalid_one_is_not() {
    let (first, _) = node(&[&[STOPPING]]);
    let (second, _) = node(&[&[TOO_LONG]]);
    let nodes = [first, second.clone(), unreachable_addr()];
    let error = run(async { Client::new(nodes).set("k", "v").await }).unwrap_err();
    assert_eq!(error.code(), Some("key_too_large"));
    assert_eq!(error.to_string(), format!("{second}: the key is long"));
}

#[test]
fn a_refusal_by_all_nodes_lists_each_reason() {
    let (first, _) = node(&[&[STOPPING]]);
    let Err(Error::Refused(refused)) =
        run(async { Client::new([first, unreachable_addr()]).delete("k").await })
    else {
        panic!("nobody can have deleted anything");
    };
    assert!(!refused.is_final);
    let codes: Vec<_> = refused.reasons.iter().map(|reason| reason.code.as_deref()).collect();
    assert_eq!(codes, [Some("shutting_down"), None]);
}

#[test]
fn levels_contexts_and_replicas_are_sent_as_fields() {
    let (addr, asked) = node(&[&[WRITTEN, r#"{"ok":true,"deleted":true,"acks":{"home":1}}"#]]);
    let mut client = Client::new([addr]);
    run(async {
        let written = client.set("k", b"\xff").level(Level::All).await.unwrap();
        assert_eq!((written.acks, written.context.token()), (3, "c1"));
        let deleted = client.delete("k").replicas(1).after(&written.context).await.unwrap();
        assert!(deleted.existed);
    });
    let asked = asked.join().unwrap();
    assert!(asked[0].contains(r#""value":"/w==","level":"all""#), "{}", asked[0]);
    assert!(asked[1].contains(r#""key":"k","w":1,"context":"c1""#), "{}", asked[1]);
}

#[test]
fn absent_keys_are_no_failures() {
    let (addr, _) = node(&[&[
        r#"{"ok":false,"error":"Key not found","code":"not_found"}"#,
        r#"{"ok":true,"values":["YQ==",null],"encoding":"base64"}"#,
        r#"{"ok":true,"values":[],"context":"c"}"#,
    ]]);
    let mut client = Client::new([addr]);
    run(async {
        assert_eq!(client.get("k").await, Ok(None));
        assert_eq!(client.mget(&["a", "b"]).await, Ok(vec![Some(b"a".to_vec()), None]));
        assert_eq!(client.siblings("k").await.unwrap().values, Vec::<Vec<u8>>::new());
    });
}

#[test]
fn a_broken_pipeline_keeps_its_replies_and_marks_the_rest_unknown() {
    let (first, asked) = node(&[&[WRITTEN, TOO_LONG]]);
    let (second, _) = node(&[&[r#"{"ok":true,"count":1}"#]]);
    let mut client = Client::new([first, second]);
    let calls = [Call::set(b"a", b"1"), Call::set(b"b", b"2"), Call::set(b"c", b"3")];
    run(async {
        let outcomes = client.pipeline(&calls).await;
        assert!(outcomes[0].as_ref().unwrap().is_ok());
        assert_eq!(outcomes[1].as_ref().unwrap_err().code(), Some("key_too_large"));
        assert!(outcomes[2].as_ref().unwrap_err().is_unknown());
        assert_eq!(client.count().await, Ok(1), "the next node serves what follows");
    });
    assert_eq!(asked.join().unwrap().len(), 2);
}

#[test]
fn a_pipeline_without_a_node_has_applied_nothing() {
    let outcomes =
        run(async { Client::new([unreachable_addr()]).pipeline(&[Call::set(b"a", b"1")]).await });
    assert!(matches!(&outcomes[..], [Err(Error::Refused(refused))] if !refused.is_final));
}

#[test]
fn a_scan_reads_all_pages() {
    let (addr, asked) = node(&[&[
        r#"{"ok":true,"keys":["a","b"],"cursor":"12"}"#,
        r#"{"ok":true,"keys":[],"cursor":"13"}"#,
        r#"{"ok":true,"keys":["c"],"cursor":"0"}"#,
    ]]);
    let mut client = Client::new([addr]);
    let keys = run(async {
        let mut keys = Vec::new();
        let mut walk = client.scan().prefix("p").page_keys(2);
        while let Some(record) = walk.next().await.unwrap() {
            keys.push(String::from_utf8(record.key).unwrap());
        }
        keys
    });
    assert_eq!(keys, ["a", "b", "c"]);
    let second = "{\"cmd\":\"SCAN\",\"cursor\":\"12\",\"limit\":2,\"prefix\":\"p\"}\n";
    assert_eq!(asked.join().unwrap()[1], second);
}

#[test]
fn debug_shows_no_token_and_no_password() {
    let shown = format!("{:?}", Client::new(["redis://:hunter2@db:6379"]).with_token("hunter2"));
    assert!(shown.contains("db:6379") && !shown.contains("hunter2"), "{shown}");
}

#[test]
fn an_outcome_that_the_node_does_not_know_is_unknown() {
    let (addr, _) = node(&[&[
        r#"{"ok":false,"error":"not known","code":"outcome_unknown","outcome":"unknown"}"#,
    ]]);
    let error =
        run(async { Client::new([addr, unreachable_addr()]).set("k", "v").await }).unwrap_err();
    assert!(error.is_unknown());
}

#[test]
fn a_malformed_reply_is_reported_and_not_trusted() {
    let (addr, _) = node(&[&["HTTP/1.1 400 Bad Request\u{7}"]]);
    let error = run(async { Client::new([addr]).get("k").await }).unwrap_err();
    assert!(error.to_string().contains(r"HTTP/1.1 400 Bad Request\x07"), "{error}");
}
