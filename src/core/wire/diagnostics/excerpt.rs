//! The part of a command that the slow log shows. It is copied when the command is decoded, so that
//! it keeps no input buffer alive, and it is cut off where Redis cuts it.
//!
//! Invariant: no credential is ever copied. A refused Redis command has no excerpt, because a
//! mistyped AUTH, or a command of Redis that is not served here, may hold one anywhere.

use bytes::Bytes;

use super::for_each_key;
use crate::redis::Arguments;
use crate::redis::commands::{Command, Control};
use crate::wire::Call;

/// The most words of an entry, and the most bytes of a word. Source: Redis.
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;
/// Room for a typical command, so that it takes one allocation.
const TYPICAL_BYTES: usize = 192;
/// The commands whose arguments may be secret.
pub(super) const SECRET: [Control; 3] = [Control::Auth, Control::Hello, Control::KvSession];

#[derive(Debug, Default)]
pub(in crate::wire) enum Excerpt {
    /// The command is not logged.
    #[default]
    None,
    /// It waits because its client has asked for that, so it is not logged either.
    Blocking,
    Words(Words),
}

#[derive(Clone, Debug)]
pub(in crate::wire) struct Words {
    /// For each of the first words, its whole length in four bytes and then its beginning.
    packed: Vec<u8>,
    /// The words of the whole command.
    count: usize,
}

impl Excerpt {
    /// For a Redis command that was accepted as `call`.
    pub(in crate::wire) fn of_resp(
        command: Option<&Command>,
        arguments: Arguments<'_>,
        call: &Call,
    ) -> Self {
        let Some(command) = command else { return Self::None };
        if call.is_blocking() {
            return Self::Blocking;
        } else if command.is(Control::Exec) {
            return Self::of_keys("EXEC", call);
        }
        Self::of_words(arguments, SECRET.into_iter().any(|control| command.is(control)))
    }

    /// The name of a command, followed by its arguments unless they are secret.
    #[inline]
    pub(in crate::wire) fn of_words(arguments: Arguments<'_>, is_secret: bool) -> Self {
        let mut words = Words::new(arguments.at(0));
        for index in 1..arguments.len().min(WORDS_MAX) {
            words.push(if is_secret { b"(redacted)" } else { arguments.at(index) });
        }
        Self::Words(Words { count: arguments.len(), ..words })
    }

    /// The name of a command, followed by its keys.
    pub(in crate::wire) fn of_keys(name: &str, call: &Call) -> Self {
        let mut words = Words::new(name.as_bytes());
        for_each_key(call, |key, _| words.push(&key.bytes));
        Self::Words(words)
    }
}

impl Words {
    fn new(name: &[u8]) -> Self {
        let mut words = Self { packed: Vec::with_capacity(TYPICAL_BYTES), count: 0 };
        words.push(name);
        words
    }

    #[inline(always)]
    fn push(&mut self, word: &[u8]) {
        self.count += 1;
        if self.count <= WORDS_MAX {
            let length = u32::try_from(word.len()).unwrap_or(u32::MAX);
            self.packed.extend_from_slice(&length.to_le_bytes());
            self.packed.extend_from_slice(word.get(..WORD_BYTES_MAX).unwrap_or(word));
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.packed.capacity()
    }

    /// The words, with notes of what was left out.
    pub(super) fn shown(&self) -> Vec<Bytes> {
        let (mut rest, mut shown) = (self.packed.as_slice(), Vec::new());
        while let Some((length, after)) = rest.split_first_chunk() {
            let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
            let (kept, after) = after.split_at(length.min(WORD_BYTES_MAX));
            let mut word = kept.to_vec();
            if length > kept.len() {
                word.extend(format!("... ({} more bytes)", length - kept.len()).bytes());
            }
            shown.push(word.into());
            rest = after;
        }
        if self.count > WORDS_MAX {
            shown.pop();
            shown.push(format!("... ({} more arguments)", self.count - shown.len()).into());
        }
        shown
    }
}
