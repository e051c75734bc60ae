//! The KV commands, which Redis does not have: siblings, contexts, consistency levels and key
//! placement. They offer the features of newline-JSON over RESP.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::answer::Body;
use super::plan::{request, request_id};
use super::writer::Writer;
use crate::api::{
    Cause, Conflicts, Consistency, Explained, Holding, Op, Read, Request, Session, VERIFIED_MAX,
    Verified, WriteContext, Written, collection,
};
use crate::causality::{VersionVector, written_ms};
use crate::hash::Token;
use crate::limits::{PAGE_KEYS_MAX, VERIFY_TIMEOUT_MS};
use crate::redis::options::ExpiryOption;
use crate::redis::{Arguments, Refusal, bad_cursor, error, not_an_integer, syntax_error};
use crate::wire::call::Contents;
use crate::wire::check;

/// Longest part of an argument that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;

/// The options that may follow a KV command's fixed arguments.
#[derive(Default)]
struct Options {
    context: Option<WriteContext>,
    expiry: ExpiryOption,
    level: Option<Consistency>,
    r: Option<u8>,
    w: Option<u8>,
}

/// Parses the options from word `index` on, accepting only the names in `known`. There `keepttl`
/// stands for all the expiry options of `SET`.
fn options(arguments: Arguments<'_>, mut index: usize, known: &[&str]) -> Result<Options, Refusal> {
    let mut options = Options::default();
    while index < arguments.len() {
        if known.contains(&"keepttl")
            && let Some(words) = options.expiry.take(arguments, index, "keepttl")?
        {
            index += words;
            continue;
        }
        let name = known.iter().find(|name| arguments.is(index, name));
        let (Some(name), true) = (name, index + 1 < arguments.len()) else {
            return Err(syntax_error());
        };
        match *name {
            "context" => {
                let token = check::context(arguments.at(index + 1))?;
                options.context = Some(WriteContext::Token(token));
            }
            "level" => {
                let word = arguments.shown(index + 1, SHOWN_BYTES_MAX);
                options.level = Some(check::level(&word)?);
            }
            "r" => options.r = Some(arguments.number(index + 1).ok_or_else(not_an_integer)?),
            "w" => options.w = Some(arguments.number(index + 1).ok_or_else(not_an_integer)?),
            _ => unreachable!("the lists of known options name these"),
        }
        index += 2;
    }
    Ok(options)
}

impl Options {
    /// Builds the request for `op`, with options from the command or else from the connection.
    fn request(&self, op: Op, session: &Session) -> Request {
        let mut request = request(op, session);
        if let Some(level) = self.level {
            request.set_consistency(level);
        }
        (request.r, request.w) = (self.r, self.w);
        request
    }
}

/// KV.GET key [LEVEL level] [R replicas].
pub(super) fn get(arguments: Arguments<'_>, session: &Session) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    let options = options(arguments, 2, &["level", "r"])?;
    Ok((options.request(Op::Get { key: key.clone() }, session), Body::Siblings(Box::new(key))))
}

/// KV.PUT key value [CONTEXT context] [an expiry option of SET] [LEVEL level] [W replicas].
pub(super) fn put(
    arguments: Arguments<'_>,
    value_bytes_max: usize,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    let value = check::value(arguments.bytes(2), value_bytes_max)?;
    let options = options(arguments, 3, &["context", "keepttl", "level", "w"])?;
    let expiry = options.expiry.of_write(arguments, "kv.put")?;
    let context = options.context.clone().unwrap_or_default();
    Ok((
        options.request(Op::Put { key, value, context, expiry }, session),
        Body::Written { is_degraded: false },
    ))
}

/// KV.DEL key [CONTEXT context] [LEVEL level] [W replicas].
pub(super) fn delete(
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    let options = options(arguments, 2, &["context", "level", "w"])?;
    let context = options.context.clone().unwrap_or_default();
    Ok((
        options.request(Op::Delete { key, context }, session),
        Body::Written { is_degraded: false },
    ))
}

