//! The commands that the differential test draws, and how their replies are compared.
//!
//! A template is a line of words. `(a|b c|)` is one of the alternatives between the bars, and these
//! words are filled in:
//!
//! | word | becomes |
//! | --- | --- |
//! | `$key` | one of the keys of the sequence |
//! | `$list`, `$zset` | mostly one of two keys that are meant for that type; otherwise `$key` |
//! | `$score`, `$edge`, `$lex` | a score; a bound of a range of scores; one of names |
//! | `$timeout` | the timeout of a blocking command, or not quite one |
//! | `$stream` | like `$list` |
//! | `$id`, `$bound` | the id of a stream entry, or not quite one; the same, or an end of a range |
//! | `$last` | a dollar sign |
//! | `$value` | a value that no other command writes |
//! | `$s`, `$ms` | a TTL of some hours, in seconds or milliseconds |
//! | `$at_s`, `$at_ms` | an instant in the year 2100 |
//! | `$bad` | a number that is malformed, not positive, or too large |
//! | `$int`, `$float` | an integer, often at the edge of 64 bits; a fraction, or not quite one |
//! | `$pattern` | a glob |
//! | `$field` | one of a few names of fields and members |
//! | `$index` | a small number, often negative |
//! | `$script`, `$sha` | one of [`SCRIPTS`]; the digest of the last one that was drawn |
//! | `$library` | a library whose function `f` is such a script |
//! | `$undeclared` | one of [`UNDECLARED`] |
//! | `$local` | the commands of a template that a transaction may contain |
//! | `$blind`, `$read` | an unconditional write; a read |
//!
//! After a template's first word `=`, all its keys have the tag `{t}`. Every other sequence drops
//! all tags, so that its commands span partitions.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::templates::{bits, lists, sorted_sets, streams};
use super::{Command, command};
use crate::harness::Value;

