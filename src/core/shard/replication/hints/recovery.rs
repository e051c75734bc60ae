//! Hint recovery at startup. Hint keys are stored only in their records, so those are read once, a
//! few at a time. A hint is neither sent nor deleted until it has been read.

use super::{Hints, StoredHint, cost, parse};
use crate::hash::{PartitionId, Token};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Reader};
use crate::shard::protocol::{HINT_BUCKET, Seq};
use crate::shard::replica::Lookup;

/// Maximum records read at once.
const WINDOW: usize = 64;

/// The progress of the scan.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// Partitions with hints, the next one last.
    partitions: Vec<PartitionId>,
    /// The token at which to continue in the next partition.
    from: Token,
}

impl Recovery {
    pub(super) fn is_done(&self, cx: &Context<'_>) -> bool {
        self.partitions.is_empty() && cx.loader.awaited(Reader::HintRecovery).is_empty()
    }
}

impl Hints {
    /// Starts or continues the scan for stored hints, once the layout is known.
    pub(crate) fn recover(&mut self, cx: &mut Context<'_>) {
        let Some(layout) = cx.view.layout() else { return };
        let count = layout.partitions;
        if self.recovery.is_none() {
            let mine = (0..count).map(PartitionId).filter(|&id| cx.partitions.belongs_here(id));
            let partitions = mine.filter(|&id| cx.table.count(id, HINT_BUCKET) > 0).collect();
            self.recovery = Some(Recovery { partitions, ..Recovery::default() });
        }
        while let Some(recovery) = &self.recovery
            && cx.loader.awaited(Reader::HintRecovery).is_empty()
            && let Some(&partition) = recovery.partitions.last()
        {
            let (first, last) = partition.tokens(count);
            let mut found = Vec::new();
            cx.table.page(recovery.from.max(first), last, WINDOW, &mut found);
            let mut tokens: Vec<Token> = found.iter().map(|entry| entry.token).collect();
            tokens.dedup();
            let recovery = self.recovery.as_mut().expect("it is there, see above");
            match tokens.last() {
                Some(&token) if token < last => recovery.from = Token(token.0 + 1),
                Some(_) | None => {
                    recovery.partitions.pop();
                    recovery.from = Token(0);
                }
            }
            for token in tokens {
                self.recover_token(cx, token);
            }
        }
    }

    /// Continues the scan with a record that it has waited for.
    pub(crate) fn resume_recovery(&mut self, cx: &mut Context<'_>, token: Token) {
        self.recover_token(cx, token);
        self.recover(cx);
    }

    fn recover_token(&mut self, cx: &mut Context<'_>, token: Token) {
        let mut found = Vec::new();
        cx.table.page(token, token, 1, &mut found);
        for entry in found {
            let (read, _) = cx.loader.read(cx.table, &entry, Reader::HintRecovery);
            let Some((name, Lookup::Found(object))) = read else { continue };
            let Some((target, _)) = parse(&name) else { continue };
            if self.stored_hint(target, &name).is_none() {
                sometimes!("a hint was recovered after a restart");
                let bytes = cost(&name, &object);
                self.record_hint(target, name, StoredHint { bytes, seq: Seq(0), acked: 0 });
                self.retry_by(target, cx.now.mono);
            }
        }
    }
}
