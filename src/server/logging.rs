//! The log lines and status lines of a process, written so that no output can stop a node.
//!
//! A line goes into a bounded queue, and one thread for each stream writes it. A line is dropped
//! and counted if the queue is full, because nobody reads the stream, or if the write fails,
//! because the stream is closed or its disk is full.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use peerage_core::limits::OUTPUT_LINES_MAX;
use serde::{Deserialize, Serialize};
use tracing::field::{Field, Visit as _};
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, reload};

/// How long a process that is about to exit waits for each stream.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static OUTPUT: OnceLock<Output> = OnceLock::new();
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

#[derive(Debug)]
struct Output {
    format: LogFormat,
    stdout: Stream,
    stderr: Stream,
}

/// The queue of one stream. Each call of `write` is one line, and never blocks or fails.
#[derive(Clone, Debug)]
struct Stream {
    lines: SyncSender<Vec<u8>>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    dropped: AtomicU64,
    /// Lines that are queued or being written.
    pending: Mutex<usize>,
    drained: Condvar,
}

/// Puts a semicolon between a sentence and its fields, which would otherwise seem to continue it.
/// A tag of one word, such as `audit`, gets none.
struct TextFields;

/// Sends log lines and panic messages to stderr, at `level` unless `PEERAGE_LOG` says otherwise.
/// Only the first call has an effect.
pub fn install(level: &str, format: LogFormat) -> io::Result<()> {
    let stdout = Stream::start("stdout", io::stdout())?;
    let stderr = Stream::start("stderr", io::stderr())?;
    if OUTPUT.set(Output { format, stdout, stderr: stderr.clone() }).is_err() {
        return Ok(());
    }
    let (filter, handle) = reload::Layer::new(filter_or(level));
    FILTER.get_or_init(|| handle);
    let logs = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer()
        .log_internal_errors(false)
        .with_writer(move || stderr.clone());
    // An application that embeds the command line may have its own subscriber.
    let _ = match format {
        LogFormat::Text => {
            logs.with(lines.fmt_fields(TextFields).with_ansi(io::stderr().is_terminal())).try_init()
        }
        LogFormat::Json => logs.with(lines.json().flatten_event(true)).try_init(),
    };
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let trace = std::backtrace::Backtrace::capture();
        let is_captured = trace.status() == std::backtrace::BacktraceStatus::Captured;
        let trace = if is_captured { format!("\n{trace}") } else { String::new() };
        error(&format!("thread '{}' {panic}{trace}", thread.name().unwrap_or("unnamed")));
        flush();
    }));
    Ok(())
}

/// Changes the level of a node's log. Every level keeps the audit trail. Without a level,
/// `PEERAGE_LOG` applies, or else `info`.
pub fn set_level(level: Option<&str>) {
    let filter = match level {
        Some(level) => EnvFilter::new(format!("{level},peerage_server::audit=info")),
        None => filter_or("info"),
    };
    if let Some(handle) = FILTER.get() {
        // Fails only if the application has its own subscriber.
        let _ = handle.reload(filter);
    }
}

fn filter_or(level: &str) -> EnvFilter {
    let given = std::env::var("PEERAGE_LOG").ok().and_then(|text| parse_filter(&text));
    given.unwrap_or_else(|| EnvFilter::new(level))
}

/// The manual calls this crate `peerage::server`.
fn parse_filter(text: &str) -> Option<EnvFilter> {
    EnvFilter::try_new(text.replace("peerage::server", "peerage_server")).ok()
}

/// Prints a status line on stdout. In the JSON format it is a log line instead, because log
/// collectors merge the two streams.
pub fn status(line: &str) {
    match OUTPUT.get() {
        Some(Output { format: LogFormat::Json, .. }) => tracing::info!("{line}"),
        Some(output) => output.stdout.push(format!("{line}\n").into_bytes()),
        None => drop(writeln!(io::stdout(), "{line}")),
    }
}

/// Prints a warning on stderr, whether or not logging is installed.
pub fn warning(text: &str) {
    match OUTPUT.get() {
        Some(Output { format: LogFormat::Json, .. }) => tracing::warn!("{text}"),
        Some(_) | None => plain(text),
    }
}

/// Prints an error on stderr, whether or not logging is installed.
pub fn error(text: &str) {
    match OUTPUT.get() {
        Some(Output { format: LogFormat::Json, .. }) => tracing::error!("{text}"),
        Some(_) | None => plain(text),
    }
}