/// Each template with its weight. ` ; ` separates commands that follow one another. These are the
/// ones that a transaction may contain.
const LOCAL: &[(u32, &str)] = &[
    (14, "SET $key ($value|$value|$value|\"\")"),
    (8, "SET $key $value (EX $s|PX $ms|EXAT $at_s|PXAT $at_ms|PXAT 1|KEEPTTL|) (GET|get|)"),
    (3, "SET $key $value (GET|KEEPTTL|EX $s|EX $bad|PX $bad|EXAT $bad) (KEEPTTL|EX $s|PX|FOO|)"),
    (6, "SET $key ($value|$int) (NX|XX|nx NX|NX XX) (GET|EX $s|KEEPTTL|PXAT 1|EX $bad||) (GET|)"),
    (4, "(SETNX|GETSET|SET) $key ($value|$int|$float)"),
    (6, "(SET $key $int KEEPTTL ; |DEL $key ; ||)(INCR|DECR) $key"),
    (4, "(INCRBY|DECRBY) $key ($int|$int|$bad)"),
    (3, "INCRBYFLOAT $key ($float|$int|$bad)"),
    (3, "APPEND $key ($value|$int|\"\")"),
    (1, "(INCR|INCR $key 1|INCRBY $key|APPEND $key|SETNX $key|GETSET $key|INCRBYFLOAT $key)"),
    (2, "SETEX $key ($s|$s|$bad) $value"),
    (2, "PSETEX $key ($ms|$ms|$bad) $value"),
    (8, "MSET $key $value ($key $value|$key $value $key $value|)"),
    (14, "GET $key"),
    (4, "MGET $key ($key|$key $key|)"),
    (8, "(DEL|DEL|UNLINK) $key ($key|$key $key||)"),
    (4, "GETDEL $key"),
    (3, "GETEX $key (EX $s|PX $ms|EXAT $at_s|PXAT $at_ms|PXAT 1|PERSIST|)"),
    (1, "GETEX $key (EX $s|EX $bad|PERSIST|KEEPTTL) (EX $s|PERSIST|PX|)"),
    (3, "EXISTS $key ($key|)"),
    (2, "(STRLEN|TYPE) $key"),
    (4, "(EXPIRE $key $s|PEXPIRE $key $ms) (NX|XX|GT|LT|XX GT|NX GT|FOO|||)"),
    (2, "(EXPIREAT $key $at_s|PEXPIREAT $key $at_ms) (NX|XX|GT|LT||)"),
    (2, "(EXPIRE|PEXPIRE|EXPIREAT|PEXPIREAT) $key ($bad|0|-1) (XX|GT|LT|||)"),
    (2, "PERSIST $key"),
    (5, "(TTL|PTTL|EXPIRETIME|PEXPIRETIME) $key"),
    (3, "(GETRANGE|SUBSTR) $key ($index|$index|$bad) ($index|$int)"),
    (2, "SETRANGE $key ($index|x) ($value|\"\")"),
    (1, "TOUCH $key ($key|)"),
    (2, "= MSETNX $key $value ($key $value|$key|)"),
    (4, "= (RENAME|RENAMENX) $key $key"),
    (12, "(DEL $key ; ||)(HSET|HSET|HMSET) $key $field ($value|$int) ($field $float|$field||)"),
    (2, "HSETNX $key $field $value"),
    (4, "(HGET|HEXISTS|HSTRLEN) $key $field"),
    (4, "(HGETALL|HKEYS|HVALS|HLEN) $key"),
    (4, "(HMGET|HDEL) $key $field ($field|$field $field|)"),
    (3, "HINCRBY $key $field ($int|$int|$bad)"),
    (3, "HINCRBYFLOAT $key $field ($float|$int|$bad)"),
    (2, "(HSCAN|SSCAN) $key (0|0|0|x) (MATCH [ab]*|COUNT 100|COUNT 0|FOO|)"),
    (1, "HRANDFIELD $key (100|0|x|-9223372036854775808) (WITHVALUES|FOO|)"),
    (12, "(DEL $key ; ||)SADD $key $field ($field|$field $field|)"),
    (4, "(SREM|SMISMEMBER) $key $field ($field|)"),
    (4, "(SMEMBERS $key|SCARD $key|SISMEMBER $key $field)"),
    (2, "(SPOP|SRANDMEMBER) $key (100|0|x|1 1|-9223372036854775808)"),
    (3, "(SINTER|SUNION|SDIFF) $key ($key|$key $key|)"),
    (1, "SINTERCARD (2|2|0|9) $key $key (LIMIT 1|LIMIT 0|LIMIT -1|FOO|)"),
    (3, "= (SINTERSTORE|SUNIONSTORE|SDIFFSTORE) $key $key ($key|)"),
    (3, "= SMOVE $key $key $field"),
    (10, "= (EVAL|EVAL|EVAL|EVAL_RO) $script 2 $key $key ($value|$int) $field"),
    (6, "= (EVAL|EVAL|EVAL_RO) $undeclared 1 $key $key $key ($value|$int)"),
    (4, "= (FCALL|FCALL|FCALL_RO) (f|f|F|g) (2|2|2|2|-1|x|9) $key $key ($value|$int) $field"),
    (1, "SET {t}dumped ($value|$int) ; DUMP ({t}dumped|{t}absent)"),
    (1, "RESTORE $key (0|-1|x) $value (REPLACE|) (ABSTTL|IDLETIME $index|FREQ $int|FREQ|FOO|)"),
    (1, "EVAL $script (-1|x|9) $key"),
    (1, "(PUBLISH $field $value|PING|ECHO $value)"),
];

