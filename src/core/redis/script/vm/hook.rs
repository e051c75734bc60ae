//! The two places where the interpreter calls us and we may raise a Lua error: the hook, and the
//! entry of the library functions that are written in Rust.
//!
//! A Lua error is a `longjmp`, so neither holds anything that needs dropping when it raises one.

#![allow(unsafe_code, reason = "mlua can neither pass operands to a hook nor raise a string")]

use std::cell::RefCell;
use std::ffi::c_int;
use std::ptr;

use mlua::{ffi, lua_State};
use smallvec::SmallVec;

use super::machine::Shared;
use super::{Error, Frame, Machine, Object};
use crate::redis::script::cost;
use crate::redis::script::guard::Guard;

/// An error that is to be raised. The guard holds its message.
#[derive(Clone, Copy)]
pub(in crate::redis::script) enum Raise {
    /// The message, after the position in the script.
    Message,
    /// The message as a complaint about the argument with this number.
    Argument(c_int),
    /// The last result of the function.
    Result,
}

/// What a library function returns.
pub(in crate::redis::script) type Results<'a> = SmallVec<[Object<'a>; 1]>;

/// A run in progress.
struct Watcher<'w, 'a> {
    guard: &'w Guard<'a>,
    dispatch: RefCell<&'w mut dyn FnMut(usize) -> Results<'a>>,
}

impl<'a> Guard<'a> {
    /// Calls a function, and shows the guard every instruction, call and return. `dispatch` runs
    /// the function of an [entry](Machine::entry), whose arguments are the current frame.
    pub(in crate::redis::script) fn watch(
        &self,
        (function, arguments): (Object<'a>, &[Object<'a>]),
        dispatch: &mut dyn FnMut(usize) -> Results<'a>,
    ) -> Result<[Object<'a>; 2], Error> {
        let Machine { state, shared } = self.machine;
        let watcher = Watcher { guard: self, dispatch: RefCell::new(dispatch) };
        shared.watcher.set(ptr::from_ref(&watcher).cast());
        let events = ffi::LUA_MASKCOUNT | ffi::LUA_MASKCALL | ffi::LUA_MASKRET;
        // SAFETY: the state is open, and the hook is removed while the watcher lives.
        unsafe { ffi::lua_sethook(*state, Some(on_event), events, 1) };
        let results = self.machine.call(function, arguments);
        unsafe { ffi::lua_sethook(*state, None, 0, 0) };
        shared.watcher.set(ptr::null());
        results
    }
}

impl Machine {
    /// A function that dispatches `index`, and then raises the error that the guard holds, if any.
    /// It may be called only within [`Guard::watch`].
    pub(in crate::redis::script) fn entry(&self, index: usize) -> Object<'_> {
        // SAFETY: the stack has room for the upvalue.
        self.unlimited(|| unsafe {
            self.push(Object::Number(index as f64));
            ffi::lua_pushcclosure(self.state, enter, 1);
        });
        self.pop()
    }
}

unsafe extern "C-unwind" fn on_event(state: *mut lua_State, record: *mut ffi::lua_Debug) {
    // SAFETY: only `watch` installs this hook.
    unsafe {
        let (guard, frame) = (watcher(state).guard, Frame::of(state));
        match (*record).event {
            ffi::LUA_HOOKCOUNT => cost::on_instruction(guard, frame.instruction()),
            ffi::LUA_HOOKCALL => {
                if !cost::on_call(guard, frame) {
                    return;
                }
            }
            // An abort on return is raised by the next instruction or call.
            ffi::LUA_HOOKRET => return cost::on_return(guard, frame),
            _ => return,
        }
        raise(state, guard);
    }
}

unsafe extern "C-unwind" fn enter(state: *mut lua_State) -> c_int {
    // SAFETY: the stack is grown for the results, which are dropped before an error is raised.
    unsafe {
        let Watcher { guard, dispatch } = watcher(state);
        let index = ffi::lua_tonumber(state, ffi::lua_upvalueindex(1)) as usize;
        let results = dispatch.borrow_mut()(index);
        let count = results.len() as c_int;
        ffi::lua_settop(state, 0);
        let has_room = guard.machine.unlimited(|| ffi::lua_checkstack(state, count)) != 0;
        assert!(has_room, "the library limits its results");
        for result in results {
            guard.machine.push(result);
        }
        raise(state, guard);
        count
    }
}

/// # Safety
///
/// The state must be that of a machine, and the result must not outlive [`Guard::watch`].
unsafe fn watcher<'a>(state: *mut lua_State) -> &'a Watcher<'a, 'a> {
    let mut shared = ptr::null_mut();
    unsafe {
        ffi::lua_getallocf(state, &raw mut shared);
        let watcher = (*shared.cast::<Shared>()).watcher.get();
        watcher.cast::<Watcher<'a, 'a>>().as_ref().expect("a script runs under a guard")
    }
}

/// Raises the error that the guard holds, if there is one.
///
/// # Safety
///
/// The callers up to the interpreter must hold nothing that needs dropping.
unsafe fn raise(state: *mut lua_State, guard: &Guard<'_>) {
    let Some(raise) = guard.take_raise() else { return };
    let message = guard.message();
    unsafe {
        match raise {
            Raise::Message => ffi::luaL_error(state, c"%s".as_ptr(), message),
            Raise::Argument(number) => ffi::luaL_argerror(state, number, message),
            Raise::Result => ffi::lua_error(state),
        };
    }
}
