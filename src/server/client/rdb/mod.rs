//! Answers the SYNC of `redis-cli --rdb` with a file of the whole cluster, and closes.
//!
//! The file comes from the code of `peerage export --rdb`, which the command line hands to the node
//! as an [`RdbWriter`]. It runs on a thread of its own, as a client of this node (`requests.rs`).
//! One file is made at a time, and only as fast as its client reads.

mod requests;

use std::io::{self, Write};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use peerage_core::redis::sha1_hex;
use peerage_core::wire::ClientAddress;
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::io::DuplexStream;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Duration, sleep, timeout};

use super::socket::ClientSocket;
use crate::shared::Shared;
use crate::threads::shard::Shell;

/// The most bytes that are passed to a connection at once, and how many such chunks may wait.
const CHUNK_BYTES: usize = 256 * 1024;
const CHUNKS_MAX: usize = 4;
/// How often a client gets an empty line until the file begins. That also shows if it has left.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// How often a full socket is looked at.
const POLL: Duration = Duration::from_millis(2);

/// Writes an RDB file. The node serves newline-JSON on each stream that it is sent.
pub type RdbWriter = fn(mpsc::Sender<DuplexStream>, &mut dyn Write) -> Result<(), String>;

#[derive(Debug, Default)]
pub(crate) struct RdbTransfers {
    pub(crate) writer: OnceLock<Option<RdbWriter>>,
    turn: Arc<Mutex<()>>,
}

struct Transfer {
    shell: Rc<Shell>,
    address: ClientAddress,
    /// Once the file has begun, only a closed connection can report a failure.
    has_begun: bool,
}

/// The writer's end of a transfer.
struct Chunks(mpsc::Sender<Vec<u8>>);

pub(super) async fn serve(shell: Rc<Shell>, address: ClientAddress) {
    let shared = Arc::clone(&shell.shared);
    let addrs = shell.socket_at(address).and_then(|socket| socket.addrs);
    let client = addrs.map(|(remote, _)| remote.to_string()).unwrap_or_default();
    let mut transfer = Transfer { shell, address, has_begun: false };
    match transfer.run(&shared).await {
        Ok(()) => tracing::info!(node = %shared.name, %client, "sent an RDB file"),
        Err(why) => {
            tracing::warn!(node = %shared.name, %client, "did not send an RDB file: {why}");
            if !transfer.has_begun {
                let line = format!("-ERR {}\r\n", why.replace(['\r', '\n'], " "));
                let _ = transfer.send(line.as_bytes()).await;
            }
        }
    }
    if let Some(socket) = transfer.shell.socket_at(address) {
        socket.client.borrow_mut().close();
        transfer.shell.settle_all(shared.clock.now(), [address.slot]);
    }
}

impl Transfer {
    async fn run(&mut self, shared: &Arc<Shared>) -> Result<(), String> {
        let random = SysRng.try_next_u64().map_err(|error| error.to_string())?;
        let mark = sha1_hex(&random.to_le_bytes());
        let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
        tokio::try_join!(make(shared, Chunks(sender)), self.forward(receiver, &mark))?;
        self.send(mark.as_bytes()).await
    }

    async fn forward(
        &mut self,
        mut chunks: mpsc::Receiver<Vec<u8>>,
        mark: &str,
    ) -> Result<(), String> {
        loop {
            match timeout(KEEPALIVE, chunks.recv()).await {
                Ok(Some(chunk)) => {
                    if !std::mem::replace(&mut self.has_begun, true) {
                        self.send(format!("$EOF:{mark}\r\n").as_bytes()).await?;
                    }
                    self.send(&chunk).await?;
                }
                Ok(None) => return Ok(()),
                Err(_) if self.has_begun => {}
                Err(_) => self.send(b"\n").await?,
            }
        }
    }

    /// Waits until the socket has taken the earlier bytes. `unread_ms` bounds that.
    async fn send(&self, bytes: &[u8]) -> Result<(), String> {
        while self.is_backed_up()? {
            sleep(POLL).await;
        }
        self.socket()?.client.borrow_mut().outgoing.edit().extend_from_slice(bytes);
        self.shell.settle_all(self.shell.shared.clock.now(), [self.address.slot]);
        Ok(())
    }

    fn is_backed_up(&self) -> Result<bool, String> {
        Ok(!self.socket()?.client.borrow().outgoing.is_empty())
    }

    fn socket(&self) -> Result<Rc<ClientSocket>, &'static str> {
        let socket = self.shell.socket_at(self.address).ok_or("the connection was closed")?;
        let is_allowed = socket.client.borrow().codec.is_unlimited_admin();
        if is_allowed { Ok(socket) } else { Err("the client has lost the role admin") }
    }
}

/// Runs the writer. If this is dropped, the writer's next request or write fails.
async fn make(shared: &Arc<Shared>, mut out: Chunks) -> Result<(), String> {
    let writer = shared.rdb.writer.get().copied().flatten();
    let writer = writer.ok_or("an embedded node sends no RDB file; use `peerage export --rdb`")?;
    let turn = Arc::clone(&shared.rdb.turn).lock_owned().await;
    let ((dialer, mut streams), (done, outcome)) = (mpsc::channel(1), oneshot::channel());
    let thread = std::thread::Builder::new().name(String::from("rdb")).spawn(move || {
        let _ = done.send(writer(dialer, &mut out));
        drop(turn);
    });
    thread.map_err(|error| format!("cannot start a thread: {error}"))?;
    while let Some(stream) = streams.recv().await {
        requests::serve(shared, stream).await;
    }
    outcome.await.unwrap_or_else(|_| Err(String::from("a bug stopped it; see the server log")))
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES);
        let sent = self.0.blocking_send(bytes[..length].to_vec());
        sent.map(|()| length).map_err(|_closed| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
