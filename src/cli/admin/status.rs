//! `status`, `ring`, `explain` and `conflicts`: inspect the cluster and its data.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};

use bytesize::ByteSize;
use clap::Args;
use peerage_client::{Answer, Call};
use peerage_core::api::Mode;
use serde_json::value::RawValue;

use super::cluster::progress::RingState;
use super::ring_shares::Shares;
use super::usage;
use crate::cli::client::{Client, ClientFlags};
use crate::cli::data::argument;
use crate::cli::failure::Failure;
use crate::cli::output::text::{self, counted};
use crate::cli::output::{Cell, Format, Printer};

/// The columns of `status`. The first exists only with sites, and the last three only in
/// primary-secondary mode.
static MEMBER_COLUMNS: [&str; 14] = [
    "site",
    "name",
    "state",
    "partitions",
    "client_addr",
    "cluster_addr",
    "id",
    "me",
    "zone",
    "ring",
    "rebuilding",
    "role",
    "lag_writes",
    "silent_ms",
];

/// The same in a table, where the last column says when the primary last heard from a member.
static TABLE_COLUMNS: [&str; 14] = {
    let mut columns = MEMBER_COLUMNS;
    columns[13] = "last_heard";
    columns
};

/// Arguments of `status`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage status
  peerage status --addr 127.0.0.1:6381 -o json   that node's raw reply
  peerage status --check                         for scripts and monitoring
  peerage status --check --ready                 for container health checks
  peerage status --check --fail-on-warning       also fail if a node or a copy is missing

Shows the cluster as one node sees it; query another node to compare. It counts the copies that
are complete and can be reached, and shows the progress of a ring change. A second table has each
node's load, disk and memory, and its latency from the node that you asked.")]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct Status {
    /// Print one sentence, and exit with 1 if the node is not ready or some requests would fail
    #[arg(long)]
    check: bool,
    /// With --check, pass while the node is ready, even if some requests would fail
    #[arg(long, requires = "check")]
    ready: bool,
    /// With --check, also exit with 1 on a warning, such as an unreachable node or a slow clock
    #[arg(long, requires = "check", conflicts_with = "ready")]
    fail_on_warning: bool,
    /// With --check, also exit with 1 if any site has no majority of its own or cannot be reached
    #[arg(long, requires = "check")]
    all_sites: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `ring`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage ring                 each node's share of the partitions
  peerage ring --ranges        each range of the ring with its replicas, in preference order
  peerage ring -o json         both

