//! `SO_RCVLOWAT`: avoids waking a shard until a client has sent enough to act on.
//!
//! A client that sends a large value byte by byte, or keeps sending without reading replies, would
//! wake its shard each time and delay other clients. So the reaper sets each connection's low-water
//! mark to the bytes needed for progress, and the kernel buffers input until then. A disconnect
//! still wakes the shard. Source: socket(7).

use std::cell::Cell;
use std::io;

use tokio::net::TcpStream;

/// The highest low-water mark. More would make the kernel enlarge the default receive buffer.
const LOW_WATER_BYTES_MAX: usize = 32 * 1024;

/// Whether a socket's low-water mark is raised.
#[derive(Debug, Default)]
pub(crate) struct LowWaterMark {
    gathers: Cell<bool>,
}

impl LowWaterMark {
    /// Raises the low-water mark if no progress is possible until `awaited_bytes` more arrive.
    pub(crate) fn raise_low_water(&self, stream: &TcpStream, awaited_bytes: usize) {
        if awaited_bytes > 1 && !self.gathers.get() {
            // If the call fails, every byte still wakes the shard.
            self.gathers.set(wake_at(stream, awaited_bytes.min(LOW_WATER_BYTES_MAX)).is_ok());
        }
    }

    /// Whether the mark is raised.
    pub(crate) fn is_raised(&self) -> bool {
        self.gathers.get()
    }

    /// Resets the mark to one byte.
    pub(crate) fn end(&self, stream: &TcpStream) -> io::Result<()> {
        if self.gathers.take() { wake_at(stream, 1) } else { Ok(()) }
    }
}

/// Sets the low-water mark. The socket becomes readable at once if that many bytes are buffered.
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

/// Other systems are not known to signal readiness when the mark is lowered to what is buffered.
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
    fn a_socket_wakes_only_at_its_low_water_mark() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let unheard = LowWaterMark::default();
            unheard.raise_low_water(&stream, 100);
            // Tokio treats the socket as readable until a read would block.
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
