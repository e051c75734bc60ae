//! Prints what the clients of a run saw.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::hash::DEFAULT_BUCKET;
use peerage_sim::rehearsal::Verdict;
use peerage_sim::rehearsal::summary::{Counts, Sent, Summary, span};

use crate::cli::output::text::counted;

/// The most lines of each list; the JSON and the page have more.
const LISTED_MAX: usize = 20;
const VALUES_MAX: usize = 10;

pub(super) fn text(summary: &Summary<'_>) -> String {
    let Counts { sent, ok, refused, unknown, error, aborted, .. } = summary.total;
    let aborted = if aborted > 0 { format!(", {aborted} aborted") } else { String::new() };
    let (sent, errors) = (counted(sent, "request"), counted(error, "error"));
    let mut text =
        format!("\n{sent}: {ok} ok, {refused} refused, {unknown} unknown, {errors}{aborted}\n");
    text += &remarks(summary.unsupported, summary.notes);
    text += &groups(summary);
    if !summary.outages.is_empty() {
        let rows = summary.outages.iter().map(|it| {
            let length = span(it.span_us) + if it.ended { "" } else { " or more" };
            vec![it.site.into(), it.command.into(), length, format!("from {}", span(it.from_us))]
        });
        text.extend(["\nlongest outages\n", &table(&rows.collect::<Vec<_>>(), &[2]).concat()]);
    }
    text + &requests(summary) + &values(summary)
}

/// A line for the unsupported commands, and one for each note.
pub(super) fn remarks(unsupported: &BTreeMap<String, u64>, notes: &[String]) -> String {
    let names: Vec<_> = unsupported.iter().map(|(name, count)| format!("{name} {count}")).collect();
    let line = (!names.is_empty()).then(|| format!("unsupported: {}", names.join(", ")));
    line.iter().chain(notes).flat_map(|line| ["  ", line, "\n"]).collect()
}

/// Indented lines with aligned columns. An empty column takes no space.
pub(super) fn table(rows: &[Vec<String>], right_aligned: &[usize]) -> Vec<String> {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).filter_map(width).collect();
    let cell = |(column, cell): (usize, &String)| match widths[column] {
        0 => String::new(),
        width if right_aligned.contains(&column) => format!("  {cell:>width$}"),
        width => format!("  {cell:width$}"),
    };
    let line = |row: &Vec<String>| row.iter().enumerate().map(cell).collect::<String>();
    rows.iter().map(|row| format!("{}\n", line(row).trim_end())).collect()
}

/// Empties a column that has no count above 0 below its heading.
pub(super) fn hide_if_zero(rows: &mut [Vec<String>], column: usize) {
    if rows[1..].iter().all(|row| matches!(row[column].as_str(), "" | "0")) {
        for row in rows {
            row[column].clear();
        }
    }
}

fn groups(summary: &Summary<'_>) -> String {
    let head = ["", "", "ok", "refused", "unknown", "error", "aborted", "p50", "p99", "max"];
    let mut rows = vec![head.map(String::from).to_vec()];
    for group in &summary.groups {
        let Counts { ok, refused, unknown, error, aborted, p50_us, p99_us, max_us, .. } =
            group.counts;
        let mut row = vec![group.site.to_owned(), group.command.to_owned()];
        row.extend([ok, refused, unknown, error, aborted].map(|count| count.to_string()));
        row.extend([p50_us, p99_us, max_us].map(|us| us.map_or_else(|| "-".into(), span)));
        rows.push(row);
    }
    hide_if_zero(&mut rows, 6);
    let lines = table(&rows, &[2, 3, 4, 5, 6, 7, 8, 9]);
    let (mut text, mut shown) = (format!("\n{}", lines[0]), None);
    for (group, line) in summary.groups.iter().zip(&lines[1..]) {
        if shown.replace(group.phase) != Some(group.phase) {
            let phase = &summary.phases[group.phase];
            text.extend([
                &span(phase.from_us),
                " to ",
                &span(phase.to_us),
                ": ",
                &phase.name,
                "\n",
            ]);
        }
        text += line;
    }
    text
}

/// Every request of a short run, or else the first of each kind of failure.
fn requests(summary: &Summary<'_>) -> String {
    let (is_short, mut seen) = (summary.requests.len() <= LISTED_MAX, BTreeSet::new());
    let listed = summary.requests.iter().filter(|Sent { exchange, .. }| {
        is_short
            || exchange.verdict != Verdict::Ok && seen.insert((&exchange.command, exchange.verdict))
    });
    let row = |Sent { node, exchange, .. }: &Sent<'_>| {
        let (request, outcome) = (cut(&exchange.text, 32), exchange.verdict.name().into());
        vec![span(exchange.sent_us), node.clone(), request, outcome, cut(&exchange.reply, 90)]
    };
    let rows: Vec<_> = listed.take(LISTED_MAX).map(row).collect();
    let title = if is_short { "replies" } else { "first failures" };
    if rows.is_empty() {
        String::new()
    } else {
        format!("\n{title}\n{}", table(&rows, &[0]).concat())
    }
}

fn values(summary: &Summary<'_>) -> String {
    let rows = summary.values.iter().take(VALUES_MAX).map(|it| {
        let bucket = if it.bucket == DEFAULT_BUCKET { "" } else { &it.bucket };
        let values: Vec<_> = it.values.iter().map(|value| cut(value, 60)).collect();
        vec![bucket.to_owned(), cut(&it.key, 40), values.join(" | ")]
    });
    let mut lines = table(&rows.collect::<Vec<_>>(), &[]);
    if summary.keys > lines.len() {
        lines.push(format!("  and {} more\n", summary.keys - lines.len()));
    }
    let lost = match summary.lost_writes {
        Some(lost) => format!("; {} lost from the disks", counted(lost, "acknowledged write")),
        None if summary.may_have_lost_writes => String::from("; lost writes cannot be ruled out"),
        None => String::new(),
    };
    let keys = counted(summary.keys, "key");
    format!(
        "\nfinal values: {keys}, {} with siblings{lost}\n{}",
        summary.keys_with_siblings,
        lines.concat()
    )
}

fn cut(text: &str, chars_max: usize) -> String {
    text.char_indices()
        .nth(chars_max)
        .map_or_else(|| text.into(), |(end, _)| format!("{}..", &text[..end]))
}
