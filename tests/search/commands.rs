//! The interfaces of search on one node, and bad input.

use std::time::Duration;

use peerage::client::Client;
use serde_json::{Value, json};

use super::{INDEXING, ask, enable, keys, load, lone_node, ok, run, wait_indexed};
use crate::harness::json::mismatch;
use crate::harness::{Node, cli, cli_with_input, printed, python, wait_for};

const TOKYO: &str = "\u{6771}\u{4eac}";

/// A node whose values were written before search was turned on.
fn library() -> Node {
    let node = lone_node(&[]);
    let japanese = format!("\u{79c1}\u{306f}{TOKYO}\u{306b}\u{4f4f}\u{3080}");
    load(
        &node,
        [
            ("fox", "The quick brown fox jumps over the lazy dog"),
            ("dogs", "Dogs, dogs and more dogs"),
            ("cafe", "Un Caf\u{e9} brown"),
            ("home", &japanese),
        ],
    );
    enable(&node, "text");
    node
}

fn check(node: &Node, request: Value, expected: &Value) {
    let shown = request.to_string();
    assert_eq!(mismatch(&ask(&mut node.json(), request), expected), None, "{shown:.200}");
}

#[test]
fn every_json_command_finds_values_that_were_there_before() {
    let node = library();
    for (request, expected) in [
        (json!({"cmd": "SEARCH", "query": "dog"}), vec!["dogs", "fox"]),
        (json!({"cmd": "SEARCH", "query": "dog", "limit": 1}), vec!["dogs"]),
        (json!({"cmd": "SEARCH", "query": "JUMPING dog"}), vec!["fox"]),
        (json!({"cmd": "SEARCH", "query": "cafe OR fox"}), vec!["cafe", "fox"]),
        (json!({"cmd": "SEARCH", "query": "cafe fox", "mode": "any"}), vec!["cafe", "fox"]),
        (json!({"cmd": "SEARCH", "query": "brown NOT fox"}), vec!["cafe"]),
        (json!({"cmd": "SEARCH", "query": TOKYO}), vec!["home"]),
        (json!({"cmd": "SEARCH_PHRASE", "phrase": "brown fox"}), vec!["fox"]),
        (json!({"cmd": "SEARCH_PHRASE", "phrase": "fox brown"}), vec![]),
        (json!({"cmd": "SEARCH_PREFIX", "prefix": "Bro"}), vec!["cafe", "fox"]),
    ] {
        assert_eq!(keys(&ok(&mut node.json(), request.clone())), expected, "{request}");
    }
    let hit =
        json!({"key": "cafe", "snippet": "Un Caf\u{e9} brown", "highlights": [[3, 7], [8, 13]]});
    check(
        &node,
        json!({"cmd": "SEARCH", "query": "brown cafe"}),
        &json!({"hits": [hit], "total": 1}),
    );
    check(&node, json!({"cmd": "SEARCH", "query": "dog", "limit": 1}), &json!({"total": 2}));
    check(&node, json!({"cmd": "TERM_FREQUENCY", "term": "BROWN"}), &json!({"count": 2}));
    let page = |term: &str, more| json!({"terms": [{"term": term, "count": 1}], "more": more});
    check(&node, json!({"cmd": "TERMS", "prefix": "do", "limit": 1}), &page("dog", true));
    check(&node, json!({"cmd": "TERMS", "prefix": "do", "after": "dog"}), &page("dogs", false));
}

