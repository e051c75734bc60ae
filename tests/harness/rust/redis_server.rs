//! A `redis-server` of the test's own, on a free loopback port.

use std::io::ErrorKind;
use std::process::{Child, Command, Stdio};

use super::{Resp, folder, free_port, wait_for};

/// A running `redis-server`, which stops when this is dropped.
pub(crate) struct RedisServer {
    port: u16,
    process: Child,
    _folder: tempfile::TempDir,
}

impl RedisServer {
    /// Starts the server. If it is not installed, reports the test as skipped and returns `None`.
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
                super::skip_without(program);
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

impl Drop for RedisServer {
    fn drop(&mut self) {
        // It may have exited already; either way it is gone after this.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
