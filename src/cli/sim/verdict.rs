//! The verdict of one run, as text or JSON, with the command that reproduces it.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Args;
use indicatif::HumanCount;
use peerage_sim::rehearsal::Keep;
use peerage_sim::rehearsal::summary::Summary;
use peerage_sim::report::verdict::{self, Class};
use peerage_sim::{Outcome, Scenario, report};
use serde_json::json;

use super::source::Source;
use super::{account, clients};
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::output::text::counted;
use crate::tools::output_file::{self, Kind, PRIVATE, Replace};

/// Maximum number of violations to show; later ones usually follow from the first.
const SHOWN_MAX: usize = 5;

/// Reports are private, because those of recorded traffic show its keys.
const HTML: Kind = Kind {
    name: "the page of a simulation",
    matches: |start| String::from_utf8_lossy(start).contains("\n<title>Peerage simulation: "),
    mode: PRIVATE,
    is_shared: false,
};
const JSON: Kind = Kind {
    name: "the JSON of a simulation",
    matches: |start| {
        start.starts_with(format!("{{\n  \"format\": \"{}\"", report::FORMAT).as_bytes())
    },
    ..HTML
};
const SHIVIZ: Kind =
    Kind { name: "a ShiViz log", matches: |start| start.starts_with(br"(?<event>.*)\n"), ..HTML };

/// Renders a report from a run and the command that reproduces it.
type Report = fn(&Outcome, &str) -> String;

/// Flags for the report files of one run.
#[derive(Args, Debug)]
pub(super) struct Reports {
    /// Write the run as one self-contained HTML page
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write every event of the run as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the messages of the run for the `ShiViz` viewer
    #[arg(long, value_name = "FILE")]
    shiviz: Option<PathBuf>,
    /// Also draw the request with this number; the page of a long run draws only some
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "html")]
    request: Vec<usize>,
    /// Replace a file even if it is not such a report
    #[arg(long)]
    replace: bool,
}

impl Reports {
    /// Whether any report is requested, in which case the run must keep its trace.
    pub(super) fn are_wanted(&self) -> bool {
        self.wanted().next().is_some()
    }

    pub(super) fn keep(&self) -> Keep<'_> {
        if self.are_wanted() { Keep::Reports(&self.request) } else { Keep::Nothing }
    }

    /// Fails before the run if a report could not be written after it.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let (host, replace) = (&host::system(), Replace::from_flag(self.replace));
        self.wanted().try_for_each(|(path, kind, _)| output_file::check(host, path, &kind, replace))
    }

    /// Writes the requested reports for a run that kept its trace.
    pub(super) fn write(&self, outcome: &Outcome, replay: &str) -> Result<(), Failure> {
        let is_absent =
            |id: &&usize| Summary::of(outcome).is_none_or(|it| !(1..=it.total.sent).contains(*id));
        if let Some(id) = self.request.iter().find(is_absent) {
            return Err(Failure::Usage(format!(
                "the run has no request {id}; no report was written"
            )));
        }
        let (host, replace) = (&host::system(), Replace::from_flag(self.replace));
        self.wanted().try_for_each(|(path, kind, report)| {
            output_file::write(host, path, &kind, replace, report(outcome, replay).as_bytes())
        })
    }

    fn wanted(&self) -> impl Iterator<Item = (&PathBuf, Kind, Report)> {
        let reports: [(_, Kind, Report); 3] = [
            (&self.html, HTML, report::html),
            (&self.json, JSON, report::json),
            (&self.shiviz, SHIVIZ, report::shiviz),
        ];
        reports.into_iter().filter_map(|(path, kind, report)| Some((path.as_ref()?, kind, report)))
    }
}

