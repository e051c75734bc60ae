//! The table of `status` that compares the members' load, latency, disks and memory.

use std::io::{self, Write};

use bytesize::ByteSize;
use peerage_client::Answer;

use crate::cli::output::{Cell, Format, Printer};

static COLUMNS: [&str; 8] =
    ["name", "version", "requests/s", "latency", "fsync", "data", "disk_free", "memory"];

/// Prints a row for each member that has reported its usage, after an empty line.
pub(super) fn show(members: &[Answer], out: &mut impl Write) -> io::Result<()> {
    let rows: Vec<_> = members.iter().filter_map(row).collect();
    if !rows.is_empty() {
        writeln!(out)?;
    }
    let mut printer = Printer::new(Format::Table, &COLUMNS, out);
    rows.iter().try_for_each(|row| printer.row(row))?;
    printer.end().map(drop)
}

fn row(member: &Answer) -> Option<[Cell; 8]> {
    let usage: Answer = serde_json::from_str(member.raw("usage")?.get()).ok()?;
    let size = |name| usage.number(name).map(|bytes| ByteSize(bytes).to_string());
    let latency = |ms| if ms == 0 { String::from("<1 ms") } else { format!("{ms} ms") };
    let memory = size("memory_bytes").zip(size("memory_budget_bytes"));
    let texts = [
        member.text("name"),
        usage.text("version"),
        usage.number("requests_per_second").map(|rate| rate.to_string()),
        member.number("latency_ms").map(latency),
        usage.number("fsync_us").map(|us| format!("{}.{} ms", us / 1_000, us / 100 % 10)),
        size("disk_bytes"),
        size("disk_free_bytes"),
        memory.map(|(used, budget)| format!("{used} of {budget}")),
    ];
    Some(texts.map(|text| text.map_or(Cell::Nothing, Cell::Text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_that_have_answered_get_a_row() {
        let json = r#"[{"name":"n1"},{"name":"n2","latency_ms":0,"usage":{"version":"1.2.3",
            "requests_per_second":70,"fsync_us":1250,"disk_bytes":2048,"disk_free_bytes":null,
            "memory_bytes":1024,"memory_budget_bytes":4096}}]"#;
        let (members, mut out) = (serde_json::from_str::<Vec<Answer>>(json).unwrap(), Vec::new());
        show(&members, &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "\nNAME  VERSION  REQUESTS/S  LATENCY  FSYNC   DATA     DISK_FREE  MEMORY\n\
             n2    1.2.3    70          <1 ms    1.2 ms  2.0 KiB             1.0 KiB of 4.0 KiB\n"
        );
    }
}