/// The other templates.
const TEMPLATES: &[(u32, &str)] = &[
    (20, "= MULTI ; $local ; ($local ; |$local ; $local ; |)(EXEC|EXEC|EXEC|EXEC|DISCARD)"),
    (
        8,
        "= WATCH $key ($key|) ; (SET $key $value ; |GET $key ; |)(UNWATCH ; |||)\
         MULTI ; $local ; EXEC",
    ),
    (4, "= (EVAL|EVAL|EVAL_RO) $undeclared 0 $key $key ($value|$int)"),
    (8, "MULTI ; $blind ; $blind ; ($blind ; |)EXEC"),
    (4, "MULTI ; $read ; $read ; ($read ; |)EXEC"),
    (2, "(EXEC|DISCARD|MULTI ; EXEC|MULTI ; MULTI ; WATCH $key ; SET $key $value ; EXEC)"),
    (
        4,
        "= SCRIPT LOAD $script ; (SCRIPT FLUSH ; ||)SCRIPT EXISTS $sha x ; \
         (EVALSHA|EVALSHA_RO) $sha 2 $key $key $value $field",
    ),
    (
        2,
        "(SUBSCRIBE a ; GET a ; |PSUBSCRIBE a* ; PING ; |)\
         UNSUBSCRIBE a ; PUNSUBSCRIBE a*",
    ),
    (6, "= FUNCTION LOAD (REPLACE|REPLACE|FOO|) $library ; FCALL f 2 $key $key $int $field"),
    (1, "FUNCTION (DELETE own|STATS|KILL|FLUSH x|RESTORE x|LIST WITHCODE|LIST LIBRARYNAME O*)"),
    (1, "(PUBSUB NUMSUB b c|FUNCTION FLUSH|FUNCTION LIST|UNSUBSCRIBE|PUNSUBSCRIBE)"),
    (2, "SELECT (1|15|16|-1) ; $local ; (FLUSHDB|FLUSHDB SYNC|FLUSHDB x|KEYS *) ; SELECT 0"),
    (1, "(FLUSHALL|FLUSHDB) ; RANDOMKEY ; SET $key $value ; RANDOMKEY"),
    (1, "DEL one ; SADD one a ; (SPOP|SRANDMEMBER) one (-3|) ; DEL one"),
    (1, "HSET one a 1 ; HRANDFIELD one (-2|-2 WITHVALUES|) ; DEL one"),
    (2, "KEYS $pattern"),
    (1, "SCAN 0 COUNT 1000 (MATCH $pattern|TYPE list TYPE string|)"),
    (1, "SCAN 0 COUNT 1000 TYPE (string|hash|set|list)"),
    (1, "SCAN (x|0 COUNT +5|0 COUNT 0|0 COUNT|0 FOO 1)"),
    // Redis counts expired keys until a command such as SCAN touches them.
    (1, "SCAN 0 COUNT 1000 ; DBSIZE"),
    (1, "(PING|PING $value|ECHO $value|SELECT 0|SELECT 00|SELECT x)"),
    (1, "(GET|SET $key|MSET $key|MSET $key $value $key|DEL|TTL $key $key|PING a b|ECHO)"),
];

/// All templates that a transaction may contain, and all others.
const ALL_LOCAL: &[&[(u32, &str)]] =
    &[LOCAL, bits::LOCAL, lists::LOCAL, sorted_sets::LOCAL, streams::LOCAL];
const ALL_OTHERS: &[&[(u32, &str)]] =
    &[TEMPLATES, bits::OTHERS, lists::BLOCKING, sorted_sets::BLOCKING, streams::OTHERS];

/// Unconditional writes, and reads.
const BLIND: &str = "(SET $key $value|SET $key $value EX $s|\
                     SET $key $value KEEPTTL|SET $key $value PXAT 1|\
                     SETEX $key $bad $value|MSET $key $value $key $value|DEL $key|\
                     UNLINK $key $key|\
                     SET fresh $value ; EXPIRE fresh $s|PUBLISH c $value)";
const READ: &str = "(GET $key|MGET $key $key|HGETALL $key|SUNION $key $key|TTL $key|TYPE $key)";

/// Scripts for two keys and two arguments. A tilde stands for a space.
const SCRIPTS: [&str; 16] = [
    "return~redis.call('restore',KEYS[2],0,redis.call('dump',KEYS[1])~or~'','replace')",
    // Redis converts 2^63 to an integer with a C cast, whose result depends on the processor.
    "return~math.min(redis.call('incrby',KEYS[1],ARGV[1]),2^62)",
    "return~redis.pcall('hset',KEYS[1],ARGV[2],ARGV[1])",
    "if~redis.call('get',KEYS[1])==ARGV[1]~then~return~redis.call('del',KEYS[1])~end~return~0",
    "redis.call('set',KEYS[2],ARGV[1])~return~redis.call('sadd',KEYS[1],ARGV[2],7,0.5)",
    "return~{redis.call('type',KEYS[1]),#redis.call('hgetall',KEYS[2])}",
    "return~{1,2.9,'a',true,false,{KEYS[1],{}},nil,5}",
    "return~redis.call('set',KEYS[1],ARGV[1],'NX')",
    "return~{redis.status_reply('FINE'),redis.error_reply('BAD~news'),redis.sha1hex(ARGV[1])}",
    "local~ok,why=pcall(redis.call,'strlen',KEYS[1])~return~{ok,why}",
    "return~cjson.encode({cjson.decode('[1,null,{\"a\":2.5}]'),ARGV[2],{}})",
    "return~{ARGV[1]:gsub('%d','<%0>'),ARGV[1]:find('%d+'),('%5s'):format(ARGV[2]),unpack(ARGV)}",
    "redis.call('append',KEYS[1],'x')~error('stop')",
    "undefined=redis.call('exists',KEYS[1])",
    "return~redis.call('get',KEYS[1],{})",
    "redis.setresp(3)~return~redis.call('zincrby',KEYS[1],0.25,ARGV[2]).double*4>1",
];

