//! Rejects clients over the connection limit with an error in their own protocol.
//!
//! Closing a socket with unread input resets it, and the reset can discard the error before the
//! client reads it. So the client's input is drained, for a short time and by a bounded number of
//! tasks.

use std::rc::Rc;

use peerage_core::limits::REFUSAL_MS;
use peerage_core::wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Duration, timeout};

use super::admission::Rejection;
use crate::os::fd_limit;

/// The read size in bytes. The first bytes identify the protocol.
const PART_BYTES: usize = 512;
/// The maximum number of reads after the refusal, so that a client cannot keep a task busy.
const PARTS_MAX: usize = 64;

/// Counts the rejections in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rejections(Rc<()>);

impl Rejections {
    /// A task that rejects the client; `None` if too many rejections are in progress.
    pub(crate) fn refusal(
        &self,
        stream: TcpStream,
        reason: Rejection,
    ) -> Option<impl Future<Output = ()> + 'static> {
        // One of the references is the desk's own.
        let has_room = Rc::strong_count(&self.0) <= fd_limit::shares().refusals;
        let permit = has_room.then(|| Rc::clone(&self.0))?;
        Some(async move {
            send_rejection(stream, reason).await;
            drop(permit);
        })
    }
}

async fn send_rejection(mut stream: TcpStream, reason: Rejection) {
    let timeouts = Duration::from_millis(REFUSAL_MS);
    let mut part = [0; PART_BYTES];
    // A client that waits for the server to speak first gets a RESP error.
    let first = match timeout(timeouts, stream.read(&mut part)).await {
        Ok(Ok(bytes)) => part.get(..bytes).unwrap_or_default(),
        Ok(Err(_)) => return,
        Err(_) => &[],
    };
    let words = match reason {
        Rejection::Full => wire::too_many_clients(first),
        Rejection::Address => wire::too_many_of_address(first),
    };
    // Errors are ignored: the client may be gone or not reading.
    let told = async {
        stream.write_all(&words).await?;
        stream.shutdown().await?;
        for _ in 0..PARTS_MAX {
            if stream.read(&mut part).await? == 0 {
                break;
            }
        }
        Ok::<(), std::io::Error>(())
    };
    let _ = timeout(timeouts, told).await;
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net;

    use tokio::net::TcpListener;

    use super::*;

    /// The response to a client over the limit that sends these bytes.
    fn received(words: &'static [u8]) -> String {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            let client = std::thread::spawn(move || {
                let mut stream = net::TcpStream::connect(addr).unwrap();
                stream.write_all(words).unwrap();
                let mut received = String::new();
                stream.read_to_string(&mut received).unwrap();
                received
            });
            let (stream, _) = listener.accept().await.unwrap();
            Rejections::default().refusal(stream, Rejection::Full).unwrap().await;
            client.join().unwrap()
        })
    }

    #[test]
    fn the_connection_limit_is_reported_in_each_protocol() {
        let refused = "-ERR max number of clients reached\r\n";
        assert_eq!(received(b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n"), refused);
        assert_eq!(received(b"PING\r\n"), refused);
        assert_eq!(received(b""), refused);
        let json = received(b" {\"cmd\":\"PING\"}\n{\"cmd\":\"PING\"}\n");
        assert!(json.starts_with("{\"ok\":false,\"error\":\""), "{json}");
        assert!(json.contains("\"code\":\"overloaded\",\"outcome\":\"refused\""), "{json}");
        assert_eq!(json.lines().count(), 1, "{json}");
    }

    #[test]
    fn concurrent_rejections_are_bounded() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            let rejections = Rejections::default();
            let mut told = Vec::new();
            for index in 0..=fd_limit::shares().refusals {
                let client = TcpStream::connect(addr).await.unwrap();
                let (stream, _) = listener.accept().await.unwrap();
                let refusal = rejections.refusal(stream, Rejection::Full);
                assert_eq!(refusal.is_some(), index < fd_limit::shares().refusals, "{index}");
                told.push((client, refusal));
            }
            told.pop();
            told.pop();
            let client = TcpStream::connect(addr).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            assert!(
                rejections.refusal(stream, Rejection::Full).is_some(),
                "who has been told makes room"
            );
            drop(client);
        });
    }
}
