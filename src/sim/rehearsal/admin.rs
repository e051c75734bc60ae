//! What the operator of a rehearsal does: sets up sites and buckets, and reads the final values.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use peerage_core::hash::{BucketId, Key};
use peerage_core::ordering::CollectMap;
use serde_json::{Value, json};

use crate::machines::Host;
use crate::oracle::late_replies::LATE;
use crate::scenario::Expectation;
use crate::scenario::faults::{Fault, NodeFault, RingStep};
use crate::scenario::file::ParseError;
use crate::scenario::rehearsal::Cluster;
use crate::trace::journal::FinalValue;
use crate::workloads::rehearsed::RedisClients;
use crate::world::World;

/// The most keys whose final values are read, besides those that the scenario has expectations of.
const VALUES_MAX: usize = 1_000;
/// Requests in one pipeline, and the attempts at a request that the cluster cannot serve.
const PIPELINE_MAX: usize = 100;
const ATTEMPTS: usize = 5;
/// Time limit for changing the factor of a site.
const RING_CHANGE_US: u64 = 90_000_000;

/// Sends newline-JSON commands to the first node. A missing reply is null.
fn ask(world: &mut World, commands: &[Value]) -> Vec<Value> {
    let text: String = commands.iter().flat_map(|it| [it.to_string(), "\n".into()]).collect();
    let mut replies = Vec::new();
    for _ in 0..ATTEMPTS {
        world.with_family(|redis: &mut RedisClients, io| {
            io.hang_up(redis.first);
            if io.connect(redis.first, Some(0)) {
                io.send(redis.first, text.clone().into());
            }
        });
        world.wait(|it| {
            it.clients.family::<RedisClients>().operator_inbox.split(|&it| it == b'\n').count()
                > commands.len()
        });
        let inbox = std::mem::take(&mut world.clients.family_mut::<RedisClients>().operator_inbox);
        replies = serde_json::Deserializer::from_slice(&inbox)
            .into_iter()
            .map_while(Result::ok)
            .collect();
        replies.resize(commands.len(), Value::Null);
        let is_late = |it: &Value| LATE.iter().any(|code| it["code"] == *code);
        if !replies.iter().any(|reply| reply.is_null() || is_late(reply)) {
            break;
        }
    }
    replies
}

/// The policy of each bucket that has one.
fn buckets(world: &mut World) -> BTreeMap<BucketId, Value> {
    let reply = ask(world, &[json!({"cmd": "BUCKETS"})]).remove(0);
    let all = reply["buckets"].as_array().into_iter().flatten();
    all.map(|it| (BucketId::named(it["name"].as_str().unwrap_or_default()), it.clone()))
        .collect_map()
}

pub(super) fn set_up(world: &mut World, cluster: &Cluster) -> Result<(), ParseError> {
    for &(line, site, factor) in &cluster.factors {
        let place = world.truth.sites.places(site)[0];
        let has_it = |world: &World| {
            let Some(layout) = &world.truth.ring.newest else { return false };
            let owners = layout.table[0].iter().filter_map(|node| world.hosts.places.get(node));
            owners.filter(|&&it| world.truth.sites.of(it) == site).count() as u64 == factor
        };
        if !has_it(world) {
            world.on_fault(Fault::Node(place, NodeFault::Ring(RingStep::SetReplicas(factor))));
            world.wait_long(RING_CHANGE_US, |it| {
                has_it(it) && it.operator.is_settled(&it.truth, &it.hosts)
            });
        }
        if !has_it(world) {
            return Err(ParseError {
                line,
                text: format!("the cluster refuses the factor {factor}"),
            });
        }
    }
    for (line, command) in &cluster.bucket_changes {
        let reply = ask(world, std::slice::from_ref(command)).remove(0);
        if reply["ok"] != true {
            let why = reply["error"].as_str().unwrap_or("no reply");
            return Err(ParseError {
                line: *line,
                text: format!("the cluster refuses this bucket: {why}"),
            });
        }
        let epoch = world.truth.ring.newest.as_ref().map_or(0, |it| it.epoch);
        world.wait(|it| it.hosts.iter().filter_map(Host::layout).all(|it| it.epoch >= epoch));
    }
    let single = buckets(world).into_iter().filter(|(_, it)| it["single_partition"] == true);
    world.clients.family_mut::<RedisClients>().single_partition =
        single.map(|(id, _)| id).collect();
    Ok(())
}