A range (arc) is a run of adjacent partitions with the same replica set. Slots are Redis Cluster
hash slots.")]
pub(crate) struct Ring {
    /// List every range in the table, as the other formats always do
    #[arg(long)]
    ranges: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `explain`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage explain user:1
  peerage explain user:1 -o json

Shows a key's slot, token and partition, its replicas in preference order, and the versions
(actor:number) on each replica, newest first. Replicas converge shortly after the last write, and a
read repairs any that differ.")]
pub(crate) struct Explain {
    /// Key to inspect; it need not exist
    key: OsString,
    /// KEY is in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `conflicts`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage conflicts
  peerage conflicts -o jsonl | jq .key

Lists the keys that have several values (siblings) because of concurrent writes. A plain read
returns the first value listed. To resolve a conflict, read the key with
`peerage get KEY --siblings` and write it with `peerage set KEY VALUE --context TOKEN`.")]
pub(crate) struct Conflicts {
    /// Maximum number of keys to show [default: all]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Resume from the cursor that an earlier listing printed
    #[arg(long, default_value_t = 0)]
    cursor: u64,
    #[command(flatten)]
    client: ClientFlags,
}

impl Status {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let shows_usage =
            !self.check && matches!(self.client.format(), Format::Table | Format::Json);
        let call = Call::read("STATUS").json("usage", &shows_usage.to_string());
        let answer = self.client.client()?.call(&call)?;
        let mut out = io::stdout().lock();
        if !self.check {
            return show_status(&answer, self.client.format(), &mut out);
        }
        let summary = answer.text("summary").unwrap_or_default();
        if !answer.claim("ready") {
            return Err(Failure::Failed(format!("not ready: {summary}")));
        }
        let has_warning = answer.text("health").as_deref() == Some("degraded");
        if !self.ready && answer.text("failure").is_some() || self.fail_on_warning && has_warning {
            return Err(Failure::Failed(format!("degraded: {summary}")));
        }
        let outages = answer.text("site_outages").unwrap_or_default();
        if self.all_sites && !outages.is_empty() {
            return Err(Failure::Failed(format!("this node is ready, but {outages}")));
        }
        if has_warning {
            eprintln!("warning: the cluster needs attention");
        }
        writeln!(out, "ready: {summary}").map_err(Failure::output)
    }
}

/// Prints the STATUS reply. The table format has a header, the members and any notes.
pub(crate) fn show_status(
    answer: &Answer,
    format: Format,
    out: &mut impl Write,
) -> Result<(), Failure> {
    if format == Format::Json {
        return write_reply(answer, out);
    }
    let words = |name: &str| answer.text(name).unwrap_or_default();
    let number = |name: &str| answer.number(name).unwrap_or_default();
    let ring = RingState::of(answer)?;
    let has_primary = words("mode") == Mode::PrimarySecondary.name();
    if format == Format::Table {
        let head = match words("phase").as_str() {
            "member" if has_primary => describe_primary(answer, &ring),
            "member" => format!(
                "{} is a member of cluster {}\nlayout {}: {}, {}",
                words("node"),
                words("cluster"),
                number("epoch"),
                counted(number("partitions"), "partition"),
                ring.copies()
            ),
            // The summary gives the remedy.
            "unborn" if number("epoch") > 0 => format!("{} is in the wrong cluster", words("node")),
            "unborn" => format!("{} is not in a cluster yet: {}", words("node"), words("detail")),
            phase => format!("{} is {phase}: {}", words("node"), words("detail")),
        };
        let summary = answer.text("summary").map_or_else(String::new, |text| text + "\n");
        writeln!(out, "{head}\n{summary}").map_err(Failure::output)?;
    }
    let shown =
        usize::from(ring.sites.is_empty())..MEMBER_COLUMNS.len() - if has_primary { 0 } else { 3 };
    let columns = if format == Format::Table { &TABLE_COLUMNS } else { &MEMBER_COLUMNS };
    let mut printer = Printer::new(format, &columns[shown.clone()], &mut *out);
    let mut members = objects(answer.list("members"))?;
    members.sort_by_cached_key(|member| (member.text("site"), member.text("name")));
    for member in &members {
        printer.row(&member_row(member, format)[shown.clone()]).map_err(Failure::output)?;
    }
    printer.end().map_err(Failure::output)?;
    if format == Format::Table {
        usage::show(&members, out).map_err(Failure::output)?;
        let lines = [ring.site_lines(), site_lags(answer)?, ring.activity()].concat();
        if !lines.is_empty() {
            writeln!(out, "\n{}", lines.join("\n")).map_err(Failure::output)?;
        }
        for text in [divergence(answer), memory(answer)].into_iter().flatten() {
            writeln!(out, "\n{text}").map_err(Failure::output)?;
        }
    }
    for note in answer.list("notes").unwrap_or_default() {
        let note: String = serde_json::from_str(note.get()).unwrap_or_default();
        if format == Format::Table {
            writeln!(out, "\nnote: {note}").map_err(Failure::output)?;
        } else {
            eprintln!("status: note: {note}");
        }
    }
    Ok(())
}

/// The cells of one member, in the order of [`MEMBER_COLUMNS`].
fn member_row(member: &Answer, format: Format) -> [Cell; 14] {
    let words = |name: &str| Cell::Text(member.text(name).unwrap_or_default());
    // The node's own reachability check takes precedence over gossiped health.
    let health = member.text("health");
    let state = match health.as_deref() {
        _ if member.claim("reachable") => "reachable",
        Some(health @ ("suspect" | "down" | "left")) => health,
        Some(_) | None => "unreachable",
    };
    let protocol = member.number("other_protocol").map(|number| format!("protocol {number}"));
    [
        words("site"),
        words("name"),
        Cell::Text(protocol.unwrap_or_else(|| String::from(state))),
        Cell::Number(member.number("partitions").unwrap_or_default()),
        words("client_addr"),
        words("cluster_addr"),
        words("id"),
        Cell::Bool(member.claim("me")),
        member.text("zone").map_or(Cell::Nothing, Cell::Text),
        member.text("ring").map_or(Cell::Nothing, Cell::Text),
        member.number("rebuilding").map_or(Cell::Nothing, Cell::Number),
        words("role"),
        member.number("lag_writes").map_or(Cell::Nothing, Cell::Number),
        match member.number("silent_ms") {
            Some(ms) if format == Format::Table => Cell::Text(format!("{ms} ms ago")),
            silent_ms => silent_ms.map_or(Cell::Nothing, Cell::Number),
        },
    ]
}

/// The header of `status` in primary-secondary mode.
fn describe_primary(answer: &Answer, ring: &RingState) -> String {
    let words = |name: &str| answer.text(name).unwrap_or_default();
    // Only the holders of the data get heartbeats from the primary.
    let members = objects(answer.list("members")).unwrap_or_default();
    let unknown = if members.iter().any(|it| it.claim("me") && it.number("partitions") == Some(0)) {
        "this node has no replica and does not know the primary; ask a node that has one"
    } else {
        "there is no primary; an election needs a majority"
    };
    let primary = answer
        .text("primary")
        .map_or_else(|| String::from(unknown), |name| format!("{name} is the primary"));
    let term = answer.number("term").unwrap_or_default();
    let (node, cluster) = (words("node"), words("cluster"));
    let (epoch, copies) = (answer.number("epoch").unwrap_or_default(), ring.copies());
    format!(
        "{node} is a member of primary-secondary cluster {cluster}\nlayout {epoch}: {copies}\n\
         term {term}: {primary}"
    )
}

/// One line for each other site that stores data: how far it lags behind the queried node.
fn site_lags(answer: &Answer) -> Result<Vec<String>, Failure> {
    let line = |site: &Answer| {
        let writes = site.number("lag_writes").filter(|_| site.number("replicas") != Some(0))?;
        let seconds = site.number("lag_ms").unwrap_or_default() / 1_000;
        let lag = match writes {
            0 => String::from("none"),
            _ => format!("{}, {seconds} s", counted(writes, "write")),
        };
        let link = match site.number("round_trip_ms") {
            Some(ms) => format!(" (round trip {ms} ms)"),
            None if site.number("reachable") == Some(0) => String::from(" (unreachable)"),
            None => String::new(),
        };
        Some(format!("lag of site {}: {lag}{link}", site.text("name")?))
    };
    Ok(objects(answer.list("sites"))?.iter().filter_map(line).collect())
}

/// Describes how far other replicas lag behind the queried node; `None` if they do not.
fn divergence(answer: &Answer) -> Option<String> {
    let figures: Answer = serde_json::from_str(answer.raw("divergence")?.get()).ok()?;
    let figure = |name: &str| figures.number(name).unwrap_or_default();
    let (partitions, events) = (figure("partitions_behind"), figure("events_missing"));
    let healed = figure("events_healed_per_second");
    let left = match events.checked_div(healed) {
        Some(seconds) => format!("sending {healed} per second, about {seconds} s left"),
        None => String::from("none are being sent now"),
    };
    let text = format!(
        "other replicas are missing {} from this node in {}: {left}",
        counted(events, "write"),
        counted(partitions, "partition")
    );
    (events > 0).then_some(text)
}

/// The queried node's use of its memory budget, with the largest parts.
fn memory(answer: &Answer) -> Option<String> {
    const PARTS_SHOWN: usize = 3;
    let memory: Answer = serde_json::from_str(answer.raw("memory")?.get()).ok()?;
    let parts: BTreeMap<String, u64> = serde_json::from_str(memory.raw("parts")?.get()).ok()?;
    let (charged, budget) = (parts.values().sum::<u64>(), memory.number("budget_bytes")?);
    let mut parts: Vec<(u64, String)> = parts.into_iter().map(|(name, it)| (it, name)).collect();
    parts.sort_unstable();
    let describe = |(bytes, name): &(u64, String)| {
        format!("{} {}", name.trim_end_matches("_bytes").replace('_', " "), ByteSize(*bytes))
    };
    let largest: Vec<String> = parts.iter().rev().take(PARTS_SHOWN).map(describe).collect();
    let (charged, budget, largest) = (ByteSize(charged), ByteSize(budget), largest.join(", "));
    let unaccounted = memory.number("unaccounted_bytes").map(ByteSize);
    let rest = unaccounted.map_or_else(String::new, |bytes| format!(", and {bytes} unaccounted"));
    Some(format!("memory: {charged} of {budget} ({largest}){rest}"))
}

impl Ring {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let answer = self.client.client()?.call(&Call::read("RING"))?;
        let format = self.client.format();
        let mut out = io::stdout().lock();
        if format == Format::Json {
            return write_reply(&answer, &mut out);
        }
        if let Some(shares) =
            Shares::of(&answer).filter(|_| format == Format::Table && !self.ranges)
        {
            return shares.show(&mut out).map_err(Failure::output);
        }
        let mut printer = Printer::new(format, &["partitions", "slots", "owners"], out);
        for arc in objects(answer.list("arcs"))? {
            let owners = texts(&arc, "owners").join(" ");
            let row = [
                Cell::Text(span(&arc, "partitions")),
                Cell::Text(span(&arc, "slots")),
                Cell::Text(owners),
            ];
            printer.row(&row).map_err(Failure::output)?;
        }
        let arcs = printer.end().map_err(Failure::output)?;
        if arcs == 0 {
            return Err(Failure::Failed(String::from(
                "there is no ring yet because the node has not joined a cluster; `peerage status` \
                 shows why",
            )));
        }
        Ok(())
    }
}

