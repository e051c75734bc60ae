//! Tests of session tokens, carried in a newline-JSON field or by a RESP connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::api::{Op, WriteContext};
use crate::cluster::{ClusterId, Layout};

/// A node of a cluster with four partitions.
fn world() -> World {
    let mut world = World::new();
    let layout = Layout {
        epoch: 1,
        previous: [0; 32],
        cluster: ClusterId([7; 16]),
        feature_level: crate::cluster::LEVEL_MAX,
        extension: crate::cluster::Extension::default(),
        buckets: crate::api::Buckets::default(),
        partitions: 4,
        replicas: 1,
        roles: BTreeMap::new(),
        voters: Vec::new(),
        table: Vec::new(),
    };
    world.node().layout = Some(Arc::new(layout));
    world
}

fn token(answer: &str) -> String {
    let from = answer.find("\"session\":\"").expect(answer) + 11;
    answer[from..].split('"').next().unwrap().to_string()
}

/// The number of actors in the last request's session clock.
fn carried(world: &mut World) -> Option<usize> {
    let request = world.node().requests.last().unwrap();
    request.session.as_ref().map(|session| session.seen.actors())
}

#[test]
fn a_json_client_is_given_its_session_by_each_answer() {
    let mut world = world();
    let none = world.say("{\"cmd\":\"GET\",\"key\":\"k\"}\n");
    assert!(!none.contains("session"), "{none}");
    assert_eq!(carried(&mut world), None);
    let set = world.say("{\"cmd\":\"SET\",\"key\":\"k\",\"value\":\"v\",\"session\":\"\"}\n");
    assert_eq!(carried(&mut world), Some(0));
    let written = token(&set);
    let absent =
        world.say(&format!("{{\"cmd\":\"GET\",\"key\":\"x\",\"session\":\"{written}\"}}\n"));
    assert!(absent.contains("not_found"), "{absent}");
    assert_eq!(token(&absent), written, "nothing was seen there");
    let mget = format!("{{\"cmd\":\"MGET\",\"keys\":[\"x\",\"k\"],\"session\":\"{written}\"}}\n");
    let read = token(&world.say(&mget));
    assert_eq!(carried(&mut world), Some(1));
    assert_ne!(read, written, "the value was written by another actor than the answer said");
    let bulk = "{\"cmd\":\"BULK_SET\",\"items\":[{\"key\":1,\"value\":2}],\"session\":\"\"}\n";
    token(&world.say(bulk));
}

#[test]
fn a_session_that_cannot_be_is_refused_and_nothing_is_asked() {
    let mut world = world();
    for (line, code) in [
        (r#"{"cmd":"GET","key":"k","session":"!"}"#, "bad_session"),
        (r#"{"cmd":"GET","key":"k","session":"AQID"}"#, "bad_session"),
        (r#"{"cmd":"GET","key":"k","session":7}"#, "bad_request"),
        (r#"{"cmd":"SCAN","session":""}"#, "not_supported"),
        (r#"{"cmd":"COUNT","session":""}"#, "not_supported"),
    ] {
        let answer = world.say(&format!("{line}\n"));
        assert!(answer.contains(&format!("\"code\":\"{code}\"")), "{line}: {answer}");
    }
    assert_eq!(world.node().requests, []);
}

#[test]
fn a_redis_client_has_its_session_with_its_connection() {
    let mut one = world();
    one.say("SET k v\r\n");
    assert_eq!(carried(&mut one), None);
    assert_eq!(one.say("KV.SESSION\r\n"), "$0\r\n\r\n");
    assert_eq!(one.say("GET k\r\n"), "$1\r\nv\r\n");
    assert_eq!(carried(&mut one), Some(0));
    let answer = one.say("KV.SESSION\r\n");
    let token = answer.split("\r\n").nth(1).unwrap();
    one.say("GET k\r\n");
    assert_eq!(carried(&mut one), Some(1));
    let mut other = world();
    assert_eq!(other.say(&format!("KV.SESSION {token}\r\n")), answer);
    other.say("GET k\r\n");
    assert_eq!(carried(&mut other), Some(1));
    let refused = other.say("KV.SESSION AQID\r\n");
    assert!(refused.starts_with("-ERR the session token is corrupt"), "{refused}");
    other.say("RESET\r\n");
    other.say("GET k\r\n");
    assert_eq!(carried(&mut other), None);
    assert!(matches!(other.node().requests.last().unwrap().op, Op::Get { .. }));
}

#[test]
fn an_earlier_read_of_its_connection_is_not_the_context_of_a_write() {
    let json =
        ["{\"cmd\":\"GET\",\"key\":\"k\"}\n", "{\"cmd\":\"SET\",\"key\":\"k\",\"value\":1}\n"];
    for [read, write] in [json, ["GET k\r\n", "SET k 1\r\n"], ["MGET k j\r\n", "KV.PUT k 1\r\n"]] {
        let mut world = World::new();
        world.node().add_sibling("k", "v");
        world.say(read);
        world.say(write);
        let Op::Put { context, .. } = &world.node().requests.last().unwrap().op else { panic!() };
        assert_eq!(*context, WriteContext::Known, "{write}");
    }
}
