//! Differential tests of SORT, GEO, LCS, shard channels, introspection and the commands that are
//! newer than Debian's Redis. The latter need the server that `REDIS_NEW` names.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;

use super::differential::show;
use super::{cluster, command, pipeline, replies, text};
use crate::harness::{Node, RedisServer, Resp, Value, generator, rounds, skip, wait_at_most};

pub(crate) const TEMPLATES: [&str; 7] =
    [SORTING, GEO, OPTIONS, FIELD_TTLS, STRINGS, STREAMS, SHARD_CHANNELS];

/// One template for each line. `(a|b)` is a choice, and `@` stands for a tag.
const SORTING: &str = "\
    (RPUSH @l|SADD @s|ZADD @z (1|2|3)|RPUSH @words x) (1|2|3|10|-4.5)
    (SET @w(1|2|3|10)|HSET @h(1|2|3) f) (5|7|-1|0.5)
    (SORT|SORT_RO) @(l|s|z|words|none|w1) (ALPHA|BY @w*|BY @h*->f|) (DESC|ASC|) \
        (LIMIT (0|1|-1|99) (2|0|-1|x)||) (GET #|GET @w* GET @h*->f|GET @h*|GET x|) (STORE @d|BY||)
    SORT @(l|z) BY nosort (DESC|) (LIMIT 1 2|)
    LRANGE @d 0 -1
    SET @(a|b) (ab|ba|c)(abc|cab|)(aa|bcb|)(cc|abab|)
    LCS @a @(b|b|b|none|l) (LEN||) (IDX|) (MINMATCHLEN (2|-1|x)||) (WITHMATCHLEN|FOO||)";

const GEO: &str = "\
    GEOADD @g (NX|XX|NX XX|||) (CH|) $point (a|b|c|d) $point (e|f|g|h)(1|2|3|4|5|6)
    GEOADD @g (181 0|0 86|x 1|1 2 3) a
    (GEOPOS|GEOHASH) @(g|none) a (b|nobody|)
    GEODIST @(g|g|none) a (b|c|nobody) (km|MI|ft|yd|m m|)
    (GEORADIUS|GEORADIUS_RO) @g $point $size (km|mi) (ASC|DESC|COUNT 3) (WITHDIST|) \
        (WITHCOORD|) (WITHHASH|ANY COUNT 0||) (STORE @d||)
    (GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO) @g (a|b|nobody) $size km ASC (WITHDIST|STORE @d)
    (GEOSEARCH|GEOSEARCHSTORE @d) @(g|g|g|none) (FROMMEMBER a|FROMLONLAT $point) \
        (BYRADIUS $size|BYBOX $size $size) km (ASC|DESC) (COUNT 2|COUNT 99 ANY|ANY||) (WITHDIST|)
    GEOSEARCH @g (FROMMEMBER a|ASC ASC) (BYRADIUS (-1|x) m|BYBOX 1 (-1|x) m|FROMLONLAT 1 2)
    GEOSEARCHSTORE @e @g FROMLONLAT $point BYRADIUS $size km STOREDIST
    ZRANGE @(d 0 -1 WITHSCORES|e 10 500 BYSCORE)";

const OPTIONS: &str = "\
    ZADD @z (1|2.5|19.99|1e17|5e18|1e-5|0.00012345|12345.1234567) (a|b)
    (ZRANK|ZREVRANK) @(z|z|k|none) (a|b|c) (WITHSCORE|WITHSCORE x|FOO|)
    SET @k (1|2) (IFEQ (1|2)|NX IFEQ 1|) (GET|) (KEEPTTL|)
    (GET @k|DEL @k|SET @z 1 IFEQ 1|SET @k 1 IFEQ)
    (XADD @x 1-* a b|XTRIM @x MAXLEN (0|1))
    XREAD (COUNT 2|) STREAMS @(x|none|z) +
    WAITAOF (1|2|x) (0|-1) (0|-1)";

/// Only instants are read back, so no reply depends on a clock. Redis rejects a time after 2^46 ms.
const FIELD_TTLS: &str = "\
    HSET @(h|i) $field (1|2) $field (3|x) ($field a-value-that-is-long-enough-to-need-pages|)
    (HEXPIREAT @(h|i) 410244480(0|1|2)|HPEXPIREAT @(h|i) 4102444800(000|001|999)) (NX|XX|GT|LT||) \
        FIELDS (1 $field|2 $field $field|6 a b c d e f)
    (HEXPIRETIME|HPEXPIRETIME) @(h|i) FIELDS 6 a b c d e f
    (HEXPIRE|HPEXPIRE|HEXPIREAT|HPEXPIREAT) @(h|h|s|none) (0|0|-1|x|70368744177664) \
        (NX|GT|LT|LT LT|NX XX|FOO|||) FIELDS (1 a|1 a|0 a|2 a|x a|1 a b|1 a XX|1 a FIELDS 1 b)
    (HPERSIST|HPERSIST|HGETDEL) @(h|h|i|s|none) (FIELDS|FIELDS|FIELDS|FOO) (1|2|2|2|0) $field $field
    (HTTL|HPTTL) @(s|none) (FIELDS|FOO) (1|2|x) a
    HGETEX @(h|i|s|none) (EXAT 4102444803|PXAT 1|PERSIST|EX (x|-1)|PERSIST PX 0|KEEPTTL|) \
        FIELDS (1 $field|2 $field $field|2 $field $field|2 a|1 a (EX|b))
    HSETEX @(h|h|i|i|s) (FNX|FXX|FNX FXX|||) (PXAT 4102444800500|EX 0|KEEPTTL|KEEPTTL EX 1|) \
        FIELDS (1 $field 4|2 $field 5 $field 6|2 $field 5 $field 6|2 a 1|0 a 1)
    (HINCRBY @h $field 1|HINCRBYFLOAT @i $field 0.5|HSETNX @h $field 7|HDEL @(h|i) $field $field)
    (HLEN|EXISTS|PEXPIRETIME|PERSIST) @(h|i)
    (PEXPIREAT @(h|i) 41024448(00001|99999) (NX|GT|LT|)|RENAME @h @i|COPY @i @h REPLACE|SET @s 1)
    HMGET @(h|i) a b c d e f";

const STRINGS: &str = "\
    MSETEX (2|2|2|1|3|0) @(a|n) (1|2) @(b|l) 2 (NX|XX|NX XX|||) (EXAT 4102444800|KEEPTTL|EX 0|GET||)
    SET @(a|b|l) (1|2|0.1|x) (IFNE (1|2)|IFNE 1 IFEQ 1|) (GET|)
    DELEX @(a|b|l|n) (IFEQ (1|2)|IFNE (1|2)|FOO 1|IFEQ|)
    INCREX @(n|n|a|l) (BYINT (5|-3|9223372036854775807|x)|) (LBOUND (0|7|x)||) (UBOUND (6|20)|) \
        (SATURATE|) (EXAT 410244480(1|2)|PXAT 1|PERSIST|EX 0||) (ENX|FOO||||)
    INCREX @(f|f|n|l) BYFLOAT (0.1|-2.5|1e20|inf|x) (LBOUND (-1|-inf|9)||) (UBOUND (2.5|inf)|) \
        (SATURATE|)
    (GET|PEXPIRETIME) @(a|b|n|f)
    (SET @(x|y|z) (a|bc|Zde|0123)|DEL @(l|f) @n|RPUSH @l 1)
    BITOP (DIFF|DIFF1|ANDOR|ONE|AND) @d @(x|y|none) (@(y|z|z|l)|@y @z|)
    GET @d";

const STREAMS: &str = "\
    XADD @x (ACKED|DELREF|KEEPREF||) (MAXLEN (3|6)||) 1-* a b
    (XADD @x 1-* a b|XGROUP (CREATE|CREATE|DESTROY) @x h (0|)|XGROUP CREATE @x g 0|DEL @x)
    XADD @x 1-* a b
    XREADGROUP GROUP (g|h) c COUNT (1|3) (CLAIM (9999999|9999999|-1|x)|) (NOACK||) STREAMS @x >
    (XDELEX @(x|x|x|none)|XACKDEL @x (g|g|h|none)) (ACKED|DELREF|KEEPREF|ACKED ACKED|) \
        IDS (2|2|2|2|1|3|0) 1-(0|1|2|3) 1-(1|2|4|5)
    XTRIM @x (MAXLEN (0|2|5)|MINID 1-(2|6)) (ACKED|ACKED|DELREF|KEEPREF|ACKED DELREF)
    XCFGSET @(x|x|none) (IDMP-DURATION (1|86400|0|x)|) (IDMP-MAXSIZE (1|10000|10001)|FOO 1|)
    (XRANGE @x - +|XPENDING @x (g|h)|XACK @x (g|h) 1-(0|1|2) 1-(3|4))";

const SHARD_CHANNELS: &str = "\
    HELLO 3 | PSUBSCRIBE * | SUBSCRIBE c | SSUBSCRIBE c | SSUBSCRIBE d | SUNSUBSCRIBE d
    SPUBLISH c 1 | PUBLISH c 2 | EVAL redis.call('spublish','c',3) 0 | SPUBLISH d 4 | \
        PUBSUB SHARDCHANNELS | PUBSUB CHANNELS * | PUBSUB SHARDNUMSUB c d | PUBSUB NUMSUB c
    UNSUBSCRIBE | SUNSUBSCRIBE | SUNSUBSCRIBE";

fn expand(template: &str, random: &mut Xoshiro256PlusPlus) -> String {
    let mut line = template.replace('@', "{t}").replace("$size", "(0|30|200|900|2000)");
    line = line.replace("$field", "(a|b|c|d|e|f)");
    while let Some(start) = line.rfind('(') {
        let end = start + line[start..].find(')').expect("a closing bracket");
        let choices: Vec<String> = line[start + 1..end].split('|').map(String::from).collect();
        line.replace_range(start..=end, choices.choose(random).expect("a choice"));
    }
    while line.contains("$point") {
        let centres = [[0.0, 0.0], [13.0, 52.0], [177.0, -60.0], [-177.0, -60.0]];
        let [east, north] = centres
            .choose(random)
            .expect("a centre")
            .map(|it: f64| it + random.random_range(-3.0..3.0));
        line = line.replacen("$point", &format!("{east} {north}"), 1);
    }
    line
}

fn compare(reference: &RedisServer, templates: &str) {
    let nodes = Node::cluster(1, &["--partitions", "4", "--collection-page-bytes", "64"]);
    let (templates, mut random) = (templates.lines().collect::<Vec<_>>(), generator());
    let (mut clients, mut differences) = ([nodes[0].resp(), reference.resp()], Vec::new());
    for round in 0..rounds(200, 800, 8_000) {
        let line = expand(templates[round % templates.len()], &mut random);
        let is_queued = random.random_ratio(1, 4) && !line.contains("WAITAOF");
        let lines = if is_queued { vec!["MULTI", &line, "EXEC"] } else { vec![&line[..]] };
        let commands: Vec<_> = lines.into_iter().map(command).collect();
        let [ours, redis] =
            clients.each_mut().map(|it| show(&Value::Array(pipeline(it, &commands))));
        if ours != redis {
            differences.push(format!("{line}\n  ours:  {ours}\n  Redis: {redis}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences[..differences.len().min(10)].join("\n"));
}

#[test]
fn sort_and_lcs_answer_as_in_redis() {
    let Some(reference) = RedisServer::start() else { return };
    compare(&reference, SORTING);
}

#[test]
fn geo_commands_answer_as_in_redis() {
    let Some(reference) = RedisServer::start() else { return };
    compare(&reference, GEO);
}

#[test]
fn the_nearest_and_farthest_of_many_places_are_those_of_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let (nodes, mut random) = (cluster(1, 1), generator());
    let mut clients = [nodes[0].resp(), reference.resp()];
    let search = "GEOSEARCH g FROMLONLAT $point (BYRADIUS $size|BYBOX $size $size) km (ASC|DESC) \
        COUNT (1|5|100)";
    for round in 0..200 {
        let places: Vec<_> = (0..50).map(|index| format!("$point {round}:{index}")).collect();
        let add = format!("GEOADD g {}", places.join(" "));
        let line = expand(if round < 100 { &add } else { search }, &mut random);
        let [ours, redis] = clients.each_mut().map(|it| it.say(&line));
        assert_eq!(ours, redis, "{line}");
    }
    // Reading all 5,000 members each time would pass the limit of a script.
    let script = "for i = 1, 100 do redis.call('georadius', 'g', 0, 0, 2e4, 'km', 'count', 5) end";
    assert_eq!(clients[0].call(&[b"EVAL", script.as_bytes(), b"1", b"g"]), Value::Null);
}

#[test]
fn newer_commands_and_options_answer_as_in_redis() {
    let Ok(program) = std::env::var("REDIS_NEW") else { return skip("it needs $REDIS_NEW") };
    let flags = ["--appendonly", "yes", "--appendfsync", "always"];
    for templates in [OPTIONS, FIELD_TTLS, STRINGS, STREAMS] {
        compare(&RedisServer::start_program(&program, &flags).unwrap(), templates);
    }
}

#[test]
fn shard_channels_are_a_namespace_of_their_own() {
    let Some(reference) = RedisServer::start() else { return };
    let transcript = |mut subscriber: Resp, mut publisher: Resp| {
        let steps: Vec<Vec<_>> =
            SHARD_CHANNELS.lines().map(|it| it.split('|').map(command).collect()).collect();
        let mut all = pipeline(&mut subscriber, &steps[0]).split_off(1);
        all.extend(steps[1].chunks(1).flat_map(|it| pipeline(&mut publisher, it)));
        all.extend((0..4).map(|_| subscriber.reply()));
        all.extend(pipeline(&mut subscriber, &steps[2]));
        show(&Value::Array(all))
    };
    let nodes = cluster(3, 2);
    assert_eq!(
        transcript(nodes[0].resp(), nodes[1].resp()),
        transcript(reference.resp(), reference.resp())
    );
}

#[test]
fn libraries_can_detect_features() {
    let Some(reference) = RedisServer::start() else { return };
    let mut nodes = cluster(1, 1);
    let mut clients = [nodes[0].resp(), reference.resp()];
    for line in [
        "CONFIG GET *KEYSPACE* d?tabase[x]",
        "COMMAND LIST FILTERBY PATTERN hsetn*",
        "COMMAND LIST FILTERBY PATTERN xgroup|*",
        "COMMAND LIST FILTERBY ACLCAT geo",
        "COMMAND LIST FILTERBY MODULE json",
        "COMMAND GETKEYS SORT a BY store STORE b",
        "COMMAND GETKEYS GEORADIUS a 1 2 3 m STOREDIST b",
    ] {
        let [mut ours, mut redis] =
            clients.each_mut().map(|it| it.say(line).array().iter().map(text).collect::<Vec<_>>());
        ours.sort();
        redis.sort();
        assert_eq!(ours, redis, "{line}");
    }
    let [ours, redis] = clients.each_mut().map(|it| it.say("COMMAND INFO xgroup|create"));
    assert_eq!(ours.array()[0].array()[..2], redis.array()[0].array()[..2]);
    for name in ["DIGEST", "delifeq", "BF.ADD", "FT.SUGADD"] {
        for reply in clients.each_mut().map(|it| show(&it.say(name))) {
            assert!(reply.contains(&format!("\"ERR unknown command '{name}'")), "{reply}");
        }
    }
    let [ours, redis] = clients.each_mut().map(|it| replies(it, "ACL WHOAMI"));
    assert_eq!(ours, redis);
    let run_id = |node: &Node| {
        text(&node.resp().say("INFO server"))
            .lines()
            .find(|it| it.starts_with("run_id:"))
            .map(String::from)
    };
    let before = run_id(&nodes[0]);
    nodes[0].kill();
    nodes[0].start();
    nodes[0].wait_ready();
    assert_ne!(run_id(&nodes[0]), before);
}

#[test]
fn a_script_lists_keys_with_a_primary() {
    let nodes = Node::cluster(3, &["--mode", "primary-secondary"]);
    let mut client = nodes[1].resp();
    client.say_with_retries("MSET a 1 b 2");
    let steps = "EVAL return(redis.call('keys','a*')) 0 | EVAL return#redis.call('scan',0)[2] 1 a";
    assert_eq!(replies(&mut client, steps), "[a] | 2");
}

#[test]
fn expired_keys_are_not_counted_while_they_await_their_purge() {
    let nodes = cluster(1, 2);
    let mut client = nodes[0].resp();
    replies(&mut client, "SET a 1 EX 999 | SET b 1 PX 50 | SET c 1 PX 50 | SET c 2");
    let before_purge = std::time::Duration::from_millis(peerage_core::limits::EXPIRED_KEPT_MS / 2);
    wait_at_most(before_purge, "the count", || (client.say("DBSIZE").int() == 2).then_some(()));
    assert!(text(&client.say("INFO keyspace")).contains("db0:keys=2,"));
    assert_eq!(replies(&mut client, "SET b 2 | DBSIZE | DEL b | DBSIZE"), "OK | 3 | 1 | 2");
}
