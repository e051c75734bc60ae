//! The keys that a walk has found.

use crate::hash::Token;

/// Tokens and names, packed. A [`Key`](crate::hash::Key) is larger than most names, and would keep
/// the whole message in memory that it came in.
#[derive(Debug, Default)]
pub(in crate::wire) struct Names {
    bytes: Vec<u8>,
    /// The token of each key, and the length of its name.
    keys: Vec<(Token, usize)>,
}

impl Names {
    pub(super) fn push(&mut self, token: Token, name: &[u8]) {
        self.bytes.extend_from_slice(name);
        self.keys.push((token, name.len()));
    }

    pub(in crate::wire) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(in crate::wire) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut rest = self.bytes.as_slice();
        self.keys.iter().map(move |&(_, length)| rest.split_off(..length).expect("it was pushed"))
    }

    pub(in crate::wire) fn retain(&mut self, keeps: impl Fn(Token) -> bool) {
        let all = std::mem::take(self);
        for (&(token, _), name) in all.keys.iter().zip(all.iter()).filter(|(key, _)| keeps(key.0)) {
            self.push(token, name);
        }
    }
}