/// KV.EXPLAIN key.
pub(super) fn explain(
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    Ok((request(Op::Explain { key }, session), Body::Explained))
}

/// KV.OUTCOME id key.
pub(super) fn outcome(
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let id = request_id(arguments, 1)?;
    let key = arguments.key(2)?;
    Ok((request(Op::Outcome { id, key }, session), Body::Outcome))
}

/// `KV.VERIFY [cursor [COUNT count]] [KEYS]`.
pub(super) fn verify(
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let keys = arguments.len() > 1 && arguments.is(arguments.len() - 1, "keys");
    let length = arguments.len() - usize::from(keys);
    let cursor = if length == 1 { 0 } else { arguments.cursor(1).ok_or_else(bad_cursor)? };
    let limit = match length {
        1 | 2 => VERIFIED_MAX,
        4 if arguments.is(2, "count") => arguments.number(3).ok_or_else(not_an_integer)?,
        _ => return Err(syntax_error()),
    };
    let from = check::first_partition(cursor)?;
    let mut request = request(Op::Verify { from, limit, keys }, session);
    request.left_ms = VERIFY_TIMEOUT_MS;
    Ok((request, Body::Verified))
}

/// KV.CONFLICTS [cursor [COUNT count]].
pub(super) fn conflicts(
    arguments: Arguments<'_>,
    session: &Session,
) -> Result<(Request, Body), Refusal> {
    let most = u32::try_from(PAGE_KEYS_MAX).expect("a page is bounded");
    let cursor = if arguments.len() == 1 {
        Token(0)
    } else {
        check::scan_position(arguments.cursor(1).ok_or_else(bad_cursor)?)?
    };
    let limit = match arguments.len() {
        1 | 2 => most,
        4 if arguments.is(2, "count") => arguments.number(3).ok_or_else(not_an_integer)?,
        _ => return Err(syntax_error()),
    };
    if limit == 0 {
        return Err(syntax_error());
    }
    let (bucket, limit) = (arguments.bucket.id(), limit.min(most));
    Ok((request(Op::Conflicts { bucket, cursor, limit }, session), Body::Conflicts))
}

/// KV.CONSISTENCY [LEVEL level].
pub(super) fn consistency(
    arguments: Arguments<'_>,
    session: &mut Session,
) -> Result<Body, Refusal> {
    if arguments.len() == 2 {
        return Err(error("syntax error; send KV.CONSISTENCY LEVEL and then the name of a level"));
    }
    if let Some(level) = options(arguments, 1, &["level"])?.level {
        session.level = Some(level);
    }
    Ok(Body::Consistency(session.level, session.bucket))
}

/// KV.BUCKET name. If the bucket does not exist, later commands are refused too, so that nothing
/// goes to the wrong bucket.
pub(super) fn bucket(arguments: Arguments<'_>, session: &mut Session) -> Result<Body, Refusal> {
    let bucket = check::bucket(&arguments.shown(1, SHOWN_BYTES_MAX))?;
    session.access.scope().map_or(Ok(()), |scope| scope.check_bucket(bucket))?;
    session.bucket = bucket;
    Ok(Body::InBucket(session.bucket))
}

/// `KV.SESSION [token]`.
pub(super) fn session(arguments: Arguments<'_>, session: &mut Session) -> Result<Body, Refusal> {
    if arguments.len() > 1 {
        session.witnessed = Some(Box::new(check::session(arguments.at(1))?));
    }
    session.witnessed.get_or_insert_default();
    Ok(Body::Session)
}

/// KV.GET: the context, then all siblings, the winner first.
pub(super) fn put_siblings(writer: &mut Writer<'_>, read: &Read) {
    writer.array(2);
    put_token(writer, &read.context);
    writer.array(read.siblings.len());
    for entry in &read.siblings {
        writer.bulk(&collection::shown(entry));
    }
}

