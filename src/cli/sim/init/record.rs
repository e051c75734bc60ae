//! Records the commands that all members receive, with one MONITOR connection to each.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use peerage_sim::rehearsal::Recording;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::time::{Instant, timeout};

use crate::cli::failure::Failure;
use crate::cli::output::text::counted;
use crate::cli::process::{self, StopSignals};
use crate::tools::import::remote::{Login, Reply, Server};

/// A recording ends here, which leaves a run some room for steps.
const COMMANDS_MAX: usize = 200_000;
const BYTES_MAX: usize = 32 << 20;
/// More than MONITOR shows of a command, even if every byte is escaped.
const LINE_BYTES_MAX: usize = 8 << 20;
const POLL: Duration = Duration::from_millis(50);
/// Sent to each node at the end. Once its monitor shows this, it has shown all earlier commands.
const END: &str = "the recording of peerage sim init ends";

/// A member's name in the scenario, and its address unless it is down.
pub(super) type Member = (String, Option<String>);

struct Monitor {
    stream: Server,
    control: Server,
}

/// What the monitors have taken together.
#[derive(Default)]
struct Intake {
    commands: AtomicUsize,
    bytes: AtomicUsize,
    is_over: AtomicBool,
}

/// Also returns whether nothing was missed while the recording lasted.
pub(super) fn record(
    members: &[Member],
    login: &Login,
    time: Duration,
    keeps_values: bool,
) -> Result<(Recording, bool), Failure> {
    let mut secret = [0; 32];
    SystemRandom::new().fill(&mut secret).expect("the system has random numbers");
    let mut recording = Recording::new((!keeps_values).then_some(secret));
    let (mut monitors, mut warnings) = (Vec::new(), Vec::new());
    // This comes first, so that no monitor shows it.
    if let Some(addr) = members.iter().find_map(|it| it.1.as_deref())
        && let Err(error) = add_libraries(&mut recording, addr, login)
    {
        warnings.push(format!("the libraries of functions were not recorded: {error}"));
    }
    for (name, addr) in members {
        let Some(addr) = addr else {
            warnings.push(format!("{name} could not be reached, and was not recorded"));
            continue;
        };
        let monitor = Monitor::open(addr, login).map_err(|error| {
            Failure::Failed(format!("cannot record {addr}, so nothing was written: {error}"))
        })?;
        monitors.push((name, monitor));
    }
    let (runtime, intake) = (process::runtime()?, &Intake::default());
    let mut signals = runtime.block_on(async { StopSignals::new() })?;
    let (nodes, span) = (counted(monitors.len(), "node"), humantime::format_duration(time));
    eprintln!("recording {nodes} for {span}; Ctrl-C ends it early");
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (name, mut monitor) in monitors {
            threads.push(scope.spawn(move || {
                let mut lines = Vec::new();
                let result = monitor.read(intake, &mut lines);
                (name, lines, result)
            }));
        }
        runtime.block_on(intake.wait(time, &mut signals));
        for thread in threads {
            let (name, lines, result) = thread.join().expect("a monitor does not panic");
            let added =
                lines.iter().try_for_each(|it| recording.add(name, &String::from_utf8_lossy(it)));
            if let Err(why) = result.map_err(|error| error.to_string()).and(added) {
                warnings.push(format!("the recording of {name} broke off: {why}"));
            }
        }
    });
    let is_complete = warnings.is_empty();
    if intake.is_full() {
        let mib = BYTES_MAX >> 20;
        warnings
            .push(format!("the recording ended early, at {COMMANDS_MAX} commands or {mib} MiB"));
    }
    for warning in warnings {
        eprintln!("warning: {warning}");
        recording.warn(&warning);
    }
    Ok((recording, is_complete))
}

fn add_libraries(recording: &mut Recording, addr: &str, login: &Login) -> io::Result<()> {
    let mut server = Server::open(addr, login)?;
    for library in server.call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?.array()? {
        let fields = library.array()?;
        if let Some(Reply::Text(source)) = Reply::field(&fields, "library_code") {
            recording.add_library(source);
        }
    }
    Ok(())
}

impl Monitor {
    fn open(addr: &str, login: &Login) -> io::Result<Self> {
        let (control, mut stream) = (Server::open(addr, login)?, Server::open(addr, login)?);
        stream.call(&[b"MONITOR"])?.text()?;
        Ok(Self { stream, control })
    }

    fn read(&mut self, intake: &Intake, lines: &mut Vec<Vec<u8>>) -> io::Result<()> {
        let (last, mut is_ending) = (format!("\"ECHO\" \"{END}\""), false);
        while !intake.is_full() {
            if !is_ending && intake.is_over.load(Relaxed) {
                self.control.call(&[b"ECHO", END.as_bytes()])?.text()?;
                is_ending = true;
            }
            if !is_ending && !self.stream.connection.has_input_within(POLL)? {
                continue;
            }
            let line = self.stream.connection.line(LINE_BYTES_MAX)?;
            if is_ending && line.ends_with(last.as_bytes()) {
                break;
            }
            intake.commands.fetch_add(1, Relaxed);
            intake.bytes.fetch_add(line.len(), Relaxed);
            lines.push(line);
        }
        Ok(())
    }
}

impl Intake {
    fn is_full(&self) -> bool {
        self.commands.load(Relaxed) >= COMMANDS_MAX || self.bytes.load(Relaxed) >= BYTES_MAX
    }

    async fn wait(&self, time: Duration, signals: &mut StopSignals) {
        let end = Instant::now() + time;
        while Instant::now() < end && !self.is_full() {
            if timeout(POLL, signals.next()).await.is_ok() {
                break;
            }
        }
        self.is_over.store(true, Relaxed);
    }
}