/// Each key that the disks hold, by the name of its bucket, and whether it has siblings.
fn stored_keys(world: &mut World) -> BTreeMap<(String, Bytes), bool> {
    let (buckets, mut keys) = (buckets(world), BTreeMap::new());
    let mut names: BTreeMap<_, _> =
        (1..16).map(|it| format!("db{it}")).map(|it| (BucketId::named(&it), it)).collect_map();
    names
        .extend(buckets.iter().filter_map(|(id, it)| Some((*id, it["name"].as_str()?.to_owned()))));
    for (place, host) in world.hosts.iter().enumerate() {
        let Some(layout) = host.layout() else { continue };
        for record in world.truth.ledger.current(place) {
            let is_first = layout.replica_set(record.partition).first() == Some(&host.node);
            let Some(name) = names.get(&record.key.bucket).filter(|_| is_first) else { continue };
            let mut object = record.object.clone();
            object.hide_expired(host.clock.unix_ms(world.env.now_us));
            // The entries of a convergent counter, set or hash are parts of one value.
            let merges = buckets.get(&record.key.bucket).is_some_and(|it| it["convergent"] == true);
            let visible = object.visible();
            if !visible.is_empty() {
                let values = visible.iter().filter(|entry| !merges || entry.tag == 0).count();
                keys.insert((name.clone(), record.key.bytes.clone()), values > 1);
            }
        }
    }
    keys
}

pub(super) fn read_final_values(world: &mut World) {
    let stored = stored_keys(world);
    let (conflicts, others): (Vec<_>, Vec<_>) = stored.keys().partition(|key| stored[*key]);
    let journal = &mut world.env.trace.journal;
    (journal.keys, journal.keys_with_siblings) = (stored.len(), conflicts.len());
    let expected = world.scenario.expects.iter().filter_map(|it| match it {
        Expectation::Values(key, _) => Some(key.bytes.clone()),
        Expectation::Converged(_) => None,
    });
    let expected: BTreeSet<Bytes> = expected.collect();
    let all = conflicts.into_iter().chain(others).enumerate();
    let wanted: Vec<_> = all
        .filter(|(index, it)| *index < VALUES_MAX || expected.contains(&it.1))
        .map(|it| it.1)
        .collect();
    for keys in wanted.chunks(PIPELINE_MAX) {
        let get = |(bucket, key): &&(String, Bytes)| {
            json!({
                "cmd": "GET", "bucket": bucket, "key": STANDARD.encode(key), "encoding": "base64",
                "siblings": true, "summarize": true, "level": "all",
            })
        };
        let replies = ask(world, &keys.iter().map(get).collect::<Vec<_>>());
        for ((bucket, key), reply) in keys.iter().zip(replies) {
            note_value(world, bucket, Key::plain(key.clone()), &reply);
        }
    }
}

fn note_value(world: &mut World, bucket: &str, key: Key, reply: &Value) {
    let Some(values) = reply["values"].as_array() else {
        let text = format!("the final read got {reply}");
        return world.truth.history.violate("V1 a healed cluster serves reads", &key, text);
    };
    let decode = |it: &Value| match (STANDARD.decode(it.as_str()?).ok()?, reply.get("length")) {
        (bytes, Some(length)) if bytes == b"null" => Some(format!("({length} elements)").into()),
        (bytes, _) => Some(bytes.into()),
    };
    let values: Vec<Bytes> = values.iter().filter_map(decode).collect();
    let journal = &mut world.env.trace.journal;
    if values.is_empty() {
        journal.keys -= 1;
        return;
    }
    journal.values.push(FinalValue::new(bucket, &key, &values));
    // An expectation names no bucket. It means the default one, if that has the key.
    if bucket == peerage_core::hash::DEFAULT_BUCKET || !world.truth.final_values.contains_key(&key)
    {
        world.truth.final_values.insert(key, values);
    }
}
