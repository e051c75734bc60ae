//! Progress reporting: a bar on a terminal, a line every few seconds elsewhere.
//!
//! Progress goes to stderr, so that stdout carries only results.

use std::io::{self, IsTerminal};
use std::sync::Mutex;
use std::time::Duration;

use indicatif::{HumanCount, HumanDuration, ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Interval between progress lines when stderr is not a terminal.
const LINE_PERIOD: Duration = Duration::from_secs(5);

/// The progress of one command; shared by its threads.
#[derive(Debug)]
pub(crate) struct Progress {
    what: &'static str,
    /// Name of the counted items, such as "keys".
    unit: &'static str,
    bar: ProgressBar,
    /// The item count, and when the next line is due (`None` if a bar is drawn).
    items: Mutex<Items>,
}

#[derive(Debug)]
struct Items {
    count: u64,
    next_line: Option<Duration>,
    /// Status text shown next to the count.
    status: String,
}

impl Progress {
    /// Starts reporting on the command `what`, counting keys. `length` is the total work, if known.
    pub(crate) fn start(what: &'static str, length: Option<u64>) -> Self {
        Self::of(what, "keys", length)
    }

    /// As [`Progress::start`], counting `unit`.
    pub(crate) fn of(what: &'static str, unit: &'static str, length: Option<u64>) -> Self {
        let is_terminal = io::stderr().is_terminal();
        let target =
            if is_terminal { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(length, target);
        let template = match length {
            Some(_) => "{prefix} [{bar:32}] {percent:>3} %  {msg}  {eta} left",
            None => "{prefix} {spinner} {msg}  {elapsed}",
        };
        let style = ProgressStyle::with_template(template).expect("the template is well formed");
        bar.set_style(style.progress_chars("=> "));
        bar.set_prefix(what);
        let next_line = (!is_terminal).then_some(LINE_PERIOD);
        Self {
            what,
            unit,
            bar,
            items: Mutex::new(Items { count: 0, next_line, status: String::new() }),
        }
    }

    /// Counts progress without showing it, for when the results themselves go to the terminal.
    pub(crate) fn silent(what: &'static str) -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        let never = Some(Duration::MAX);
        let items = Mutex::new(Items { count: 0, next_line: never, status: String::new() });
        Self { what, unit: "keys", bar, items }
    }

    /// Counts `items` more and moves the bar to `position`.
    pub(crate) fn reach(&self, items: u64, position: u64) {
        self.bar.set_position(position);
        self.record(items);
    }

    /// Counts `items` more and advances the bar by `units`.
    pub(crate) fn advance(&self, items: u64, units: u64) {
        self.bar.inc(units);
        self.record(items);
    }

    /// Sets the status text, which is shown from the next update on.
    pub(crate) fn set_status(&self, text: String) {
        self.items.lock().expect("no thread panics while it counts").status = text;
    }

    fn record(&self, more: u64) {
        let mut items = self.items.lock().expect("no thread panics while it counts");
        items.count += more;
        let elapsed = self.bar.elapsed();
        let rate = rate(items.count, self.unit, elapsed);
        let message =
            if items.status.is_empty() { rate } else { format!("{rate}; {}", items.status) };
        match items.next_line {
            None => self.bar.set_message(message),
            Some(due) if elapsed >= due => {
                items.next_line = Some(elapsed + LINE_PERIOD);
                eprintln!("{}: {}{message}", self.what, self.share());
            }
            Some(_) => {}
        }
    }

    fn share(&self) -> String {
        match self.bar.length() {
            Some(length) if length > 0 => {
                let percent = self.bar.position().saturating_mul(100) / length;
                format!("{percent} %, {} left, ", HumanDuration(self.bar.eta()))
            }
            Some(_) | None => String::new(),
        }
    }

    /// Hides the bar while `write` runs.
    pub(crate) fn suspend<T>(&self, write: impl FnOnce() -> T) -> T {
        self.bar.suspend(write)
    }

    /// Time since the start.
    pub(crate) fn elapsed(&self) -> Duration {
        self.bar.elapsed()
    }

    /// Clears the bar and returns the count, rate and duration for the summary.
    pub(crate) fn finish(&self) -> String {
        self.bar.finish_and_clear();
        let items = self.items.lock().expect("no thread panics while it counts");
        let elapsed = self.bar.elapsed();
        let seconds = elapsed.as_millis() / 100;
        format!("{} in {}.{} s", rate(items.count, self.unit, elapsed), seconds / 10, seconds % 10)
    }
}

fn rate(count: u64, unit: &str, elapsed: Duration) -> String {
    let ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
    let per_second = count.saturating_mul(1_000) / ms;
    let unit = if count == 1 { unit.trim_end_matches('s') } else { unit };
    format!("{} {unit}, {}/s", HumanCount(count), HumanCount(per_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_a_whole_number_also_at_the_start() {
        assert_eq!(rate(12_345, "keys", Duration::from_secs(10)), "12,345 keys, 1,234/s");
        assert_eq!(rate(1, "keys", Duration::from_secs(1)), "1 key, 1/s");
        assert_eq!(rate(0, "keys", Duration::ZERO), "0 keys, 0/s");
    }

    #[test]
    fn threads_count_together() {
        let progress = Progress::start("import", Some(40));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| progress.advance(10, 10));
            }
        });
        assert!(progress.finish().starts_with("40 keys"));
        assert_eq!(progress.share(), "100 %, 0 seconds left, ");
    }
}
