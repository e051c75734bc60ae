//! Search by meaning, with the real model, and the download of that model.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use super::{INDEXING, ask, enable, eventually, keys, load, lone_node, ok, run, wait_indexed};
use crate::harness::{self, Node, binary, folder, printed};

/// No query shares a word with the value that it is to find.
const VALUES: [(&str, &str); 5] = [
    ("car", "The automobile would not start this morning"),
    ("dog", "A puppy is barking in the garden"),
    ("cat", "My kitten sleeps on the sofa"),
    ("soup", "Simmer the onions and carrots for an hour"),
    ("stock", "Shares fell sharply on Wall Street"),
];
const QUERIES: [(&str, &str); 3] = [
    ("vehicle engine trouble", "car"),
    ("cooking vegetables", "soup"),
    ("financial markets", "stock"),
];

/// The folder of the model, if `peerage model fetch` has been run. CI must have run it.
pub(crate) fn model_dir() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let default = cache.map(|cache| cache.join("peerage/models/all-MiniLM-L6-v2"));
    let found = variable("PEERAGE_MODEL_DIR")
        .or(default)
        .filter(|it| it.join("model.safetensors").exists());
    if found.is_none() {
        harness::skip_without("the embedding model; run `peerage model fetch`");
    }
    found
}

fn semantic(query: &str) -> Value {
    json!({"cmd": "SEARCH_SEMANTIC", "query": query})
}

#[test]
fn both_embedders_find_values_by_meaning() {
    let Some(model) = model_dir() else { return };
    let mut node = lone_node(&["--model-dir", model.to_str().unwrap()]);
    load(&node, VALUES);
    enable(&node, "semantic");
    for embedder in ["word", "sentence"] {
        run(&node, &["bucket", "set", "default", "--embedder", embedder]);
        eventually(&node, &semantic("ready"));
        wait_indexed(&node, INDEXING);
        for (query, key) in QUERIES {
            let found = eventually(&node, &semantic(query));
            assert_eq!(
                (keys(&found)[0].as_str(), &found["unembedded"]),
                (key, &json!(0)),
                "{embedder}"
            );
        }
        let similar = keys(&eventually(&node, &json!({"cmd": "FIND_SIMILAR", "key": "dog"})));
        assert_eq!((similar[0].as_str(), similar.len()), ("cat", 4), "{embedder}");
    }
    let mut client = node.json();
    let close = json!({"cmd": "SEARCH_SEMANTIC", "query": "cooking vegetables", "threshold": 0.3});
    let close = ok(&mut client, close);
    assert_eq!((keys(&close), &close["total"]), (vec!["soup".to_owned()], &json!(1)));
    // The score is the cosine of the two embeddings.
    let mut embedding = |mut request: Value| -> Vec<f64> {
        request["cmd"] = "EMBEDDING".into();
        serde_json::from_value(ok(&mut client, request)["embedding"].take()).unwrap()
    };
    let (query, value) =
        (embedding(json!({"text": "cooking vegetables"})), embedding(json!({"key": "soup"})));
    let cosine: f64 = query.iter().zip(&value).map(|(a, b)| a * b).sum();
    assert!(
        (cosine - close["hits"][0]["score"].as_f64().unwrap()).abs() < 0.01,
        "{cosine} {close}"
    );
    // The model's vector for this sentence is known to begin with these numbers.
    let example = embedding(json!({"text": "This is an example sentence"}));
    assert_eq!(example.len(), 384);
    assert!(
        example.iter().zip([0.0677, 0.0635, 0.0487]).all(|(a, b)| (a - b).abs() < 1e-3),
        "{example:?}"
    );
    let query = "sofa vehicle engine trouble";
    let hybrid = json!({"cmd": "SEARCH", "mode": "hybrid", "query": query, "limit": 2});
    let mut both = keys(&ok(&mut client, hybrid));
    both.sort();
    assert_eq!(both, ["car", "cat"]);
    assert_eq!(
        ask(&mut client, json!({"cmd": "FIND_SIMILAR", "key": "absent"}))["code"],
        "not_found"
    );
    ok(&mut client, json!({"cmd": "DELETE", "key": "car"}));
    assert!(!keys(&ok(&mut client, semantic(QUERIES[0].0))).contains(&"car".to_owned()));
    // A crash costs no vector.
    let vectors = std::fs::read(node.data.join("index/vectors")).unwrap();
    node.kill();
    node.start();
    node.wait_ready();
    assert_eq!(keys(&eventually(&node, &semantic(QUERIES[1].0)))[0], "soup");
    wait_indexed(&node, INDEXING);
    assert_eq!(std::fs::read(node.data.join("index/vectors")).unwrap(), vectors);
}

#[test]
fn a_node_without_the_model_serves_text_and_picks_the_model_up_later() {
    let place = folder();
    let missing = place.path().join("model");
    let nodes = Node::cluster(
        2,
        &["--partitions", "4", "--replicas", "1", "--model-dir", missing.to_str().unwrap()],
    );
    enable(&nodes[0], "semantic");
    load(&nodes[0], VALUES);
    let by_words = json!({"cmd": "SEARCH", "query": "puppies", "fresh": true});
    assert_eq!(keys(&eventually(&nodes[1], &by_words)), ["dog"]);
    let refused = ask(&mut nodes[0].json(), semantic("a pet"));
    let advice = format!("`peerage model fetch --model-dir {}`", missing.display());
    assert!(refused["error"].as_str().unwrap().contains(&advice), "{refused}");
    let Some(model) = model_dir() else { return };
    std::os::unix::fs::symlink(model, missing).unwrap();
    for node in &nodes {
        wait_indexed(node, INDEXING);
    }
    let found = eventually(&nodes[0], &semantic(QUERIES[2].0));
    assert_eq!((keys(&found)[0].as_str(), &found["total"]), ("stock", &json!(5)));
    assert_eq!(eventually(&nodes[1], &semantic(QUERIES[2].0)), found);
}

#[test]
fn a_download_with_a_wrong_checksum_is_not_installed() {
    let mirror = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", mirror.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        ["404 Not Found", "200 OK"].map(|status| {
            let (mut stream, _) = mirror.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            write!(
                stream,
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}"
            )
            .unwrap();
            head[0].clone()
        })
    });
    let place = folder();
    let mut fetch = Command::new(binary());
    fetch
        .args(["model", "fetch", "--model-dir"])
        .arg(place.path())
        .env_clear()
        .env("HF_ENDPOINT", endpoint);
    let output = fetch.output().unwrap();
    assert!(
        !output.status.success() && printed(&output).contains("its SHA-256 is"),
        "{}",
        printed(&output)
    );
    assert_eq!(std::fs::read_dir(place.path()).unwrap().count(), 0);
    assert!(server.join().unwrap()[1].contains("all-MiniLM-L6-v2/resolve/main/config.json"));
}
