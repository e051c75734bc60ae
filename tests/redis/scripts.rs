//! Scripts: their sandbox, their limits and their cache.

use super::{cluster, replies, text};
use crate::harness::{self, Node, Resp, Value, skip_if_small};

/// Runs a script that declares the key `k`.
fn eval(client: &mut Resp, source: &str) -> Value {
    client.call(&[b"EVAL", source.as_bytes(), b"1", b"k"])
}

#[test]
fn a_script_that_passes_a_limit_applies_nothing_and_the_node_keeps_serving() {
    if skip_if_small() {
        return;
    }
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    for (source, reason) in [
        ("while true do pcall(string.rep, 'x', 1e9) end", "instructions"),
        ("while true do redis.call('incr', KEYS[1]) end", "instructions"),
        ("local s = ('x'):rep(1e6) while true do local t = s .. s end", "instructions"),
        ("local s = ('x'):rep(1e6) while true do s:upper() end", "instructions"),
        ("local s = ('x'):rep(1e6) while not (s < s) do end", "instructions"),
        ("local s = ('\\0'):rep(1e5) while true do table.sort({s, s}) end", "instructions"),
        ("return (''):rep(2e9)", "instructions"),
        ("return ('a'):rep(5000):find('.-.-.-.-b')", "instructions"),
        ("return ('a'):rep(1e5):match(('a?'):rep(1e5))", "too complex"),
        ("local t = {} for i = 1, 40 do t = {t, t} end return t", "instructions"),
        ("local t = {} t[1] = t return t", "nested"),
        ("local t = {} while true do t[#t + 1] = {t, t, t, t, t, t, t, t} end", "memory"),
        ("local s = 'x' while true do s = s .. s end", "the script"),
        ("pcall(function() local t while true do t = {t, t, t, t} end end)", "memory"),
        ("redis.call('del', 'other') return (''):rep(2e9)", "instructions"),
        ("redis.pcall('migrate', KEYS[1])", "MIGRATE is not supported in a script"),
        ("redis.call('flushall')", "FLUSHALL is not supported in a script"),
        ("redis.call('setrange', KEYS[1], 2e7, 'x')", "the limit is 16777216"),
    ] {
        let reply = eval(&mut client, &format!("redis.call('set', KEYS[1], 1) {source}"));
        let Value::Error(error) = reply else { panic!("{source}: {reply:?}") };
        assert!(
            error.contains(reason) && error.contains("nothing was applied"),
            "{source}: {error}"
        );
        assert_eq!(client.say("GET k"), Value::Null, "{source}");
    }
}

#[test]
fn a_script_deletes_thousands_of_jobs_with_side_keys_that_do_not_exist() {
    if skip_if_small() {
        return;
    }
    let (nodes, jobs) = (cluster(1, 1), harness::rounds(15_000, 15_000, 50_000));
    let mut client = nodes[0].resp();
    let sum = |(first, last): (usize, usize), call: &str| {
        format!(
            "local n = 0 for i = {first}, {last} do local j = '{{k}}' .. i \
             n = n + {call} end return n"
        )
    };
    for first in (1..jobs).step_by(1_000) {
        let add = sum((first, first + 999), "redis.call('hset', j, 'state', 'done')");
        assert_eq!(eval(&mut client, &add).int(), 1_000);
    }
    let delete = "redis.call('del', j, j .. 'a', j .. 'b', j .. 'c', j .. 'd', j .. 'e')";
    // On a busy machine an attempt can time out. It has then deleted all jobs or none.
    let mut replies = (0..4).map(|_| text(&eval(&mut client, &sum((1, jobs), delete)))).enumerate();
    let (timeouts, deleted) = replies.find(|(_, it)| it != "UNKNOWN").expect("an attempt ends");
    assert!(deleted == jobs.to_string() || timeouts > 0 && deleted == "0", "{deleted}");
    assert_eq!(client.say("DBSIZE").int(), 0);
}

#[test]
fn a_script_of_any_size_gets_a_reply() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    for (bytes, expected) in [(1_000_000, "1"), (17_000_000, "ERR"), (40_000_000, "ERR")] {
        let source = format!("return 1 --{}", "x".repeat(bytes));
        assert_eq!(text(&eval(&mut client, &source)), expected, "{bytes}");
    }
    let slow = format!("local a return a{}", " or a".repeat(200_000));
    assert_eq!(text(&eval(&mut client, &slow)), "ERR");
    assert_eq!(text(&client.call(&[b"SCRIPT", b"LOAD", slow.as_bytes()])), "ERR");
    assert_eq!(text(&eval(&mut client, "return {unpack({1, 2, 3}, 0, 2147483647)}")), "ERR");
    assert_eq!(replies(&mut client, "PING"), "PONG");
}

#[test]
fn a_loop_over_fifty_thousand_members_finishes() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let members: Vec<String> = (0..50_000).map(|member| member.to_string()).collect();
    for part in members.chunks(2_000) {
        assert_eq!(client.say(&format!("SADD k {}", part.join(" "))), Value::Int(2_000));
    }
    let source = "local members, count = redis.call('SMEMBERS', KEYS[1]), 0 \
                  for i = 1, #members do if tonumber(members[i]) > 0 then count = count + 1 end \
                  end return count";
    assert_eq!(eval(&mut client, source), Value::Int(49_999));
}

