//! The threads that run queries, so that a slow one holds up neither the index nor the others.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};

use peerage_core::limits::INDEX_REQUESTS_MAX;
use peerage_core::search::Inquiry;
use peerage_core::shard::SearchMessage;

use super::embedder::Report;
use super::engine::text;
use super::guarded;
use super::thread::post;
use crate::shared::Shared;

/// The queries that run at once. Some of them may only wait for vectors.
const THREADS: usize = 8;

/// The threads start with the first query, and end after this is dropped.
#[derive(Default)]
pub(super) struct Queries(Option<SyncSender<Inquiry>>);

impl Queries {
    pub(super) fn submit(&mut self, shared: &Arc<Shared>, inquiry: Inquiry) -> Result<(), String> {
        let sender = match &self.0 {
            Some(sender) => sender,
            None => self.0.insert(start(shared)?),
        };
        // The coordinator takes the silence of a full queue for an overload.
        drop(sender.try_send(inquiry));
        Ok(())
    }
}

fn start(shared: &Arc<Shared>) -> Result<SyncSender<Inquiry>, String> {
    let (sender, receiver) = mpsc::sync_channel(INDEX_REQUESTS_MAX);
    let receiver = Arc::new(Mutex::new(receiver));
    for _ in 0..THREADS {
        let (shared, receiver) = (Arc::clone(shared), Arc::clone(&receiver));
        let builder = std::thread::Builder::new().name("query".to_owned());
        builder.spawn(move || run(&shared, &receiver)).map_err(text)?;
    }
    Ok(sender)
}

fn run(shared: &Shared, receiver: &Mutex<Receiver<Inquiry>>) {
    let next = || receiver.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while let Ok(inquiry @ Inquiry { asker, deadline, .. }) = next() {
        let is_awaited = || shared.clock.mono() < deadline;
        let outcome = is_awaited().then(|| inquiry.run(|find| guarded(find)));
        // A query that has timed out fails, and that is no fault of the index.
        let Some((answer, error)) = outcome.filter(|_| is_awaited()) else { continue };
        if let Some(error) = error {
            shared.index.report(Report::Failed(error));
        }
        post(shared, SearchMessage::answer(asker, answer));
    }
}
