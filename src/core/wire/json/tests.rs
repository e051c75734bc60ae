//! Tests of every command and error message of the newline-JSON protocol (docs/protocols.md).

use crate::api::collection::Kind;
use crate::api::{
    BucketChange, Concurrent, Consistency, Fault, Merge, Op, RequestId, WriteContext,
};
use crate::hash::{BucketId, Key};
use crate::limits::{
    ANSWER_BYTES_MAX, BATCH_KEYS_MAX, JSON_DEPTH_MAX, KEY_BYTES_MAX, KEYS_LIMIT_DEFAULT,
};
use crate::wire::testing::{VALUE_BYTES_MAX, World};

/// Pairs of a line and its answer, on one connection.
fn check(rows: &[(&str, &str)]) {
    let mut world = World::new();
    for (line, answer) in rows {
        assert_eq!(world.say(&format!("{line}\n")), format!("{answer}\n"), "{line}");
    }
    assert!(!world.is_closed());
}

fn refusal(text: &str, code: &str) -> String {
    let text = serde_json::to_string(text).unwrap();
    format!(r#"{{"ok":false,"error":{text},"code":"{code}","outcome":"refused"}}"#)
}

fn check_refused(line: &str, text: &str, code: &str) {
    check(&[(line, &refusal(text, code)), (r#"{"cmd":"PING"}"#, PONG)]);
}

const PONG: &str = r#"{"ok":true,"pong":true,"role":"peer"}"#;
const NOT_FOUND: &str = r#"{"ok":false,"error":"Key not found","code":"not_found"}"#;
const SET_1: &str = r#"{"ok":true,"seq":4096001,"context":"Af8","acks":{"home":2,"fallback":0}}"#;

#[test]
fn existing_clients_get_what_they_expect() {
    check(&[
        (r#"{"cmd":"SET","key":"k","value":"v","debug":false}"#, SET_1),
        (r#"{"cmd":"GET","key":"k"}"#, r#"{"ok":true,"value":"v"}"#),
        (r#"{"cmd":"GET","key":"absent"}"#, NOT_FOUND),
        (
            r#"{"cmd":"DELETE","key":"k"}"#,
            r#"{"ok":true,"deleted":true,"context":"Af8","acks":{"home":2,"fallback":0}}"#,
        ),
        (
            r#"{"cmd":"DELETE","key":"k"}"#,
            r#"{"ok":true,"deleted":false,"context":"Af8","acks":{"home":2,"fallback":0}}"#,
        ),
        (
            r#"{"cmd":"BULK_SET","items":[{"key":"a","value":1},{"key":"b","value":2}]}"#,
            r#"{"ok":true,"seq":4096004,"count":2}"#,
        ),
        (r#"{"cmd":"KEYS"}"#, r#"{"ok":true,"keys":["b","a"]}"#),
        (r#"{"cmd":"COUNT"}"#, r#"{"ok":true,"count":2}"#),
        (r#"{"cmd":"PING"}"#, PONG),
        (r#"  {"cmd":"ping"}  "#, PONG),
        (r#"{"cmd":"get","key":"a"}"#, r#"{"ok":true,"value":"1"}"#),
    ]);
}

#[test]
fn a_write_can_show_what_it_replaced() {
    let acks = r#""context":"Af8","acks":{"home":2,"fallback":0}"#;
    let row = |head: &str| format!("{{{head},{acks}}}");
    check(&[
        (
            r#"{"cmd":"SET","key":"k","value":"a","previous":true}"#,
            &row(r#""ok":true,"seq":4096001,"previous":null"#),
        ),
        (
            r#"{"cmd":"SET","key":"k","value":"b","previous":true}"#,
            &row(r#""ok":true,"seq":4096002,"previous":"a""#),
        ),
        (
            r#"{"cmd":"DELETE","key":"k","previous":true}"#,
            &row(r#""ok":true,"deleted":true,"previous":"b""#),
        ),
        (
            r#"{"cmd":"SET","key":"aw==","value":"/w==","encoding":"base64"}"#,
            &row(r#""ok":true,"seq":4096004"#).replace("}}", r#"},"encoding":"base64"}"#),
        ),
        (
            r#"{"cmd":"DELETE","key":"k","previous":true}"#,
            &row(r#""ok":true,"deleted":true,"previous":"/w==""#)
                .replace("}}", r#"},"encoding":"base64"}"#),
        ),
    ]);
    check_refused(
        r#"{"cmd":"DELETE","key":"k","previous":1}"#,
        "previous must be true or false",
        "bad_request",
    );
}

#[test]
fn errors_have_their_texts_and_leave_the_connection_open() {
    check_refused(r#"{"cmd":"NOPE"}"#, "Unknown command: NOPE", "bad_request");
    check_refused(r#"{"cmd":7}"#, "Unknown command: 7", "bad_request");
    check_refused(r"{}", "Unknown command: ", "bad_request");
    for line in [r#"{"cmd":"#, "nonsense", "[1]", "5", "null", r#""text""#, r#"{"cmd":"GET"} x"#] {
        check_refused(line, "Invalid JSON", "bad_request");
    }
    check_refused(r#"{"cmd":"GET"}"#, "Missing key", "bad_request");
    check_refused(r#"{"cmd":"GET","key":null}"#, "Missing key", "bad_request");
    check_refused(r#"{"cmd":"DELETE"}"#, "Missing key", "bad_request");
    check_refused(r#"{"cmd":"EXPLAIN"}"#, "Missing key", "bad_request");
    for line in [
        r#"{"cmd":"SET"}"#,
        r#"{"cmd":"SET","key":"k"}"#,
        r#"{"cmd":"SET","value":"v"}"#,
        r#"{"cmd":"SET","key":"k","value":null}"#,
        r#"{"cmd":"BULK_SET","items":[{"key":"k","value":"v"},{"key":"k"}]}"#,
        r#"{"cmd":"BULK_SET","items":[{"value":"v"}]}"#,
        r#"{"cmd":"BULK_SET","items":[5]}"#,
    ] {
        check_refused(line, "Missing key or value", "bad_request");
    }
    for line in [
        r#"{"cmd":"BULK_SET"}"#,
        r#"{"cmd":"BULK_SET","items":[]}"#,
        r#"{"cmd":"BULK_SET","items":null}"#,
        r#"{"cmd":"BULK_SET","items":{"key":"k","value":"v"}}"#,
    ] {
        check_refused(line, "No items provided", "bad_request");
    }
    check_refused(r#"{"cmd":"MGET"}"#, "No keys provided", "bad_request");
    check_refused(r#"{"cmd":"MGET","keys":["a",null]}"#, "Missing key", "bad_request");
}

#[test]
fn a_bulk_with_a_bad_item_applies_nothing() {
    let mut world = World::new();
    world.say("{\"cmd\":\"BULK_SET\",\"items\":[{\"key\":\"a\",\"value\":1},{\"key\":\"b\"}]}\n");
    assert_eq!(world.node().requests, []);
}

#[test]
fn what_is_not_a_string_is_its_json_text() {
    check(&[
        (r#"{"cmd":"SET","key":5,"value":1.50e+3}"#, SET_1),
        (r#"{"cmd":"GET","key":"5"}"#, r#"{"ok":true,"value":"1.50e+3"}"#),
        (r#"{"cmd":"GET","key":5}"#, r#"{"ok":true,"value":"1.50e+3"}"#),
        (
            r#"{"cmd":"SET","key":{"a": [1, true]},"value":{"b" : "c d"}}"#,
            &SET_1.replace("01,", "02,"),
        ),
        (r#"{"cmd":"GET","key":"{\"a\":[1,true]}"}"#, r#"{"ok":true,"value":"{\"b\":\"c d\"}"}"#),
        (r#"{"cmd":"SET","key":"","value":""}"#, &SET_1.replace("01,", "03,")),
        (r#"{"cmd":"GET","key":""}"#, r#"{"ok":true,"value":""}"#),
        (r#"{"cmd":"SET","key":"nul\u0000","value":"\ud83d\ude00"}"#, &SET_1.replace("01,", "04,")),
        (r#"{"cmd":"GET","key":"nul\u0000"}"#, "{\"ok\":true,\"value\":\"\u{1f600}\"}"),
    ]);
}

#[test]
fn base64_is_taken_when_asked_for_and_given_where_needed() {
    check(&[
        (r#"{"cmd":"SET","key":"aw==","value":"/wA=","encoding":"base64"}"#, &base64_set()),
        (r#"{"cmd":"GET","key":"k"}"#, r#"{"ok":true,"value":"/wA=","encoding":"base64"}"#),
        (r#"{"cmd":"GET","key":"aw","encoding":"base64"}"#, &b64(r#""value":"/wA=""#)),
        (r#"{"cmd":"MGET","keys":["k","x"]}"#, &b64(r#""values":["/wA=",null]"#)),
        (r#"{"cmd":"KEYS"}"#, r#"{"ok":true,"keys":["k"]}"#),
        (r#"{"cmd":"KEYS","encoding":"base64"}"#, &b64(r#""keys":["aw=="]"#)),
        (
            r#"{"cmd":"SCAN","values":true}"#,
            &b64(r#""items":[{"key":"aw==","value":"/wA="}],"cursor":"0""#),
        ),
        (
            r#"{"cmd":"GET","key":"k","siblings":true}"#,
            &b64(r#""values":["/wA="],"context":"Af4","vclock":{"00000001.7":2}"#),
        ),
    ]);
    let not = "a key or value is not valid base64";
    check_refused(r#"{"cmd":"GET","key":"*","encoding":"base64"}"#, not, "bad_request");
    let not = "with encoding base64, keys and values must be strings";
    check_refused(r#"{"cmd":"GET","key":5,"encoding":"base64"}"#, not, "bad_request");
    let not = "unknown encoding \"hex\"; use base64 or utf8";
    check_refused(r#"{"cmd":"GET","key":"k","encoding":"hex"}"#, not, "bad_request");
}

fn b64(fields: &str) -> String {
    format!(r#"{{"ok":true,{fields},"encoding":"base64"}}"#)
}

fn base64_set() -> String {
    SET_1.replace("}}", r#"},"encoding":"base64"}"#)
}

#[test]
fn options_reach_the_request() {
    let mut world = World::new();
    let id = "000102030405060708090a0b0c0d0e0f";
    world.say(&format!(
        "{{\"cmd\":\"SET\",\"key\":\"k\",\"value\":\"v\",\"level\":\"ALL\",\"r\":1,\"w\":2,\
         \"timeout_ms\":50,\"request_id\":\"{id}\",\"context\":\"Af8\",\"bucket\":\"default\"}}\n"
    ));
    let request = world.node().requests.pop().unwrap();
    assert_eq!(request.level, Consistency::All);
    assert_eq!((request.r, request.w, request.left_ms), (Some(1), Some(2), 50));
    assert_eq!(request.request_id, Some(RequestId(u128::from_str_radix(id, 16).unwrap())));
    let Op::Put { key, context, .. } = request.op else { panic!("it is a put") };
    assert_eq!(key, Key::plain("k"));
    assert_eq!(context, WriteContext::Token(vec![1, 0xff].into()));
    world.say("{\"cmd\":\"DELETE\",\"key\":\"k\",\"context\":\"\"}\n");
    let Op::Delete { context, .. } = world.node().requests.pop().unwrap().op else {
        panic!("it is a delete")
    };
    assert_eq!(context, WriteContext::Token(bytes::Bytes::new()));
}

#[test]
fn options_of_the_wrong_kind_are_refused_by_name() {
    for (field, text) in [
        (r#""r":256"#, "r must be a number from 0 to 255"),
        (r#""w":"2""#, "w must be a number from 0 to 255"),
        (
            r#""level":"most""#,
            "unknown consistency level \"most\"; the levels are one, sloppy, quorum, strict, all, \
             local, each, available",
        ),
        (r#""level":1"#, "level must be a string"),
        (r#""timeout_ms":0"#, "timeout_ms must be between 1 and 60000"),
        (r#""timeout_ms":60001"#, "timeout_ms must be between 1 and 60000"),
        (r#""timeout_ms":-1"#, "timeout_ms must be a number from 0 to 4294967295"),
        (
            r#""request_id":"+0102030405060708090a0b0c0d0e0f0""#,
            "request_id must be 32 hexadecimal digits, not all zero",
        ),
        (
            r#""request_id":"00000000000000000000000000000000""#,
            "request_id must be 32 hexadecimal digits, not all zero",
        ),
        (r#""siblings":1"#, "siblings must be true or false"),
        (r#""debug":"yes""#, "debug must be true or false"),
    ] {
        check_refused(&format!(r#"{{"cmd":"GET","key":"k",{field}}}"#), text, "bad_request");
    }
    let text = "the context token is not valid base64url; read the key again and use the context \
                token from that reply";
    check_refused(r#"{"cmd":"SET","key":"k","value":1,"context":"?"}"#, text, "bad_context");
    let text = "require must be `isolated`, not \"luck\"";
    let line = r#"{"cmd":"BULK_SET","items":[{"key":1,"value":1}],"require":"luck"}"#;
    check_refused(line, text, "bad_request");
    let text = "invalid cursor: use 0 or the cursor returned by the previous page";
    check_refused(r#"{"cmd":"SCAN","cursor":"x"}"#, text, "bad_cursor");
    check_refused(r#"{"cmd":"SCAN","limit":0}"#, "limit must be at least 1", "bad_request");
}

#[test]
fn unknown_fields_are_ignored_and_doubled_ones_refused() {
    check(&[(r#"{"cmd":"PING","client":"x","trace":{"id":1}}"#, PONG)]);
    let twice = "a field appears twice";
    check_refused(r#"{"cmd":"PING","cmd":"GET"}"#, twice, "bad_request");
    check_refused(r#"{"cmd":"PING","x":1,"x":2}"#, twice, "bad_request");
    check_refused(r#"{"cmd":"PING","key":1,"k\u0065y":2}"#, twice, "bad_request");
    let line = r#"{"cmd":"BULK_SET","items":[{"key":"a","value":1,"value":2}]}"#;
    check_refused(line, twice, "bad_request");
}

#[test]
fn what_comes_later_is_refused_by_name() {
    for command in ["SUBSCRIBE", "subscribe"] {
        let answer = World::new().say(&format!("{{\"cmd\":\"{command}\",\"key\":\"k\"}}\n"));
        assert!(answer.contains(r#""code":"not_supported""#), "{answer}");
        assert!(answer.contains(&command.to_uppercase()), "{answer}");
    }
}

#[test]
fn a_condition_is_never_ignored() {
    for (line, code) in [
        (r#"{"cmd":"EXPIRE","key":"k","ttl":1,"if_match":"*"}"#, "not_supported"),
        (r#"{"cmd":"INCR","key":"k","if_absent":true}"#, "not_supported"),
        (r#"{"cmd":"BULK_SET","items":[{"key":"k","value":1}],"if_value":2}"#, "not_supported"),
        (r#"{"cmd":"BULK_SET","items":[{"key":"k","value":1,"if_absent":true}]}"#, "not_supported"),
        (r#"{"cmd":"SET","key":"k","value":1,"if_absent":true,"context":""}"#, "not_supported"),
        (r#"{"cmd":"SET","key":"k","value":1,"if_absent":true,"if_match":"*"}"#, "bad_request"),
        (r#"{"cmd":"SET","key":"k","value":1,"if_absent":"yes"}"#, "bad_request"),
        (r#"{"cmd":"DELETE","key":"k","if_match":"?"}"#, "bad_context"),
    ] {
        let mut world = World::new();
        let answer = world.say(&format!("{line}\n"));
        assert!(answer.contains(&format!(r#""code":"{code}""#)), "{line}: {answer}");
        assert_eq!(world.node().requests, []);
    }
}

#[test]
fn a_bucket_holds_for_every_key_of_its_request() {
    let mut world = World::new();
    let carts = BucketId::named("carts");
    for line in [
        r#"{"cmd":"SET","key":"k","value":"v","bucket":"carts"}"#,
        r#"{"cmd":"BULK_SET","items":[{"key":"k","value":"v"}],"bucket":"carts"}"#,
        r#"{"cmd":"MGET","keys":["k"],"bucket":"carts"}"#,
        r#"{"cmd":"SCAN","bucket":"carts"}"#,
        r#"{"cmd":"COUNT","bucket":"carts"}"#,
        r#"{"cmd":"KEYS","prefix":"k","bucket":"carts"}"#,
        r#"{"cmd":"CONFLICTS","bucket":"carts"}"#,
    ] {
        let answer = world.say(&format!("{line}\n"));
        assert!(answer.starts_with(r#"{"ok":true"#), "{line}: {answer}");
    }
    let requests = world.node().requests.clone();
    assert!(requests.iter().all(|request| request.op.bucket() == Some(carts)), "{requests:?}");
    assert_eq!(requests.len(), 7);
    check_refused(r#"{"cmd":"GET","key":"k","bucket":"a b"}"#, BAD_BUCKET, "bad_request");
}

const BAD_BUCKET: &str =
    "a bucket name must be 1 to 64 letters, digits, dots, underscores or hyphens";

#[test]
fn a_change_of_a_bucket_says_what_is_to_be_different() {
    let mut world = World::new();
    let line = r#"{"cmd":"BUCKET_SET","bucket":"b","level":"all","r":0,"view":"Siblings"}"#;
    assert_eq!(world.say(&format!("{line}\n")), "{\"ok\":true,\"epoch\":2}\n");
    let request = world.node().requests.last().unwrap().clone();
    let expected = BucketChange {
        linearizable: None,
        name: "b".into(),
        level: Some(Consistency::All),
        r: Some(0),
        view: Some(Concurrent::Siblings),
        ..BucketChange::default()
    };
    assert_eq!(request.op, Op::Define(Box::new(expected)));
    let answer = world.say("{\"cmd\":\"BUCKETS\"}\n");
    assert!(answer.starts_with("{\"ok\":true,\"epoch\":"), "{answer}");
    check_refused(r#"{"cmd":"BUCKET_CREATE"}"#, "Missing bucket", "bad_request");
    let text = "unknown view \"all\"; the views are winner and siblings";
    check_refused(r#"{"cmd":"BUCKET_SET","bucket":"b","view":"all"}"#, text, "bad_request");
    let text = r#"unknown rule "newest"; the rules are union, json-merge, max, min and none"#;
    let line = r#"{"cmd":"BUCKET_SET","bucket":"b","prefix":"a/","merge":"newest"}"#;
    check_refused(line, text, "bad_request");
    let mut rule = |line: &str| {
        world.say(&format!("{line}\n"));
        let Op::Define(change) = world.node().requests.last().unwrap().op.clone() else {
            panic!("it changes a bucket")
        };
        change.rule
    };
    let line = r#"{"cmd":"BUCKET_SET","bucket":"b","prefix":"a/","merge":"json-merge"}"#;
    assert_eq!(rule(line), Some((String::from("a/"), Some(Merge::Json))));
    let line = r#"{"cmd":"BUCKET_SET","bucket":"b","prefix":"a/","merge":"none"}"#;
    assert_eq!(rule(line), Some((String::from("a/"), None)));
}

#[test]
fn a_collection_that_lost_to_a_string_is_listed_with_its_type() {
    let mut world = World::new();
    world.node().add_sibling("k", "\x01a");
    world.node().entries.get_mut(&Key::plain("k")).unwrap()[0].tag = Kind::Set.tag();
    world.node().add_sibling("k", "new");
    let answer = world.say("{\"cmd\":\"GET\",\"key\":\"k\",\"siblings\":true}\n");
    assert!(answer.contains(r#""values":["new","[\"a\"]"],"types":["string","set"],"#), "{answer}");
}

#[test]
fn siblings_are_counted_listed_and_told_as_conflicts() {
    let mut world = World::new();
    world.node().add_sibling("k", "old");
    world.node().add_sibling("k", "new");
    let answer = world.say("{\"cmd\":\"GET\",\"key\":\"k\"}\n");
    assert_eq!(answer, "{\"ok\":true,\"value\":\"new\",\"siblings\":2}\n");
    let answer = world.say("{\"cmd\":\"GET\",\"key\":\"k\",\"siblings\":true}\n");
    let values = r#"{"ok":true,"values":["new","old"],"context":"Af4","vclock":{"00000001.7":1}}"#;
    assert_eq!(answer, format!("{values}\n"));
    let answer = world.say("{\"cmd\":\"GET\",\"key\":\"x\",\"siblings\":true}\n");
    assert_eq!(answer, "{\"ok\":true,\"values\":[],\"context\":\"Af4\",\"vclock\":{}}\n");
    let answer = world.say("{\"cmd\":\"CONFLICTS\"}\n");
    let sibling =
        |value| format!(r#"{{"value":"{value}","dot":"00000001.7:1","written_ms":5000}}"#);
    let expected = format!(
        r#"{{"ok":true,"conflicts":[{{"key":"k","siblings":[{},{}]}}],"cursor":"0"}}"#,
        sibling("new"),
        sibling("old")
    );
    assert_eq!(answer, format!("{expected}\n"));
}

#[test]
fn explain_tells_what_every_replica_holds() {
    let mut world = World::new();
    world.node().add_sibling("k", "v");
    let answer = world.say("{\"cmd\":\"EXPLAIN\",\"key\":\"k\"}\n");
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["slot"], 7629);
    assert_eq!(answer["token"], Key::plain("k").token.0.to_string());
    let states: Vec<&str> = answer["replicas"]
        .as_array()
        .unwrap()
        .iter()
        .map(|replica| replica["state"].as_str().unwrap())
        .collect();
    assert_eq!(states, ["present", "absent", "unknown", "no_answer"]);
    assert_eq!(answer["replicas"][0]["versions"][0]["dot"], "00000001.7:1");
}

/// Regression: a SET with a token, a DELETE or a bulk write left an earlier GET's context in place,
/// so the next plain SET became a sibling of the value that the same connection had just written.
#[test]
fn any_write_uses_up_what_was_shown() {
    for write in [
        r#"{"cmd":"SET","key":"k","value":"w","context":"Af8"}"#,
        r#"{"cmd":"DELETE","key":"k"}"#,
        r#"{"cmd":"BULK_SET","items":[{"key":"k","value":"w"}]}"#,
    ] {
        let mut world = World::new();
        world.node().add_sibling("k", "v");
        world.say("{\"cmd\":\"GET\",\"key\":\"k\"}\n");
        world.say(&format!("{write}\n"));
        world.say("{\"cmd\":\"SET\",\"key\":\"k\",\"value\":\"x\"}\n");
        let Op::Put { context, .. } = world.node().requests.pop().unwrap().op else {
            panic!("it is a put")
        };
        assert_eq!(context, WriteContext::Known, "{write}");
    }
}

#[test]
fn a_level_for_the_connection_holds_for_what_follows() {
    let mut world = World::new();
    let answer = world.say("{\"cmd\":\"CONSISTENCY\"}\n");
    assert_eq!(answer, "{\"ok\":true,\"level\":\"strict\"}\n");
    let answer = world.say("{\"cmd\":\"CONSISTENCY\",\"level\":\"sloppy\"}\n");
    assert_eq!(answer, "{\"ok\":true,\"level\":\"sloppy\"}\n");
    world.say(
        "{\"cmd\":\"GET\",\"key\":\"k\"}\n{\"cmd\":\"GET\",\"key\":\"k\",\"level\":\"one\"}\n",
    );
    let levels: Vec<Consistency> =
        world.node().requests.iter().map(|request| request.level).collect();
    assert_eq!(levels, [Consistency::Sloppy, Consistency::One]);
}

#[test]
fn debug_is_ignored_unless_faults_may_be_injected() {
    let line = "{\"cmd\":\"SET\",\"key\":\"k\",\"value\":\"v\",\"debug\":true}\n";
    let mut world = World::new();
    assert!(world.say(line).ends_with(",\"debug\":\"ignored\"}\n"));
    world.node().allow_fault_injection = true;
    assert!(!world.say(line).contains("debug"));
}

#[test]
fn faults_carry_code_outcome_and_what_a_retry_needs() {
    let mut world = World::new();
    world.node().fault = Some(Fault::Overloaded { what: "inbox".to_string(), retry_after_ms: 20 });
    let answer = world.say("{\"cmd\":\"GET\",\"key\":\"k\"}\n");
    assert!(answer.contains(r#""code":"overloaded","outcome":"refused","retry_after_ms":20}"#));
    let (request_id, detail) = (RequestId(0xab), "1 of 2 answered".to_string());
    world.node().fault = Some(Fault::OutcomeUnknown { request_id, detail });
    let answer = world.say("{\"cmd\":\"SET\",\"key\":\"k\",\"value\":1}\n");
    let end = concat!(
        r#""code":"outcome_unknown","outcome":"unknown","#,
        r#""request_id":"000000000000000000000000000000ab"}"#
    );
    assert!(answer.ends_with(&format!("{end}\n")), "{answer}");
    for line in [r#"{"cmd":"KEYS"}"#, r#"{"cmd":"MGET","keys":[1,2]}"#] {
        let answer = world.say(&format!("{line}\n"));
        assert!(answer.contains("outcome_unknown"), "{answer}");
    }
}

#[test]
fn keys_and_count_walk_page_after_page() {
    let mut world = World::new();
    let items: Vec<String> =
        (0..2_500).map(|index| format!(r#"{{"key":"p{index}","value":1}}"#)).collect();
    world.say(&format!("{{\"cmd\":\"BULK_SET\",\"items\":[{}]}}\n", items.join(",")));
    let answer = world.say("{\"cmd\":\"KEYS\"}\n");
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["keys"].as_array().unwrap().len(), 2_500);
    assert_eq!(answer.get("truncated"), None);
    let answer = world.say("{\"cmd\":\"KEYS\",\"limit\":1200}\n");
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["keys"].as_array().unwrap().len(), 1_200);
    assert_eq!(answer["truncated"], true);
    let cursor = answer["cursor"].as_str().unwrap();
    let answer = world.say(&format!("{{\"cmd\":\"KEYS\",\"cursor\":{cursor}}}\n"));
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["keys"].as_array().unwrap().len(), 1_300);
    let answer = world.say("{\"cmd\":\"COUNT\",\"prefix\":\"p2\"}\n");
    assert_eq!(answer, "{\"ok\":true,\"count\":611}\n");
    let answer = world.say("{\"cmd\":\"SCAN\",\"limit\":5000}\n");
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["keys"].as_array().unwrap().len(), 1_000);
}

#[test]
fn keys_without_a_limit_or_a_cursor_lists_every_key_or_fails() {
    let mut world = World::new();
    let mut store = |key: String| {
        let dot = crate::causality::Dot::default();
        let entry = crate::causality::Entry::register(dot, crate::time::Hlc(1), "v".into());
        world.node().entries.insert(Key::plain(key), vec![entry]);
    };
    let count = ANSWER_BYTES_MAX / KEY_BYTES_MAX + 2_000;
    (0..=KEYS_LIMIT_DEFAULT).for_each(|index| store(format!("short{index}")));
    (0..count).for_each(|index| store(format!("{index:KEY_BYTES_MAX$}")));
    let mut ask = |line: &str| -> serde_json::Value {
        serde_json::from_str(&world.say(&format!("{line}\n"))).unwrap()
    };
    let all = ask(r#"{"cmd":"KEYS","prefix":"short"}"#);
    assert_eq!(all["keys"].as_array().unwrap().len(), KEYS_LIMIT_DEFAULT + 1);
    assert_eq!(all.get("truncated"), None);
    assert_eq!(ask(r#"{"cmd":"KEYS","prefix":"short","cursor":0}"#)["truncated"], true);
    let refused = ask(r#"{"cmd":"KEYS"}"#);
    assert!(refused["code"] == "bad_request" && refused.get("keys").is_none());
}

#[test]
fn limits_are_answered_and_the_connection_goes_on() {
    let key = "k".repeat(KEY_BYTES_MAX + 1);
    let text = "the key is 4097 bytes long; the limit is 4096";
    check_refused(&format!(r#"{{"cmd":"GET","key":"{key}"}}"#), text, "key_too_large");
    let value = "v".repeat(VALUE_BYTES_MAX + 1);
    let text = "the value is 1048577 bytes long; the limit is 1048576 (set by serve \
                --value-bytes-max or by the bucket)";
    check_refused(
        &format!(r#"{{"cmd":"SET","key":1,"value":"{value}"}}"#),
        text,
        "value_too_large",
    );
    let deep = format!("{}{}", "[".repeat(JSON_DEPTH_MAX), "]".repeat(JSON_DEPTH_MAX));
    let text = "the request is nested deeper than 32 levels";
    check_refused(&format!(r#"{{"cmd":"SET","key":1,"value":{deep}}}"#), text, "bad_request");
    let deepest = format!("{}{}", "[".repeat(JSON_DEPTH_MAX - 1), "]".repeat(JSON_DEPTH_MAX - 1));
    check(&[(&format!(r#"{{"cmd":"SET","key":1,"value":{deepest}}}"#), SET_1)]);
    let bottomless = "[".repeat(100_000);
    check_refused(&format!(r#"{{"cmd":"SET","key":{bottomless}}}"#), "Invalid JSON", "bad_request");
    let items = vec![r#"{"key":1,"value":1}"#; BATCH_KEYS_MAX + 1].join(",");
    let answer = World::new().say(&format!("{{\"cmd\":\"BULK_SET\",\"items\":[{items}]}}\n"));
    assert!(answer.contains("batch_too_large"), "{answer}");
}

#[test]
fn a_line_above_the_limit_is_dropped_as_it_comes() {
    let mut world = World::with_value_bytes_max(1_000);
    let line_bytes_max = 8 * 1_000 + 64 * 1024;
    world.say("{\"cmd\":");
    for _ in 0..100 {
        assert_eq!(world.say(&"x".repeat(1_000)), "");
        assert!(world.pending_bytes() <= line_bytes_max + 1_000);
    }
    let answer = world.say("\n{\"cmd\":\"PING\"}\n");
    let text =
        format!("the line is longer than the limit of {line_bytes_max} bytes and was discarded");
    assert_eq!(answer, format!("{}\n{PONG}\n", refusal(&text, "bad_request")));
}

#[test]
fn info_status_and_ring_are_answered_before_there_is_a_cluster() {
    let mut world = World::new();
    world.node().unborn = true;
    let info: serde_json::Value = serde_json::from_str(&world.say("{\"cmd\":\"INFO\"}\n")).unwrap();
    for (field, value) in [
        ("ok", serde_json::json!(true)),
        ("node_id", "n1".into()),
        ("role", "peer".into()),
        ("term", 0.into()),
        ("primary", serde_json::Value::Null),
        ("host", "127.0.0.1".into()),
        ("port", 6379.into()),
        ("cluster_port", 7379.into()),
    ] {
        assert_eq!(info[field], value, "{field}");
    }
    let status = world.say("{\"cmd\":\"STATUS\"}\n");
    assert!(status.contains(r#""phase":"unborn""#), "{status}");
    let ring = world.say("{\"cmd\":\"RING\"}\n");
    assert_eq!(ring, "{\"ok\":true,\"epoch\":0,\"partitions\":0,\"arcs\":[]}\n");
}

#[test]
fn a_write_with_an_id_is_a_retry_unless_it_says_that_it_is_the_first_try() {
    use crate::api::Attempt::{Again, First};
    let (mut world, id) = (World::new(), "01977a53-4b7c-7def-8123-456789abcdef");
    let tries = [("", Again), (r#","first_try":true"#, First), (r#","first_try":false"#, Again)];
    for (field, attempt) in tries {
        let line = format!(r#"{{"cmd":"SET","key":"k","value":1,"request_id":"{id}"{field}}}"#);
        world.say(&format!("{line}\n"));
        assert_eq!(world.node().requests.last().unwrap().attempt, attempt, "{line}");
    }
}
