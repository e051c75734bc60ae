//! A `redis-server` of the test's own, on a free loopback port.

use std::io::ErrorKind;
use std::process::{Child, Command, Stdio};

use crate::common::{Resp, folder, free_port, wait_for};

/// A running `redis-server`, which stops when this is dropped.
pub(crate) struct Reference {
    port: u16,
    process: Child,
    _folder: tempfile::TempDir,
}

impl Reference {
    /// Starts the server. `None` = it is not installed, which fails the test if `CI=true`.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// The same with more arguments.
    pub(crate) fn start_with(arguments: &[&str]) -> Option<Self> {
        Self::start_program("redis-server", arguments)
    }

    /// The same with another build of the server.
    pub(crate) fn start_program(program: &str, arguments: &[&str]) -> Option<Self> {
        let (port, folder) = (free_port(), folder());
        let started = Command::new(program)
            .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""])
            .args(arguments)
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        let process = match started {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
                assert!(!is_ci, "redis-server is not installed, and CI needs it");
                crate::common::skip("it needs redis-server on the PATH");
                return None;
            }
            started => started.expect("redis-server can be started"),
        };
        let reference = Self { port, process, _folder: folder };
        wait_for("redis-server to listen", || Resp::try_open(port));
        Some(reference)
    }

    /// A new connection.
    pub(crate) fn resp(&self) -> Resp {
        Resp::open(self.port)
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        // It may have exited already; either way it is gone after this.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