impl Explain {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let answer = self.client.client()?.call(&explain(&key))?;
        let mut out = io::stdout().lock();
        show_explained(&key, &answer, self.client.format(), &mut out)
    }
}

/// The human-readable output of `explain`.
pub(crate) fn explained(client: &mut Client, key: &[u8]) -> Result<String, Failure> {
    let answer = client.call(&explain(key))?;
    let mut out = Vec::new();
    show_explained(key, &answer, Format::Table, &mut out)?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}

fn explain(key: &[u8]) -> Call {
    Call::read("EXPLAIN").bytes(&[("key", key)])
}

fn show_explained(
    key: &[u8],
    answer: &Answer,
    format: Format,
    out: &mut impl Write,
) -> Result<(), Failure> {
    if format == Format::Json {
        return write_reply(answer, out);
    }
    let number = |name: &str| answer.number(name).unwrap_or_default();
    if format == Format::Table {
        let contents = answer.text("type").map_or_else(String::new, |kind| {
            let (name, one, many) = match kind.as_str() {
                "hash" => ("hash", "field", "fields"),
                "list" => ("list", "element", "elements"),
                "zset" => ("sorted set", "member", "members"),
                "stream" => ("stream", "entry", "entries"),
                other => (other, "member", "members"),
            };
            let length = number("length");
            format!("; a {name} of {length} {}", if length == 1 { one } else { many })
        });
        writeln!(
            out,
            "{}: slot {}, token {}, partition {}, layout {}{contents}\n",
            text::printable_cut(key, 60),
            number("slot"),
            number("token"),
            number("partition"),
            number("epoch")
        )
        .map_err(Failure::output)?;
    }
    let columns = &["replica", "state", "version", "bytes", "written_ms", "came", "clock"];
    let mut printer = Printer::new(format, columns, &mut *out);
    for replica in objects(answer.list("replicas"))? {
        let name = Cell::Text(replica.text("name").unwrap_or_default());
        let state = replica.text("state").unwrap_or_default();
        let state = Cell::Text(state.replace('_', " "));
        let clock = replica.raw("vclock").map_or(Cell::Nothing, |raw| Cell::Json(raw.get().into()));
        let versions = objects(replica.list("versions"))?;
        if versions.is_empty() {
            let nothing = || Cell::Nothing;
            let row = [name, state, nothing(), nothing(), nothing(), nothing(), clock];
            printer.row(&row).map_err(Failure::output)?;
            continue;
        }
        for version in versions {
            let row = [
                name.clone(),
                state.clone(),
                Cell::Text(version.text("dot").unwrap_or_default()),
                version.number("bytes").map_or(Cell::Nothing, Cell::Number),
                version.number("written_ms").map_or(Cell::Nothing, Cell::Time),
                replica.text("came").map_or(Cell::Nothing, Cell::Text),
                clock.clone(),
            ];
            printer.row(&row).map_err(Failure::output)?;
        }
    }
    printer.end().map_err(Failure::output)?;
    if format == Format::Table {
        print_version_outcomes(answer, out)?;
        print_intent(answer, out)?;
    }
    Ok(())
}