/// KV.PUT and KV.DEL: the context that covers the write, with acknowledgement and sibling counts.
pub(super) fn put_written(writer: &mut Writer<'_>, written: &Written, is_degraded: bool) {
    writer.map(4 + usize::from(is_degraded));
    writer.bulk(b"context");
    put_token(writer, &written.context);
    put_number(writer, "existed", u64::from(written.existed));
    put_number(writer, "acks", u64::from(written.acks_home + written.acks_fallback));
    put_number(writer, "siblings", u64::from(written.siblings));
    if is_degraded {
        put_number(writer, "degraded", 1);
    }
}

/// KV.EXPLAIN: a key's placement, and the versions that each replica holds.
pub(super) fn put_explained(
    writer: &mut Writer<'_>,
    explained: &Explained,
    Contents { members, is_merged, intent }: Contents,
) {
    writer.map(7 + 2 * usize::from(members.is_some()) + usize::from(intent.is_some()));
    writer.bulk(b"key");
    writer.bulk(&explained.key.bytes);
    put_number(writer, "slot", u64::from(explained.slot));
    writer.bulk(b"token");
    // A string, because a token needs all 64 bits and RESP integers are signed.
    writer.bulk(explained.key.token.0.to_string().as_bytes());
    put_number(writer, "partition", u64::from(explained.partition.0));
    put_number(writer, "epoch", explained.epoch);
    writer.bulk(b"replicas");
    writer.array(explained.replicas.len());
    for replica in &explained.replicas {
        writer.map(6);
        put_text(writer, "node", &replica.node.to_string());
        put_text(writer, "name", &replica.name);
        put_holding(writer, replica.holds.as_ref());
    }
    let versions = explained.versions_of(is_merged);
    writer.bulk(b"versions");
    writer.array(versions.len());
    for version in versions {
        writer.map(5);
        put_text(writer, "dot", &version.dot.to_string());
        put_text(writer, "leader", &version.leader.unwrap_or_default());
        put_text(writer, "held_by", &version.held_by.join(" "));
        put_text(writer, "fate", version.fate.name());
        put_text(writer, "why", &version.why);
    }
    if let Some((kind, length)) = members {
        put_text(writer, "type", kind.name());
        put_number(writer, "length", check::length(length));
    }
    if let Some(fields) = intent {
        writer.bulk(b"intent");
        writer.map(fields.len());
        for (name, number) in fields {
            put_number(writer, name, number);
        }
    }
}

fn put_holding(writer: &mut Writer<'_>, holding: Option<&Holding>) {
    let state = match holding {
        None => "no_answer",
        Some(Holding::Unknown) => "unknown",
        Some(Holding::Versions { siblings, .. }) if siblings.is_empty() => "absent",
        Some(Holding::Versions { .. }) => "present",
    };
    put_text(writer, "state", state);
    let nothing = (&[][..], &VersionVector::new(), Cause::Unsaid);
    let (siblings, vector_clock, cause) = match holding {
        Some(Holding::Versions { siblings, vector_clock, cause }) if !siblings.is_empty() => {
            (&siblings[..], vector_clock, *cause)
        }
        Some(Holding::Versions { .. } | Holding::Unknown) | None => nothing,
    };
    writer.bulk(b"versions");
    writer.array(siblings.len());
    for (dot, hlc, bytes) in siblings {
        writer.map(3);
        put_text(writer, "dot", &dot.to_string());
        put_number(writer, "written_ms", written_ms(*dot, *hlc));
        put_number(writer, "bytes", *bytes);
    }
    writer.bulk(b"vclock");
    writer.map(vector_clock.iter().count());
    for (actor, seq) in vector_clock.iter() {
        put_number(writer, &actor.to_string(), seq);
    }
    put_text(writer, "came", cause.name());
}

