//! Serves newline-JSON to the writer of an RDB file. It is in this process, and needs no token.

use std::sync::Arc;

use bytes::BytesMut;
use peerage_core::wire::{Connection, ControlCall, Pipeline};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_local};

use crate::shared::Shared;
use crate::threads::control::ControlMail;
use crate::threads::shard::Mail;

/// About the requests that run at once. The writer relies on no order between them.
const REQUESTS_MAX: usize = 32;

/// Answers each line, until the stream is closed or the node ends.
pub(super) async fn serve(shared: &Arc<Shared>, stream: DuplexStream) {
    let (reader, mut writer) = tokio::io::split(stream);
    let (started, mut running) = mpsc::channel::<JoinHandle<Option<BytesMut>>>(REQUESTS_MAX);
    let read = async {
        let mut lines = BufReader::new(reader).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            started.send(spawn_local(answer(Arc::clone(shared), line))).await.ok()?;
        }
        Some(())
    };
    let write = async {
        while let Some(task) = running.recv().await {
            writer.write_all(&task.await.ok()??).await.ok()?;
        }
        Some(())
    };
    tokio::select! {
        _ = read => {}
        _ = write => {}
    }
}

async fn answer(shared: Arc<Shared>, line: String) -> Option<BytesMut> {
    let mut codec = Connection::new(shared.config.value_bytes_max);
    codec.use_view(&shared.view.borrow());
    let mut line = BytesMut::from((line + "\n").as_bytes());
    let mut call = codec.decode(shared.clock.mono(), &mut line)?;
    Pipeline::fit_alone(&mut call, &shared.view.borrow());
    while let Some((slot, request)) = call.next_request() {
        let (sender, receiver) = oneshot::channel();
        shared.shards[0].post(Mail::Local(request, sender), 1);
        call.on_reply(slot, receiver.await.ok()?);
    }
    if let Some(request) = call.control_mut().and_then(ControlCall::take_request) {
        let (sender, receiver) = oneshot::channel();
        shared.control.post(ControlMail::Operator(request, sender), 0);
        call.control_mut()?.on_answer(receiver.await.ok()?);
    }
    let (view, mut out) = (Arc::clone(&shared.view.borrow()), BytesMut::new());
    codec.encode(call, &shared.facts(shared.clock.now(), &view, 0), &mut out);
    Some(out)
}