fn print_intent(answer: &Answer, out: &mut impl Write) -> Result<(), Failure> {
    for intent in objects(answer.raw("intent").map(|raw| vec![raw.to_owned()]))? {
        let [attempt, home] = ["attempt", "home"].map(|it| intent.number(it).unwrap_or_default());
        writeln!(
            out,
            "\nlocked by attempt {attempt} of a transaction that partition {home} decides; quorum \
             reads and writes wait for it"
        )
        .map_err(Failure::output)?;
    }
    Ok(())
}

/// Prints one sentence per version: whether it wins, was superseded or is a sibling, and why.
fn print_version_outcomes(answer: &Answer, out: &mut impl Write) -> Result<(), Failure> {
    let versions = objects(answer.list("versions"))?;
    if !versions.is_empty() {
        writeln!(out).map_err(Failure::output)?;
    }
    for version in versions {
        let words = |name: &str| version.text(name).unwrap_or_default();
        let led = version
            .text("leader")
            .map_or_else(String::new, |name| format!(", coordinated by {name},"));
        let fate = match words("fate").as_str() {
            "shown" => "is returned by a plain read",
            "replaced" => "was replaced",
            _ => "is a sibling",
        };
        writeln!(out, "{}{led} {fate}: {}", words("dot"), words("why")).map_err(Failure::output)?;
    }
    Ok(())
}

