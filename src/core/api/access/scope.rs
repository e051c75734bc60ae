//! The buckets, key prefixes and channels to which a token is limited (docs/access-control.md).
//!
//! Invariant: what a scope does not name is forbidden. The one exception is that a scope without
//! prefixes has every key of its buckets.
//!
//! A scope is the end of its token's line in the tokens file. Prefixes and channels are
//! percent-encoded there:
//!
//! ```text
//! SHA256 write shop bucket=default prefix=shop: channel=shop.*
//! ```
//!
//! After a reload, subscribers stop receiving the channels that they have lost. A command that has
//! begun, such as a waiting `BLPOP`, ends under the old scope.

use std::fmt;

use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};

use crate::api::{Fault, Rejection, is_bucket_name};
use crate::hash::{BucketId, DEFAULT_BUCKET, Key};
use crate::limits::SCOPE_BYTES_MAX;

/// Longest part of a key or channel that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;
/// The ASCII characters that a prefix or channel has in percent-encoding.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'*');

/// What a limited token may reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessScope {
    buckets: Vec<(BucketId, String)>,
    /// They apply to every bucket. Empty = all keys.
    prefixes: Vec<Bytes>,
    channels: Vec<Bytes>,
    channel_prefixes: Vec<Bytes>,
}

impl AccessScope {
    /// Parses the words `bucket=NAME`, `prefix=PREFIX` and `channel=NAME[*]`; `None` if there are
    /// no words. Prefixes without a bucket are those of the default bucket.
    pub fn parse(words: &[&str]) -> Result<Option<Self>, &'static str> {
        if words.iter().map(|word| word.len() + 1).sum::<usize>() > SCOPE_BYTES_MAX {
            return Err("the buckets, prefixes and channels are too long for one token");
        }
        let mut scope = Self::default();
        for word in words {
            match word.split_once('=') {
                Some(("bucket", name)) if is_bucket_name(name) => scope.add_bucket(name),
                Some(("bucket", _)) => return Err("the name of a bucket is not valid"),
                Some(("prefix", prefix)) => scope.prefixes.push(decode(prefix)?),
                Some(("channel", "*")) => scope.channel_prefixes.push(Bytes::new()),
                Some(("channel", name)) => match name.strip_suffix('*') {
                    Some(prefix) => scope.channel_prefixes.push(decode(prefix)?),
                    None => scope.channels.push(decode(name)?),
                },
                _ => return Err("expected three fields, then only bucket=, prefix= and channel="),
            }
        }
        if scope.buckets.is_empty() && scope.has_prefixes() {
            scope.add_bucket(DEFAULT_BUCKET);
        }
        Ok((!words.is_empty()).then_some(scope))
    }

    fn add_bucket(&mut self, name: &str) {
        self.buckets.push((BucketId::named(name), name.to_owned()));
    }

    pub fn bucket_names(&self) -> impl Iterator<Item = &str> {
        self.buckets.iter().map(|(_, name)| name.as_str())
    }

    /// Empty = all keys of its buckets.
    pub(crate) fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    /// Whether it has only some keys of its buckets.
    pub(crate) fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    pub fn has_bucket(&self, bucket: BucketId) -> bool {
        self.buckets.iter().any(|(id, _)| *id == bucket)
    }

    pub(crate) fn has_key(&self, key: &Key) -> bool {
        self.has_name(key.bucket, &key.bytes)
    }

    /// The same for a key that has not been placed.
    pub(crate) fn has_name(&self, bucket: BucketId, name: &[u8]) -> bool {
        self.has_bucket(bucket)
            && (!self.has_prefixes() || self.prefixes.iter().any(|it| name.starts_with(it)))
    }

    /// Whether some of its keys begin with these bytes.
    pub(crate) fn overlaps(&self, prefix: &[u8]) -> bool {
        let overlaps = |own: &Bytes| own.starts_with(prefix) || prefix.starts_with(own);
        !self.has_prefixes() || self.prefixes.iter().any(overlaps)
    }

    pub(crate) fn has_channel(&self, channel: &[u8]) -> bool {
        self.channels.iter().any(|it| it == channel)
            || self.channel_prefixes.iter().any(|it| channel.starts_with(it))
    }

    /// The name of one of its keys.
    pub(crate) fn any_key_name(&self) -> Bytes {
        self.prefixes.first().cloned().unwrap_or_default()
    }

    /// The longest prefix that all its keys share.
    pub(crate) fn common_prefix(&self) -> Bytes {
        let first = self.any_key_name();
        let shared = |other: &Bytes| first.iter().zip(other).take_while(|(a, b)| a == b).count();
        first.slice(..self.prefixes.iter().map(shared).min().unwrap_or(0))
    }

    pub(crate) fn check_bucket(&self, bucket: BucketId) -> Result<(), Fault> {
        if self.has_bucket(bucket) { Ok(()) } else { Err(forbidden("access this bucket")) }
    }

    pub(crate) fn check_key(&self, key: &Key) -> Result<(), Fault> {
        self.check_bucket(key.bucket)?;
        if self.has_key(key) { Ok(()) } else { Err(forbidden_name("key", &key.bytes)) }
    }

    pub(crate) fn check_channel(&self, channel: &[u8]) -> Result<(), Fault> {
        if self.has_channel(channel) { Ok(()) } else { Err(forbidden_name("channel", channel)) }
    }

    /// Fails unless the literal beginning of a glob shows that it matches only its channels.
    pub(crate) fn check_pattern(&self, pattern: &[u8]) -> Result<(), Fault> {
        let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
        if self.channel_prefixes.iter().any(|it| literal.starts_with(it))
            || literal == pattern && self.has_channel(pattern)
        {
            return Ok(());
        }
        Err(forbidden_name("channels of the pattern", pattern))
    }
}

