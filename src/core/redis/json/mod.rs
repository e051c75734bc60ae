//! JSON documents: their stored form, paths into them, and edits.
//!
//! A document is one value, which is never paged. Its entry has the tag of `Kind::Json`, and its
//! payload is JSON text in the *canonical* form of `canonical.rs`. Commands work on that text and
//! build no tree, which could take forty times the memory. A read scans the text up to what it
//! selects, and a write replaces ranges of it and stores the whole.
//!
//! All work counts against the meter of the transaction. A damaged text gives wrong answers, but
//! never a panic.
//!
//! | where | what |
//! | --- | --- |
//! | `canonical`, `number` | checking a client's text, and writing it in the stored form |
//! | `node` | a value within a text, and its children |
//! | `path`, `select` | parsing a path, and finding what it selects |
//! | `edit` | replacing ranges of a text; JSON Merge Patch |

mod canonical;
mod edit;
mod node;
mod number;
mod path;
mod select;
#[cfg(test)]
mod tests;

pub(super) use canonical::Fragment;
pub use canonical::canonical;
pub(super) use edit::{Edits, merged};
pub(crate) use node::{Node, Shape};
pub(super) use number::Number;
pub(crate) use path::Path;

/// The bytes of new text that count as one step, which stands for their memory too.
pub(super) const STEP_BYTES: usize = 4;

/// A string as canonical JSON text.
pub(super) fn quoted(string: &str) -> Vec<u8> {
    serde_json::to_vec(string).expect("any string can be written as JSON")
}
