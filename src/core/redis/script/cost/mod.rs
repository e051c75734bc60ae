//! What the work of a script costs, in steps of the meter.
//!
//! Counting instructions is not enough. One instruction can compare megabytes, walk a hash chain
//! that the script has made long, or rebuild a table, and one library call can do anything. So each
//! is priced from its operands before it runs. Only the strings that a library function returns are
//! priced afterwards. The prices are set so that a step takes at most about 50 ns.
//!
//! | where | what |
//! | --- | --- |
//! | `instructions`, `calls` | instructions; calls of Lua's own library, and their arguments |
//! | `tables`, `strings`, `patterns` | the work that both have in common |
//! | `source` | compiling |

mod calls;
mod instructions;
mod patterns;
pub(super) mod source;
mod strings;
mod tables;

use std::cell::Cell;

#[cfg(test)]
pub(super) use calls::has_rule;
pub(super) use calls::{on_call, on_return};
pub(super) use instructions::on_instruction;

use super::guard::{Checked, Guard};
use super::vm::{Machine, Object};

/// Links of a hash chain that cost nothing. Chains of keys that hash by their address stay below
/// this, so the cost of a script is the same in every run.
const FREE_LINKS: usize = 16;

/// What the prices of one run depend on.
pub(super) struct Costs<'a> {
    string_metatable: Object<'a>,
    index: Object<'a>,
    new_index: Object<'a>,
    /// Naming the variable in an error message takes a pass over the code of its function.
    error_steps: usize,
    /// The most links that were seen in one hash chain, beyond the free ones.
    pub(super) longest_chain: Cell<usize>,
    /// Bytes that library functions have returned since the strings were last surveyed.
    unsurveyed_bytes: Cell<usize>,
    /// The number of arguments of the last library call.
    arguments: Cell<usize>,
}

impl<'a> Costs<'a> {
    pub(super) fn new(machine: &'a Machine, source: &[u8]) -> Self {
        Self {
            string_metatable: machine.string_metatable(),
            index: machine.string(b"__index"),
            new_index: machine.string(b"__newindex"),
            error_steps: 100 + source.len() / 32,
            longest_chain: Cell::new(0),
            unsurveyed_bytes: Cell::new(0),
            arguments: Cell::new(0),
        }
    }

    fn note_chain(&self, links: usize) {
        self.longest_chain.set(self.longest_chain.get().max(links.saturating_sub(FREE_LINKS)));
    }

    /// The steps for a lookup that Lua makes on its own, such as that of a metamethod.
    fn hidden_lookup(&self) -> usize {
        self.longest_chain.get() / 8
    }
}

impl Guard<'_> {
    fn spend_on_chain(&self, links: usize) -> Checked {
        if links <= FREE_LINKS {
            return Ok(());
        }
        self.costs.note_chain(links);
        self.spend((links - FREE_LINKS) / 2)
    }
}