/// The words that [`AccessScope::parse`] reads.
impl fmt::Display for AccessScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words: Vec<String> = self.bucket_names().map(|it| format!("bucket={it}")).collect();
        for (label, names, end) in [
            ("prefix", &self.prefixes, ""),
            ("channel", &self.channels, ""),
            ("channel", &self.channel_prefixes, "*"),
        ] {
            let word = |name: &Bytes| format!("{label}={}{end}", percent_encode(name, ESCAPED));
            words.extend(names.iter().map(word));
        }
        f.write_str(&words.join(" "))
    }
}

/// The refusal of an action that a scope does not allow.
pub fn forbidden(action: &str) -> Fault {
    Rejection::OutOfScope { action: action.to_owned() }.into()
}

fn forbidden_name(what: &str, name: &[u8]) -> Fault {
    let name = name.get(..SHOWN_BYTES_MAX).unwrap_or(name).escape_ascii();
    forbidden(&format!("access the {what} '{name}'"))
}

/// Reads a prefix or a channel. An empty one is refused: it is usually an unset shell variable, and
/// as a prefix it would allow every key.
fn decode(text: &str) -> Result<Bytes, &'static str> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if text.is_empty() {
        Err("a prefix or channel is empty")
    } else if text.contains('*') {
        Err("only a channel may have a *, at its end; leave it out, or write %2A for a literal one")
    } else if !text.split('%').skip(1).all(is_escape) {
        Err("a % is not followed by two hexadecimal digits; write %25 for a literal one")
    } else {
        Ok(percent_decode_str(text).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<AccessScope>, &'static str> {
        AccessScope::parse(&text.split_whitespace().collect::<Vec<_>>())
    }

    #[test]
    fn a_scope_is_read_back_from_its_text() {
        let text =
            "bucket=a bucket=b prefix=x%20%FF%2A%25 prefix=x= channel=c channel=d* channel=*";
        let scope = parse(text).unwrap().unwrap();
        assert_eq!(scope.to_string(), text);
        assert_eq!(scope.any_key_name(), &b"x \xff*%"[..]);
        assert_eq!(scope.common_prefix(), "x");
        assert_eq!(parse(""), Ok(None));
    }

    #[test]
    fn a_mistake_is_an_error_and_never_a_wider_scope() {
        let long = format!("prefix={}", "p".repeat(SCOPE_BYTES_MAX));
        let wrong = "prefix= bucket= channel= prefix=a* channel=a*b prefix=%2 prefix=%zz key=a a";
        for word in wrong.split(' ').chain(["bucket=a/b", long.as_str()]) {
            assert!(parse(word).is_err(), "{word}");
        }
    }

    #[test]
    fn what_is_not_named_is_forbidden() {
        let keys = [("default", "a1"), ("default", "b"), ("db1", "a1"), ("db1", "b")];
        let keys = keys.map(|(bucket, name)| Key::new(BucketId::named(bucket), name.into()));
        for (text, expected) in [
            ("prefix=a", [true, false, false, false]),
            ("bucket=db1", [false, false, true, true]),
            ("bucket=db1 bucket=default prefix=a", [true, false, true, false]),
            ("channel=news", [false; 4]),
        ] {
            let scope = parse(text).unwrap().unwrap();
            assert_eq!(keys.each_ref().map(|key| scope.has_key(key)), expected, "{text}");
            assert_eq!(scope.has_channel(b"news"), text == "channel=news");
            assert!(!scope.has_channel(b"news2"));
        }
    }

    #[test]
    fn a_pattern_must_begin_with_a_channel_prefix() {
        let scope = parse("channel=app.* channel=news channel=a?c").unwrap().unwrap();
        for pattern in ["app.*", "app.[ab]?", "app.", "news"] {
            assert_eq!(scope.check_pattern(pattern.as_bytes()), Ok(()), "{pattern}");
        }
        for pattern in ["*", "app*", "app?x", "news*", "a?c", "[a]pp.*", ""] {
            assert!(scope.check_pattern(pattern.as_bytes()).is_err(), "{pattern}");
        }
    }
}
