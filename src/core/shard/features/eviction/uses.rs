//! Tells every replica which keys of the evicting buckets are read.
//!
//! A read asks only some replicas, and any replica may evict a key from all of them. So the
//! coordinator collects the tokens for a moment, and sends them to each. A lost message only makes
//! keys look colder.

use std::collections::BTreeSet;

use crate::api::Op;
use crate::hash::{Key, Token};
use crate::shard::calls::Context;
use crate::shard::protocol::{Message, Seq};
use crate::time::Mono;

/// How long tokens are collected, in milliseconds, and how many at most.
const COLLECTING_MS: u64 = 100;
const TOKENS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Uses {
    tokens: BTreeSet<Token>,
    due: Option<Mono>,
}

impl Uses {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.due
    }

    /// Counts the reads of an operation. Each replica counts a write when it stores it.
    pub(super) fn note(&mut self, cx: &mut Context<'_>, op: &Op) {
        if let Op::Get { key } = op {
            self.note_read(cx, key);
        } else if let Op::Conditional(command) = op {
            command.keys().for_each(|key| self.note_read(cx, key));
        } else if let Op::Put { key, .. } = op {
            // The read before this write was probably a miss.
            self.tokens.remove(&key.token);
        }
    }

    fn note_read(&mut self, cx: &mut Context<'_>, key: &Key) {
        let Some(layout) = cx.view.layout().filter(|layout| layout.evicts(key.bucket)) else {
            return;
        };
        let id = key.token.partition(layout.partitions);
        let is_here = cx.partitions.owned(id).is_some();
        if is_here {
            cx.table.touch(key.token);
        }
        if !is_here || cx.view.replicas(id).len() > 1 {
            self.tokens.insert(key.token);
            self.due.get_or_insert(cx.now.mono.plus_ms(COLLECTING_MS));
        }
    }

    pub(super) fn send_if_due(&mut self, cx: &mut Context<'_>) {
        let is_full = self.tokens.len() >= TOKENS_MAX;
        if self.due.take_if(|due| is_full || *due <= cx.now.mono).is_none() {
            return;
        }
        let (view, tokens) = (cx.view, Vec::from_iter(std::mem::take(&mut self.tokens)));
        let Some(layout) = view.layout() else { return };
        let partition_of = |token: &Token| token.partition(layout.partitions);
        for tokens in tokens.chunk_by(|one, next| partition_of(one) == partition_of(next)) {
            let partition = partition_of(&tokens[0]);
            let is_here = cx.partitions.owned(partition).is_some();
            for &node in view.replicas(partition) {
                if view.reaches(node) && !(is_here && view.is_me(node)) {
                    let message = Message::Used { partition, tokens: tokens.to_vec() };
                    cx.send(Seq(0), node, message);
                }
            }
        }
    }
}

/// Counts the reads that another shard has coordinated.
pub(crate) fn on_used(cx: &mut Context<'_>, tokens: Vec<Token>) {
    for token in tokens {
        cx.table.touch(token);
    }
}
