//! How much a client must have sent until the system wakes us for it.
//!
//! Whoever sends a large value byte by byte, or asks on and on and reads no answer, would wake its
//! shard each time, and others would wait meanwhile. So the look at all connections says of each
//! how many bytes there is nothing to do for, and the system lets them gather. What ends a
//! connection wakes us all the same. Source: socket(7), `SO_RCVLOWAT`.

use std::cell::Cell;
use std::io;

use tokio::net::TcpStream;

/// Most bytes that gather: for more the system would have to keep more of a connection than it does
/// by default.
const UNHEARD_BYTES_MAX: usize = 32 * 1024;

/// Whether bytes of a client gather.
#[derive(Debug, Default)]
pub(in crate::server) struct Unheard {
    gathers: Cell<bool>,
}

impl Unheard {
    /// Lets bytes gather if at least `awaited_bytes` must come before there is anything to do.
    pub(in crate::server) fn gather(&self, stream: &TcpStream, awaited_bytes: usize) {
        if awaited_bytes > 1 && !self.gathers.get() {
            // Where the system refuses, every byte wakes us, as before.
            self.gathers.set(wake_at(stream, awaited_bytes.min(UNHEARD_BYTES_MAX)).is_ok());
        }
    }

    /// Whether they do.
    pub(in crate::server) fn gathers(&self) -> bool {
        self.gathers.get()
    }

    /// Every byte counts from now on.
    pub(in crate::server) fn end(&self, stream: &TcpStream) -> io::Result<()> {
        if self.gathers.take() { wake_at(stream, 1) } else { Ok(()) }
    }
}

/// Has the system wake us when so many bytes wait; at once, if they do.
#[cfg(target_os = "linux")]
fn wake_at(stream: &TcpStream, bytes: usize) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    let bytes = libc::c_int::try_from(bytes).expect("bytes that gather are bounded");
    let size = libc::socklen_t::try_from(size_of_val(&bytes)).expect("a number is short");
    // SAFETY: the descriptor is open while the stream is borrowed, and the system reads a number of
    // the length that it is told.
    #[expect(unsafe_code, reason = "no library offers this option")]
    let result = unsafe {
        libc::setsockopt(
            stream.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const bytes).cast(),
            size,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Other systems are not known to wake us when the number falls to what waits already.
#[cfg(not(target_os = "linux"))]
fn wake_at(_: &TcpStream, _: usize) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::time::Duration;

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux is known to do it")]
    fn bytes_gather_until_there_is_something_to_do() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let unheard = Unheard::default();
            unheard.gather(&stream, 100);
            // Until it finds nothing, the runtime takes it that there is something.
            let read_all = || while stream.try_read(&mut [0; 200]).is_ok() {};
            let wakes = async || {
                let wait = tokio::time::timeout(Duration::from_millis(100), stream.readable());
                wait.await.is_ok()
            };
            read_all();
            client.write_all(&[0; 99]).unwrap();
            assert!(!wakes().await);
            client.write_all(&[0]).unwrap();
            assert!(wakes().await);
            read_all();
            client.write_all(&[0]).unwrap();
            assert!(!wakes().await);
            unheard.end(&stream).unwrap();
            assert!(wakes().await, "what waits is told of");
        });
    }
}
