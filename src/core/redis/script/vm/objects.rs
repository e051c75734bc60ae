//! The values, strings and tables of a Lua state. Source of the layouts and of the hash functions:
//! `lobject.h`, `lstring.c` and `ltable.c` of Lua 5.1.5.

#![allow(unsafe_code, reason = "it reads the memory of the interpreter")]

use std::ffi::{c_char, c_int, c_void};
use std::marker::PhantomData;

use mlua::ffi;

use super::Machine;
use super::frame::RawState;

/// A Lua value.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::redis::script) enum Object<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    Text(Text<'a>),
    Table(Table<'a>),
    Function(Function<'a>),
    /// Userdata, by its address. `cjson.null` has the address 0.
    Userdata(usize),
}

/// A string. Lua keeps one copy of each, so equal strings have equal addresses.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::redis::script) struct Text<'a>(
    pub(super) *const RawString,
    pub(super) PhantomData<&'a Machine>,
);

/// A table. Its slots are numbered in the order of `next`: the array part, then the hash part.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::redis::script) struct Table<'a>(*const RawTable, PhantomData<&'a Machine>);

#[derive(Clone, Copy, PartialEq)]
pub(in crate::redis::script) struct Function<'a>(*const RawClosure, PhantomData<&'a Machine>);

#[repr(C)]
#[derive(Clone, Copy)]
union Payload {
    pointer: *const c_void,
    number: f64,
    boolean: c_int,
}

#[repr(C)]
pub(super) struct RawValue {
    payload: Payload,
    tag: c_int,
}

/// The bytes and a zero byte follow it.
#[repr(C)]
pub(super) struct RawString {
    next: *const Self,
    _flags: [u8; 3],
    hash: u32,
    length: usize,
    _alignment: [f64; 0],
}

#[repr(C)]
pub(super) struct RawStringTable {
    buckets: *const *const RawString,
    _count: u32,
    size: c_int,
}

#[repr(C)]
struct RawTable {
    _next: *const c_void,
    _flags: [u8; 3],
    nodes_log2: u8,
    metatable: *const Self,
    array: *const RawValue,
    nodes: *const RawNode,
    /// Every free node is before this one.
    last_free: *const RawNode,
    _gray_list: *const c_void,
    array_size: c_int,
}

#[repr(C)]
struct RawNode {
    value: RawValue,
    key: Payload,
    key_tag: c_int,
    next: *const Self,
}

#[repr(C)]
pub(super) struct RawClosure {
    _next: *const c_void,
    _flags: [u8; 2],
    pub(super) is_c: u8,
    upvalue_count: u8,
    _gray_list: *const c_void,
    pub(super) environment: *const c_void,
    /// A C function, or the prototype of a Lua function.
    pub(super) code: *const c_void,
    /// Valid for C functions only.
    upvalues: [RawValue; 0],
}

unsafe extern "C" {
    /// The interpreter's own conversion of a string to a number.
    fn luaO_str2d(text: *const c_char, number: *mut f64) -> c_int;
}

impl Machine {
    /// The number of buckets of the table that holds all strings.
    pub(in crate::redis::script) fn string_buckets(&self) -> usize {
        self.strings().size as usize
    }

    /// The strings in the bucket of a hash.
    pub(in crate::redis::script) fn string_chain(
        &self,
        hash: u32,
    ) -> impl Iterator<Item = Text<'_>> {
        let bucket = hash as usize & (self.string_buckets() - 1);
        // SAFETY: the bucket is below the size, and a link is null or a live string.
        let first = unsafe { *self.strings().buckets.add(bucket) };
        let text = |raw: *const RawString| (!raw.is_null()).then_some(Text(raw, PhantomData));
        std::iter::successors(text(first), move |it| text(unsafe { (*it.0).next }))
    }

    fn strings(&self) -> RawStringTable {
        // SAFETY: the state is open, and its global part starts with the string table.
        unsafe { (*self.state.cast::<RawState>()).global.read() }
    }
}

impl RawValue {
    pub(super) fn of(object: Object<'_>) -> Self {
        let at = |pointer| Payload { pointer };
        let (payload, tag) = match object {
            Object::Nil => (at(std::ptr::null()), ffi::LUA_TNIL),
            Object::Boolean(is_true) => (Payload { boolean: is_true.into() }, ffi::LUA_TBOOLEAN),
            Object::Number(number) => (Payload { number }, ffi::LUA_TNUMBER),
            Object::Text(text) => (at(text.0.cast()), ffi::LUA_TSTRING),
            Object::Table(table) => (at(table.0.cast()), ffi::LUA_TTABLE),
            Object::Function(function) => (at(function.0.cast()), ffi::LUA_TFUNCTION),
            Object::Userdata(address) => {
                (at(std::ptr::without_provenance(address)), ffi::LUA_TLIGHTUSERDATA)
            }
        };
        Self { payload, tag }
    }

