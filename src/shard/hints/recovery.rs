//! Hint recovery at startup. Hint keys are stored only in their records, so those are read once, a
//! few at a time. A hint is neither sent nor deleted until it has been read.

use std::collections::BTreeSet;

use super::{HINT_BUCKET, Hints, Kept, cost, parse};
use crate::hash::{PartitionId, Token};
use crate::marks::sometimes;
use crate::shard::{Context, Lookup, Seq, Table};

/// Maximum records read at once.
const WINDOW: usize = 64;

/// The progress of the scan.
#[derive(Debug, Default)]
pub(super) struct Recall {
    /// Partitions with hints, the next one last.
    partitions: Vec<PartitionId>,
    /// The token at which to continue in the next partition.
    from: Token,
    /// Tokens whose records are being read from disk.
    cold: BTreeSet<Token>,
}

impl Recall {
    pub(super) fn is_done(&self) -> bool {
        self.partitions.is_empty() && self.cold.is_empty()
    }
}

impl Hints {
    /// Starts or continues the scan for stored hints, once the layout is known.
    pub(in crate::shard) fn recover<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        let Some(layout) = cx.view.layout() else { return };
        let count = layout.partitions;
        if self.recall.is_none() {
            let mine = (0..count).map(PartitionId).filter(|&id| cx.partitions.is_of_this_shard(id));
            let partitions = mine.filter(|&id| cx.table.count(id, HINT_BUCKET) > 0).collect();
            self.recall = Some(Recall { partitions, ..Recall::default() });
        }
        while let Some(recall) = &self.recall
            && recall.cold.is_empty()
            && let Some(&partition) = recall.partitions.last()
        {
            let (first, last) = partition.tokens(count);
            let mut found = Vec::new();
            cx.table.page(recall.from.max(first), last, WINDOW, &mut found);
            let mut tokens: Vec<Token> = found.iter().map(|entry| entry.token).collect();
            tokens.dedup();
            let recall = self.recall.as_mut().expect("it is there, see above");
            match tokens.last() {
                Some(&token) if token < last => recall.from = Token(token.0 + 1),
                Some(_) | None => {
                    recall.partitions.pop();
                    recall.from = Token(0);
                }
            }
            for token in tokens {
                self.recover_token(cx, token);
            }
        }
    }

    /// Continues the scan if it was waiting for this record.
    pub(in crate::shard) fn resume_recovery<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        token: Token,
    ) {
        let recall = self.recall.as_mut();
        if recall.is_some_and(|recall| recall.cold.remove(&token)) {
            self.recover_token(cx, token);
            self.recover(cx);
        }
    }

    fn recover_token<T: Table>(&mut self, cx: &mut Context<'_, T>, token: Token) {
        let mut found = Vec::new();
        cx.table.page(token, token, 1, &mut found);
        for entry in found {
            let (name, object) = match cx.table.read(&entry).0 {
                Some((name, Lookup::Found(object))) => (name, object),
                Some((_, Lookup::Cold)) => {
                    let recall = self.recall.as_mut().expect("hints are being recalled");
                    recall.cold.insert(token);
                    continue;
                }
                Some((_, Lookup::Absent | Lookup::Unknown)) | None => continue,
            };
            let Some((target, _)) = parse(&name) else { continue };
            if self.kept(target, &name).is_none() {
                sometimes!("a hint was found in the log after a restart");
                let bytes = cost(&name, &object);
                self.note(target, name, Kept { bytes, seq: Seq(0), told: 0 });
                self.try_again(target, cx.now.mono);
            }
        }
    }
}
