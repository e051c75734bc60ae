//! Puts a library of functions into a form that Redis loads.
//!
//! Redis shows the top level of a library almost no globals, and refuses a whole RDB file if one
//! library fails. Peerage shows all of them. A library that depends on that is wrapped: the new top
//! level only registers the names, and each call runs the original one, as it does in Peerage.

use std::borrow::Cow;
use std::fmt::Write as _;

use super::confinement::tokens::{self, Token};
use super::function::{self, FLAGS, Function};
use crate::api::PlacedBucket;
use crate::redis::eval::{Environment, Keyspace};
use crate::redis::transaction::Builder;

/// Leaves the globals that the top level has in every Redis, except for the version, which differs.
/// `redis.log` goes too, because Valkey 9.1 crashes if a library calls it during loading.
const RESTRICTION: &str = "do
  local G, full, error, next, setmetatable = _G, redis, error, next, setmetatable
  local function only(fields)
    local function refuse(_, name) error(name) end
    return {__index = setmetatable(fields, {__index = refuse}), __newindex = refuse}
  end
  for name in next, G do G[name] = nil end
  setmetatable(G, only{redis = setmetatable({}, only{
    register_function = full.register_function,
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  })})
end; ";

/// The original lines go between these two, and keep their numbers.
const WRAPPER_START: &str = "local function top_level(redis, ...) ";
const WRAPPER_END: &str = "
end
-- Added by Peerage's export: Redis offers the globals that the code above needs only during a call.
local function deferred(wanted)
  return function(keys, arguments)
    local found
    local function register(name, callback)
      if type(name) == 'table' then
        local named = {}
        for key, value in pairs(name) do named[key:lower()] = value end
        name, callback = named.function_name, named.callback
      end
      if tostring(name) == wanted then found = callback end
    end
    top_level(setmetatable({register_function = register}, {__index = redis}))
    return found(keys, arguments)
  end
end
";

/// The source itself if Redis takes it, or else a wrapped one. `None` if neither would load.
pub(in crate::redis) fn for_redis<'a>(
    name: &str,
    source: &'a [u8],
    functions: &[Function],
) -> Option<Cow<'a, [u8]>> {
    let (first_line, body) = source.split_at(source.iter().position(|&byte| byte == b'\n')? + 1);
    let is_wrapped = body.starts_with(WRAPPER_START.as_bytes());
    let has_alias = !is_wrapped && tokens::split(body).is_some_and(|all| aliases_redis(&all));
    if is_regular(first_line, name) && !has_alias && !body.contains(&0) && loads(body) {
        return Some(Cow::Borrowed(source));
    }
    let escaped = escape_zero_bytes(body)?;
    let registrations: String = functions.iter().map(registration).collect();
    let body =
        [WRAPPER_START.as_bytes(), &escaped, WRAPPER_END.as_bytes(), registrations.as_bytes()]
            .concat();
    loads(&body).then(|| Cow::Owned([format!("#!lua name={name}\n").as_bytes(), &body].concat()))
}

/// Whether a first line has none of the stray quotes and characters that only Peerage accepts.
fn is_regular(line: &[u8], name: &str) -> bool {
    let words = line.split(|byte| b" \t\r\n".contains(byte)).filter(|word| !word.is_empty());
    let line = words.collect::<Vec<_>>().join(&b' ');
    ["", "'", "\""].into_iter().any(|quote| {
        line.eq_ignore_ascii_case(format!("#!lua name={quote}{name}{quote}").as_bytes())
    })
}

/// Valkey ends a source at a zero byte. `None` if one may be in a long string, without escapes.
fn escape_zero_bytes(body: &[u8]) -> Option<Vec<u8>> {
    let (mut escaped, mut follows_backslash, mut may_be_long) = (Vec::<u8>::new(), false, false);
    for &byte in body {
        may_be_long |= escaped.last() == Some(&b'[') && matches!(byte, b'[' | b'=');
        match byte {
            0 if may_be_long => return None,
            0 if follows_backslash => escaped.extend_from_slice(b"000"),
            0 => escaped.extend_from_slice(b"\\000"),
            _ => escaped.push(byte),
        }
        follows_backslash = byte == b'\\' && !follows_backslash;
    }
    Some(escaped)
}

/// Whether the table `redis` is used as a value. In Redis, that of the top level lacks `call`.
fn aliases_redis(tokens: &[Token<'_>]) -> bool {
    (0..tokens.len()).any(|index| match &tokens[index..] {
        [Token::Word(b"redis"), rest @ ..] => {
            !matches!(rest.first(), Some(Token::Symbol(b'.') | Token::Group(b'[', _)))
        }
        [Token::Group(_, inner), ..] => aliases_redis(inner),
        _ => false,
    })
}

/// Whether the code of a library runs with the globals that Redis gives it.
fn loads(body: &[u8]) -> bool {
    let nothing = Builder::new(PlacedBucket::default()).into_single(0);
    let mut keyspace = Keyspace::new(Environment::new(&nothing, 0, 0), std::iter::empty());
    function::run_top_level(&mut keyspace, &[RESTRICTION.as_bytes(), body].concat()).is_ok()
}

fn registration(Function { name, description, flags }: &Function) -> String {
    let mut line = format!("redis.register_function{{function_name='{name}', flags={{");
    for (flag, _) in FLAGS.iter().zip(flags).filter(|(_, is_set)| **is_set) {
        let _ = write!(line, "'{flag}',");
    }
    let _ = write!(line, "}}, callback=deferred('{name}')");
    if let Some(description) = description {
        line.push_str(", description='");
        for byte in description {
            let _ = write!(line, "\\{byte}");
        }
        line.push('\'');
    }
    line + "}\n"
}