#[test]
fn a_script_sees_nothing_of_the_host_or_of_other_scripts() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let names = "os io package debug require module dofile loadfile load loadstring print \
                 getfenv setfenv coroutine newproxy collectgarbage";
    for name in names.split_whitespace() {
        let source = format!("return rawget(_G, '{name}') == nil and string.dump == nil");
        assert_eq!(eval(&mut client, &source), Value::Int(1), "{name}");
    }
    eval(&mut client, "rawset(_G, 'left', 1) string.len = nil");
    assert_eq!(eval(&mut client, "return rawget(_G, 'left') or ('ab'):len()"), Value::Int(2));
    assert_eq!(text(&eval(&mut client, "\x1bLuaQ")), "ERR");
    let deep = "local function f(s) return (s:gsub('.', f)) end return f('a')";
    assert!(
        matches!(eval(&mut client, deep), Value::Error(it) if it.contains("nested too deeply"))
    );
    let large = "local t = {} for i = 1, 100000 do t[i] = 'k' .. i end return #table.concat(t)";
    assert_eq!(eval(&mut client, large), Value::Int(588_895));
}

#[test]
fn a_script_that_one_connection_sent_is_known_to_all() {
    let nodes = cluster(3, 2);
    let [mut first, mut second] = [(); 2].map(|()| nodes[0].resp());
    let mut others = [(); 2].map(|()| nodes[2].resp());
    let loaded = text(&first.call(&[b"SCRIPT", b"LOAD", b"return 1"]));
    assert_eq!(loaded, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    let sent = text(&eval(&mut first, "return redis.sha1hex('return(2)')"));
    // The EVALSHA must not overtake the EVAL, which waits for the write before it.
    let pipeline = format!("SET k v | EVAL return(2) 1 k | EVALSHA {sent} 1 other");
    assert_eq!(replies(&mut first, &pipeline), "OK | 2 | 2");
    for client in others.iter_mut().chain([&mut second]) {
        assert_eq!(replies(client, &format!("EVALSHA {loaded} 0 | EVALSHA {sent} 1 k")), "1 | 2");
    }
    assert_eq!(replies(&mut first, "SCRIPT FLUSH"), "OK");
    let gone = format!("EVALSHA {loaded} 1 k | SCRIPT EXISTS {loaded} {sent}");
    assert_eq!(replies(&mut others[1], &gone), "NOSCRIPT | [0 0]");
}

/// Job queues name a key after a counter, so every run needs a key that no earlier one has used.
#[test]
fn concurrent_scripts_use_keys_that_they_derive_from_values() {
    const ADD: &[u8] = b"local id = redis.call('incr', ARGV[1] .. 'id') \
        assert(redis.call('hset', ARGV[1] .. id, 'at', redis.call('time')[2]) == 1) return id";
    const SUM: &str = "local sum = 0 for id = 1, redis.call('get', '{k}id') do \
        sum = sum + redis.call('hlen', '{k}' .. id) end return sum";
    let primary = || Node::cluster(3, &["--mode", "primary-secondary"]);
    for nodes in [cluster(1, 2), cluster(3, 1), primary()] {
        let add = |node: &Node| {
            let mut client = node.resp();
            move || (0..25).map(|_| text(&client.call(&[b"EVAL", ADD, b"0", b"{k}"]))).collect()
        };
        let clients: Vec<_> =
            nodes.iter().cycle().take(4).map(add).map(std::thread::spawn).collect();
        let ids: Vec<Vec<String>> = clients.into_iter().map(|it| it.join().unwrap()).collect();
        let mut ids: Vec<u64> = ids.concat().iter().map(|id| id.parse().expect(id)).collect();
        ids.sort_unstable();
        assert!(ids.into_iter().eq(1..=100));
        assert_eq!(eval(&mut nodes[0].resp(), SUM), Value::Int(100));
    }
}

#[test]
fn a_script_finds_the_keys_that_it_derives_from_the_time_and_from_random_numbers() {
    let nodes = cluster(3, 1);
    let mut client = nodes[0].resp();
    let source = "local key = '{k}' .. redis.call('time')[2] .. math.random(1e9) \
                  redis.call('incr', key) return key";
    let key = text(&eval(&mut client, source));
    assert_eq!(replies(&mut client, &format!("GET {key}")), "1");
}

#[test]
fn a_script_with_a_request_id_must_declare_a_key_and_then_runs_once() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let call = |keys| format!("KV.ID {:032x} | EVAL return(redis.call('incr','{{k}}n')) {keys}", 7);
    assert_eq!(replies(&mut client, &call("0")), "OK | ERR");
    for _ in 0..2 {
        assert_eq!(replies(&mut client, &call("1 k")), "OK | 1");
    }
}

#[test]
fn a_script_sees_the_version_that_the_node_reports() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let version = super::clients::info(&mut client, "redis_version");
    let number = version.split('.').fold(0, |sum, part| 256 * sum + part.parse::<i64>().unwrap());
    assert_eq!(client.say("EVAL return(redis.REDIS_VERSION) 0").bytes(), version.as_bytes());
    assert_eq!(client.say("EVAL return(redis.REDIS_VERSION_NUM) 0").int(), number);
}