fn plain(text: &str) {
    let line = format!("peerage: {text}\n").into_bytes();
    match OUTPUT.get() {
        Some(output) => output.stderr.push(line),
        // There is nowhere to report that stderr is closed.
        None => drop(io::stderr().write_all(&line)),
    }
}

/// Waits briefly for the queued lines. Call it before the process exits.
pub fn flush() {
    if let Some(output) = OUTPUT.get() {
        output.stdout.drain(FLUSH_TIMEOUT);
        output.stderr.drain(FLUSH_TIMEOUT);
    }
}

/// The lines that this process has dropped since it started.
pub(crate) fn dropped_lines() -> u64 {
    OUTPUT.get().map_or(0, |output| output.stdout.dropped() + output.stderr.dropped())
}

impl<'writer> FormatFields<'writer> for TextFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut count = 0;
        fields.record(&mut |_: &Field, _: &dyn fmt::Debug| count += 1);
        let mut visitor = DefaultVisitor::new(writer, true);
        fields.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}");
            let is_sentence = field.name() == "message" && text.contains(' ');
            let end = if is_sentence && count > 1 { ";" } else { "" };
            visitor.record_debug(field, &format_args!("{text}{end}"));
        });
        visitor.finish()
    }
}

impl Stream {
    fn start(name: &str, out: impl Write + Send + 'static) -> io::Result<Self> {
        let (lines, queue) = mpsc::sync_channel(OUTPUT_LINES_MAX);
        let counts = Arc::new(Counts::default());
        let stream = Self { lines, counts: Arc::clone(&counts) };
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.spawn(move || copy(&queue, out, &counts))?;
        Ok(stream)
    }

    fn push(&self, line: Vec<u8>) {
        *self.counts.pending.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        if self.lines.try_send(line).is_err() {
            self.counts.finish(false);
        }
    }

    fn drain(&self, max_wait: Duration) {
        let pending = self.counts.pending.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.counts.drained.wait_timeout_while(pending, max_wait, |pending| *pending > 0));
    }

    fn dropped(&self) -> u64 {
        self.counts.dropped.load(Ordering::Relaxed)
    }
}

impl Write for Stream {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Counts {
    /// Accounts for a pending line that was written or dropped.
    fn finish(&self, is_written: bool) {
        self.dropped.fetch_add(u64::from(!is_written), Ordering::Relaxed);
        *self.pending.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.drained.notify_all();
    }
}

/// Writes queued lines, and logs how many were dropped once the stream takes lines again.
fn copy(queue: &Receiver<Vec<u8>>, mut out: impl Write, counts: &Counts) {
    let mut reported = 0;
    for line in queue {
        let is_written = out.write_all(&line).and_then(|()| out.flush()).is_ok();
        let dropped = counts.dropped.load(Ordering::Relaxed);
        if is_written && dropped > reported {
            let count = dropped - std::mem::replace(&mut reported, dropped);
            tracing::warn!("log lines dropped while the output was blocked or closed: {count}");
        }
        counts.finish(is_written);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    const TIMEOUTS: Duration = Duration::from_mins(1);

    #[test]
    fn a_blocked_stream_drops_what_does_not_fit_and_delivers_the_rest_later() {
        let (mut reader, writer) = io::pipe().unwrap();
        let stream = Stream::start("test", writer).unwrap();
        let (line, count) = ([b'x'; 1_024], 3 * OUTPUT_LINES_MAX);
        (0..count).for_each(|_| stream.push(line.to_vec()));
        let dropped = usize::try_from(stream.dropped()).unwrap();
        assert!(dropped >= OUTPUT_LINES_MAX, "{dropped}");
        drop(stream);
        let mut written = Vec::new();
        reader.read_to_end(&mut written).unwrap();
        assert_eq!(written.len(), (count - dropped) * line.len());
    }

    #[test]
    fn the_filter_in_the_manual_selects_the_modules_of_this_crate() {
        let filter = parse_filter("info,peerage::server::logging=debug").unwrap();
        let logs = tracing_subscriber::registry().with(filter);
        assert!(tracing::subscriber::with_default(logs, || tracing::enabled!(
            tracing::Level::DEBUG
        )));
    }

    #[test]
    fn a_closed_stream_counts_every_line() {
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let stream = Stream::start("test", writer).unwrap();
        (0..5).for_each(|_| stream.push(b"line\n".to_vec()));
        stream.drain(TIMEOUTS);
        assert_eq!(stream.dropped(), 5);
    }
}
