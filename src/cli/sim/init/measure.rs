//! Asks a cluster for the types and sizes of keys. Of their values it reads only the four bytes
//! that tell a HyperLogLog from another string.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use peerage_sim::rehearsal::keys::{GROUPS_MAX, KeyShape};

use crate::tools::import::remote::{Reply, Server};

const PIPELINE_KEYS: usize = 100;
/// Each type, the command for its length, and the bytes that MEMORY USAGE adds for an element.
const TYPES: [(&str, &str, usize); 7] = [
    ("none", "EXISTS", 0),
    ("string", "STRLEN", 0),
    ("hash", "HLEN", 2),
    ("list", "LLEN", 2),
    ("set", "SCARD", 1),
    ("zset", "ZCARD", 20),
    ("stream", "XLEN", 20),
];
/// The bytes by which an element makes a small HyperLogLog grow.
const SKETCH_ELEMENT_BYTES: usize = 3;

/// Adds the shapes of these keys. One that cannot be read is left out, so a run warns of it.
pub(super) fn measure(
    server: &mut Server,
    buckets: &BTreeMap<String, Vec<Bytes>>,
    shapes: &mut Vec<KeyShape>,
) -> io::Result<()> {
    for (bucket, keys) in buckets {
        server.call(&[b"KV.BUCKET", bucket.as_bytes()])?.text()?;
        for keys in keys.chunks(PIPELINE_KEYS) {
            keys.iter().try_for_each(|key| server.send(&[b"TYPE", &key[..]]))?;
            let mut typed = Vec::new();
            for key in keys {
                let name = server.reply()?.text().unwrap_or_default();
                typed.extend(TYPES.into_iter().find(|it| it.0.as_bytes() == name).zip(Some(key)));
            }
            for &((kind, length, _), key) in &typed {
                ask(server, kind, length, key)?;
            }
            for ((kind, _, overhead), key) in typed {
                let (bucket, key) = (bucket.clone(), key.clone());
                let shape = KeyShape { bucket, key, kind, ..KeyShape::default() };
                shapes.extend(complete(server, shape, overhead)?);
            }
        }
    }
    Ok(())
}

fn ask(server: &mut Server, kind: &str, length: &str, key: &[u8]) -> io::Result<()> {
    server.send(&[length.as_bytes(), key])?;
    server.send(&[b"PTTL", key])?;
    if kind == "string" {
        return server.send(&[b"GETRANGE", key, b"0", b"3"]);
    }
    server.send(&[b"MEMORY", b"USAGE", key])?;
    if kind == "stream" { server.send(&[b"XINFO", b"GROUPS", key]) } else { Ok(()) }
}

/// Reads the replies to [`ask`].
fn complete(
    server: &mut Server,
    mut shape: KeyShape,
    overhead: usize,
) -> io::Result<Option<KeyShape>> {
    let (length, ttl, detail) = (server.reply()?, server.reply()?, server.reply()?);
    if shape.kind == "stream" {
        for group in server.reply()?.array().unwrap_or_default().into_iter().take(GROUPS_MAX) {
            if let Some(Reply::Text(name)) = Reply::field(&group.array()?, "name") {
                shape.groups.push(name.clone().into());
            }
        }
    }
    let Ok(length) = length.size() else { return Ok(None) };
    shape.expires = ttl.size().is_ok();
    if matches!(&detail, Reply::Text(start) if start == b"HYLL") {
        shape.kind = "hyperloglog";
        (shape.elements, shape.bytes) = (length / SKETCH_ELEMENT_BYTES, length);
    } else if shape.kind == "string" {
        (shape.elements, shape.bytes) = (1, length);
    } else {
        let overhead = length.saturating_mul(overhead).saturating_add(shape.key.len());
        let bytes = detail.size().unwrap_or(0).saturating_sub(overhead);
        // A sorted set stores each member twice.
        (shape.elements, shape.bytes) =
            (length, if shape.kind == "zset" { bytes / 2 } else { bytes });
    }
    Ok(Some(shape))
}
