//! Draws the arguments of a command from its usage in the table.
//!
//! Brackets hold an optional part, bars separate alternatives, and a word in lower case is a
//! placeholder. Keys end in a digit and members are digits, so `SORT BY` finds keys by members.
//!
//! The clock of a serial run stands still. So a TTL is either shorter than a second, or a multiple
//! of [`LONG_TTL_S`]. Each differs from the last few hundred, and thereby names its command.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::Row;

/// The number of keys, which are counted from 1.
pub const KEYS: u64 = 3;
/// Far longer than a simulation and the errors of its clocks.
pub const LONG_TTL_S: u64 = 10_000_000;
/// The dumps of a string and of a set, chosen so that their checksums are ASCII.
const PAYLOADS: [&str; 2] =
    ["\x00\x041365\t\x00. nn.\"{\x11", "\x02\x03\x011\x012\x041175\t\x00L?\x18\x17\x0b6fF"];

/// The source of random commands.
#[derive(Debug)]
pub struct Grammar {
    /// Its random stream.
    pub random: Xoshiro256PlusPlus,
    /// What the names of all keys begin with.
    pub prefix: String,
    unix_ms: u64,
    last_key: u64,
    last_value: u64,
    last_ttl: u64,
}

impl Grammar {
    /// Absolute expiry times are counted from `unix_ms`.
    pub fn new(random: Xoshiro256PlusPlus, unix_ms: u64) -> Self {
        Self { random, prefix: String::new(), unix_ms, last_key: 0, last_value: 100, last_ttl: 0 }
    }

    /// A call of this command.
    pub fn command(&mut self, row: &Row) -> Vec<String> {
        let form = self.choose(row.forms, " / ");
        self.expand(&format!("{} {form}", row.name.to_ascii_uppercase()))
    }

    /// Commands that give a key something for the commands of a topic to work on.
    pub fn fill(&mut self, topic: &str, key: u64) -> Vec<Vec<String>> {
        let lines: &[&str] = match topic {
            "hash" => &[
                "HSET key 1 value field value field value",
                "HPEXPIRE key milliseconds FIELDS 2 field field",
            ],
            "list" => &["RPUSH key element element element element"],
            "set" => &["SADD key member member member member"],
            "sorted-set" => &["ZADD key score member score member score member score member"],
            "geo" => &["GEOADD key 1 latitude 1 2 latitude 2 longitude latitude member"],
            "hyperloglog" => &["PFADD key element element"],
            "json" => &["JSON.SET key $ document"],
            "stream" => &[
                "XGROUP CREATE key group 0 MKSTREAM",
                "XADD key 1-* field value",
                "XADD key 1-* field value",
                "XREADGROUP GROUP group consumer COUNT 1 STREAMS key >",
            ],
            _ => &["SET key value"],
        };
        let name = format!("{}{key}", self.prefix);
        let expand = |line: &&str| {
            let words = self.expand(&line.replace("key", "@")).into_iter();
            words.map(|word| if word == "@" { name.clone() } else { word }).collect()
        };
        lines.iter().map(expand).collect()
    }

    /// The words for a command's name and usage.
    pub fn expand(&mut self, usage: &str) -> Vec<String> {
        let (mut chosen, mut skipped_depth) = (Vec::new(), 0_usize);
        for token in usage.split_whitespace() {
            let word = token.trim_matches(['[', ']']);
            // Options often exclude each other, so they are rarer than further arguments.
            let one_in = if is_placeholder(word) { 2 } else { 3 };
            for _ in token.matches('[') {
                let skips = skipped_depth > 0 || !self.random.random_ratio(1, one_in);
                skipped_depth += usize::from(skips);
            }
            if skipped_depth == 0 && word != "..." {
                chosen.push(self.choose(word, "|"));
            }
            skipped_depth = skipped_depth.saturating_sub(token.matches(']').count());
        }
        self.last_key = self.random.random_range(1..=KEYS);
        let is_lexical = usage.contains("LEX");
        let expand = |(index, &word): (usize, &&str)| match word {
            "numkeys" => {
                chosen[index + 1..].iter().take_while(|&&next| next == "key").count().to_string()
            }
            "min" if is_lexical => self.choose("- [2 (2", " ").to_owned(),
            "max" if is_lexical => self.choose("+ [4 (4", " ").to_owned(),
            _ if is_placeholder(word) => self.argument(word),
            _ => word.to_owned(),
        };
        chosen.iter().enumerate().map(expand).collect()
    }

    fn argument(&mut self, placeholder: &str) -> String {
        let choices = match placeholder {
            "key" | "newkey" | "source" | "destination" => {
                if self.random.random_ratio(7, 8) {
                    self.last_key = self.last_key % KEYS + 1;
                }
                return format!("{}{}", self.prefix, self.last_key);
            }
            "pattern" => return format!("{}*", self.prefix),
            "value" | "message" => {
                self.last_value += 1;
                return self.last_value.to_string();
            }
            "json" => return self.argument("value"),
            "text" => return format!("\"{}\"", self.argument("value")),
            "document" => {
                let value = self.argument("value");
                return format!(r#"{{"n":{value},"a":[{value},1],"s":"{value}","b":true}}"#);
            }
            "path" => "$.* $.* $..* $.n $.a $.new $.a[0] .n .a .s",
            "old" => return (self.last_value - self.random.random_range(1..4)).to_string(),
            "seconds" | "milliseconds" | "unix-time-seconds" | "unix-time-milliseconds" => {
                return self.expiry(placeholder).to_string();
            }
            "payload" => return PAYLOADS[self.random.random_range(0..PAYLOADS.len())].to_owned(),
            "field" | "member" | "member1" | "member2" | "element" | "pivot" | "score"
            | "increment" | "decrement" | "weight" | "longitude" | "latitude" => "1 2 3 4 5",
            "count" | "factor" | "limit" | "length" | "rank" | "consumer" => "1 2 3",
            "start" | "index" => "0 0 1 2 -2",
            "stop" | "end" => "-1 -1 -2 1 3",
            "offset" => "0 1 2 7",
            "min" => "-inf 2 (2",
            "max" => "+inf 4 (4",
            "bit" => "0 1",
            "type" => "u4 i8 u16",
            "radius" => "200 900",
            "id" => "1-0 1-0 1-1 1-2",
            "timeout" => "0.04",
            "db" | "number" | "group" => "1",
            _ => unreachable!("the placeholder {placeholder} needs values here"),
        };
        self.choose(choices, " ").to_owned()
    }

    fn expiry(&mut self, placeholder: &str) -> u64 {
        self.last_ttl = (self.last_ttl + 151) % 401;
        let long_s = (1 + self.last_ttl) * LONG_TTL_S;
        match placeholder {
            "seconds" => long_s,
            "unix-time-seconds" => self.unix_ms / 1_000 + long_s,
            "unix-time-milliseconds" => self.unix_ms + long_s * 1_000,
            _ if self.random.random() => long_s * 1_000,
            _ => 20 + self.last_ttl,
        }
    }

    fn choose<'a>(&mut self, choices: &'a str, separator: &str) -> &'a str {
        let choices: Vec<&str> = choices.split(separator).collect();
        choices[self.random.random_range(0..choices.len())]
    }
}

fn is_placeholder(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_lowercase())
}