/// KV.VERIFY: the next cursor, then each partition with the state of its replicas.
pub(super) fn put_verified(writer: &mut Writer<'_>, verified: &Verified) {
    writer.array(2);
    let next = verified.next.map_or(0, |next| next.0);
    writer.bulk(next.to_string().as_bytes());
    writer.array(verified.partitions.len());
    for compared in &verified.partitions {
        writer.map(4);
        put_number(writer, "partition", u64::from(compared.partition.0));
        put_number(writer, "equal", u64::from(compared.is_equal()));
        put_number(writer, "equal_ms", compared.equal_ms);
        writer.bulk(b"replicas");
        writer.array(compared.replicas.len());
        for (name, standing) in &compared.replicas {
            writer.map(3);
            put_text(writer, "name", name);
            put_text(writer, "state", standing.name());
            put_number(writer, "lacks", standing.lacks());
        }
    }
}

/// KV.CONFLICTS: the next cursor, then each key with its siblings, the winner first.
pub(super) fn put_conflicts(writer: &mut Writer<'_>, conflicts: &Conflicts) {
    writer.array(2);
    writer.bulk(conflicts.next.cursor().to_string().as_bytes());
    writer.array(conflicts.items.len());
    for (key, siblings) in &conflicts.items {
        writer.array(2);
        writer.bulk(&key.bytes);
        writer.array(siblings.len());
        for entry in siblings {
            writer.bulk(&collection::shown(entry));
        }
    }
}

/// Writes a token in the same encoding as newline-JSON, so that it works in both protocols.
pub(super) fn put_token(writer: &mut Writer<'_>, token: &[u8]) {
    writer.bulk(URL_SAFE_NO_PAD.encode(token).as_bytes());
}

fn put_text(writer: &mut Writer<'_>, name: &str, text: &str) {
    writer.bulk(name.as_bytes());
    writer.bulk(text.as_bytes());
}

fn put_number(writer: &mut Writer<'_>, name: &str, number: u64) {
    writer.bulk(name.as_bytes());
    writer.number(number);
}

#[cfg(test)]
mod tests {
    use crate::api::{Consistency, Op, Request, WriteContext};
    use crate::hash::BucketId;
    use crate::wire::testing::World;

    fn say(world: &mut World, line: &str) -> String {
        world.say(&format!("{line}\r\n"))
    }

    fn last(world: &mut World) -> Request {
        world.node().requests.last().expect("something was asked").clone()
    }

    #[test]
    fn siblings_are_read_and_replaced_by_the_context_that_saw_them() {
        let mut world = World::new();
        world.node().add_sibling("k", "a");
        world.node().add_sibling("k", "b");
        let answer = say(&mut world, "KV.GET k LEVEL all");
        assert_eq!(answer, "*2\r\n$3\r\nAf4\r\n*2\r\n$1\r\nb\r\n$1\r\na\r\n");
        assert_eq!(last(&mut world).level, Consistency::All);
        let answer = say(&mut world, "KV.PUT k c CONTEXT Af4 W 2");
        assert!(answer.starts_with("*8\r\n$7\r\ncontext\r\n$3\r\nAf8\r\n"), "{answer}");
        assert!(answer.ends_with("$4\r\nacks\r\n:2\r\n$8\r\nsiblings\r\n:1\r\n"), "{answer}");
        let request = last(&mut world);
        assert_eq!(request.w, Some(2));
        let Op::Put { context: WriteContext::Token(token), .. } = request.op else { panic!() };
        assert_eq!(&token[..], b"\x01\xfe");
        let answer = say(&mut world, "KV.GET absent");
        assert_eq!(answer, "*2\r\n$3\r\nAf4\r\n*0\r\n");
    }

    #[test]
    fn a_write_has_only_the_context_that_it_names() {
        let mut world = World::new();
        say(&mut world, "KV.PUT k v CONTEXT \"\"");
        let Op::Put { context, .. } = last(&mut world).op else { panic!() };
        assert_eq!(context, WriteContext::Token(bytes::Bytes::new()));
        say(&mut world, "KV.DEL k");
        let Op::Delete { context, .. } = last(&mut world).op else { panic!() };
        assert_eq!(context, WriteContext::Known);
    }

