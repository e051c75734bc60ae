//! A Lua state on a heap of its own, and the calls of Lua's API that make and change its objects.
//!
//! A Lua error is a `longjmp`. Compiling and running are protected calls. The other calls could
//! fail only at the memory limit, so they run without it, and their callers check it.

#![allow(unsafe_code, reason = "it calls the C API of the interpreter")]

use std::cell::{Cell, RefCell};
use std::ffi::{CStr, c_int, c_void};
use std::ptr;
use std::rc::Rc;

use mlua::{ffi, lua_State};

use super::heap::{Heap, Image};
use super::objects::{Object, Table};
use crate::limits::SCRIPT_MEMORY_BYTES_MAX;

/// The memory for one state at a time.
pub(in crate::redis::script) struct Engine {
    state: *mut lua_State,
    shared: Rc<Shared>,
}

/// A Lua state whose garbage collector never runs. It has the basic functions and the libraries
/// `table`, `string` and `math`.
pub(in crate::redis::script) struct Machine {
    pub(super) state: *mut lua_State,
    pub(super) shared: Rc<Shared>,
}

/// What the interpreter hands to its callbacks.
pub(super) struct Shared {
    heap: RefCell<Heap>,
    /// The memory that the current run may have, in bytes.
    bytes_max: Cell<usize>,
    /// The run that the hook is watching, or null.
    pub(super) watcher: Cell<*const c_void>,
}

/// Why compiling or a call failed.
#[derive(Debug)]
pub(in crate::redis::script) enum Error {
    Syntax(String),
    /// It needed more than so many bytes.
    Memory(usize),
    Other(String),
}

impl Engine {
    /// Returns the image of a new state that `prepare` has worked on.
    pub(in crate::redis::script) fn new(prepare: impl FnOnce(&Machine)) -> (Self, Image) {
        let (heap, watcher) = (RefCell::new(Heap::new()), Cell::new(ptr::null()));
        let shared =
            Rc::new(Shared { heap, bytes_max: Cell::new(SCRIPT_MEMORY_BYTES_MAX), watcher });
        // SAFETY: the state is used only while `shared` lives, and has no memory limit yet. It is
        // never closed, because it owns nothing outside its heap.
        let state = unsafe {
            let state = ffi::lua_newstate(resize, Rc::as_ptr(&shared).cast_mut().cast());
            ffi::lua_gc(state, ffi::LUA_GCSTOP, 0);
            for open in
                [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math]
            {
                ffi::lua_pushcfunction(state, open);
                ffi::lua_call(state, 0, 0);
            }
            state
        };
        let machine = Machine { state, shared: Rc::clone(&shared) };
        machine.assert_layouts();
        prepare(&machine);
        (Self { state, shared }, machine.save().expect("the libraries fit the arena"))
    }

    /// Works on a copy of a saved state. Nothing of it is left afterwards.
    pub(in crate::redis::script) fn run<T>(
        &mut self,
        image: &Image,
        work: impl FnOnce(&Machine) -> T,
    ) -> T {
        self.shared.heap.borrow_mut().restore(image);
        self.shared.bytes_max.set(SCRIPT_MEMORY_BYTES_MAX);
        let result = work(&Machine { state: self.state, shared: Rc::clone(&self.shared) });
        self.shared.heap.borrow_mut().clear();
        result
    }
}

// SAFETY of all methods: the state is open, and outside Lua functions it has room for 20 values.
impl Machine {
    /// A copy of the state, unless it is too large.
    pub(in crate::redis::script) fn save(&self) -> Option<Image> {
        assert_eq!(self.frame().depth(), 0, "a running call points into the thread's stack");
        self.shared.heap.borrow().save()
    }

    pub(in crate::redis::script) fn used_memory(&self) -> usize {
        self.shared.heap.borrow().used
    }

    pub(in crate::redis::script) fn memory_limit(&self) -> usize {
        self.shared.bytes_max.get()
    }

    /// Lowers the limit for the rest of this run.
    pub(in crate::redis::script) fn limit_memory(&self, bytes_max: usize) {
        self.shared.bytes_max.set(bytes_max);
    }