    /// # Safety
    ///
    /// The value must be initialised and belong to a machine that lives for `'a`.
    pub(super) unsafe fn read<'a>(value: *const Self) -> Object<'a> {
        unsafe { Object::new((*value).payload, (*value).tag) }
    }
}

impl<'a> Object<'a> {
    /// `cjson.null`.
    pub(in crate::redis::script) const NULL: Self = Self::Userdata(0);

    pub(in crate::redis::script) fn integer(number: i64) -> Self {
        Self::Number(number as f64)
    }

    pub(in crate::redis::script) fn table(self) -> Option<Table<'a>> {
        if let Self::Table(table) = self { Some(table) } else { None }
    }

    pub(in crate::redis::script) fn is_valid_key(self) -> bool {
        !self.is_nil() && !matches!(self, Self::Number(number) if number.is_nan())
    }

    /// # Safety
    ///
    /// As for [`RawValue::read`].
    unsafe fn new(payload: Payload, tag: c_int) -> Self {
        unsafe {
            match tag {
                ffi::LUA_TNIL => Self::Nil,
                ffi::LUA_TBOOLEAN => Self::Boolean(payload.boolean != 0),
                ffi::LUA_TNUMBER => Self::Number(payload.number),
                ffi::LUA_TSTRING => Self::Text(Text(payload.pointer.cast(), PhantomData)),
                ffi::LUA_TTABLE => Self::Table(Table(payload.pointer.cast(), PhantomData)),
                ffi::LUA_TFUNCTION => Self::Function(Function(payload.pointer.cast(), PhantomData)),
                _ => Self::Userdata(payload.pointer.addr()),
            }
        }
    }

    pub(in crate::redis::script) fn is_nil(self) -> bool {
        matches!(self, Self::Nil)
    }

    pub(in crate::redis::script) fn is_true(self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    pub(in crate::redis::script) fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::Text(_) => "string",
            Self::Table(_) => "table",
            Self::Function(_) => "function",
            Self::Userdata(_) => "userdata",
        }
    }

    /// The position in an array that it stands for as a key, counting from 1.
    pub(in crate::redis::script) fn index(self) -> Option<usize> {
        let Self::Number(number) = self else { return None };
        let index = number as i32;
        (index > 0 && f64::from(index) == number).then_some(index as usize)
    }

    /// The node at which its chain starts, in a hash part of so many nodes.
    pub(in crate::redis::script) fn main_node(self, nodes: usize) -> usize {
        let hash = match self {
            Self::Text(text) => return text.hash() as usize & (nodes - 1),
            Self::Boolean(is_true) => return usize::from(is_true) & (nodes - 1),
            Self::Nil | Self::Number(0.0) => 0,
            Self::Number(number) => {
                (number.to_bits() as u32).wrapping_add((number.to_bits() >> 32) as u32)
            }
            Self::Table(table) => table.0.addr() as u32,
            Self::Function(function) => function.0.addr() as u32,
            Self::Userdata(address) => address as u32,
        };
        hash as usize % ((nodes - 1) | 1)
    }
}

impl<'a> Text<'a> {
    pub(in crate::redis::script) fn bytes(self) -> &'a [u8] {
        // SAFETY: a string never changes or moves.
        unsafe { std::slice::from_raw_parts(self.0.add(1).cast(), (*self.0).length) }
    }

    pub(in crate::redis::script) fn hash(self) -> u32 {
        // SAFETY: the string is live.
        unsafe { (*self.0).hash }
    }

    /// The number that Lua takes it for.
    pub(in crate::redis::script) fn number(self) -> Option<f64> {
        let mut number = 0.0;
        // SAFETY: a zero byte follows the bytes.
        let is_number = unsafe { luaO_str2d(self.0.add(1).cast(), &raw mut number) };
        (is_number != 0).then_some(number)
    }
}

