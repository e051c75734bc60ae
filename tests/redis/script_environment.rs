//! What scripts and transactions see besides their keys: the time, the subscribers and the node.

use super::{cluster, cluster_with, command, pipeline, replies, text};

/// No key, one partition, and several partitions.
const KEYS: [&str; 3] = ["0", "1 a", "3 a b c"];

#[test]
fn scripts_never_see_the_same_time() {
    let nodes = cluster(3, 1);
    let script = "t=table.concat(redis.call('time'),'.') \
        for _,key in ipairs(KEYS) do redis.call('sadd',key,t) end return t";
    for keys in KEYS {
        let call = [vec!["EVAL".into(), format!("local {script}")], command(keys)].concat();
        let calls = vec![call; 40];
        let block = [&[command("MULTI")], &calls[..], &[command("EXEC")]].concat();
        let mut client = nodes[0].resp();
        let mut times: Vec<String> = pipeline(&mut client, &calls).iter().map(text).collect();
        times.extend(pipeline(&mut client, &block)[41].array().iter().map(text));
        times.sort();
        times.dedup();
        assert_eq!(times.len(), 80, "{keys}: {times:?}");
    }
}

#[test]
fn a_script_counts_the_subscribers_of_all_nodes_and_takes_effect_once() {
    let nodes = cluster(3, 2);
    let (mut exact, mut matching) = (nodes[1].resp(), nodes[2].resp());
    exact.say("SUBSCRIBE news");
    matching.say("PSUBSCRIBE n*");
    let script = "for _,key in ipairs(KEYS) do redis.call('incr',key) end \
        return {redis.call('publish','news',ARGV[1]),redis.call('publish','other','')}";
    for (number, (node, keys)) in
        nodes.iter().flat_map(|it| KEYS.map(|keys| (it, keys))).enumerate()
    {
        let call = [vec!["EVAL".into(), script.into()], command(&format!("{keys} {number}"))];
        let id = command(&format!("KV.ID {:032x}", number + 1));
        let first = if number.is_multiple_of(2) { id } else { command("PING") };
        let results = pipeline(&mut node.resp(), &[first, call.concat()]);
        assert_eq!(text(&results[1]), "[2 0]", "{keys}: {results:?}");
        assert_eq!(text(&exact.reply()), format!("[message news {number}]"));
    }
    let steps = "MGET a b c | EVAL return(redis.call('publish',math.random(),'')) 1 a";
    assert_eq!(replies(&mut nodes[0].resp(), steps), "[6 3 3] | 0");
}

#[test]
fn a_script_counts_the_subscribers_of_a_channel_that_is_random_or_named_after_the_time() {
    let nodes = cluster(3, 1);
    let (mut client, mut subscriber) = (nodes[0].resp(), nodes[1].resp());
    subscriber.say("PSUBSCRIBE *");
    for channel in ["math.random(1e9)", "redis.call('time')[2]"] {
        for keys in KEYS {
            let script = format!("EVAL return(redis.call('publish',{channel},'')) {keys}");
            assert_eq!(replies(&mut client, &script), "1", "{script}");
        }
    }
    // Each run learns one count, and only then names the next channel.
    let mut second = nodes[2].resp();
    second.say("PSUBSCRIBE *");
    let chain = b"redis.call('incr','a') \
        for i=1,20 do if redis.call('publish',i,'') ~= 2 then break end end";
    assert_eq!(text(&client.call(&[b"EVAL", chain, b"1", b"a"])), "ERR");
    assert_eq!(replies(&mut client, "GET a"), "nil");
}

#[test]
fn info_in_a_transaction_describes_the_node_of_the_connection() {
    for node in &cluster(3, 1) {
        let port = format!("tcp_port:{}", node.addr().rsplit(':').next().unwrap());
        for (other, expected) in [("ECHO 1", "1"), ("SET k 2", "OK"), ("GET k", "2")] {
            let block = ["MULTI", other, "INFO server", other, "EXEC"].map(command);
            let results = pipeline(&mut node.resp(), &block);
            let results: Vec<String> = results[4].array().iter().map(text).collect();
            assert_eq!([&results[0], &results[2]], [expected; 2]);
            assert!(results[1].contains(&port), "{results:?}");
        }
    }
}

#[test]
fn info_in_a_transaction_may_share_a_commit_with_earlier_commands() {
    let nodes = cluster_with(1, 1, &["--redis-mode", "standalone"]);
    let steps = "INCR a | INCR a | INCR a | MULTI | INCR a | INFO server | EXEC | GET a";
    let results = replies(&mut nodes[0].resp(), steps);
    assert!(results.contains("[4 # Server") && results.ends_with("] | 4"), "{results}");
}
