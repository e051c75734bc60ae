//! Proves from its source that a script is *confined*: it uses only the keys that it declares.
//!
//! Every `redis.call` must spell out its command, and give each key as `KEYS[...]` or as a variable
//! that is never given anything else. Neither `KEYS` nor `redis.call` may be changed or passed
//! around. Variables of the same name count as one, so scopes do not matter.
//!
//! Invariant: in doubt the answer is no, which only costs a pipeline its concurrency.

pub(super) mod tokens;

use std::collections::BTreeMap;

use crate::redis::commands;
use tokens::Token::{self, Binding, Group, Symbol, Text, Word};

/// Longer scripts are not analysed.
const SOURCE_BYTES_MAX: usize = 64 * 1024;
/// The commands that may use keys which are not among their arguments.
pub(crate) const FINDING_KEYS: [&str; 6] = ["copy", "fcall", "fcall_ro", "move", "sort", "sort_ro"];
const WITHOUT_KEYS: [&str; 4] = ["echo", "ping", "publish", "time"];

/// For each variable that is given a value, whether that is always a declared key.
struct Variables<'a>(BTreeMap<&'a [u8], bool>);

pub(crate) fn is_confined(source: &[u8]) -> bool {
    if source.len() > SOURCE_BYTES_MAX {
        return false;
    }
    let Some(tokens) = tokens::split(source) else { return false };
    let mut variables = Variables(BTreeMap::new());
    // These have values that no assignment shows.
    variables.note(b"self", false);
    variables.note(b"_VERSION", false);
    variables.collect(&tokens);
    !variables.0.contains_key(b"KEYS".as_slice()) && variables.confine(&tokens)
}

impl<'a> Variables<'a> {
    fn note(&mut self, name: &'a [u8], is_key: bool) {
        *self.0.entry(name).or_insert(true) &= is_key;
    }

    fn note_unknown(&mut self, tokens: &[Token<'a>]) {
        for token in tokens {
            if let Word(name) = token {
                self.note(name, false);
            }
        }
    }

    fn collect(&mut self, tokens: &[Token<'a>]) {
        let mut awaits_parameters = false;
        for (index, token) in tokens.iter().enumerate() {
            awaits_parameters |= matches!(token, Word(b"function"));
            if let Group(_, inner) = token {
                if std::mem::take(&mut awaits_parameters) {
                    self.note_unknown(inner);
                }
                self.collect(inner);
            } else if *token == Binding {
                self.bind(&tokens[..index], &tokens[index + 1..]);
            }
        }
    }

    /// Notes the targets of an assignment or a loop, with which `before` ends.
    fn bind(&mut self, before: &[Token<'a>], mut values: &[Token<'a>]) {
        let begins_targets = |pair: &[Token<'_>]| {
            !matches!(pair[0], Symbol(b',' | b'.' | b':')) && matches!(pair[1], Word(_))
                || pair[0] == Binding
        };
        let start = before.windows(2).rposition(begins_targets).map_or(0, |index| index + 1);
        let mut is_key = matches!(before[..start].last(), Some(Word(b"local")));
        for target in before[start..].split(is_comma) {
            is_key &= begins_with_key(values);
            // A name for which no value is left gets nil, so any answer is right for it.
            values = values.get(3..).unwrap_or_default();
            match target {
                [Word(name)] => self.note(name, is_key),
                _ => self.note_unknown(target),
            }
        }
    }

    /// Whether these tokens can reach only declared keys.
    fn confine(&self, tokens: &[Token<'a>]) -> bool {
        (0..tokens.len()).all(|index| match &tokens[index..] {
            [Word(b"redis"), Symbol(b'.'), Word(b"call" | b"pcall"), rest @ ..] => {
                matches!(rest, [Group(b'(', arguments), ..] if self.confine_call(arguments))
            }
            [Word(b"redis"), rest @ ..] => matches!(rest, [Symbol(b'.'), ..]),
            [Word(b"KEYS"), rest @ ..] => {
                matches!(rest, [Group(b'[', _), ..])
                    || tokens[..index].last() == Some(&Symbol(b'#'))
            }
            [Word(b"_G"), ..] => false,
            [Group(_, inner), ..] => self.confine(inner),
            _ => true,
        })
    }

    fn confine_call(&self, arguments: &[Token<'a>]) -> bool {
        let words: Vec<&[Token<'a>]> = arguments.split(is_comma).collect();
        let [Text(name)] = words[0] else { return false };
        let Some(command) = commands::find(name) else { return false };
        let Ok(first @ 1..) = usize::try_from(command.keys.0) else {
            return WITHOUT_KEYS.contains(&command.name);
        };
        let last = usize::try_from(command.keys.1).unwrap_or(first.max(words.len() - 1));
        !command.has_movable_keys()
            && !FINDING_KEYS.contains(&command.name)
            && words.get(first..=last).is_some_and(|keys| keys.iter().all(|it| self.is_key(it)))
    }

    fn is_key(&self, expression: &[Token<'a>]) -> bool {
        matches!(expression, [Word(b"KEYS"), Group(b'[', _)])
            || matches!(expression, [Word(name)] if self.0.get(name) == Some(&true))
    }
}

/// Whether the first expression is nothing but `KEYS[...]`.
fn begins_with_key(tokens: &[Token<'_>]) -> bool {
    let [Word(b"KEYS"), Group(b'[', _), rest @ ..] = tokens else { return false };
    matches!(rest.first(), None | Some(Symbol(b',' | b';') | Word(_)))
        && !matches!(rest.first(), Some(Word(b"and" | b"or")))
}

fn is_comma(token: &Token<'_>) -> bool {
    *token == Symbol(b',')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_locks_and_rate_limiters_are_confined() {
        for source in [
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end",
            "local a, b, n = KEYS[1], KEYS[2], 0 n = redis.call('time') redis.call('smove',a,b,n)",
            "for i = 1, #KEYS do local k = KEYS[i]; redis.pcall(\"hset\", k, unpack(ARGV)) end",
            "-- don't use KEYS\n--[=[ ]] _G ]=] return redis.status_reply('\\' redis' .. [[_G]])",
        ] {
            assert!(is_confined(source.as_bytes()), "{source}");
        }
    }

    #[test]
    fn every_way_to_another_key_is_noticed() {
        let script = |it: &str| format!("local k = KEYS[1] {it} redis.call('get', k)").into_bytes();
        assert!(is_confined(&script("")));
        for escape in [
            "redis.call('get', 'far')",
            "redis.call('get', k .. 'x')",
            "redis.call('del', k, unpack(ARGV))",
            "redis.call('rename', k, ARGV[1])",
            "redis.call('sort', k, 'by', '*')",
            "redis.call('zunionstore', k, 1, 'far')",
            "redis.call(ARGV[1], k)",
            "pcall(redis.call, 'get', 'far')",
            "redis['call']('get', 'far')",
            "_G['redis'].call('get', 'far')",
            "KEYS[1], x = 'far', 1",
            "table.insert(KEYS, 1, 'far')",
            "k, (t).x, t[1] = 'far'",
            "x = 1. k = 'far'",
            "x = 0x1..redis.call('get', 'far')",
            "local x, k = KEYS[1], 'far'",
            "local k = KEYS[2] or 'far'",
            "local k = KEYS[1]:upper()",
            "for k, v in pairs(t) do",
            "for k = KEYS[1], 9 do",
            "function t.f(k)",
            "--[[ ]] k = 'far'",
            "-- \r k = 'far'",
            "x = '\\\\' k = 'far'",
        ] {
            assert!(!is_confined(&script(escape)), "{escape}");
        }
    }
}
