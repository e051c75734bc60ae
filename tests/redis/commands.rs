//! The commands that the differential test draws, and how their replies are compared.
//!
//! A template is a line of words. `(a|b c|)` is one of the alternatives between the bars, and these
//! words are filled in:
//!
//! | word | becomes |
//! | --- | --- |
//! | `$key` | one of the keys of the sequence |
//! | `$value` | a value that no other command writes |
//! | `$s`, `$ms` | a TTL of some hours, in seconds or milliseconds |
//! | `$at_s`, `$at_ms` | an instant in the year 2100 |
//! | `$bad` | a number that is malformed, not positive, or too large |
//! | `$int`, `$float` | an integer, often at the edge of 64 bits; a fraction, or not quite one |
//! | `$pattern` | a glob |

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::common::Value;
use crate::{Command, command};

/// Each template with its weight. ` ; ` separates commands that follow one another.
const TEMPLATES: &[(u32, &str)] = &[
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
    (2, "KEYS $pattern"),
    (1, "SCAN 0 COUNT 1000 (MATCH $pattern|TYPE string|TYPE list|TYPE list TYPE string|)"),
    (1, "SCAN (x|0 COUNT +5|0 COUNT 0|0 COUNT|0 FOO 1)"),
    // Redis counts expired keys until a command such as SCAN touches them.
    (1, "SCAN 0 COUNT 1000 ; DBSIZE"),
    (1, "(PING|PING $value|ECHO $value|SELECT 0|SELECT 00|SELECT x)"),
    (1, "(GET|SET $key|MSET $key|MSET $key $value $key|DEL|TTL $key $key|PING a b|ECHO)"),
];

/// Supported commands whose replies describe the server or the connection, so that they differ.
const NOT_COMPARED: &[&str] = &[
    "asking",
    "auth",
    "client",
    "cluster",
    "command",
    "config",
    "hello",
    "info",
    "quit",
    "readonly",
    "readwrite",
    "reset",
    "time",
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
    /// The multiples of [`TTL_STEP_S`] that this sequence has not used. Two equal TTLs would make
    /// `GT` and `LT` depend on timing.
    ttls: Vec<i64>,
}

impl Generator {
    pub(crate) fn new(random: Xoshiro256PlusPlus) -> Self {
        Self { random, keys: Vec::new(), values: 0, ttls: Vec::new() }
    }

    /// Starts a sequence on `count` keys. A few share a hash tag, and one is empty.
    pub(crate) fn begin(&mut self, count: usize) {
        let mut key = || match self.random.random_range(0..100) {
            0..4 => String::from("\"\""),
            number @ 4..20 => format!("{{t}}{number}"),
            number => format!("k{number}"),
        };
        self.keys = (0..count).map(|_| key()).collect();
        self.ttls = (5..500).collect();
    }

    /// The commands of one random template.
    pub(crate) fn draw(&mut self) -> Vec<Command> {
        let mut left = self.random.random_range(0..TEMPLATES.iter().map(|it| it.0).sum::<u32>());
        let is_drawn = |(weight, _): &&(u32, &str)| {
            let is_drawn = left < *weight;
            left = left.saturating_sub(*weight);
            is_drawn
        };
        let (_, template) = TEMPLATES.iter().find(is_drawn).expect("the weights add up");
        let line = self.choose(template);
        let words: Vec<String> = line.split_whitespace().map(|word| self.fill(word)).collect();
        words.join(" ").split(" ; ").map(command).collect()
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
            "$key" => self.keys[self.random.random_range(0..self.keys.len())].clone(),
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
/// except that Peerage may add advice, and keys come in any order.
pub(crate) fn agrees(command: &Command, ours: &Value, redis: &Value) -> bool {
    let sorted = |keys: &[Value]| {
        let mut keys: Vec<Vec<u8>> = keys.iter().map(|key| key.bytes().to_vec()).collect();
        keys.sort();
        keys
    };
    match (command[0].as_str(), ours, redis) {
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
        ("KEYS", Value::Array(ours), Value::Array(redis)) => sorted(ours) == sorted(redis),
        ("SCAN", Value::Array(ours), Value::Array(redis)) => {
            ours[0] == redis[0] && sorted(ours[1].array()) == sorted(redis[1].array())
        }
        _ => ours == redis,
    }
}

#[test]
fn every_supported_command_of_redis_is_drawn() {
    let is_drawn = |name: &str| {
        let mut words = TEMPLATES.iter().flat_map(|(_, line)| line.split([' ', '(', '|', ')']));
        words.any(|word| word == name.to_ascii_uppercase())
    };
    // Debian's Redis has neither the commands of Peerage nor those of the search module.
    let is_compared = |name: &str| !name.contains('.') && !NOT_COMPARED.contains(&name);
    let served = peerage::wire::commands::TABLE.iter().filter(|command| command.is_served());
    let names = served.map(|command| command.name);
    let missing: Vec<&str> = names.filter(|name| is_compared(name) && !is_drawn(name)).collect();
    assert!(missing.is_empty(), "add templates for {missing:?}");
}