/// Lua's hash of a string. It reads at most 32 of the bytes.
pub(in crate::redis::script) fn hash_bytes(bytes: &[u8]) -> u32 {
    let (stride, mut end, mut hash) = (bytes.len() / 32 + 1, bytes.len(), bytes.len() as u32);
    while end >= stride {
        hash ^= (hash << 5).wrapping_add(hash >> 2).wrapping_add(bytes[end - 1].into());
        end -= stride;
    }
    hash
}

// SAFETY of all methods: the table is live, and they reread its sizes at each call.
impl<'a> Table<'a> {
    /// # Safety
    ///
    /// The pointer must be that of a table of a machine that lives for `'a`.
    pub(super) unsafe fn at(pointer: *const c_void) -> Self {
        Self(pointer.cast(), PhantomData)
    }

    pub(in crate::redis::script) fn array_size(self) -> usize {
        unsafe { (*self.0).array_size as usize }
    }

    /// The size of the hash part. Tables without one share a single empty node.
    pub(in crate::redis::script) fn nodes(self) -> usize {
        1 << unsafe { (*self.0).nodes_log2 }
    }

    pub(in crate::redis::script) fn slots(self) -> usize {
        self.array_size() + self.nodes()
    }

    pub(in crate::redis::script) fn metatable(self) -> Option<Self> {
        let metatable = unsafe { (*self.0).metatable };
        (!metatable.is_null()).then_some(Self(metatable, PhantomData))
    }

    pub(in crate::redis::script) fn key(self, slot: usize) -> Object<'a> {
        let Some(node) = slot.checked_sub(self.array_size()) else {
            return Object::Number((slot + 1) as f64);
        };
        let node = self.node(node);
        unsafe { Object::new((*node).key, (*node).key_tag) }
    }

    pub(in crate::redis::script) fn value(self, slot: usize) -> Object<'a> {
        let size = self.array_size();
        if slot < size {
            return unsafe { RawValue::read((*self.0).array.add(slot)) };
        }
        unsafe { RawValue::read(&raw const (*self.node(slot - size)).value) }
    }

    /// The slot of a key, whose value may be nil, and the number of links that lead there.
    pub(in crate::redis::script) fn find(self, key: Object<'a>) -> (Option<usize>, usize) {
        let size = self.array_size();
        if let Some(index) = key.index()
            && index <= size
        {
            return (Some(index - 1), 0);
        }
        let (mut node, mut links) = (self.node(key.main_node(self.nodes())), 0);
        while !node.is_null() && !key.is_nil() {
            if unsafe { Object::new((*node).key, (*node).key_tag) } == key {
                return (Some(size + unsafe { node.offset_from_unsigned((*self.0).nodes) }), links);
            }
            (node, links) = (unsafe { (*node).next }, links + 1);
        }
        (None, links)
    }

    /// Whether a new key fits in without a rehash.
    pub(in crate::redis::script) fn has_room_for(self, key: Object<'a>) -> bool {
        let size = self.array_size();
        let free_bytes =
            unsafe { (*self.0).last_free.addr().saturating_sub((*self.0).nodes.addr()) };
        let main = size + key.main_node(self.nodes());
        // A node whose value was removed is reused by keys whose chain starts there.
        self.value(main).is_nil() && !self.key(main).is_nil()
            || self.nodes() > 1 && self.value(main).is_nil()
            || (0..free_bytes / size_of::<RawNode>()).rev().any(|at| self.key(size + at).is_nil())
    }

    fn node(self, index: usize) -> *const RawNode {
        assert!(index < self.nodes(), "a slot is within its table");
        unsafe { (*self.0).nodes.add(index) }
    }
}

impl<'a> Function<'a> {
    /// The address of its code, if it is written in C.
    pub(in crate::redis::script) fn address(self) -> Option<usize> {
        // SAFETY: the closure is live.
        unsafe { ((*self.0).is_c != 0).then_some((*self.0).code.addr()) }
    }

    /// An upvalue of a C function.
    pub(in crate::redis::script) fn upvalue(self, index: usize) -> Object<'a> {
        // SAFETY: the closure is live, and so many values follow a C closure.
        unsafe {
            if (*self.0).is_c == 0 || index >= (*self.0).upvalue_count.into() {
                return Object::Nil;
            }
            RawValue::read((&raw const (*self.0).upvalues).cast::<RawValue>().add(index))
        }
    }

    pub(super) fn raw(self) -> *const RawClosure {
        self.0
    }
}

/// The address of the code of a C function, which is the same in every state.
pub(in crate::redis::script) fn address_of(function: &mlua::Function) -> Option<usize> {
    Function(function.to_pointer().cast(), PhantomData).address()
}
