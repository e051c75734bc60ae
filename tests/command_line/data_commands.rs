//! End-to-end CLI tests: every data command against a live cluster, exit codes, output formats, and
//! the `dev` prompt through a pipe.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use peerage::client::{Call, Change, Client, Context, Level, TypedValue, ValueType};
use serde_json::{Value as JsonValue, json};

use crate::harness::{
    self, Node, Value, cli, cli_with_input, free_port, printed, run, skip_if_small,
};

/// Runs a command against `node` that must succeed, and returns its standard output.
fn done(node: &Node, arguments: &[&str]) -> String {
    let output = run(node, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", printed(&output));
    String::from_utf8(output.stdout).expect("these outputs are text")
}

fn rows(text: &str) -> Vec<JsonValue> {
    text.lines().map(|line| serde_json::from_str(line).expect("a row is JSON")).collect()
}

#[test]
fn data_commands_do_what_their_names_say_through_any_node() {
    let nodes = Node::cluster(3, &[]);
    let (one, two, three) = (&nodes[0], &nodes[1], &nodes[2]);
    done(one, &["set", "user:1", "Ada"]);
    assert_eq!(done(two, &["get", "user:1"]), "Ada");
    done(two, &["set", "user:2", "Grace", "--level", "all"]);
    let found = rows(&done(three, &["mget", "user:1", "nobody", "user:2"]));
    assert_eq!(found[0]["value"], "Ada");
    assert_eq!(found[1]["value"], JsonValue::Null);
    assert_eq!(found[2]["value"], "Grace");
    let listed = rows(&done(one, &["scan", "--prefix", "user:", "--values"]));
    let mut keys: Vec<_> = listed.iter().map(|row| row["key"].to_string()).collect();
    keys.sort();
    assert_eq!(keys, ["\"user:1\"", "\"user:2\""]);
    done(three, &["del", "user:1"]);
    let absent = run(one, &["get", "user:1"]);
    assert_eq!(absent.status.code(), Some(1), "{}", printed(&absent));
    assert!(printed(&absent).contains("not found"), "{}", printed(&absent));
}

#[test]
fn a_bucket_is_made_at_one_node_and_used_at_another() {
    let nodes = Node::cluster(3, &[]);
    let (one, two) = (&nodes[0], &nodes[1]);
    let unknown = run(one, &["set", "k", "v", "--bucket", "carts"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(printed(&unknown).contains("peerage bucket create"), "{}", printed(&unknown));
    done(one, &["bucket", "create", "carts", "--view", "siblings", "--level", "quorum"]);
    done(one, &["set", "k", "cart", "--bucket", "carts"]);
    done(one, &["set", "k", "plain"]);
    assert_eq!(rows(&done(two, &["bucket", "list"])).len(), 2);
    assert_eq!(done(two, &["get", "k", "--bucket", "carts"]), "cart");
    assert_eq!(done(two, &["get", "k"]), "plain");
    let line = br#"{"key":"k","value":"imported"}"#;
    let addr = two.addr();
    let import = ["import", "-", "--replace", "--bucket", "carts", "--addr", &addr];
    let output = cli_with_input(&import, line);
    assert!(output.status.success(), "{}", printed(&output));
    assert_eq!(done(one, &["get", "k", "--bucket", "carts"]), "imported");
    assert_eq!(done(one, &["get", "k"]), "plain");
    done(two, &["bucket", "set", "carts", "--value-bytes-max", "3"]);
    let refused = run(two, &["set", "k", "long", "--bucket", "carts"]);
    assert!(printed(&refused).contains("the limit is 3"), "{}", printed(&refused));
    let listed = rows(&done(two, &["bucket", "list"]));
    assert_eq!(
        listed[0],
        json!({
            "name": "carts", "level": "quorum", "r": null, "w": null, "view": "siblings",
            "value_bytes_max": 3, "search": "off", "language": "none", "embedder": "sentence",
            "search_fields": null, "embed_fields": null, "search_prefixes": null,
            "linearizable": false, "single_partition": false, "convergent": false, "evict": false,
            "allow_mult": false,
        })
    );
    assert_eq!(listed[1]["name"], "default");
}

#[test]
fn concurrent_carts_are_merged_on_read() {
    let nodes = Node::cluster(3, &[]);
    let (one, two) = (&nodes[0], &nodes[1]);
    done(one, &["policy", "set", "cart/", "union"]);
    let rule = json!({ "bucket": "default", "prefix": "cart/", "rule": "union" });
    assert_eq!(rows(&done(two, &["policy", "list"])), [rule]);
    // The empty context: "I have seen nothing".
    done(one, &["set", "cart/ann", r#"["milk"]"#, "--context", ""]);
    done(two, &["set", "cart/ann", r#"["tea"]"#, "--context", ""]);
    assert_eq!(done(one, &["get", "cart/ann"]), r#"["milk","tea"]"#);
    assert_eq!(rows(&done(two, &["mget", "cart/ann"]))[0]["value"], r#"["milk","tea"]"#);
    done(two, &["policy", "set", "cart/", "none"]);
    assert_eq!(done(two, &["policy", "list"]), "");
    assert_eq!(done(two, &["get", "cart/ann"]), r#"["tea"]"#);
}

#[test]
fn the_rust_client_keeps_the_type_and_the_expiry_of_a_value() {
    let nodes = Node::cluster(1, &[]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("the system has an event queue").block_on(async {
        let mut client = Client::new([nodes[0].addr()]).with_timeout(Duration::from_secs(30));
        assert_eq!(client.get_typed("k").await, Ok(None));
        for (value_type, text) in [
            (ValueType::String, r#"{"a":"1"}"#),
            (ValueType::Hash, r#"{"a":"1"}"#),
            (ValueType::Set, r#"["a"]"#),
            (ValueType::List, r#"["b","a"]"#),
            (ValueType::SortedSet, r#"{"a":"1"}"#),
            (ValueType::Stream, r#"{"entries":[{"id":"5-0","fields":[["a","1"]]}]}"#),
        ] {
            let (value, expires_ms) = (TypedValue::new(value_type, text), Some(4_000_000_000_123));
            client.set_typed("k", &value).expires_at_ms(expires_ms).await.expect("it is valid");
            let seen = client.siblings_typed("k").await.expect("the node is up");
            let rewritten =
                client.set_typed("k", &seen.values[0]).if_match(&seen.context).keep_ttl().await;
            rewritten.expect("nobody else writes");
            let kept = client.siblings("k").await.expect("the node is up");
            assert_eq!([seen.expires_ms, kept.expires_ms], [expires_ms; 2]);
            assert_eq!(seen.values[0].value_type, value_type);
            assert_eq!(client.get_typed("k").await, Ok(Some(seen.values[0].clone())));
        }
        client.set("k", "text").after(&Context::nothing_seen()).await.expect("the node is up");
        let seen = client.siblings_typed("k").await.expect("the node is up");
        let types: BTreeSet<_> = seen.values.iter().map(|it| it.value_type.name()).collect();
        assert_eq!(types, BTreeSet::from(["stream", "string"]));
    });
}

#[test]
fn the_rust_client_follows_changes_through_the_loss_of_its_node() {
    let mut nodes = Node::cluster(3, &[]);
    let addrs: Vec<String> = nodes.iter().map(Node::addr).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("the system has an event queue").block_on(async {
        let mut client = Client::new(addrs).with_timeout(Duration::from_secs(30));
        client.set(b"a\xff", b"\0").level(Level::All).await.expect("all live");
        client.set("other", "1").level(Level::All).await.expect("all live");
        let mut feed = client.changes().prefix("a").with_snapshot();
        let mut copy = BTreeMap::new();
        let mut expect = async |key: &[u8], value: TypedValue| {
            let mut polls = 0..50;
            while !copy.iter().eq([(&key.to_vec(), &Some(value.clone()))]) {
                assert!(polls.next().is_some(), "{copy:?}");
                for change in feed.next().await.expect("the cursor is valid").changes {
                    if let Change::Set { key, value, .. } = change {
                        copy.insert(key, value);
                    } else if let Change::Delete { key, .. } = change {
                        copy.remove(&key);
                    }
                }
            }
        };
        expect(b"a\xff", TypedValue::new(ValueType::String, b"\0")).await;
        client.delete(b"a\xff").level(Level::All).await.expect("all live");
        let set = TypedValue::new(ValueType::Set, r#"["b"]"#);
        client.set_typed("a", &set).await.expect("all live");
        nodes[0].kill();
        expect(b"a", set).await;
        let forged = client.changes().from_cursor("forged").next().await;
        assert_eq!(forged.expect_err("it is forged").code(), Some("bad_cursor"));
    });
}

#[test]
fn the_rust_client_fails_over_to_a_live_node() {
    let mut nodes = Node::cluster(3, &[]);
    let addrs: Vec<String> = nodes.iter().map(Node::addr).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("the system has an event queue").block_on(async {
        let mut client = Client::new(addrs);
        let written = client.set("k", b"\xff\0").level(Level::All).await.expect("all live");
        assert_eq!(written.acks, 3);
        nodes[0].kill();
        let expected = Ok(Some(b"\xff\0".to_vec()));
        assert_eq!(client.get("k").await, expected, "another node answers");

        client.set("k", "1").after(&written.context).await.expect("a majority lives");
        client.set("k", "2").after(&written.context).await.expect("a majority lives");
        let seen = client.siblings("k").await.expect("a majority lives");
        assert_eq!(seen.values.len(), 2, "both had seen the same");
        client.set("k", "3").after(&seen.context).await.expect("a majority lives");
        assert_eq!(client.get("k").await, Ok(Some(b"3".to_vec())));

        let keys: Vec<String> = (0..500).map(|n| format!("n:{n}")).collect();
        let calls: Vec<Call> = keys.iter().map(|key| Call::set(key.as_bytes(), b"")).collect();
        assert!(client.pipeline(&calls).await.iter().all(Result::is_ok));
        let mut found = BTreeSet::new();
        let mut walk = client.scan().prefix("n:").page_keys(100);
        while let Some(record) = walk.next().await.expect("a majority lives") {
            assert!(found.insert(record.key), "once each");
        }
        assert_eq!(found.len(), keys.len());
        assert_eq!(client.bulk_set(&[("{t}a", "1"), ("{t}b", "2")]).await, Ok(2));
        let values = client.mget(&["{t}a", "nobody"]).await;
        assert_eq!(values, Ok(vec![Some(b"1".to_vec()), None]));
        // A count asks every partition, which takes an unoptimised build long on a busy machine.
        let mut client = client.with_timeout(Duration::from_secs(20));
        assert_eq!(client.count().await, Ok(503));
        assert!(client.delete("k").await.expect("a majority lives").existed);
    });
}

#[test]
fn the_bench_measures_nodes_of_its_own_and_those_that_run() {
    if skip_if_small() {
        return;
    }
    let measured = cli(&[
        "bench",
        "throughput",
        "--seconds",
        "1",
        "--sizes",
        "1000",
        "--operations",
        "set,bulk",
        "--protocols",
        "resp",
        "--clients",
        "4",
        "--pipeline",
        "4",
        "--output",
        "json",
    ]);
    assert!(measured.status.success(), "{}", printed(&measured));
    let told: JsonValue = serde_json::from_slice(&measured.stdout).expect("it is JSON");
    assert_eq!(told["set_up"]["durability"], "always");
    assert!(told["machine"]["cores"].is_string(), "{told}");
    let results = told["results"].as_array().expect("there are results");
    assert_eq!(results.len(), 2);
    for result in results {
        assert!(result["ops_per_s"].as_u64().expect("a number") > 0, "{result}");
        assert!(result["p50_us"].as_u64() <= result["max_us"].as_u64(), "{result}");
        assert!(result["server_cpu_us"].as_f64().expect("Linux tells it") > 0.0, "{result}");
        assert_eq!(result["failed"], 0, "{result}");
    }

    let nodes = Node::cluster(1, &[]);
    let node = &nodes[0];
    let one = ["bench", "throughput", "--seconds", "1", "--sizes", "100", "--operations", "get"];
    let rows = rows(&done(node, &[&one[..], &["--clients", "2"]].concat()));
    assert_eq!(rows.len(), 2, "newline-JSON and RESP");
    assert!(rows.iter().all(|row| row["absent"] == 0 && row["failed"] == 0), "{rows:?}");
    assert_eq!(done(node, &["get", "key:000000000099"]).len(), 100, "it was filled");
}

#[test]
fn the_bench_of_durability_loses_nothing() {
    if skip_if_small() {
        return;
    }
    let output = cli(&[
        "bench",
        "durability",
        "--seconds",
        "1",
        "--rounds",
        "1",
        "--clients",
        "8",
        "--output",
        "jsonl",
    ]);
    assert!(output.status.success(), "{}", printed(&output));
    let row: JsonValue = serde_json::from_slice(&output.stdout).expect("it is one row");
    assert!(row["acked_writes"].as_u64().expect("a number") > 0, "{row}");
    assert!(row["acked_bulks"].as_u64().expect("a number") > 0, "{row}");
    for bad in ["lost", "half_bulks", "refused_but_applied"] {
        assert_eq!(row[bad], 0, "{row}");
    }
}

#[test]
fn concurrent_values_are_listed_shown_and_resolved() {
    let nodes = Node::cluster(1, &[]);
    let node = &nodes[0];
    done(node, &["set", "cart", "milk", "--context", ""]);
    done(node, &["set", "cart", "bread", "--context", ""]);
    let conflicts = rows(&done(node, &["conflicts"]));
    let values: Vec<_> = conflicts.iter().map(|row| row["value"].clone()).collect();
    assert_eq!(values, ["bread", "milk"], "{conflicts:?}");
    let siblings = rows(&done(node, &["get", "cart", "--siblings", "--output", "jsonl"]));
    assert_eq!(siblings.len(), 2, "{siblings:?}");
    let context = siblings[0]["context"].as_str().expect("a read returns a context");
    done(node, &["set", "cart", "both", "--context", context]);
    assert_eq!(done(node, &["conflicts"]), "");
    assert_eq!(done(node, &["get", "cart"]), "both");
}

#[test]
fn a_batch_is_written_whole_or_refused_with_nothing_applied() {
    let nodes = Node::cluster(5, &[]);
    let addr = nodes[0].addr();
    let line = |key: &str| format!("{{\"key\":\"{key}\",\"value\":1}}\n");
    let tagged = line("{eve}a") + &line("{eve}b");
    let output = cli_with_input(&["bulk", "-", "--addr", &addr], tagged.as_bytes());
    assert!(output.status.success(), "{}", printed(&output));
    let wide: String = (0..50).map(|number| line(&format!("wide{number}"))).collect();
    let output = cli_with_input(&["bulk", "-", "--addr", &addr, "--isolated"], wide.as_bytes());
    assert!(printed(&output).contains("50 keys written atomically"), "{}", printed(&output));
    let create = json!({"cmd": "BUCKET_CREATE", "bucket": "merged", "convergent": true});
    assert_eq!(nodes[0].json().call(&create)["ok"], true);
    let count = json!({"cmd": "COUNT", "bucket": "merged", "timeout_ms": 20_000});
    let bulk = ["bulk", "-", "--addr", &addr, "--bucket", "merged"];
    let output = cli_with_input(&[&bulk[..], &["--isolated"]].concat(), wide.as_bytes());
    assert_eq!(output.status.code(), Some(1), "{}", printed(&output));
    assert!(printed(&output).contains("tag"), "it says what to do: {}", printed(&output));
    assert_eq!(nodes[0].json().call(&count)["count"], 0);
    let output = cli_with_input(&bulk, wide.as_bytes());
    assert!(printed(&output).contains("old and new values"), "{}", printed(&output));
    assert_eq!(nodes[0].json().call(&count)["count"], 50);
}

#[test]
fn imported_data_is_exported_byte_for_byte() {
    let nodes = Node::cluster(3, &[]);
    let folder = harness::folder();
    let lines: Vec<String> = (0..3_000)
        .map(|number| {
            let text = "line\\n\\\"quoted\\\"".repeat(number % 7);
            format!(r#"{{"key":"package-{number}","value":{{"n":{number}.50,"text":"{text}"}}}}"#)
        })
        .collect();
    let (input, output) = (folder.path().join("in.jsonl"), folder.path().join("out.jsonl"));
    std::fs::write(&input, lines.join("\n") + "\n").expect("a file can be written");
    let input = input.to_str().expect("folders of tests are UTF-8");
    let output = output.to_str().expect("folders of tests are UTF-8");
    done(&nodes[0], &["import", input, "--json-values"]);
    done(&nodes[1], &["export", output, "--json-values"]);
    let exported = std::fs::read_to_string(output).expect("the export is there");
    let (mut found, mut expected): (Vec<&str>, Vec<&str>) =
        (exported.lines().collect(), lines.iter().map(String::as_str).collect());
    found.sort_unstable();
    expected.sort_unstable();
    assert!(found == expected, "{} lines came back of {}", found.len(), expected.len());
}

#[test]
fn status_ring_explain_and_verify_print_tables_and_json() {
    if skip_if_small() {
        return;
    }
    let nodes = Node::cluster(3, &[]);
    let node = &nodes[0];
    done(node, &["set", "a", "1", "--level", "all"]);
    for name in ["n1", "n2", "n3"] {
        assert!(done(node, &["status", "--output", "table"]).contains(name));
        assert!(done(node, &["ring", "--output", "table"]).contains(name));
        assert!(done(node, &["explain", "a", "--output", "table"]).contains(name));
    }
    let status: JsonValue =
        serde_json::from_str(&done(node, &["status", "--output", "json"])).expect("it is JSON");
    assert_eq!(status["members"].as_array().map(Vec::len), Some(3), "{status}");
    let explained: JsonValue =
        serde_json::from_str(&done(node, &["explain", "a", "-o", "json"])).expect("it is JSON");
    let replicas = explained["replicas"].as_array().expect("a key has replicas");
    assert_eq!(replicas.len(), 3, "{explained}");
    let versions: Vec<_> = replicas.iter().map(|replica| &replica["versions"]).collect();
    assert!(versions.iter().all(|version| *version == versions[0]), "{explained}");
    for what in [&["verify", "-o", "json"][..], &["verify", "--keys", "-o", "json"]] {
        let verified: JsonValue = serde_json::from_str(&done(node, what)).expect("it is JSON");
        assert_eq!(verified["equal"], true, "{verified}");
    }
}

#[test]
fn one_id_stands_for_all_keys_of_a_delete_so_that_a_retry_repeats_none() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let addr = listener.local_addr().expect("it has an address").to_string();
    let played = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("the command connects");
        let lines = BufReader::new(stream.try_clone().expect("a socket")).lines();
        let replies = [
            r#"{"ok":true,"deleted":true}"#,
            r#"{"ok":false,"error":"lost","code":"outcome_unknown","outcome":"unknown"}"#,
        ];
        let answer = |(line, reply): (std::io::Result<String>, &str)| {
            writeln!(stream, "{reply}").expect("the command reads");
            let asked: JsonValue = serde_json::from_str(&line.expect("a line")).expect("JSON");
            asked["request_id"].as_str().expect("a write has an id").to_owned()
        };
        lines.zip(replies).map(answer).collect::<Vec<String>>()
    });
    let output = cli(&["del", "a", "b", "--addr", &addr]);
    assert_eq!(output.status.code(), Some(3), "{}", printed(&output));
    let ids = played.join().expect("the node played its part");
    assert_eq!(ids[0], ids[1]);
    assert!(printed(&output).contains(&format!("--request-id {}", ids[0])), "{}", printed(&output));
}

#[test]
fn exit_codes_report_the_outcome_of_a_request() {
    let nowhere = format!("127.0.0.1:{}", free_port());
    let output = cli(&["set", "a", "1", "--addr", &nowhere]);
    assert_eq!(output.status.code(), Some(1), "{}", printed(&output));
    let output = cli(&["set", "a"]);
    assert_eq!(output.status.code(), Some(2), "{}", printed(&output));
    let output = cli(&["audit", "k"]);
    assert_eq!(output.status.code(), Some(2), "{}", printed(&output));
    assert!(printed(&output).contains("not in this version"), "{}", printed(&output));
    let nodes = Node::cluster(1, &[]);
    let output = run(&nodes[0], &["get", "a", "-r", "2"]);
    assert_eq!(output.status.code(), Some(1), "{}", printed(&output));
    assert!(printed(&output).contains("replication factor"), "{}", printed(&output));
    done(&nodes[0], &["set", "a", "1"]);
    let output = run(&nodes[0], &["del", "--base64", "YQ==", "no base64"]);
    assert_eq!(output.status.code(), Some(2), "{}", printed(&output));
    assert_eq!(done(&nodes[0], &["get", "a"]), "1", "nothing was done");
}

#[test]
fn the_dev_prompt_kills_restarts_partitions_and_heals_from_a_pipe() {
    if skip_if_small() {
        return;
    }
    let script = "status\nset k v\n@5 get k\nkill 2\n@1 set k w\n@3 get k\n@2 get k\nrestart 2\n\
                  @2 get k\npartition 1,2 | 3,4,5\nwait 3\n@4 set split yes\nheal\n\
                  @1 set k x\n@5 get k\nfrob\nquit\n";
    let output = cli_with_input(&["dev", "--port", "0"], script.as_bytes());
    let text = printed(&output);
    assert_eq!(output.status.code(), Some(2), "frob is no command: {text}");
    let after = |command: &str| {
        let prompt = format!("dev> {command}\n");
        let rest = text.split(&prompt).nth(1).unwrap_or_else(|| panic!("no {command}: {text}"));
        rest.split("dev> ").next().unwrap_or_default().trim().to_owned()
    };
    assert_eq!(after("@5 get k"), "v", "{text}");
    assert_eq!(after("@3 get k"), "w", "the others go on: {text}");
    assert!(after("kill 2").contains("was killed"), "{text}");
    assert!(after("restart 2").contains("running again"), "{text}");
    assert!(after("frob").contains("help"), "{text}");
    for name in ["n1", "n2", "n3", "n4", "n5"] {
        assert!(after("status").contains(name), "{text}");
    }
    // Whatever siblings the partition left, a later write wins on every node.
    let last = text.rsplit("dev> @5 get k\n").next().and_then(|rest| rest.lines().next());
    assert_eq!(last, Some("x"), "{text}");
}

#[test]
fn dev_restarts_a_node_without_a_majority_and_it_takes_every_write_at_available() {
    let each =
        |line: &str| (0..20).map(|it| line.replace('#', &it.to_string())).collect::<Vec<_>>();
    let script = [
        "kill 1\nkill 2\nkill 3\nkill 4\nkill 5\nrestart 1\n",
        &each("@1 set k# v# --level available\n@1 get k# --level available\n").concat(),
        "restart 2\nrestart 3\nrestart 4\nrestart 5\n",
    ];
    let output = cli_with_input(&["dev", "--port", "0"], script.concat().as_bytes());
    let text = printed(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(each("\nv#\n").iter().all(|value| text.contains(value)), "{text}");
}

#[test]
fn the_sites_of_dev_write_at_local_while_they_are_apart() {
    let script = "partition eu | us\n@eu set k tea --level local\n@us set k coffee --level local\n\
                  @eu get k --level local\n@us get k --level local\npartition eu | ap\nheal\n";
    let arguments = ["dev", "--sites", "eu:2,us:1", "--latency", "40ms", "--port", "0"];
    let output = cli_with_input(&arguments, script.as_bytes());
    let text = printed(&output);
    assert_eq!(output.status.code(), Some(2), "there is no site ap: {text}");
    let expected = [
        "n3  site us",
        "dev> @eu get k --level local\ntea\n",
        "dev> @us get k --level local\ncoffee\n",
        "the sites are eu, us",
        "the network is healed",
    ];
    for part in expected {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_dev_cluster_serves_redis_clients_until_it_is_told_to_stop() {
    use std::io::Write;
    let mut child = std::process::Command::new(harness::binary())
        .args(["dev", "--nodes", "3", "--port", "0"])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("the binary under test can be started");
    let stdout = child.stdout.take().expect("standard output is piped");
    let mut lines = BufReader::new(stdout).lines();
    let mut ports: Vec<u16> = Vec::new();
    while ports.len() < 3 {
        let line = lines.next().expect("dev greets").expect("its output can be read");
        let addr = line.split("clients 127.0.0.1:").nth(1);
        let port = addr.and_then(|rest| rest.split_whitespace().next());
        ports.extend(port.map(|port| port.parse::<u16>().expect("a port is a number")));
    }
    let mut first = harness::Resp::open(ports[0]);
    assert_eq!(first.say("SET k v"), Value::Simple("OK".into()));
    assert_eq!(harness::Resp::open(ports[2]).say("GET k"), Value::text("v"));
    let mut stdin = child.stdin.take().expect("standard input is piped");
    stdin.write_all(b"quit\n").expect("dev reads its input");
    let status = child.wait().expect("a child can be waited for");
    assert!(status.success(), "quit ends it with 0");
}
