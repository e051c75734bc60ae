//! Reads and writes one part of a collection.

use bytes::Bytes;

use super::workspace::{Effects, Workspace};
use crate::api::collection::Kind;
use crate::api::collection::paged::{Head, PageSource, Paged};
use crate::api::collection::parts::{Part, Position, Reader};
use crate::api::{Download, Fault, Read, Reply, Upload, Written};
use crate::causality::encode_context;
use crate::limits::COLLECTION_PART_BYTES;
use crate::marks::sometimes;
use crate::redis::eval::{Environment, Stop, upload};

/// The bytes of a part that are copied in one step.
const STEP_BYTES: usize = 4;

/// Runs a `Command::GetPart`.
pub(crate) fn read_part(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    download: &Download,
) -> Result<Reply, Stop> {
    let (read, source) =
        (super::read(workspace, &download.key), &mut |id| workspace.page(store, id));
    let part = part_of(read, source, workspace.page_bytes, download)?;
    Ok(charge_part(workspace, part))
}

/// Counts the work of reading a part, and returns its reply. `next` is the cursor after it.
pub(crate) fn charge_part(workspace: &mut Workspace, (read, next): (Read, Bytes)) -> Reply {
    workspace.steps +=
        read.siblings.first().map_or(0, |entry| entry.payload.len() / STEP_BYTES) as u64;
    Reply::Part { read: Box::new(read), next }
}

/// Puts one part in place of the head that a read has found. Also returns the next cursor.
pub(crate) fn part_of(
    mut read: Read,
    source: &mut PageSource<'_>,
    page_bytes: usize,
    Download { cursor, bytes, may_repeat, .. }: &Download,
) -> Result<(Read, Bytes), Stop> {
    read.context.clear();
    read.siblings.truncate(1);
    let Some(winner) = read.siblings.first_mut() else { return Ok((read, Bytes::new())) };
    winner.show_key_expiry();
    let lost = || {
        let text = "the key was replaced, or the list has changed in its middle; start again";
        Fault::BadCursor { text: String::from(text) }
    };
    let (head, from) = (Head::of(winner), Position::decode(cursor));
    if !cursor.is_empty() && from.as_ref().is_none_or(|cursor| head.is_none() && !cursor.is_start())
    {
        return Err(lost().into());
    }
    let Some(head) = head else { return Ok((read, Bytes::new())) };
    let reader = Reader {
        paged: Paged::open(Kind::of(winner), winner.payload.clone(), page_bytes),
        head,
        source,
        bytes: usize::try_from(*bytes).unwrap_or(usize::MAX).clamp(1, COLLECTION_PART_BYTES),
        may_repeat: *may_repeat,
    };
    let Part { payload, next } = reader.read(from)?.ok_or_else(lost)?;
    winner.payload = payload;
    Ok((read, next.map(|cursor| cursor.encode()).unwrap_or_default()))
}

/// Runs a `Command::SetPart`.
pub(crate) fn write_part(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    part: &Upload,
) -> Result<Reply, Stop> {
    let environment = Environment { value_bytes_max: part.bytes_max, ..workspace.environment() };
    let existed = workspace.value(&part.key).is_some();
    let is_gone = !part.is_first && part.staging.iter().all(|key| workspace.value(key).is_none());
    sometimes!("a part found its upload expired or incomplete", is_gone && !part.is_cancelled);
    let source = &mut |id| workspace.page(store, id);
    let keys = part.staging.iter().chain([&part.key]);
    let mut keyspace = workspace.load(environment, keys, false).with_pages(source);
    let result = upload::run(&mut keyspace, part);
    let steps = keyspace.steps();
    let key_events = keyspace.take_events();
    let effects = if result.is_ok() { keyspace.into_effects().collect() } else { Effects::new() };
    workspace.steps += steps;
    result?;
    let place = effects.iter().position(|(key, _)| *key == part.key).unwrap_or(0);
    let events = workspace.commit_with_pages(store, effects)?;
    workspace.add_key_events(key_events);
    let &(partition, dot) = events.get(place).expect("every part writes a key");
    Ok(Reply::Written(Written {
        dot,
        existed,
        context: encode_context(partition, &[dot].into_iter().collect()).into(),
        acks_home: 0,
        acks_fallback: 0,
        siblings: u32::from(workspace.value(&part.key).is_some()),
        previous: None,
    }))
}