/// Scripts that take two keys and a value as arguments, and use keys that they did not declare.
const UNDECLARED: [&str; 6] = [
    "return~redis.call('mget',ARGV[1],ARGV[2])",
    "redis.call('set',ARGV[1],ARGV[3])~local~sum=redis.pcall('incr',ARGV[2])~\
     return~type(sum)=='number'~and~math.min(sum,2^62)~or~sum",
    "return~#redis.call('get',ARGV[1])+redis.call('del',ARGV[2])",
    "local~id=redis.call('incr','{t}id')~return~{id,redis.call('hset','{t}job'..id,'a',ARGV[3])}",
    "local~key=ARGV[1]~for~i=1,3~do~key='{t}'..redis.call('strlen',key)~end~\
     return~redis.call('append',key,ARGV[3])",
    "if~redis.call('exists',ARGV[1])==0~then~return~0~end~\
     return~redis.call('rename',ARGV[1],ARGV[2])",
];

/// Supported commands whose replies describe the server or the connection, so that they differ.
/// MONITOR has a comparison of its own in `differential.rs`.
const NOT_COMPARED: &[&str] = &[
    "acl",
    "asking",
    "auth",
    "client",
    "cluster",
    "command",
    "config",
    "hello",
    "info",
    "module",
    "monitor",
    "quit",
    "readonly",
    "readwrite",
    "replconf",
    "reset",
    "role",
    "sentinel",
    "slowlog",
    "sync",
    "time",
    "wait",
];

const BAD_NUMBERS: [&str; 11] = [
    "0",
    "-5",
    "-0",
    "+9000",
    "09000",
    "9000.0",
    "9e3",
    "x",
    "\"\"",
    "9223372036854775807",
    "9223372036854775808",
];
const INTEGERS: [&str; 8] = [
    "0",
    "1",
    "7",
    "-3",
    "1000",
    "9223372036854775806",
    "9223372036854775807",
    "-9223372036854775808",
];
const FLOATS: [&str; 10] =
    ["0.1", "-2.5", "10.50", "5.0e3", "1e-3", ".5", "3.", "1e30", "inf", "nan"];
const PATTERNS: [&str; 6] = ["*", "\"\"", "k*", "*[02468]", "?[^1]*", "{t}*"];

/// Relative TTLs are multiples of this, and replies may differ by less than half of it: the two
/// servers run a command at different times.
const TTL_STEP_S: i64 = 1_000;

/// Draws commands.
pub(crate) struct Generator {
    pub(crate) random: Xoshiro256PlusPlus,
    /// The keys of the current sequence.
    pub(crate) keys: Vec<String>,
    values: u64,
    /// Whether the keys of the current template must lie in one partition.
    is_local: bool,
    /// Whether the current sequence keeps its tags.
    has_tags: bool,
    script: String,
    /// The multiples of [`TTL_STEP_S`] that this sequence has not used. Two equal TTLs would make
    /// `GT` and `LT` depend on timing.
    ttls: Vec<i64>,
}

impl Generator {
    pub(crate) fn new(random: Xoshiro256PlusPlus) -> Self {
        let (keys, script) = (Vec::new(), String::new());
        Self { random, keys, values: 0, is_local: false, has_tags: false, script, ttls: Vec::new() }
    }

    /// Starts a sequence on `count` keys. Half share a hash tag, and one may be empty.
    pub(crate) fn begin(&mut self, count: usize) {
        let mut key = || match self.random.random_range(0..100) {
            0..4 => String::from("\"\""),
            number @ 4..55 => format!("{{t}}{number}"),
            number => format!("k{number}"),
        };
        self.keys = (0..count).map(|_| key()).collect();
        self.has_tags = !self.has_tags;
        self.ttls = (5..500).collect();
    }

    /// The commands of one random template.
    pub(crate) fn draw(&mut self) -> Vec<Command> {
        self.is_local = false;
        let template = self.weighted(&[ALL_LOCAL, ALL_OTHERS].concat().concat());
        // A tilde alone is an option of XTRIM.
        let spaced = |word: String| {
            if word == "~" { word } else { word.replace('~', " ").replace("\\n", "\n") }
        };
        let with_spaces = |words: Command| words.into_iter().map(spaced).collect();
        let line = self.expand(template);
        let line = if self.has_tags { line } else { line.replace("{t}", "t") };
        line.split(" ; ").map(command).map(with_spaces).collect()
    }

