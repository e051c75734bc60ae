//! Shows the notes and the progress of the tools on stderr.

use std::io::{self, Write};

use crate::cli::output::progress::Progress;
use crate::tools::host::{Reporter, Tracker};
use crate::tools::text::printable_lines;

#[derive(Debug)]
pub(super) struct Terminal;

#[derive(Debug)]
struct Bar(Progress);

impl Reporter for Terminal {
    fn note(&self, line: &str) {
        // A log on a full disk must not end the command.
        drop(writeln!(io::stderr(), "{}", printable_lines(line.as_bytes())));
    }

    fn track(&self, what: &'static str, length: Option<u64>) -> Box<dyn Tracker> {
        Box::new(Bar(Progress::start(what, length)))
    }

    fn track_silently(&self, what: &'static str) -> Box<dyn Tracker> {
        Box::new(Bar(Progress::silent(what)))
    }
}

impl Tracker for Bar {
    fn reach(&self, keys: u64, position: u64) {
        self.0.reach(keys, position);
    }

    fn advance(&self, keys: u64, units: u64) {
        self.0.advance(keys, units);
    }

    fn set_status(&self, text: String) {
        self.0.set_status(text);
    }

    fn note(&self, line: &str) {
        self.0.suspend(|| Terminal.note(line));
    }

    fn finish(&self) -> String {
        self.0.finish()
    }
}
