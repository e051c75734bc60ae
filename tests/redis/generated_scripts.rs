//! Generated scripts get the same replies from Peerage and from Redis, in RESP2 and in RESP3.
//!
//! grammar.txt leaves out what docs/redis.md lists as different, what depends on the processor, and
//! what Redis changed between 7.0 and 7.4.

use std::collections::BTreeMap;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use super::cluster;
use super::differential::show;
use crate::harness::{RedisServer, generator, rounds};

/// The alternatives of each rule.
type Grammar = BTreeMap<String, Vec<String>>;

fn grammar() -> Grammar {
    let text = include_str!("grammar.txt").replace("\n  ", " ");
    let rules =
        text.lines().filter(|line| !line.starts_with('#')).filter_map(|it| it.split_once(": "));
    let rules = rules.chain([("newline", "\n")]);
    rules.map(|(name, rule)| (name.into(), rule.split(" | ").map(String::from).collect())).collect()
}

fn expand(grammar: &Grammar, random: &mut Xoshiro256PlusPlus, text: &str) -> String {
    let Some((before, rest)) = text.split_once('$') else { return text.to_owned() };
    let (name, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_lowercase).count());
    let chosen = if name.is_empty() {
        String::from("$")
    } else {
        let alternative = grammar[name].choose(random).expect("a rule has an alternative");
        expand(grammar, random, alternative)
    };
    format!("{before}{chosen}{}", expand(grammar, random, after))
}

#[test]
fn generated_scripts_answer_as_in_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let (nodes, grammar, mut random) = (cluster(1, 1), grammar(), generator());
    let mut differences = Vec::new();
    for protocol in ["2", "3"] {
        let mut clients = [nodes[0].resp(), reference.resp()];
        for client in &mut clients {
            client.say(&format!("HELLO {protocol}"));
        }
        for round in 0..rounds(200, 1_000, 20_000) {
            let (source, key) =
                (expand(&grammar, &mut random, "$script"), format!("k{protocol}.{round}"));
            let name: &[u8] = if round % 8 == 0 { b"EVAL_RO" } else { b"EVAL" };
            let words = [name, source.as_bytes(), b"1", key.as_bytes()];
            let [ours, redis] = clients.each_mut().map(|client| client.call(&words));
            if ours != redis {
                let script = source.rsplit("text({...})} end").next().unwrap_or_default();
                let [ours, redis] = [ours, redis].map(|reply| show(&reply));
                differences
                    .push(format!("RESP{protocol}: {script}\n  ours:  {ours}\n  Redis: {redis}"));
            }
        }
    }
    let shown = differences[..differences.len().min(40)].join("\n");
    assert!(differences.is_empty(), "{} scripts differ, first:\n{shown}", differences.len());
}