    #[test]
    fn the_levels_of_sites_reach_the_request_and_do_not_stick() {
        let mut world = World::new();
        assert_eq!(say(&mut world, "KV.CONSISTENCY LEVEL local"), "$5\r\nlocal\r\n");
        let lines = [
            ("GET k", Consistency::Local),
            ("KV.GET k LEVEL each", Consistency::Each),
            ("KV.GET k LEVEL quorum", Consistency::Quorum),
            ("KV.PUT k v", Consistency::Local),
        ];
        for (line, level) in lines {
            say(&mut world, line);
            let request = last(&mut world);
            assert_eq!(
                (request.consistency(), [request.r, request.w]),
                (level, [None; 2]),
                "{line}"
            );
        }
    }

    #[test]
    fn a_level_holds_for_what_follows() {
        let mut world = World::new();
        assert_eq!(say(&mut world, "KV.CONSISTENCY"), "$6\r\nstrict\r\n");
        assert_eq!(say(&mut world, "KV.CONSISTENCY LEVEL Quorum"), "$6\r\nquorum\r\n");
        say(&mut world, "GET k");
        assert_eq!(last(&mut world).level, Consistency::Quorum);
        say(&mut world, "KV.GET k LEVEL one R 1");
        assert_eq!((last(&mut world).level, last(&mut world).r), (Consistency::One, Some(1)));
    }

    /// Later commands on the connection must not go to the wrong bucket.
    #[test]
    fn a_bucket_holds_for_what_follows_also_where_there_is_none() {
        let mut world = World::new();
        let carts = BucketId::named("carts");
        say(&mut world, "KV.BUCKET carts");
        for line in ["SET k v", "MGET k", "DBSIZE", "SCAN 0", "KV.CONFLICTS"] {
            say(&mut world, line);
            assert_eq!(last(&mut world).op.bucket(), Some(carts), "{line}");
        }
        say(&mut world, "RESET");
        say(&mut world, "GET k");
        assert_eq!(last(&mut world).op.bucket(), Some(BucketId::default()));
    }

    #[test]
    fn conflicts_and_replicas_are_shown() {
        let mut world = World::new();
        world.node().add_sibling("k", "a");
        world.node().add_sibling("k", "b");
        world.node().add_sibling("single", "a");
        let answer = say(&mut world, "KV.CONFLICTS");
        let key = "*2\r\n$1\r\nk\r\n*2\r\n$1\r\nb\r\n$1\r\na\r\n";
        assert_eq!(answer, format!("*2\r\n$1\r\n0\r\n*1\r\n{key}"));
        say(&mut world, "KV.CONFLICTS 7 COUNT 3");
        let Op::Conflicts { cursor, limit, .. } = last(&mut world).op else { panic!() };
        assert_eq!((cursor.cursor(), limit), (7, 3));
        let answer = say(&mut world, "KV.EXPLAIN k");
        for part in ["$4\r\nslot\r\n:7629\r\n", "present", "absent", "unknown", "no_answer"] {
            assert!(answer.contains(part), "{part} in {answer}");
        }
    }

    #[test]
    fn options_that_do_not_fit_are_errors_and_ask_for_nothing() {
        let mut world = World::new();
        for line in [
            "KV.GET k LEVEL",
            "KV.GET k LEVEL most",
            "KV.GET k R x",
            "KV.GET k R 256",
            "KV.GET k CONTEXT Af4",
            "KV.PUT k v CONTEXT !!!",
            "KV.PUT k v R 1",
            "KV.PUT k v EX",
            "KV.PUT k v EX 0",
            "KV.PUT k v EX 5 KEEPTTL",
            "KV.DEL k KEEPTTL",
            "KV.CONSISTENCY quorum",
            "KV.CONFLICTS x",
            "KV.CONFLICTS 0 COUNT 0",
            "KV.CONFLICTS 0 LIMIT 1",
        ] {
            let answer = say(&mut world, line);
            assert!(answer.starts_with("-ERR "), "{line}: {answer}");
        }
        assert_eq!(world.node().requests, []);
    }
}
