//! A read-only view into the running interpreter, and the hook that lets the guard stop it.
//!
//! Lua's API shows neither the operands of the next instruction nor the shape of a table, and both
//! decide how long an instruction takes. So this module mirrors the structures of Lua 5.1.5, the
//! last release of that version, which `mlua` compiles into the binary. It never writes to them.
//!
//! All views rest on one invariant, which [`Machine::new`] establishes: the garbage collector never
//! runs, so every object stays at its address until the state is closed.

mod frame;
mod hook;
mod objects;

pub(super) use frame::{Frame, Instruction};
pub(super) use hook::Raise;
pub(super) use objects::{Machine, Object, Table, Text, address_of, hash_bytes};
