//! Runs the command line and other programs, and checks what they print.

use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use super::Node;

/// The binary under test: `$PEERAGE` if set, else the one that Cargo built.
pub(crate) fn binary() -> PathBuf {
    let built = || PathBuf::from(env!("CARGO_BIN_EXE_peerage"));
    std::env::var_os("PEERAGE").map_or_else(built, PathBuf::from)
}

/// Runs the binary with these arguments and waits for it to exit.
pub(crate) fn cli(args: &[&str]) -> Output {
    Command::new(binary())
        .args(args)
        .stdin(Stdio::null())
        .env("NO_COLOR", "1")
        .output()
        .expect("the binary under test can be started")
}

/// As [`cli`], with `input` on stdin.
pub(crate) fn cli_with_input(args: &[&str], input: &[u8]) -> Output {
    use std::io::Write;
    let mut child = Command::new(binary())
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .env("NO_COLOR", "1")
        .spawn()
        .expect("the binary under test can be started");
    let mut stdin = child.stdin.take().expect("standard input is piped");
    let input = input.to_vec();
    let writer = std::thread::spawn(move || {
        // The process may exit before reading everything; its exit status shows that.
        let _ = stdin.write_all(&input);
    });
    let output = child.wait_with_output().expect("the process can be waited for");
    writer.join().expect("the writer does not panic");
    output
}

/// A process's stdout followed by its stderr.
pub(crate) fn printed(output: &Output) -> String {
    let both = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    String::from_utf8_lossy(&both).into_owned()
}

/// A process that a test starts in its own way. It is killed when this is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the program can be started"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already; either way it is gone after this.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a client command against a node.
pub(crate) fn run(node: &Node, args: &[&str]) -> Output {
    cli(&[args, &["--addr", &node.addr()]].concat())
}

/// What a command printed, if it ended with `code`.
#[track_caller]
pub(crate) fn expect_exit(code: i32, output: &Output) -> String {
    assert_eq!(output.status.code(), Some(code), "{}", printed(output));
    printed(output)
}

/// Asserts that `text` contains `part`.
#[track_caller]
pub(crate) fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// Sends a signal such as `-HUP`. The shell does it, because not every system has a `kill` program.
pub(crate) fn signal(child: &Child, name: &str) {
    let line = format!("kill {name} {}", child.id());
    let status = Command::new("sh").args(["-c", &line]).status();
    assert!(status.expect("a shell can be started").success(), "{line}");
}

/// Runs a script that can import the Python client, with the node's address as its argument.
/// Returns what it printed, or `None` if Python is not installed.
pub(crate) fn python(script: &str, node: &Node) -> Option<String> {
    let output = Command::new("python3")
        .args(["-c", script, &node.addr()])
        .env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python"))
        .output();
    let output = output.inspect_err(|_| super::skip_without("python3 for a part")).ok()?;
    Some(expect_exit(0, &output))
}
