//! The interpreter: its memory, a view into it, and the hook that lets the guard stop it.
//!
//! Lua's API shows neither the operands of the next instruction nor the shape of a table, and both
//! decide how long an instruction takes. So this module mirrors the structures of Lua 5.1.5, the
//! last release of that version, which `mlua` compiles into the binary.
//!
//! All views rest on one invariant, which [`Engine::new`] establishes: the garbage collector never
//! runs, so every object stays at its address as long as its [`Machine`] lives.

mod frame;
mod heap;
mod hook;
mod machine;
mod objects;

pub(super) use frame::{Frame, Instruction};
pub(super) use heap::Image;
pub(super) use hook::{Raise, Results};
pub(super) use machine::{Engine, Error, Machine};
pub(super) use objects::{Object, Table, Text, address_of, hash_bytes};
