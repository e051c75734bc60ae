//! What the clients of a converted bucket write, and what they must read back.

use crate::clients::resp::replies::Reply;

/// An expiry time that no clock reaches.
const FAR_MS: usize = 99_000_000_000_000;

/// A key that is written once and may be deleted later. Its number decides its type and contents.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subject(pub(super) usize);

/// The commands that write and read a subject, and the words of what the read returns.
struct Recipe {
    write: String,
    read: String,
    contents: String,
}

impl Subject {
    /// It is named like a key of the log's oracles, so the causal oracle leaves it alone.
    pub(super) fn key(self) -> String {
        format!("log:moved{}", self.0)
    }

    pub(super) fn of_key(name: &[u8]) -> Option<Self> {
        str::from_utf8(name)
            .ok()?
            .strip_prefix("log:moved")?
            .trim_end_matches('+')
            .parse()
            .ok()
            .map(Self)
    }

    /// Whether it is two keys, which one batch writes.
    pub(super) fn is_pair(self) -> bool {
        self.0 % 7 == 1
    }

    pub(super) fn write(self) -> Vec<String> {
        let write = self.recipe().write;
        match self.expiry_ms() {
            None => vec![write],
            Some(ms) if write.starts_with("SET") => vec![format!("{write} PXAT {ms}")],
            Some(ms) => {
                vec!["MULTI".into(), write, format!("PEXPIREAT {} {ms}", self.key()), "EXEC".into()]
            }
        }
    }

    pub(super) fn read(self) -> Vec<String> {
        vec![self.recipe().read, format!("PEXPIRETIME {}", self.key())]
    }

    /// The words of the replies to [`Subject::read`].
    pub(super) fn expected(self, is_present: bool) -> String {
        let expiry = self.expiry_ms().map_or(String::from("-1"), |ms| ms.to_string());
        if is_present { format!("{} {expiry}", self.recipe().contents) } else { String::from("-2") }
    }

    fn expiry_ms(self) -> Option<usize> {
        (self.0.is_multiple_of(2) && !self.is_pair()).then_some(FAR_MS + self.0)
    }

    fn recipe(self) -> Recipe {
        let (key, value) = (self.key(), format!("value{}", self.0));
        let each = |pattern: &str| {
            ["1", "2", "3", "4"]
                .map(|it| pattern.replace('v', &format!("{value}.#")).replace('#', it))
                .join(" ")
        };
        let (write, read, contents) = match self.0 % 7 {
            0 => (format!("SET {key} {value}"), format!("GET {key}"), value),
            1 => (
                format!("MSET {key} {value} {key}+ 2"),
                format!("MGET {key} {key}+"),
                format!("{value} 2"),
            ),
            2 => (format!("RPUSH {key} {}", each("v")), format!("LRANGE {key} 0 -1"), each("v")),
            3 => (format!("HSET {key} {}", each("# v")), format!("HGETALL {key}"), each("# v")),
            4 => (format!("SADD {key} {}", each("v")), format!("SORT_RO {key} ALPHA"), each("v")),
            5 => (
                format!("ZADD {key} {}", each("# v")),
                format!("ZRANGE {key} 0 -1 WITHSCORES"),
                each("v #"),
            ),
            _ => (
                format!("XADD {key} 1-1 f {value}"),
                format!("XRANGE {key} - +"),
                format!("1-1 f {value}"),
            ),
        };
        Recipe { write, read, contents }
    }
}

/// All strings and numbers in some replies; `None` if one is an error.
pub(super) fn flatten(replies: &[Reply]) -> Option<Vec<&str>> {
    let mut words = Vec::new();
    for reply in replies {
        match reply {
            Reply::Null => {}
            Reply::Text(text) => words.push(text.as_str()),
            Reply::Array(items) => words.extend(flatten(items)?),
            Reply::Error(_) => return None,
        }
    }
    Some(words)
}