/// The verdict as text. It includes the timeline if the run failed and kept its trace.
pub(super) fn text(source: &Source, outcome: &Outcome) -> String {
    let seed = outcome.scenario.options.seed;
    let mut text = headline(&outcome.scenario, outcome.violations.is_empty());
    let recorded = outcome.to_scenario();
    writeln!(
        text,
        "  {}, {} virtual s, {} events; {}, {}, {} acknowledged",
        counted(outcome.scenario.options.nodes, "node"),
        outcome.ended_us / 1_000_000,
        HumanCount(outcome.tally.events),
        counted(HumanCount(recorded.faults() as u64), "fault"),
        counted(HumanCount(outcome.tally.operations), "operation"),
        counted(HumanCount(outcome.acknowledged as u64), "write"),
    )
    .expect("writing to a String cannot fail");
    text += &small_bounds(outcome);
    for violation in outcome.violations.iter().take(SHOWN_MAX) {
        writeln!(text, "  {}", report::headline(violation))
            .expect("writing to a String cannot fail");
    }
    if outcome.violations.len() > SHOWN_MAX {
        writeln!(text, "  and {} more", outcome.violations.len() - SHOWN_MAX)
            .expect("writing to a String cannot fail");
    }
    text.extend(verdict::lines(outcome).iter().flat_map(|line| ["  ", line, "\n"]));
    text += &account::gaps(&outcome.account);
    text.extend(Summary::of(outcome).as_ref().map(clients::text));
    if !outcome.violations.is_empty() && !source.uses_redis() {
        let timeline = report::timeline(outcome, &source.command("run", seed));
        write!(text, "{}\n{timeline}", again(source, seed))
            .expect("writing to a String cannot fail");
    }
    text
}

/// A line with the bounds that a failed run made small, if there are any.
pub(super) fn small_bounds(outcome: &Outcome) -> String {
    let bounds = outcome.scenario.options.small_bounds();
    if bounds.is_empty() || outcome.violations.is_empty() {
        return String::new();
    }
    format!("  bounds:  {}\n", bounds.join(", "))
}

/// The verdict as JSON.
pub(super) fn json(outcome: &Outcome) -> String {
    let violations: Vec<_> = outcome
        .violations
        .iter()
        .map(|violation| {
            let key = String::from_utf8_lossy(&violation.key.bytes);
            json!({
                "invariant": violation.invariant,
                "class": Class::of(violation),
                "key": key,
                "text": violation.text,
            })
        })
        .collect();
    let object = json!({
        "name": outcome.scenario.name,
        "seed": outcome.scenario.options.seed,
        "held": violations.is_empty(),
        "violations": violations,
        "hash": format!("{:032x}", outcome.trace.hash()),
        "events": outcome.tally.events,
        "virtual_us": outcome.ended_us,
        "operations": outcome.tally.operations,
        "acknowledged_writes": outcome.acknowledged,
        "contended_keys": outcome.contended,
        "account": account::json(&outcome.account),
        "excuses": verdict::excuses(outcome),
        "clients": Summary::of(outcome),
    });
    format!("{object}\n")
}

/// The text verdict of a run in which the core panicked.
pub(super) fn panicked(source: &Source, name: &str, seed: u64, panic: &str) -> String {
    format!("VIOLATED: {name}, seed {seed}\n  the core panicked: {panic}\n{}", again(source, seed))
}

/// The JSON verdict of a run in which the core panicked; the panic is listed as a violation.
pub(super) fn panicked_json(name: &str, seed: u64, panic: &str) -> String {
    let violation =
        json!({ "invariant": "no_panic", "class": Class::Safety, "key": "", "text": panic });
    let object = json!({ "name": name, "seed": seed, "held": false, "violations": [violation] });
    format!("{object}\n")
}

/// The error that a command returns when it finds a violation.
pub(super) fn broken() -> Failure {
    Failure::Failed(String::from("an invariant was violated; see the run above"))
}

/// How a command ends after this run. It repeats a failed expectation, which the timeline may have
/// pushed off the screen.
pub(super) fn result(outcome: &Outcome) -> Result<(), Failure> {
    let Some(first) = outcome.violations.first() else { return Ok(()) };
    Err(report::failed_expectation(first).map_or_else(broken, Failure::Failed))
}

/// The commands that reproduce and minimise the run.
pub(super) fn again(source: &Source, seed: u64) -> String {
    let (run, shrink) = (source.command("run", seed), source.command("shrink", seed));
    format!("  again:   {run}\n  smaller: {shrink}\n")
}

fn headline(scenario: &Scenario, held: bool) -> String {
    let word = if held { "held" } else { "VIOLATED" };
    let seed = scenario.options.seed;
    // The name of a random scenario already includes its seed.
    if scenario.name.ends_with(&format!("seed {seed}")) {
        format!("{word}: {}\n", scenario.name)
    } else {
        format!("{word}: {}, seed {seed}\n", scenario.name)
    }
}