impl Conflicts {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let mut client = self.client.client()?;
        let columns = &["key", "shown", "value", "version", "written_ms"];
        let mut printer = Printer::new(self.client.format(), columns, io::stdout().lock());
        let (mut cursor, mut left) = (self.cursor, self.limit.unwrap_or(u64::MAX));
        let next = loop {
            let call = Call::read("CONFLICTS").text("cursor", &cursor.to_string());
            let call = call.json("summarize", "true");
            let answer = client.call(&call.number("limit", left.min(1_000)))?;
            let found = objects(answer.list("conflicts"))?;
            left = left.saturating_sub(found.len() as u64);
            for conflict in &found {
                for row in conflict_rows(&answer, conflict)? {
                    printer.row(&row).map_err(Failure::output)?;
                }
            }
            match answer.number("cursor").filter(|next| *next != 0) {
                Some(next) if left > 0 => cursor = next,
                next => break next,
            }
        };
        let rows = printer.end().map_err(Failure::output)?;
        if let Some(next) = next {
            eprintln!("peerage: there may be more; continue with --cursor {next}");
        } else if rows == 0 {
            eprintln!("peerage: no key has more than one value");
        }
        Ok(())
    }
}

/// One row per sibling; the first is the one that a plain read returns.
fn conflict_rows(answer: &Answer, conflict: &Answer) -> Result<Vec<[Cell; 5]>, Failure> {
    let bytes = |object: &Answer, name: &str| {
        let raw = object.raw(name).ok_or_else(|| format!("a conflict is missing `{name}`"));
        raw.and_then(|raw| answer.decoded(raw)).map_err(Failure::unreadable)
    };
    let key = bytes(conflict, "key")?;
    let siblings = objects(conflict.list("siblings"))?;
    let row = |(index, sibling): (usize, &Answer)| {
        Ok([
            Cell::Bytes(key.clone()),
            Cell::Bool(index == 0),
            Cell::Bytes(bytes(sibling, "value")?),
            Cell::Text(sibling.text("dot").unwrap_or_default()),
            sibling.number("written_ms").map_or(Cell::Nothing, Cell::Time),
        ])
    };
    siblings.iter().enumerate().map(row).collect()
}

/// Prints the node's complete reply as JSON.
fn write_reply(answer: &Answer, out: &mut impl Write) -> Result<(), Failure> {
    writeln!(out, "{}", answer.to_json()).map_err(Failure::output)
}

fn objects(list: Option<Vec<Box<RawValue>>>) -> Result<Vec<Answer>, Failure> {
    let parse = |raw: Box<RawValue>| {
        serde_json::from_str(raw.get()).map_err(|error| Failure::unreadable(error.to_string()))
    };
    list.unwrap_or_default().into_iter().map(parse).collect()
}