#[test]
fn deleted_changed_and_expired_values_are_never_shown() {
    let node = library();
    let mut client = node.json();
    let search = |query: &str| json!({"cmd": "SEARCH", "query": query});
    assert_eq!(keys(&ok(&mut client, search("brown"))).len(), 2);
    ok(&mut client, json!({"cmd": "DELETE", "key": "fox"}));
    ok(&mut client, json!({"cmd": "SET", "key": "cafe", "value": "black"}));
    ok(&mut client, json!({"cmd": "SET", "key": "dogs", "value": "other dogs"}));
    check(&node, search("brown"), &json!({"hits": [], "total": 0}));
    check(&node, search("dog"), &json!({"hits": [{"key": "dogs", "value": "other dogs"}]}));
    ok(&mut client, json!({"cmd": "EXPIRE", "key": "dogs", "ttl": 0.2}));
    wait_for("the expiry", || {
        (ask(&mut client, json!({"cmd": "GET", "key": "dogs"}))["ok"] == false).then_some(())
    });
    check(&node, search("dog"), &json!({"hits": []}));
    wait_for("the next commit", || {
        (keys(&ok(&mut client, search("black"))) == ["cafe"]).then_some(())
    });
}

#[test]
fn a_page_is_filled_although_its_best_candidates_were_just_deleted() {
    let node = lone_node(&[]);
    enable(&node, "text");
    let value = |number| if number < 30 { "word" } else { "word among others" };
    load(&node, (0..33).map(|number| (format!("k{number}"), value(number))));
    wait_indexed(&node, INDEXING);
    let deletes: Vec<String> = (0..30).map(|number| format!("k{number}")).collect();
    node.resp().say(&format!("DEL {}", deletes.join(" ")));
    let found = ok(&mut node.json(), json!({"cmd": "SEARCH", "query": "word", "limit": 3}));
    assert_eq!((keys(&found).len(), &found["total"]), (3, &json!(3)), "{found}");
}

