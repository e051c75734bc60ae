//! JSON.GET and JSON.MGET, which return JSON text.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::target::{no_such_path, spend_on_text};
use crate::api::Fault;
use crate::api::collection::quoted_length;
use crate::redis::eval::{Keyspace, Meter, Outcome};
use crate::redis::json::{Path, quoted};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The text that JSON.GET puts between tokens.
#[derive(Default, PartialEq)]
struct Layout<'a> {
    /// Begins a line, once for each level.
    indent: &'a [u8],
    newline: &'a [u8],
    /// Follows a colon.
    space: &'a [u8],
}

pub(super) fn get(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let meter = keyspace.meter();
    let (layout, paths) = parse(arguments, &meter)?;
    let Some(document) = keyspace.document(&keyspace.key_of(arguments)?)? else {
        return Ok(Value::Null);
    };
    let is_legacy = paths.iter().all(Path::is_legacy);
    let text_of = |path: &Path<'_>| {
        selected_text(&document, path, is_legacy, &meter)?.ok_or_else(|| no_such_path(path))
    };
    let text = match &paths[..] {
        [] => document.clone(),
        [path] => text_of(path)?,
        _ => {
            let (mut object, mut seen) = (Vec::new(), BTreeSet::new());
            for path in paths.iter().filter(|path| seen.insert(path.text())) {
                let before = if object.is_empty() { b"{" } else { b"," };
                for part in [&before[..], &quoted(path.text()), b":", &text_of(path)?] {
                    put(&mut object, part, &meter)?;
                }
            }
            object.push(b'}');
            object.into()
        }
    };
    Ok(Value::Bulk(if layout == Layout::default() { text } else { layout.apply(&text, &meter)? }))
}

pub(super) fn get_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (meter, last) = (keyspace.meter(), arguments.len() - 1);
    let path = Path::parse(arguments.at(last), &meter)?;
    let mut texts = Vec::new();
    for index in 1..last {
        // A key of another type counts as absent.
        let text = match keyspace.document(&arguments.key(index)?) {
            Ok(Some(document)) => selected_text(&document, &path, path.is_legacy(), &meter)?,
            Ok(None) | Err(_) => None,
        };
        texts.push(text.map_or(Value::Null, Value::Bulk));
    }
    Ok(Value::Array(texts))
}

fn parse<'a>(
    arguments: Arguments<'a>,
    meter: &Meter,
) -> Result<(Layout<'a>, Vec<Path<'a>>), Refusal> {
    let (mut layout, mut paths, mut indexes) = (Layout::default(), Vec::new(), 2..arguments.len());
    while let Some(index) = indexes.next() {
        let mut value = || indexes.next().map(|it| arguments.at(it)).ok_or_else(syntax_error);
        if arguments.is(index, "indent") {
            layout.indent = value()?;
        } else if arguments.is(index, "newline") {
            layout.newline = value()?;
        } else if arguments.is(index, "space") {
            layout.space = value()?;
        } else if arguments.is(index, "format") && index + 1 < arguments.len() {
            return Err(error("JSON.GET with FORMAT is not supported"));
        } else if !arguments.is(index, "noescape") {
            paths.push(Path::parse(arguments.at(index), meter)?);
        }
    }
    Ok((layout, paths))
}

/// The array of all that a path selects, or else only the first value, if there is one.
fn selected_text(
    document: &Bytes,
    path: &Path<'_>,
    is_first_only: bool,
    meter: &Meter,
) -> Result<Option<Bytes>, Fault> {
    if is_first_only && path.is_root() {
        return Ok(Some(document.clone()));
    }
    let (nodes, mut text) = (path.select(document, meter)?, Vec::new());
    if is_first_only {
        let Some(first) = nodes.first() else { return Ok(None) };
        put(&mut text, first.text, meter)?;
    } else {
        text.push(b'[');
        for node in nodes {
            text.extend((text.len() > 1).then_some(b','));
            put(&mut text, node.text, meter)?;
        }
        text.push(b']');
    }
    Ok(Some(text.into()))
}

fn put(out: &mut Vec<u8>, text: &[u8], meter: &Meter) -> Result<(), Fault> {
    spend_on_text(meter, text.len()).map(|()| out.extend_from_slice(text))
}

impl Layout<'_> {
    fn apply(&self, mut rest: &[u8], meter: &Meter) -> Result<Bytes, Fault> {
        spend_on_text(meter, rest.len())?;
        let (mut out, mut levels) = (Vec::new(), 0_usize);
        while !rest.is_empty() {
            let length = match rest {
                [b'"', ..] => quoted_length(rest).min(rest.len()),
                [b'[', b']', ..] | [b'{', b'}', ..] => 2,
                _ => 1,
            };
            let (token, after) = rest.split_at(length);
            rest = after;
            if matches!(token, b"]" | b"}") {
                levels = levels.saturating_sub(1);
                self.begin_line(&mut out, levels, meter)?;
            }
            out.extend_from_slice(token);
            if matches!(token, b"[" | b"{" | b",") {
                levels += usize::from(token != b",");
                self.begin_line(&mut out, levels, meter)?;
            } else if token == b":" {
                put(&mut out, self.space, meter)?;
            }
        }
        Ok(out.into())
    }

    fn begin_line(&self, out: &mut Vec<u8>, levels: usize, meter: &Meter) -> Result<(), Fault> {
        spend_on_text(meter, self.newline.len() + levels * self.indent.len())?;
        out.extend_from_slice(self.newline);
        out.extend(self.indent.repeat(levels));
        Ok(())
    }
}
