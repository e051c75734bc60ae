//! `sim list-faults`: lists the faults that a scenario can inject, or the plantable bugs.

use std::io;

use clap::Args;
use peerage_core::planted::Bug;
use peerage_sim::{Area, CATALOGUE, Context, Kind};

use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};

/// Arguments of `sim list-faults`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage sim list-faults              the faults that a scenario step can inject
  peerage sim list-faults -o jsonl
  peerage sim list-faults --planted    the bugs that `--planted NAME` enables")]
pub(super) struct ListFaults {
    /// List the bugs that can be planted instead
    #[arg(long)]
    planted: bool,
    /// Output format [default: table on a terminal, jsonl elsewhere]
    #[arg(long, short, value_enum)]
    output: Option<Format>,
}

/// Columns of the fault list.
const COLUMNS: [&str; 4] = ["name", "of", "does", "takes"];

impl ListFaults {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let format = self.output.unwrap_or_else(Format::default_for_stdout);
        self.list(format).map_err(Failure::output)
    }

    fn list(&self, format: Format) -> io::Result<()> {
        let text = |words: &str| Cell::Text(String::from(words));
        if self.planted {
            let mut printer = Printer::new(format, &["name", "does"], io::stdout().lock());
            for bug in Bug::ALL.iter().copied() {
                printer.row(&[text(bug.name()), text(bug.about().trim())])?;
            }
            printer.end()?;
            return Ok(());
        }
        let mut printer = Printer::new(format, &COLUMNS, io::stdout().lock());
        for Kind { name, area, does, fields } in CATALOGUE {
            let takes: Vec<&str> = fields.iter().map(|(field, _)| *field).collect();
            let takes = text(&takes.join(" "));
            printer.row(&[text(name), text(area.name()), text(does), takes])?;
        }
        // Client faults that consist in the causal context that a writer sends.
        for (word, _, does) in Context::ALL {
            let name = format!("context = \"{word}\"");
            let (name, does) = (text(&name), text(&format!("a writer {does}")));
            printer.row(&[name, text(Area::Client.name()), does, text("of a write")])?;
        }
        printer.end()?;
        Ok(())
    }
}