    pub(in crate::redis::script) fn string(&self, bytes: &[u8]) -> Object<'_> {
        let (start, length) = (bytes.as_ptr().cast(), bytes.len());
        self.unlimited(|| unsafe { ffi::lua_pushlstring_(self.state, start, length) });
        self.pop()
    }

    /// A new table with room for so many items in its array part.
    pub(in crate::redis::script) fn table(&self, items: usize) -> Table<'_> {
        self.unlimited(|| unsafe { ffi::lua_createtable(self.state, items as c_int, 0) });
        self.pop().table().expect("a table was pushed")
    }

    pub(in crate::redis::script) fn globals(&self) -> Table<'_> {
        unsafe { Table::at(ffi::lua_topointer(self.state, ffi::LUA_GLOBALSINDEX)) }
    }

    /// A table that no script can reach.
    pub(in crate::redis::script) fn registry(&self) -> Table<'_> {
        unsafe { Table::at(ffi::lua_topointer(self.state, ffi::LUA_REGISTRYINDEX)) }
    }

    pub(in crate::redis::script) fn string_metatable(&self) -> Object<'_> {
        unsafe { self.push(self.string(b"")) };
        let has_one = unsafe { ffi::lua_getmetatable(self.state, -1) } != 0;
        let metatable = if has_one { self.pop() } else { Object::Nil };
        self.pop();
        metatable
    }

    /// Reads a field without metamethods.
    pub(in crate::redis::script) fn field<'a>(
        &'a self,
        table: Table<'a>,
        name: &str,
    ) -> Object<'a> {
        table.find(self.string(name.as_bytes())).0.map_or(Object::Nil, |slot| table.value(slot))
    }

    pub(in crate::redis::script) fn set_field(&self, table: Table<'_>, name: &str, to: Object<'_>) {
        self.set(table, self.string(name.as_bytes()), to);
    }

    /// Stores a value without metamethods.
    pub(in crate::redis::script) fn set(&self, table: Table<'_>, key: Object<'_>, to: Object<'_>) {
        assert!(key.is_valid_key(), "Lua would raise an error");
        for object in [Object::Table(table), key, to] {
            unsafe { self.push(object) };
        }
        self.unlimited(|| unsafe { ffi::lua_rawset(self.state, -3) });
        self.pop();
    }

    /// Compiles source text. Lua does not verify bytecode, so that is refused.
    pub(in crate::redis::script) fn compile(
        &self,
        name: &CStr,
        source: &[u8],
    ) -> Result<Object<'_>, Error> {
        if source.starts_with(b"\x1b") {
            return Err(Error::Syntax(String::from("user_script: bytecode is not accepted")));
        }
        let (start, length) = (source.as_ptr().cast(), source.len());
        self.protected(|| unsafe { ffi::luaL_loadbuffer(self.state, start, length, name.as_ptr()) })
            .map(|()| self.pop())
    }

    /// Calls a function with a few arguments, and returns its first two results.
    pub(in crate::redis::script) fn call(
        &self,
        function: Object<'_>,
        arguments: &[Object<'_>],
    ) -> Result<[Object<'_>; 2], Error> {
        assert!(arguments.len() < 8, "the stack has room for them");
        self.protected(|| unsafe {
            self.push(function);
            for &argument in arguments {
                self.push(argument);
            }
            ffi::lua_pcall(self.state, arguments.len() as c_int, 2, 0)
        })?;
        let second = self.pop();
        Ok([self.pop(), second])
    }

    /// Makes a protected call under the memory limit. `call` returns its status.
    fn protected(&self, call: impl FnOnce() -> c_int) -> Result<(), Error> {
        let status = self.with_limit(self.memory_limit(), call);
        if status == ffi::LUA_OK {
            return Ok(());
        }
        let bytes = if let Object::Text(text) = self.pop() { text.bytes() } else { b"" };
        let message = String::from_utf8_lossy(bytes).into_owned();
        Err(match status {
            ffi::LUA_ERRSYNTAX => Error::Syntax(message),
            ffi::LUA_ERRMEM => Error::Memory(self.memory_limit()),
            _ => Error::Other(message),
        })
    }

    pub(super) fn unlimited<T>(&self, work: impl FnOnce() -> T) -> T {
        self.with_limit(usize::MAX, work)
    }

    fn with_limit<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        let set = |bytes| std::mem::replace(&mut self.shared.heap.borrow_mut().limit, bytes);
        let (before, result) = (set(bytes), work());
        set(before);
        result
    }

    /// Fails unless the views see what Lua's API and its interpreter have stored.
    fn assert_layouts(&self) {
        let source = b"return setmetatable({1.5, true, name = ...}, _G), type";
        let chunk = self.compile(c"=layouts", source).expect("it compiles");
        let text = self.string(b"text");
        let (Object::Text(text), Ok([Object::Table(table), Object::Function(function)])) =
            (text, self.call(chunk, &[text]))
        else {
            panic!("the values of the linked Lua are not those of 5.1.5");
        };
        let is_mirrored = text.bytes() == b"text"
            && self.string_chain(super::hash_bytes(b"text")).any(|other| other == text)
            && (table.array_size(), table.nodes()) == (2, 1)
            && [table.value(0), table.value(1)] == [Object::Number(1.5), Object::Boolean(true)]
            && self.field(table, "name") == Object::Text(text)
            && table.metatable() == Some(self.globals())
            && function.address().is_some()
            && chunk.shape() == Some((b"=layouts".as_slice(), 5, 5));
        assert!(is_mirrored, "the structures of the linked Lua are not those of 5.1.5");
    }
}

unsafe extern "C" fn resize(
    shared: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: Lua passes what `Engine::new` gave it, and a block with its exact size.
    unsafe { (*shared.cast::<Shared>()).heap.borrow_mut().resize(block.cast(), old, new).cast() }
}