#[test]
fn buckets_have_their_own_settings_and_values() {
    let node = library();
    run(&node, &["bucket", "create", "de", "--search", "text", "--language", "german"]);
    ok(
        &mut node.json(),
        json!({"cmd": "SET", "bucket": "de", "key": "h", "value": "H\u{e4}user dog"}),
    );
    let search =
        |query: &str| json!({"cmd": "SEARCH", "bucket": "de", "query": query, "fresh": true});
    check(&node, search("haus OR dog OR fox"), &json!({"hits": [{"key": "h"}], "total": 1}));
    assert!(run(&node, &["bucket", "list"]).contains(r#""search":"text","language":"german""#));
    let again = json!({"cmd": "BUCKET_CREATE", "bucket": "de", "search": "off"});
    check(&node, again, &json!({"code": "bad_bucket"}));
    run(&node, &["bucket", "set", "de", "--language", "none"]);
    check(&node, search("haus"), &json!({"hits": []}));
    check(&node, search("hauser"), &json!({"total": 1}));
    run(&node, &["bucket", "set", "de", "--search", "off"]);
    let refusal = ask(&mut node.json(), search("dog"));
    assert!(refusal["error"].as_str().unwrap().contains("`peerage bucket set de --search text`"));
    check(&node, json!({"cmd": "SEARCH", "query": "dog"}), &json!({"total": 2}));
}

#[test]
fn bad_input_gets_an_error_or_a_warning() {
    let node = library();
    let brackets = format!("{}a{}", "(".repeat(1_000), ")".repeat(1_000));
    for (request, code, words) in [
        (json!({"cmd": "SEARCH"}), "bad_request", "Missing query"),
        (json!({"cmd": "SEARCH", "query": 5}), "bad_request", "must be a string"),
        (json!({"cmd": "SEARCH", "query": ""}), "bad_request", "no words"),
        (json!({"cmd": "SEARCH", "query": brackets}), "bad_request", "levels of brackets"),
        (json!({"cmd": "SEARCH", "query": "(".repeat(100_000)}), "bad_request", "the limit is"),
        (json!({"cmd": "SEARCH", "query": "a", "limit": 0}), "bad_request", "limit"),
        (json!({"cmd": "SEARCH", "query": "a", "mode": "x"}), "bad_request", "mode must be"),
        (json!({"cmd": "SEARCH", "query": "a", "bucket": "x"}), "no_bucket", "bucket"),
        (json!({"cmd": "SEARCH_SEMANTIC", "query": "a", "threshold": 2}), "bad_request", "-1 to 1"),
        (json!({"cmd": "SEARCH_SEMANTIC", "query": "a"}), "not_supported", "--search semantic"),
        (
            json!({"cmd": "BUCKET_SET", "bucket": "default", "language": "x"}),
            "bad_request",
            "english",
        ),
        (json!({"cmd": "BUCKET_SET", "bucket": "x", "search": "text"}), "no_bucket", "bucket"),
    ] {
        let reply = ask(&mut node.json(), request);
        assert!(
            reply["code"] == code && reply["error"].as_str().unwrap().contains(words),
            "{reply}"
        );
    }
    let tolerated = json!({"total": 1, "warnings": ["a bracket is not closed"]});
    check(&node, json!({"cmd": "SEARCH", "query": "(fox"}), &tolerated);
    let mut redis = node.resp();
    redis.call(&[b"SET", b"binary", b"fox \xff"]);
    redis.call(&[b"SET", b"\xff", b"wolf"]);
    check(
        &node,
        json!({"cmd": "SEARCH", "query": "fox", "fresh": true}),
        &json!({"total": 1, "skipped": 1}),
    );
    let encoded = json!({"hits": [{"key": "/w==", "snippet": "wolf"}], "encoding": "base64"});
    check(&node, json!({"cmd": "SEARCH", "query": "wolf"}), &encoded);
}

#[test]
fn redis_clients_and_the_command_line_search() {
    let node = library();
    let listed = run(&node, &["search", "lazy", "dogs", "-o", "table"]);
    assert!(listed.contains("the [lazy] [dog]\n1 of 1 matches"), "{listed}");
    let reply = node.resp().say("KV.SEARCH bro MODE prefix LIMIT 1 FRESH");
    let [_, total, .., hits] = reply.array() else { panic!("{reply:?}") };
    assert_eq!((total.int(), hits.array().len()), (2, 1));
    assert_eq!(hits.array()[0].array()[1].bytes(), b"cafe");
    assert!(format!("{:?}", node.resp().say("KV.SEARCH a LIMIT")).contains("syntax error"));
    assert!(run(&node, &["index", "rebuild"]).contains(r#""partitions_current":32,"values":4"#));
    assert_eq!(run(&node, &["search", "dog"]).lines().count(), 2);
    let refused = cli(&["search", "dog", "--mode", "semantic", "--addr", &node.addr()]);
    assert!(printed(&refused).contains("--search semantic"), "{}", printed(&refused));
}

#[test]
fn the_rust_and_python_clients_search() {
    let node = library();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut client =
            Client::new([node.addr()]).with_timeout(Duration::from_secs(15)).with_session("");
        client.set("new", "a wolf").await.unwrap();
        let found = client.search("wolf").await.unwrap();
        assert_eq!(
            (&found.hits[0].key[..], &found.hits[0].highlights[..]),
            (&b"new"[..], &[(2, 6)][..])
        );
        assert_eq!(client.search_phrase("lazy dog").fresh().await.unwrap().total, 1);
        assert_eq!(client.search_prefix("do").limit(1).await.unwrap().hits.len(), 1);
    });
    let script = "
import sys
from peerage import KVClient
client = KVClient(addresses=[sys.argv[1]], timeout=30, session=True)
client.set('py', 'a python')
[hit] = client.search('pythons')
assert (hit.key, hit.snippet[slice(*hit.highlights[0])]) == ('py', 'python'), hit
assert client.search_phrase('brown fox')[0].key == 'fox'
assert client.search_prefix('do', limit=1).total == 2
assert client.term_frequency('brown') == 2
assert list(client.terms('do')) == [('dog', 1), ('dogs', 1)]
";
    python(script, &node);
}

#[test]
fn dev_turns_text_search_on() {
    let output = cli_with_input(
        &["dev", "--nodes", "1", "--port", "0"],
        b"set k running dogs\nsearch run\n",
    );
    assert!(printed(&output).contains("[running] dogs"), "{}", printed(&output));
}
