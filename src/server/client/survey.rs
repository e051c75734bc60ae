//! Runs CLIENT LIST, KILL and UNBLOCK on the connections of all shard threads.
//!
//! Every thread gets the same [`Survey`] and adds what it finds. The last one to drop it thereby
//! sends the result to the connection that asked.

use std::mem;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, PoisonError};

use peerage_core::time::Mono;
use peerage_core::wire::{ClientAction, ClientInfo, ClientQuery, ClientsFound};
use tokio::sync::oneshot;

use super::socket::ClientSocket;
use crate::threads::shard::{Mail, Shell};

/// A query on its way through the threads.
#[derive(Debug)]
pub(crate) struct Survey {
    query: ClientQuery,
    /// The id of the connection that asked.
    caller: u64,
    found: Mutex<ClientsFound>,
    sender: Option<oneshot::Sender<ClientsFound>>,
}

impl Drop for Survey {
    fn drop(&mut self) {
        let found = mem::take(self.found.get_mut().unwrap_or_else(PoisonError::into_inner));
        if let Some(sender) = self.sender.take() {
            // The caller may have gone.
            let _ = sender.send(found);
        }
    }
}

impl Shell {
    pub(super) fn begin_survey(
        &self,
        query: ClientQuery,
        caller: u64,
    ) -> oneshot::Receiver<ClientsFound> {
        let (sender, receiver) = oneshot::channel();
        let survey = Survey { query, caller, found: Mutex::default(), sender: Some(sender) };
        let survey = Arc::new(survey);
        for mailbox in &self.shared.shards {
            mailbox.post(Mail::Survey(Arc::clone(&survey)), 0);
        }
        receiver
    }

    /// Runs a query on the connections of this thread.
    pub(crate) fn on_survey(&self, survey: &Survey) {
        let (now, mut ours) = (self.shared.clock.mono(), ClientsFound::default());
        let slots = self.slots.borrow().candidates(&survey.query, survey.caller);
        for slot in slots {
            let Some(socket) = self.socket(slot).filter(|it| !it.broken.get()) else { continue };
            let info = socket.describe(now);
            if !survey.query.matches(&info, survey.caller) {
                continue;
            }
            match survey.query.action {
                ClientAction::List => ours.lines.push((info.id, info.to_string())),
                ClientAction::Find => ours.address = Some(self.address(slot, &socket)),
                ClientAction::Kill => {
                    ours.count += 1;
                    if info.id == survey.caller {
                        // It still gets the reply.
                        socket.client.borrow_mut().close();
                    } else {
                        socket.broken.set(true);
                        socket.wakeup.notify_one();
                    }
                }
                ClientAction::Unblock { with_error } => {
                    let number = socket.client.borrow_mut().stop_waiting(with_error);
                    ours.count += usize::from(number.is_some());
                    self.end_wait(slot, number);
                    self.count_blocked(&socket, false);
                }
            }
        }
        let mut found = survey.found.lock().unwrap_or_else(PoisonError::into_inner);
        found.lines.append(&mut ours.lines);
        found.count += ours.count;
        found.address = found.address.or(ours.address);
    }
}

impl ClientSocket {
    fn describe(&self, now: Mono) -> ClientInfo {
        let mut info = self.client.borrow().describe(self.connection, self.opened, now);
        (info.addrs, info.fd) = (self.addrs, self.writer.as_ref().as_raw_fd());
        info
    }
}
