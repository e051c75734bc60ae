//! KEYS, SCAN, DBSIZE and RANDOMKEY in scripts, in a database of many partitions.

use super::{cluster, replies, text};
use crate::harness::{RedisServer, Resp};

const PRELUDE: &str = "local r = redis.call \
    local function sorted(keys) table.sort(keys) return keys end \
    local function scan(...) local cursor, all = '0', {} repeat \
    local page = r('scan', cursor, ...) cursor = page[1] \
    for _, key in ipairs(page[2]) do all[#all + 1] = key end \
    until cursor == '0' return sorted(all) end";

/// They run in this order, and leave the database empty.
const SCRIPTS: [&str; 13] = [
    "return {r('keys', '*'), scan(), r('dbsize'), r('randomkey')}",
    "r('set', 'a', 1) return {r('keys', '*'), scan(), r('dbsize'), r('randomkey')}",
    "for i = 1, 120 do r('set', 'k' .. i, i) end r('sadd', 'k0', 'm') return r('dbsize')",
    "return {sorted(r('keys', 'k1?')), r('keys', '[ab]'), r('keys', ''), r('keys', 'k\\\\7')}",
    "return {scan('count', 3), scan('match', 'k*5'), scan('type', 'set')}",
    "local n = r('dbsize') r('del', 'k1', 'x') r('set', 'k2', 0) return {n, r('dbsize')}",
    "r('rename', 'k3', 'b') r('pexpireat', 'k4', 1) return scan('match', 'k?')",
    "r('move', 'k5', 1) return {r('dbsize'), #r('keys', '*')}",
    "local n = 0 for i = 1, 40 do n = n + #r('keys', 'k' .. i .. '*') end return n",
    "return {r('incr', 'a'), #r('keys', 'k' .. string.rep('*', 300) .. '9')}",
    "return {redis.pcall('scan', 'x'), r('exists', r('randomkey'))}",
    "local n = 0 for _, key in ipairs(r('keys', 'k??')) do n = n + r('del', key) end return n",
    "local n = 0 while r('dbsize') > 0 do n = n + r('del', r('randomkey')) end return n",
];

fn eval(client: &mut Resp, script: &str, declared: &str) -> String {
    let source = format!("{PRELUDE} {script}");
    let words = ["EVAL", &source].into_iter().chain(declared.split(' '));
    text(&client.call(&words.map(str::as_bytes).collect::<Vec<_>>()))
}

#[test]
fn scripts_list_keys_as_in_redis_whichever_keys_they_declare() {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = cluster(3, 2);
    for (node, declared) in nodes.iter().zip(["0", "1 a", "2 a b"]) {
        let (mut ours, mut redis) = (node.resp(), reference.resp());
        for script in SCRIPTS {
            let expected = eval(&mut redis, script, declared);
            assert_eq!(eval(&mut ours, script, declared), expected, "{script} {declared}");
        }
        let count = format!("EVAL return#redis.call('keys','*') {declared}");
        let piped = format!("SET p 1 | {count} | {count} | MULTI | DEL p | {count} | EXEC");
        assert_eq!(replies(&mut ours, &piped), replies(&mut redis, &piped));
    }
}
