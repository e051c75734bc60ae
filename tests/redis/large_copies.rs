//! RENAME, COPY and the STORE commands of large collections across partitions.

use super::{cluster, command, pipeline, replies};
use crate::harness::{RedisServer, Resp, Value, is_full, skip};

/// Adds members of this width to the sorted set `z`, which stores each of them twice.
fn fill(client: &mut Resp, members: usize, width: usize) {
    let numbers: Vec<usize> = (0..members).collect();
    for numbers in numbers.chunks(100_000 / width) {
        let pairs: Vec<_> = numbers.iter().map(|it| format!("{it} {it:-<width$}")).collect();
        let reply = pipeline(client, &[command(&format!("ZADD z {}", pairs.join(" ")))]);
        assert!(matches!(reply[..], [Value::Int(_)]), "{reply:?}");
    }
}

#[test]
fn a_collection_larger_than_a_batch_is_copied_as_in_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let (nodes, members, width) = if is_full() { (3, 600_000, 20) } else { (1, 900, 10_000) };
    let nodes = cluster(nodes, 1);
    let (mut ours, mut redis) = (nodes[0].resp(), reference.resp());
    fill(&mut ours, members, width);
    fill(&mut redis, members, width);
    for commands in [
        "EXPIREAT z 4102444800 | RENAME z a | COPY a b | EXISTS z | EXPIRETIME b",
        "ZPOPMIN b | ZUNIONSTORE c 1 b WEIGHTS 2 | ZCARD a",
        "ZRANGE c 450 452 WITHSCORES | ZPOPMAX c | ZCOUNT c 100 1000",
    ] {
        let answer = replies(&mut ours, commands);
        assert!(answer == replies(&mut redis, commands), "{commands}: {answer:.200}");
    }
}

#[test]
fn a_collection_larger_than_a_transaction_is_refused_and_stays_usable() {
    if !is_full() {
        return skip("it needs PEERAGE_FULL=1");
    }
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    fill(&mut client, 3_500, 10_000);
    for line in ["RENAME z a", "COPY z a", "ZUNIONSTORE a 1 z", "ZRANGESTORE a z 0 -1"] {
        let reply = client.say(line);
        assert!(matches!(&reply, Value::Error(it) if it.contains("can be copied")), "{reply:?}");
        assert_eq!(replies(&mut client, "SET a 1 NX | DEL a | ZCARD z"), "OK | 1 | 3500");
    }
}