    fn weighted(&mut self, templates: &[(u32, &'static str)]) -> &'static str {
        let mut left = self.random.random_range(0..templates.iter().map(|it| it.0).sum::<u32>());
        let is_drawn = |(weight, _): &&(u32, &str)| {
            let is_drawn = left < *weight;
            left = left.saturating_sub(*weight);
            is_drawn
        };
        templates.iter().find(is_drawn).expect("the weights add up").1
    }

    fn expand(&mut self, template: &str) -> String {
        self.is_local |= template.starts_with('=');
        let line = self.choose(template.trim_start_matches('='));
        let words: Vec<String> = line.split_whitespace().map(|word| self.fill(word)).collect();
        words.join(" ")
    }

    /// One of the keys of the sequence. For one partition, a key without the tag is given it.
    fn key(&mut self) -> String {
        let key = &self.keys[self.random.random_range(0..self.keys.len())];
        if self.is_local && !key.starts_with('{') { format!("{{t}}{key}") } else { key.clone() }
    }

    /// Replaces each group of alternatives by one of them.
    fn choose(&mut self, template: &str) -> String {
        let Some((before, rest)) = template.split_once('(') else { return template.to_owned() };
        let (group, after) = rest.split_once(')').expect("a group is closed");
        let alternatives: Vec<&str> = group.split('|').collect();
        format!("{before}{}{}", self.pick(&alternatives), self.choose(after))
    }

    fn fill(&mut self, word: &str) -> String {
        const YEAR_2100_S: i64 = 4_102_444_800;
        match word {
            "$key" => self.key(),
            "$list" => self.expand("({t}list|{t}list|{t}list|{t}queue|$key)"),
            "$zset" => self.expand("({t}zset|{t}zset|{t}zset|{t}board|$key)"),
            "$score" => self.pick(sorted_sets::SCORES).to_owned(),
            "$edge" => self.pick(sorted_sets::SCORE_BOUNDS).to_owned(),
            "$lex" => self.pick(sorted_sets::NAME_BOUNDS).to_owned(),
            "$timeout" => self.pick(&["0", "1", "0.01", "1e3", "0x1", "-1", "x"]).to_owned(),
            "$stream" => self.expand("({t}stream|{t}stream|{t}stream|{t}stream|{t}events|$key)"),
            "$id" => self.pick(&streams::IDS).to_owned(),
            "$last" => String::from("$"),
            "$bound" => self.pick(&[&streams::IDS[..], &streams::BOUNDS].concat()).to_owned(),
            "$field" => self.pick(&["a", "b", "c", "ab", "\"\""]).to_owned(),
            "$index" => self.random.random_range(-5..6).to_string(),
            "$script" => {
                self.script = self.pick(&SCRIPTS).to_owned();
                self.script.clone()
            }
            "$undeclared" => self.pick(&UNDECLARED).to_owned(),
            "$library" => format!(
                "#!lua~name=own\\nredis.register_function{{function_name='f',flags={{{}}},\
                 callback=function(KEYS,ARGV)~{}~end}}",
                self.pick(&["", "", "'no-writes'"]),
                self.pick(&SCRIPTS)
            ),
            "$sha" => {
                let sha1 =
                    digest(&SHA1_FOR_LEGACY_USE_ONLY, self.script.replace('~', " ").as_bytes());
                sha1.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
            }
            "$local" => {
                let template = self.weighted(&ALL_LOCAL.concat());
                self.expand(template)
            }
            "$blind" => self.expand(BLIND),
            "$read" => self.expand(READ),
            "$value" => {
                self.values += 1;
                format!("v{}", self.values)
            }
            "$s" => self.ttl_s().to_string(),
            "$ms" => (self.ttl_s() * 1_000).to_string(),
            "$at_s" => (YEAR_2100_S + self.ttl_s()).to_string(),
            "$at_ms" => ((YEAR_2100_S + self.ttl_s()) * 1_000).to_string(),
            "$bad" => self.pick(&BAD_NUMBERS).to_owned(),
            "$int" => self.pick(&INTEGERS).to_owned(),
            "$float" => self.pick(&FLOATS).to_owned(),
            "$pattern" => self.pick(&PATTERNS).to_owned(),
            _ => {
                assert!(!word.starts_with('$'), "{word} is no placeholder");
                word.to_owned()
            }
        }
    }

    fn ttl_s(&mut self) -> i64 {
        self.ttls.swap_remove(self.random.random_range(0..self.ttls.len())) * TTL_STEP_S
    }

    fn pick<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words[self.random.random_range(0..words.len())]
    }
}

/// Whether Peerage's reply to a command agrees with that of Redis. Errors must have the same text,
/// except that Peerage may add advice, and keys and members come in any order. `queued` are the
/// commands since MULTI.
pub(crate) fn agrees(command: &Command, queued: &[Command], ours: &Value, redis: &Value) -> bool {
    let name = command[0].as_str();
    let has_pairs = matches!(name, "HGETALL" | "HSCAN" | "ZSCAN")
        || command.iter().any(|word| word == "WITHVALUES" || word == "WITHSCORES");
    let sorted = |items: &[Value]| {
        let chunks = items.chunks(if has_pairs { 2 } else { 1 });
        let mut items: Vec<String> = chunks.map(|chunk| format!("{chunk:?}")).collect();
        items.sort();
        items
    };
    let has_scores = name.starts_with('Z') || name.starts_with("BZ");
    let [ours, redis] = &[ours, redis].map(|it| if has_scores { by_value(it) } else { it.clone() });
    match (name, ours, redis) {
        // The version and the checksum depend on the release of Redis.
        ("DUMP", Value::Bulk(ours), Value::Bulk(redis)) => {
            ours[..ours.len() - 10] == redis[..redis.len() - 10]
        }
        ("EXEC", Value::Array(ours), Value::Array(redis)) => {
            let mut results = queued.iter().zip(ours.iter().zip(redis));
            [ours.len(), redis.len()] == [queued.len(); 2]
                && results.all(|(command, (ours, redis))| agrees(command, &[], ours, redis))
        }
        // Redis 7.0 has "invalid DB index" where later versions have the usual text.
        ("SELECT", Value::Error(_), Value::Error(_)) => true,
        (_, Value::Error(ours), Value::Error(redis)) => ours.starts_with(redis),
        (name, Value::Int(ours), Value::Int(redis)) if *ours > 0 && *redis > 0 => {
            let slack = match name {
                "TTL" | "EXPIRETIME" => TTL_STEP_S / 4,
                "PTTL" | "PEXPIRETIME" => TTL_STEP_S * 250,
                _ => 0,
            };
            (ours - redis).abs() <= slack
        }
        (
            "KEYS" | "HGETALL" | "HKEYS" | "HVALS" | "HRANDFIELD" | "SMEMBERS" | "SPOP"
            | "SRANDMEMBER" | "SINTER" | "SUNION" | "SDIFF" | "ZRANDMEMBER",
            Value::Array(ours),
            Value::Array(redis),
        ) => sorted(ours) == sorted(redis),
        ("SCAN" | "HSCAN" | "SSCAN" | "ZSCAN", Value::Array(ours), Value::Array(redis)) => {
            ours[0] == redis[0] && sorted(ours[1].array()) == sorted(redis[1].array())
        }
        ("XINFO" | "XPENDING", ..) => streams::agrees(name, ours, redis),
        _ => ours == redis,
    }
}

/// Spells equal numbers alike, because Redis 7.0 prints scores with more digits than 7.2.
fn by_value(reply: &Value) -> Value {
    match reply {
        Value::Array(items) => Value::Array(items.iter().map(by_value).collect()),
        Value::Bulk(text) if let Ok(number) = String::from_utf8_lossy(text).parse::<f64>() => {
            Value::text(&format!("{number:e}"))
        }
        other => other.clone(),
    }
}

#[test]
fn every_supported_command_of_redis_is_drawn() {
    let is_drawn = |name: &str| {
        let templates = ALL_LOCAL.iter().chain(ALL_OTHERS).copied().flatten();
        let lines = templates.map(|(_, line)| *line).chain(crate::redis::newer_commands::TEMPLATES);
        let mut words =
            lines.flat_map(str::lines).flat_map(|line| line.split([' ', '(', '|', ')']));
        words.any(|word| word == name.to_ascii_uppercase())
    };
    // Debian's Redis has neither the commands of Peerage nor those of modules.
    let is_compared = |name: &str| !name.contains('.') && !NOT_COMPARED.contains(&name);
    let served = peerage_core::wire::commands::TABLE.iter().filter(|command| command.is_served());
    let names = served.map(|command| command.name);
    let missing: Vec<&str> = names.filter(|name| is_compared(name) && !is_drawn(name)).collect();
    assert!(missing.is_empty(), "add templates for {missing:?}");
}
