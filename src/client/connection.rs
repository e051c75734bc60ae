//! One newline-JSON connection to a node: one line per request and one per reply, in order.
//!
//! Invariant: a connection is reused only if all of its requests were answered. A caller that gives
//! up early drops it, because the next reply would belong to an earlier request.

use std::io;
use std::time::Duration;

use peerage_core::limits;
use tokio::io::{
    AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, ReadHalf, WriteHalf,
};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::answer::Answer;
use super::error::Reason;
use super::{Tls, json};
use crate::tls::common::Io;

/// Connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum reply size in bytes: a key at its sibling limit with every byte escaped as six, plus
/// headroom. No node of this version sends more.
const REPLY_BYTES_MAX: usize = 8 * limits::VALUE_BYTES_CEILING;
/// Size of the read buffer.
const READ_BYTES: usize = 64 * 1024;
/// Bytes of a malformed reply to quote in the error.
const SHOWN_BYTES: usize = 60;

type Reader = BufReader<ReadHalf<Box<dyn Io>>>;

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    node: String,
    reader: Reader,
    writer: WriteHalf<Box<dyn Io>>,
}

impl Connection {
    /// Connects to `node` (HOST:PORT), and authenticates if there is a token.
    pub(super) async fn open(
        node: &str,
        tls: Option<&Tls>,
        token: Option<&str>,
    ) -> Result<Self, Reason> {
        let silent = |error: io::Error| Reason::silent(node, &error);
        let stream = within(CONNECT_TIMEOUT, TcpStream::connect(node)).await.map_err(silent)?;
        stream.set_nodelay(true).map_err(silent)?;
        let stream: Box<dyn Io> = match tls {
            Some(tls) => {
                within(CONNECT_TIMEOUT, tls.connect(node, stream)).await.map_err(silent)?
            }
            None => Box::new(stream),
        };
        let mut connection = Self::over(node, stream);
        if let Some(token) = token {
            if tls.is_none() {
                connection.check_plaintext().await?;
            }
            connection.authenticate(token).await?;
        }
        Ok(connection)
    }

    /// Connects to a node in this process, by sending it one end of a stream.
    pub(super) async fn in_process(
        node: &str,
        streams: &mpsc::Sender<DuplexStream>,
    ) -> Result<Self, Reason> {
        let (own, other) = tokio::io::duplex(READ_BYTES);
        // The node will never listen again, and a code makes the failure final.
        let ended = |why| Reason { code: Some("aborted".into()), ..Reason::silent(node, &why) };
        streams.send(other).await.map_err(ended)?;
        Ok(Self::over(node, Box::new(own)))
    }

    fn over(node: &str, stream: Box<dyn Io>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self { node: node.to_owned(), reader: BufReader::with_capacity(READ_BYTES, reader), writer }
    }

    /// Fails unless a node is there that accepts plaintext, so that a client which was not told of
    /// TLS does not reveal its token.
    async fn check_plaintext(&mut self) -> Result<(), Reason> {
        let answer = self.greet("{\"cmd\":\"PING\"}\n").await;
        let answer = answer.map_err(|error| Reason::silent(&self.node, &error))?;
        if answer.is_ok() || answer.text("code").as_deref() == Some("not_authenticated") {
            return Ok(());
        }
        Err(Reason::of(&self.node, &answer))
    }

    async fn greet(&mut self, line: &str) -> io::Result<Answer> {
        let mut answers = Vec::with_capacity(1);
        self.exchange(line.as_bytes(), 1, CONNECT_TIMEOUT, &mut answers).await?;
        Ok(answers.pop().expect("an exchange that succeeds has its answer"))
    }

    async fn authenticate(&mut self, token: &str) -> Result<(), Reason> {
        let line = format!("{{\"cmd\":\"AUTH\",\"token\":{}}}\n", json::json_string(token));
        let answer = self.greet(&line).await.map_err(|error| {
            // Such an error quotes the reply, in which another kind of server may quote the token.
            if error.kind() == io::ErrorKind::InvalidData {
                let text = "not a Peerage reply; this is another server, or has too many clients";
                Reason::silent(&self.node, &text)
            } else {
                Reason::silent(&self.node, &error)
            }
        })?;
        // A node without tokens accepts every client.
        if answer.is_ok() || answer.text("code").as_deref() == Some("no_tokens") {
            return Ok(());
        }
        Err(Reason::of(&self.node, &answer))
    }

    /// The node at the other end.
    pub(super) fn node(&self) -> &str {
        &self.node
    }

    /// Sends requests and reads `count` replies into `answers` concurrently, because a node applies
    /// backpressure to clients that do not read. `reply_timeout` is the timeout for each reply.
    pub(super) async fn exchange(
        &mut self,
        lines: &[u8],
        count: usize,
        reply_timeout: Duration,
        answers: &mut Vec<Answer>,
    ) -> io::Result<()> {
        let Self { reader, writer, .. } = self;
        let sent = within(reply_timeout, async {
            writer.write_all(lines).await?;
            writer.flush().await
        });
        let received = async {
            for _ in 0..count {
                answers.push(within(reply_timeout, receive(reader)).await?);
            }
            Ok(())
        };
        tokio::try_join!(sent, received).map(|((), ())| ())
    }
}

async fn within<T>(time: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "timed out");
    timeout(time, work).await.map_err(late)?
}

async fn receive(reader: &mut Reader) -> io::Result<Answer> {
    let mut line = Vec::new();
    let bound = u64::try_from(REPLY_BYTES_MAX).expect("the bound fits 64 bits");
    match reader.take(bound).read_until(b'\n', &mut line).await {
        // A node that dies sends no closing alert of TLS; the line shows how far it got.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
        Ok(_) | Err(_) => {}
    }
    let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    let cut = |text: &str| io::Error::new(io::ErrorKind::UnexpectedEof, text);
    match line.last() {
        None => Err(cut("the node closed the connection")),
        Some(b'\n') => serde_json::from_slice(&line).map_err(|error| {
            invalid(format!("not a Peerage reply ({error}): {}", start_of(&line)))
        }),
        Some(_) if line.len() == REPLY_BYTES_MAX => {
            Err(invalid(format!("the reply is longer than {REPLY_BYTES_MAX} bytes")))
        }
        Some(_) => Err(cut("the node closed the connection in the middle of a reply")),
    }
}

/// The start of a line, escaped for an error message.
fn start_of(line: &[u8]) -> String {
    let line = line.trim_ascii_end();
    let shown = line.get(..SHOWN_BYTES).unwrap_or(line);
    shown.escape_ascii().to_string()
}
