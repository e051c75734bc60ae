//! Answers the connections beyond the limits.
//!
//! An `EventSource` never reconnects after a 503, so the answer depends on the request. A few such
//! connections at a time get a moment to send it; any more are closed without an answer.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::routes::EVENT_STREAM;

const WAITING_MAX: usize = 16;
const REQUEST_TIME: Duration = Duration::from_millis(500);
/// How much of a request is read, in bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;
const PROBLEM: &str = concat!(
    r#"{"title":"Service Unavailable","status":503,"detail":"too many HTTP connections","#,
    r#""code":"overloaded","outcome":"refused"}"#,
);

/// The connections that wait for their refusal.
pub(super) struct Rejections(Arc<Semaphore>);

impl Rejections {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(WAITING_MAX)))
    }

    pub(super) fn add(&self, mut stream: TcpStream) {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else { return };
        tokio::spawn(async move {
            let head = timeout(REQUEST_TIME, read_head(&mut stream)).await.unwrap_or_default();
            // Best effort: the connection closes either way.
            let _ = timeout(REQUEST_TIME, stream.write_all(response(&head).as_bytes())).await;
            drop(permit);
        });
    }
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
    while let Ok(1..) = stream.read_buf(&mut head).await {
        if head.len() >= HEAD_BYTES_MAX || head.ends_with(b"\r\n\r\n") || head[0] != b'G' {
            break;
        }
    }
    String::from_utf8_lossy(&head).into_owned()
}

fn response(head: &str) -> String {
    if head.starts_with("GET /v1/changes") && head.contains(EVENT_STREAM) {
        format!(
            "HTTP/1.1 200 OK\r\ncontent-type: {EVENT_STREAM}\r\ncache-control: no-store\r\n\
             connection: close\r\n\r\ndata: {{\"event\":\"error\",\"problem\":{PROBLEM}}}\n\n"
        )
    } else {
        format!(
            "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\n\
             retry-after: 1\r\nconnection: close\r\n\r\n{PROBLEM}"
        )
    }
}
