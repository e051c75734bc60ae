//! The call that the interpreter is in. Source of the layouts: `lstate.h` and `lobject.h` of Lua
//! 5.1.5.

#![allow(unsafe_code, reason = "it reads the memory of the interpreter")]

use std::ffi::{c_int, c_void};
use std::marker::PhantomData;

use super::Machine;
use super::objects::{Object, RawClosure, RawString, RawStringTable, RawValue, Table, Text};

/// The innermost call. It rereads the state each time, because the stack moves when it grows.
#[derive(Clone, Copy)]
pub(in crate::redis::script) struct Frame<'a>(*const RawState, PhantomData<&'a Machine>);

/// The innermost call, at an instruction of a Lua function that is about to run.
#[derive(Clone, Copy)]
pub(in crate::redis::script) struct Instruction<'a> {
    pub(in crate::redis::script) frame: Frame<'a>,
    pub(in crate::redis::script) code: u32,
    /// 0 in the prelude.
    pub(in crate::redis::script) line: i32,
    closure: *const RawClosure,
    prototype: *const RawPrototype,
}

#[repr(C)]
pub(super) struct RawState {
    _next: *const c_void,
    _flags: [u8; 3],
    top: *const RawValue,
    base: *const RawValue,
    pub(super) global: *const RawStringTable,
    call: *const RawCall,
    next_instruction: *const u32,
    _stack: [*const c_void; 3],
    first_call: *const RawCall,
    _sizes: [c_int; 2],
    c_calls: u16,
}

#[repr(C)]
struct RawCall {
    base: *const RawValue,
    function: *const RawValue,
    _rest: [*const c_void; 2],
    wanted_results: c_int,
    _tail_calls: c_int,
}

#[repr(C)]
struct RawPrototype {
    _next: *const c_void,
    _flags: [u8; 2],
    constants: *const RawValue,
    code: *const u32,
    _children: *const c_void,
    lines: *const c_int,
    _names: [*const c_void; 2],
    source: *const RawString,
    _upvalue_count: c_int,
    constant_count: c_int,
    _rest: [c_int; 6],
    _gray_list: *const c_void,
    _parameters: [u8; 3],
    registers: u8,
}

impl Machine {
    pub(in crate::redis::script) fn frame(&self) -> Frame<'_> {
        Frame(self.state.cast(), PhantomData)
    }

    /// Lua's API can push only objects that something else refers to.
    ///
    /// # Safety
    ///
    /// The stack must have room for it.
    pub(super) unsafe fn push(&self, object: Object<'_>) {
        let state = self.state.cast::<RawState>();
        unsafe {
            (*state).top.cast_mut().write(RawValue::of(object));
            (*state).top = (*state).top.add(1);
        }
    }

    pub(super) fn pop(&self) -> Object<'_> {
        let last = self.frame().len().checked_sub(1).expect("a value was pushed");
        let object = self.frame().at(last);
        // SAFETY: the frame has a value.
        unsafe { mlua::ffi::lua_pop(self.state, 1) };
        object
    }
}

impl<'a> Object<'a> {
    /// Of a Lua function, the name of its source and its numbers of constants and registers.
    pub(super) fn shape(self) -> Option<(&'a [u8], c_int, u8)> {
        let Self::Function(function) = self else { return None };
        // SAFETY: the closure is live, and has a prototype unless it is written in C.
        function.address().is_none().then(|| unsafe {
            let it = &*(*function.raw()).code.cast::<RawPrototype>();
            (Text(it.source, PhantomData).bytes(), it.constant_count, it.registers)
        })
    }
}

// SAFETY of all methods: the state is open, and its stack is initialised up to its top.
impl<'a> Frame<'a> {
    /// # Safety
    ///
    /// The state must be that of a machine that lives for `'a`.
    pub(super) unsafe fn of(state: *mut mlua::lua_State) -> Self {
        Self(state.cast(), PhantomData)
    }

    /// The number of its values: on entry the arguments, and on return the results too.
    pub(in crate::redis::script) fn len(self) -> usize {
        unsafe { (*self.0).top.offset_from_unsigned((*self.0).base) }
    }

    /// One of its values, counting from 0; nil beyond them.
    pub(in crate::redis::script) fn at(self, index: usize) -> Object<'a> {
        if index >= self.len() {
            return Object::Nil;
        }
        unsafe { RawValue::read((*self.0).base.add(index)) }
    }

    pub(in crate::redis::script) fn function(self) -> Object<'a> {
        unsafe { RawValue::read((*(*self.0).call).function) }
    }

    /// Whether its caller takes any result.
    pub(in crate::redis::script) fn is_result_used(self) -> bool {
        unsafe { (*(*self.0).call).wanted_results != 0 }
    }

    /// The function that called it.
    pub(in crate::redis::script) fn caller(self) -> Object<'a> {
        if self.depth() == 0 {
            return Object::Nil;
        }
        unsafe { RawValue::read((*(*self.0).call.sub(1)).function) }
    }

    pub(in crate::redis::script) fn values(self) -> Vec<Object<'a>> {
        (0..self.len()).map(|index| self.at(index)).collect()
    }

    /// The number of calls in progress.
    pub(in crate::redis::script) fn depth(self) -> usize {
        unsafe { (*self.0).call.offset_from_unsigned((*self.0).first_call) }
    }

    /// The number of those that take space on the stack of the thread.
    pub(in crate::redis::script) fn c_depth(self) -> usize {
        unsafe { (*self.0).c_calls.into() }
    }

    /// # Safety
    ///
    /// The interpreter must be in its count hook.
    pub(super) unsafe fn instruction(self) -> Instruction<'a> {
        let Object::Function(function) = self.function() else {
            unreachable!("an instruction belongs to a function")
        };
        let closure = function.raw();
        unsafe {
            let prototype = (*closure).code.cast::<RawPrototype>();
            let current = (*self.0).next_instruction.sub(1);
            // The name of the prelude starts with `=`, and that of a script with `@`.
            let line = if *(*prototype).source.add(1).cast::<u8>() == b'=' {
                0
            } else {
                *(*prototype).lines.offset(current.offset_from((*prototype).code))
            };
            Instruction { frame: self, code: *current, line, closure, prototype }
        }
    }
}

// SAFETY of all methods: the function is live, and it is the innermost one.
impl<'a> Instruction<'a> {
    pub(in crate::redis::script) fn constant(self, index: usize) -> Object<'a> {
        unsafe {
            assert!(index < (*self.prototype).constant_count as usize, "the constant exists");
            RawValue::read((*self.prototype).constants.add(index))
        }
    }

    pub(in crate::redis::script) fn globals(self) -> Table<'a> {
        unsafe { Table::at((*self.closure).environment) }
    }

    pub(in crate::redis::script) fn registers(self) -> usize {
        unsafe { (*self.prototype).registers.into() }
    }

    /// At least the number of values in `...`.
    pub(in crate::redis::script) fn varargs(self) -> usize {
        unsafe {
            let call = (*self.frame.0).call;
            (*call).base.offset_from_unsigned((*call).function)
        }
    }
}
