//! Simulated latency between the nodes of one process: a reader that holds bytes back.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Duration, Instant, Sleep, sleep};

/// The most bytes under way on one link, like a TCP window. Above it the socket is not read.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// A stream whose bytes, end and errors all appear some time after they arrived.
pub(super) struct Delayed<R> {
    reader: R,
    /// `None` if there is no delay, as in production.
    line: Option<Box<DelayLine>>,
}

/// What has arrived and is not due yet.
struct DelayLine {
    delay: watch::Receiver<Duration>,
    /// The result of each read, and when it is due. An empty result is the end of the stream.
    reads: VecDeque<(Instant, io::Result<Bytes>)>,
    bytes: usize,
    has_ended: bool,
    timer: Pin<Box<Sleep>>,
}

impl<R> Delayed<R> {
    pub(super) fn new(reader: R, delay: Option<watch::Receiver<Duration>>) -> Self {
        let line = delay.map(|delay| {
            let timer = Box::pin(sleep(Duration::ZERO));
            Box::new(DelayLine { delay, reads: VecDeque::new(), bytes: 0, has_ended: false, timer })
        });
        Self { reader, line }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Delayed<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { reader, line } = self.get_mut();
        let Some(line) = line else { return Pin::new(reader).poll_read(context, buffer) };
        while !line.has_ended && line.bytes < WINDOW_BYTES && buffer.remaining() > 0 {
            // The caller's buffer serves as scratch space.
            let mut scratch = buffer.take(buffer.remaining());
            let Poll::Ready(read) = Pin::new(&mut *reader).poll_read(context, &mut scratch) else {
                break;
            };
            line.push(read.map(|()| Bytes::copy_from_slice(scratch.filled())));
        }
        line.poll_due(context, buffer)
    }
}

impl DelayLine {
    fn push(&mut self, read: io::Result<Bytes>) {
        let bytes = read.as_ref().map_or(0, Bytes::len);
        self.bytes += bytes;
        self.has_ended = bytes == 0;
        self.reads.push_back((Instant::now() + *self.delay.borrow(), read));
    }

    /// Moves the oldest read into `buffer` once it is due.
    fn poll_due(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(&(due, _)) = self.reads.front() else {
            return if self.has_ended { Poll::Ready(Ok(())) } else { Poll::Pending };
        };
        if due > Instant::now() {
            self.timer.as_mut().reset(due);
            ready!(self.timer.as_mut().poll(context));
        }
        let mut bytes = self.reads.pop_front().expect("the oldest read is there").1?;
        let length = bytes.len().min(buffer.remaining());
        buffer.put_slice(&bytes[..length]);
        bytes.advance(length);
        self.bytes -= length;
        if !bytes.is_empty() {
            self.reads.push_front((due, Ok(bytes)));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn a_stream_longer_than_the_window_arrives_whole_and_not_early() {
        let sent: Vec<u8> = (0..=250).cycle().take(WINDOW_BYTES + 100_000).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let (delay, began) = (Duration::from_millis(5), Instant::now());
            let mut reader = Delayed::new(&sent[..], Some(watch::channel(delay).1));
            let mut received = vec![0; 4_096];
            reader.read_exact(&mut received).await.unwrap();
            assert!(began.elapsed() >= delay);
            received.push(reader.read_u8().await.unwrap());
            reader.read_to_end(&mut received).await.unwrap();
            assert!(received == sent);
        });
    }
}
