//! `TCP_NOTSENT_LOWAT`: limits the unsent bytes that the kernel buffers for a slow client.
//!
//! The default is up to 4 MiB per connection, outside the node's memory budget. A thousand clients
//! that never read exhaust the kernel's TCP memory, and it then drops packets of well-behaved
//! clients. Bytes that are sent but unacknowledged do not count, so throughput on a fast,
//! high-latency link is unaffected. Source: tcp(7).

use std::io;
use std::net::TcpStream;

use peerage_core::limits::UNSENT_BYTES_MAX;

/// Limits the unsent bytes that the kernel accepts for this socket.
#[cfg(target_os = "linux")]
pub(crate) fn bound(stream: &TcpStream) -> io::Result<()> {
    socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)
}

/// Other systems have no equivalent socket option.
#[cfg(not(target_os = "linux"))]
pub(crate) fn bound(_: &TcpStream) -> io::Result<()> {
    const _: u32 = UNSENT_BYTES_MAX;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// The bytes a socket accepts for a client that never reads and offers a minimal window.
    fn taken(is_bounded: bool) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let deaf =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        deaf.set_recv_buffer_size(4_096).unwrap();
        deaf.connect(&listener.local_addr().unwrap().into()).unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        if is_bounded {
            bound(&stream).unwrap();
        }
        stream.set_nonblocking(true).unwrap();
        let zeros = [0; 4_096];
        let mut taken = 0;
        while let Ok(written) = stream.write(&zeros) {
            taken += written;
        }
        // All accepted bytes still arrive.
        drop(stream);
        let mut arrived = 0;
        let mut part = [0; 4_096];
        loop {
            match (&deaf).read(&mut part).unwrap() {
                0 => break,
                bytes => arrived += bytes,
            }
        }
        assert_eq!(arrived, taken);
        taken
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux has the bound")]
    fn unread_replies_stay_out_of_the_kernel_buffer() {
        let bound = usize::try_from(UNSENT_BYTES_MAX).unwrap();
        let taken_bounded = taken(true);
        assert!(taken_bounded < 2 * bound, "{taken_bounded}");
        assert!(taken(false) > 4 * bound);
    }
}
