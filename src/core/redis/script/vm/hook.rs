//! The two places where the interpreter calls us and we may raise a Lua error: the hook, and the
//! entry of the library functions that are written in Rust.
//!
//! A Lua error is a `longjmp`, so neither holds anything that needs dropping when it raises one.

#![allow(unsafe_code, reason = "mlua can neither pass operands to a hook nor raise a string")]

use std::ffi::{c_int, c_void};

use mlua::{FromLuaMulti, Function, IntoLuaMulti, LightUserData, ffi, lua_State};

use super::{Frame, Machine};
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

impl<'a> Guard<'a> {
    /// Calls a function, and shows the guard every instruction, call and return.
    pub(in crate::redis::script) fn watch<R: FromLuaMulti>(
        &'a self,
        function: &Function,
        arguments: impl IntoLuaMulti,
    ) -> mlua::Result<R> {
        let lua = &self.machine.lua;
        // Functions keep the globals that they were made with, so no script sees this table. It
        // also keeps mlua from searching the script's tables for names when it reports an error.
        let address = std::ptr::from_ref(self).cast::<c_void>().cast_mut();
        lua.set_globals(lua.create_sequence_from([LightUserData(address)])?)?;
        let events = ffi::LUA_MASKCOUNT | ffi::LUA_MASKCALL | ffi::LUA_MASKRET;
        // SAFETY: the state is open, and the hook is removed while the guard is still borrowed.
        unsafe { ffi::lua_sethook(lua.state(), Some(on_event), events, 1) };
        let result = self.machine.limited(|| function.call(arguments));
        unsafe { ffi::lua_sethook(lua.state(), None, 0, 0) };
        result
    }
}

impl Machine {
    /// A function that calls `dispatcher` with `index`, and then raises the error that the guard
    /// holds, if any. The dispatcher finds the arguments in the frame of its caller.
    ///
    /// It may be called only within [`Guard::watch`].
    pub(in crate::redis::script) fn entry(
        &self,
        dispatcher: &Function,
        index: usize,
    ) -> mlua::Result<Function> {
        // SAFETY: the two upvalues are on the stack.
        unsafe {
            self.lua.exec_raw((dispatcher, index), |state| ffi::lua_pushcclosure(state, enter, 2))
        }
    }
}

unsafe extern "C-unwind" fn on_event(state: *mut lua_State, record: *mut ffi::lua_Debug) {
    // SAFETY: only `watch` installs this hook.
    unsafe {
        let (guard, frame) = (guard(state), Frame::of(state));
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
    // SAFETY: a C function may push 20 values, and it runs within `watch`.
    unsafe {
        let arguments = ffi::lua_gettop(state);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
        ffi::lua_call(state, 1, ffi::LUA_MULTRET);
        raise(state, guard(state));
        ffi::lua_gettop(state) - arguments
    }
}

/// # Safety
///
/// The state must be within [`Guard::watch`], and have room for one more value.
unsafe fn guard<'a>(state: *mut lua_State) -> &'a Guard<'a> {
    unsafe {
        ffi::lua_rawgeti_(state, ffi::LUA_GLOBALSINDEX, 1);
        let address = ffi::lua_touserdata(state, -1);
        ffi::lua_settop(state, -2);
        &*address.cast()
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
