//! Carries operators' requests from a client connection to the control plane, and the answers back.

use std::collections::BTreeMap;

use peerage_core::cluster::Cluster;
use peerage_core::wire::{ControlAnswer, ControlRequest};
use tokio::sync::oneshot;

/// Where the answer to a request goes. A client that has gone away does not receive it.
pub(crate) type AnswerSender = oneshot::Sender<ControlAnswer>;

/// The commands that wait for a decision; at most one for each client connection.
#[derive(Debug, Default)]
pub(super) struct PendingCommands {
    waiting: BTreeMap<u64, AnswerSender>,
    next_id: u64,
}

impl PendingCommands {
    /// Answers a request at once, or submits it. The control plane must be stepped afterwards.
    pub(super) fn on_request(
        &mut self,
        cluster: &mut Cluster,
        request: ControlRequest,
        sender: AnswerSender,
    ) {
        let id = self.next_id;
        match request {
            ControlRequest::Status | ControlRequest::Usage => {
                let _ = sender.send(ControlAnswer::Status(cluster.ring_status()));
                return;
            }
            ControlRequest::Plan(command, left_ms) => cluster.submit_dry_run(id, command, left_ms),
            ControlRequest::Apply(command, left_ms) => cluster.submit(id, command, left_ms),
        }
        self.waiting.insert(id, sender);
        self.next_id += 1;
    }

    /// Answers the commands that the last step decided or refused.
    pub(super) fn answer_decided(&mut self, cluster: &mut Cluster) {
        for (id, outcome) in cluster.take_outcomes() {
            if let Some(sender) = self.waiting.remove(&id) {
                let _ = sender.send(ControlAnswer::Plan(outcome));
            }
        }
    }
}