fn texts(answer: &Answer, name: &str) -> Vec<String> {
    let list = answer.list(name).unwrap_or_default();
    list.iter().filter_map(|raw| serde_json::from_str(raw.get()).ok()).collect()
}

/// Formats a range as `first-last`, or as one number if both are equal.
fn span(answer: &Answer, name: &str) -> String {
    let ends: Vec<String> =
        answer.list(name).unwrap_or_default().iter().map(|raw| raw.get().to_owned()).collect();
    match ends.as_slice() {
        [first, last] if first == last => first.clone(),
        _ => ends.join("-"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(json: &str) -> Answer {
        serde_json::from_str(json).unwrap()
    }

    const STATUS: &str = r#"{"ok":true,"node":"n1","id":"a1","phase":"member","detail":null,
        "cluster":"c0ffee","epoch":1,"partitions":1024,"replicas":3,"copies":1,
        "zones":1,"owners":1,"queued":["n3 joins"],"waits_for":["n2 cannot be reached"],
        "change":{"what":"n2 joins","phase":"copying","done":5,"total":1024},"members":[
        {"name":"n1","id":"a1","client_addr":"127.0.0.1:1","cluster_addr":"127.0.0.1:2",
         "reachable":true,"since_ms":5,"partitions":1024,"me":true,"zone":"a","ring":"owner",
         "rebuilding":0},
        {"name":"n2","id":"b2","client_addr":"127.0.0.1:3","cluster_addr":"127.0.0.1:4",
         "reachable":false,"since_ms":5,"partitions":0,"me":false},
        {"name":"n3","id":"c3","client_addr":"127.0.0.1:5","cluster_addr":"127.0.0.1:6",
         "health":"down","reachable":false,"since_ms":5,"partitions":0,"me":false}],
         "divergence":{"partitions_behind":2,"events_missing":900,"events_healed_per_second":90},
         "notes":["mind this"]}"#;

    #[test]
    fn status_is_a_head_a_table_and_notes() {
        let mut out = Vec::new();
        show_status(&answer(STATUS), Format::Table, &mut out).unwrap();
        let lines = String::from_utf8(out).unwrap();
        assert_eq!(
            lines,
            "n1 is a member of cluster c0ffee\n\
             layout 1: 1024 partitions, only 1 copy of each key (replication factor 3)\n\n\
             NAME  STATE        PARTITIONS  CLIENT_ADDR  CLUSTER_ADDR  ID  ME   ZONE  RING   \
             REBUILDING\n\
             n1    reachable    1024        127.0.0.1:1  127.0.0.1:2   a1  yes  a     owner  0\n\
             n2    unreachable  0           127.0.0.1:3  127.0.0.1:4   b2  no\n\
             n3    down         0           127.0.0.1:5  127.0.0.1:6   c3  no\n\n\
             change: n2 joins; copying, 5 of 1024 partition replicas done\n\
             queued: n3 joins\n\
             waiting: n2 cannot be reached\n\n\
             other replicas are missing 900 writes from this node in 2 partitions: sending 90 per \
             second, about 10 s left\n\n\
             note: mind this\n"
        );
    }

    #[test]
    fn each_other_site_with_replicas_has_a_line_with_its_lag() {
        let json = r#"{"sites":[{"name":"ap","replicas":0,"lag_writes":0},
            {"name":"eu","replicas":3,"me":true,"lag_writes":null},
            {"name":"sa","replicas":3,"reachable":3,"lag_writes":0,"lag_ms":0,"round_trip_ms":80},
            {"name":"us","replicas":3,"reachable":0,"lag_writes":52,"lag_ms":9100}]}"#;
        assert_eq!(
            site_lags(&answer(json)).unwrap(),
            [
                "lag of site sa: none (round trip 80 ms)",
                "lag of site us: 52 writes, 9 s (unreachable)"
            ]
        );
    }

    #[test]
    fn only_a_member_with_a_replica_says_that_there_is_no_primary() {
        let head = |json: &str| {
            let status = answer(json);
            describe_primary(&status, &RingState::of(&status).unwrap())
        };
        assert!(head(STATUS).contains("there is no primary"));
        let without_replica = STATUS.replace(r#"1024,"me":true"#, r#"0,"me":true"#);
        assert!(head(&without_replica).contains("does not know the primary"));
    }

    #[test]
    fn only_a_table_puts_the_silence_of_a_secondary_into_words() {
        let status = answer(r#"{"mode":"primary-secondary","members":[{"silent_ms":40}]}"#);
        for (format, title, cell) in
            [(Format::Table, "LAST_HEARD", "40 ms ago"), (Format::Csv, ",silent_ms", ",40")]
        {
            let mut out = Vec::new();
            show_status(&status, format, &mut out).unwrap();
            let text = String::from_utf8(out).unwrap();
            assert!(text.contains(title) && text.contains(cell), "{text}");
        }
    }

    #[test]
    fn the_state_of_a_member_with_another_protocol_is_that_protocol() {
        let member = answer(r#"{"name":"n2","health":"down","other_protocol":6}"#);
        assert!(
            matches!(&member_row(&member, Format::Table)[2], Cell::Text(it) if it == "protocol 6")
        );
    }

    #[test]
    fn an_unjoined_node_says_what_it_waits_for() {
        let mut out = Vec::new();
        let json =
            r#"{"ok":true,"node":"n1","phase":"unborn","detail":"it waits for 127.0.0.1:9"}"#;
        show_status(&answer(json), Format::Table, &mut out).unwrap();
        assert_eq!(out, b"n1 is not in a cluster yet: it waits for 127.0.0.1:9\n\n");
    }

    #[test]
    fn explain_has_a_row_for_each_version_of_each_replica() {
        let json = r#"{"ok":true,"slot":5,"token":"18446744073709551615","partition":7,"epoch":1,
            "replicas":[{"name":"n1","state":"present","versions":[
              {"dot":"a:2","written_ms":9,"bytes":3},{"dot":"b:1","written_ms":8,"bytes":4}],
              "vclock":{"a":2},"came":"sync"},
             {"name":"n2","state":"no_answer"}],
            "versions":[{"dot":"a:2","leader":"n1","held_by":["n1"],"fate":"shown","why":"it is"},
              {"dot":"b:1","held_by":["n1"],"fate":"sibling","why":"it was"}]}"#;
        let mut out = Vec::new();
        show_explained(b"k", &answer(json), Format::Table, &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "k: slot 5, token 18446744073709551615, partition 7, layout 1\n\n\
             REPLICA  STATE      VERSION  BYTES  WRITTEN                   CAME  CLOCK\n\
             n1       present    a:2      3      1970-01-01 00:00:00.009Z  sync  {\"a\":2}\n\
             n1       present    b:1      4      1970-01-01 00:00:00.008Z  sync  {\"a\":2}\n\
             n2       no answer\n\n\
             a:2, coordinated by n1, is returned by a plain read: it is\n\
             b:1 is a sibling: it was\n"
        );
    }

    #[test]
    fn explain_names_the_transaction_that_has_locked_a_key() {
        let json = r#"{"replicas":[],"versions":[],"intent":{"home":9,"attempt":2}}"#;
        let mut out = Vec::new();
        show_explained(b"k", &answer(json), Format::Table, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("locked by attempt 2 of a transaction that partition 9"), "{text}");
    }

    #[test]
    fn a_conflict_shows_its_winner_first() {
        let reply = answer(r#"{"encoding":"base64"}"#);
        let conflict = answer(
            r#"{"key":"aw==","siblings":[{"value":"/w==","dot":"a:2","written_ms":9},
                {"value":"YQ==","dot":"b:1","written_ms":8}]}"#,
        );
        let rows = conflict_rows(&reply, &conflict).unwrap();
        assert_eq!(rows.len(), 2);
        assert_eq!(rows[0][1..3], [Cell::Bool(true), Cell::Bytes(vec![0xff])]);
        assert_eq!(rows[1][1..3], [Cell::Bool(false), Cell::Bytes(b"a".to_vec())]);
    }

    #[test]
    fn an_arc_of_one_partition_is_one_number() {
        let arc = answer(r#"{"partitions":[3,3],"slots":[48,63]}"#);
        assert_eq!(span(&arc, "partitions"), "3");
        assert_eq!(span(&arc, "slots"), "48-63");
    }
}
