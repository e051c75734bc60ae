//! Reports of a run: a text timeline, an HTML page with a space-time diagram, JSON, and a `ShiViz`
//! log.
//!
//! Each is a pure function from the outcome of a run that kept its trace to text, so the same seed
//! gives the same bytes. All four render one [`Story`]: the events that affected the key of the
//! first violation or, if there was none, the most written key. For a scenario with requests of its
//! own, the page and the JSON also say what the clients saw.

mod build;
mod names;
mod page;
pub(crate) mod requests;
mod select;
mod shiviz;
mod story;
pub mod summary;
#[cfg(test)]
mod tests;
mod timeline;
pub mod verdict;
mod words;

use std::collections::BTreeMap;

use crate::clients::SCENARIO;
use crate::oracle::Violation;
use crate::run::Outcome;
use build::Kept;
pub use story::{
    Cut, FORMAT, Gap, Lane, LaneKind, Past, Row, RowKind, Story, Tone, VERSION, Version,
    VersionState,
};
use summary::Summary;

/// Maximum rows in HTML and JSON reports, which keeps the diagram legible and the page below 1 MB.
const ROWS_MAX: usize = 1_200;
/// Maximum rows in a text timeline.
const TIMELINE_ROWS_MAX: usize = 400;

/// The data of the page and of the JSON.
#[derive(serde::Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    story: Story,
    #[serde(skip_serializing_if = "Option::is_none")]
    clients: Option<Summary<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    diagrams: BTreeMap<usize, Story>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The class of the worst violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    class: Option<verdict::Class>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excuses: Vec<verdict::Excuse>,
    /// The classes and the excuses in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remarks: Vec<String>,
}

impl<'a> Document<'a> {
    fn of(outcome: &'a Outcome, replay: &str) -> Self {
        let kept = Kept::of(outcome);
        Self {
            story: kept.whole(replay, ROWS_MAX),
            clients: Summary::of(outcome),
            diagrams: requests::diagrams(&kept, replay),
            warnings: outcome.account.shown_warnings(),
            class: verdict::Class::worst(outcome),
            excuses: verdict::excuses(outcome),
            remarks: verdict::lines(outcome),
        }
    }
}

/// If a violation is a failed expectation of a file: its text, which names its line and its key.
pub fn failed_expectation(violation: &Violation) -> Option<String> {
    (violation.invariant == SCENARIO && violation.text.starts_with("line "))
        .then(|| violation.text.clone())
}

/// A violation as people are told of it.
pub fn headline(violation: &Violation) -> String {
    failed_expectation(violation).unwrap_or_else(|| violation.to_string())
}

/// The report data of a run. `replay` is the command that reproduces it.
pub fn story(outcome: &Outcome, replay: &str) -> Story {
    Kept::of(outcome).whole(replay, ROWS_MAX)
}

/// The report as plain text, with one row per event and one column per lane.
pub fn timeline(outcome: &Outcome, replay: &str) -> String {
    timeline::text(&Kept::of(outcome).whole(replay, TIMELINE_ROWS_MAX))
}

/// The report as a self-contained HTML page.
pub fn html(outcome: &Outcome, replay: &str) -> String {
    page::text(&Document::of(outcome, replay))
}

/// The report as pretty-printed JSON; [`FORMAT`] and [`VERSION`] identify its schema.
pub fn json(outcome: &Outcome, replay: &str) -> String {
    let story = Document::of(outcome, replay);
    let mut text = serde_json::to_string_pretty(&story).expect("a story is plain data");
    text.push('\n');
    text
}

/// The report as a `ShiViz` log with vector clocks. Its first line is the regular expression that
/// parses it.
pub fn shiviz(outcome: &Outcome, replay: &str) -> String {
    shiviz::text(&story(outcome, replay))
}
