//! Finds out which owners of intents and reservations are gone (`protocol/owners.rs`).
//!
//! A large transaction may be silent for many seconds, and its node may restart too quickly to be
//! found unreachable. So a replica that would wait long asks that node. The answer only ends the
//! wait, and the home still decides the transaction. A wrong answer could cost an attempt, no more.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::Seq;
use crate::shard::protocol::owners::{Owner, OwnerMessage};
use crate::shard::replication::holds;
use crate::time::Mono;

/// A wait that ends within this many milliseconds is not worth a question.
const SHORT_WAIT_MS: u64 = 1_000;
/// The time before each question about an owner, in milliseconds.
const QUESTION_MS: u64 = 250;
/// An owner that nobody has waited for in this many milliseconds is forgotten.
const FORGET_MS: u64 = 2_000;

/// The owners for which a shard waits.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    inquiries: BTreeMap<Owner, Inquiry>,
    next_sweep: Mono,
}

#[derive(Debug)]
struct Inquiry {
    next_question: Mono,
    is_gone: bool,
}

impl Owners {
    /// Whether an owner that would be awaited `until` then is known to be gone. Repeated calls ask
    /// its node from time to time.
    pub(crate) fn is_gone(&mut self, cx: &mut Context<'_>, owner: Owner, until: Mono) -> bool {
        let now = cx.now.mono;
        if until <= now.plus_ms(SHORT_WAIT_MS) {
            return self.inquiries.get(&owner).is_some_and(|inquiry| inquiry.is_gone);
        }
        if now >= self.next_sweep {
            self.next_sweep = now.plus_ms(FORGET_MS);
            self.inquiries.retain(|_, inquiry| now < inquiry.next_question.plus_ms(FORGET_MS));
        }
        let next_question = now.plus_ms(QUESTION_MS);
        let inquiry =
            self.inquiries.entry(owner).or_insert(Inquiry { next_question, is_gone: false });
        if now >= inquiry.next_question {
            inquiry.next_question = next_question;
            if !inquiry.is_gone && cx.view.reaches(owner.node) {
                let question = OwnerMessage::Ask(owner, cx.id).addressed_to(owner.call().shard());
                cx.send_consensus(Seq(0), owner.node, question);
            }
        }
        inquiry.is_gone
    }

    #[cold]
    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: OwnerMessage) {
        match message {
            OwnerMessage::Ask(owner, shard) => {
                if planted(Bug::LockOutlivesOwner) {
                    return;
                }
                if !cx.operations.has_caller(owner.call()) {
                    cx.send_consensus(Seq(0), from, OwnerMessage::Gone(owner).addressed_to(shard));
                }
            }
            OwnerMessage::Gone(owner) => {
                sometimes!("a replica heard that the owner of a lock was gone");
                self.inquiries.entry(owner).and_modify(|inquiry| inquiry.is_gone = true);
            }
            OwnerMessage::Delays(owner, call) => holds::blame::on_notice(cx, from, call, owner),
        }
    }
}
