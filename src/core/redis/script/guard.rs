//! Holds one run of a script to its limits.
//!
//! An abort is final. The hook raises it again at every instruction and library call, so a `pcall`
//! that catches it gets no further.

use std::cell::{Cell, RefCell};
use std::ffi::{CString, c_char};

use super::cost::Costs;
use super::vm::{Error, Machine, Object, Raise, Table};
use crate::api::Fault;
use crate::limits::SCRIPT_MEMORY_BYTES_MAX;
use crate::redis::aborted;
use crate::redis::eval::Meter;

/// The memory for one item of an array.
const ITEM_BYTES: usize = 16;

pub(super) struct Guard<'a> {
    pub(super) machine: &'a Machine,
    pub(super) meter: Meter,
    pub(super) costs: Costs<'a>,
    /// The line of the script that ran last.
    pub(super) line: Cell<i32>,
    fault: RefCell<Option<Fault>>,
    is_aborted: Cell<bool>,
    raise: Cell<Option<Raise>>,
    message: RefCell<CString>,
}

/// Why an instruction or a library function does not run to its end.
#[derive(Debug)]
pub(super) enum Failure {
    /// Ends the transaction. A script can catch the other kinds.
    Abort(Box<Fault>),
    Message(String),
    /// What is wrong with the argument of this number, counting from 1.
    Argument(usize, String),
    /// An error line, which is raised as a table with the field `err`.
    Reply(String),
}

pub(super) type Checked<T = ()> = Result<T, Failure>;

impl<'a> Guard<'a> {
    pub(super) fn new(machine: &'a Machine, meter: Meter, source: &[u8]) -> Self {
        Self {
            machine,
            meter,
            costs: Costs::new(machine, source),
            line: Cell::new(0),
            fault: RefCell::new(None),
            is_aborted: Cell::new(false),
            raise: Cell::new(None),
            message: RefCell::default(),
        }
    }

    #[inline]
    pub(super) fn spend(&self, steps: usize) -> Checked {
        Ok(self.meter.spend(steps as u64)?)
    }

    /// Keeps a failure until the hook or the entry of a function raises it.
    pub(super) fn fail(&self, failure: Failure) {
        let (raise, message) = match failure {
            Failure::Abort(fault) => {
                self.fault.borrow_mut().get_or_insert(*fault);
                self.is_aborted.set(true);
                (Raise::Message, String::from("the script is aborted"))
            }
            Failure::Message(message) => (Raise::Message, message),
            Failure::Argument(number, message) => (Raise::Argument(number as i32), message),
            Failure::Reply(_) => (Raise::Result, String::new()),
        };
        self.raise.set(Some(raise));
        self.message.replace(CString::new(message.replace('\0', "")).unwrap_or_default());
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.is_aborted.get()
    }

    pub(super) fn take_raise(&self) -> Option<Raise> {
        if self.is_aborted.get() { Some(Raise::Message) } else { self.raise.take() }
    }

    /// The message of the last failure, which is valid until the next one.
    pub(super) fn message(&self) -> *const c_char {
        self.message.borrow().as_ptr()
    }

    /// Fails if the script was aborted.
    pub(super) fn finish(&self) -> Checked {
        self.fault.take().map_or(Ok(()), |fault| Err(fault.into()))
    }

    /// Makes a string.
    pub(super) fn string(&self, bytes: impl AsRef<[u8]>) -> Checked<Object<'a>> {
        self.spend(8)?;
        self.spend_on_new_string(bytes.as_ref())?;
        self.check_memory(bytes.as_ref().len())?;
        Ok(self.machine.string(bytes.as_ref()))
    }

    /// Makes a table with room for so many items in its array part.
    pub(super) fn table(&self, items: usize) -> Checked<Table<'a>> {
        self.spend(8 + items / 4)?;
        self.check_memory(items.saturating_mul(ITEM_BYTES))?;
        Ok(self.machine.table(items))
    }

    /// Makes an array.
    pub(super) fn array(
        &self,
        items: impl ExactSizeIterator<Item = Checked<Object<'a>>>,
    ) -> Checked<Object<'a>> {
        let array = self.table(items.len())?;
        for (index, item) in items.enumerate() {
            self.push(array, index + 1, item?)?;
        }
        Ok(Object::Table(array))
    }

    /// Sets the next item of a table that has only an array part.
    pub(super) fn push(&self, array: Table<'a>, index: usize, item: Object<'a>) -> Checked {
        self.spend(4)?;
        self.machine.set(array, Object::Number(index as f64), item);
        self.check_memory(0)
    }

    /// Makes a table with one field.
    pub(super) fn record(&self, name: &str, value: Object<'a>) -> Checked<Object<'a>> {
        let record = self.table(0)?;
        self.set(record, self.string(name)?, value)?;
        Ok(Object::Table(record))
    }

    pub(super) fn set(&self, table: Table<'a>, key: Object<'a>, value: Object<'a>) -> Checked {
        if !key.is_valid_key() {
            let what = if key.is_nil() { "nil" } else { "NaN" };
            return Err(Failure::Message(format!("table index is {what}")));
        }
        self.spend(8)?;
        self.spend_on_store(table, key)?;
        self.machine.set(table, key, value);
        self.check_memory(0)
    }

    /// Fails unless so many more bytes are within the limit.
    pub(super) fn check_memory(&self, bytes: usize) -> Checked {
        let total = self.machine.used_memory().saturating_add(bytes);
        let most = self.machine.memory_limit();
        if total > most { Err(Failure::out_of_memory(most)) } else { Ok(()) }
    }

    /// The field of this name, without metamethods.
    pub(super) fn field(&self, table: Table<'a>, name: &str) -> Checked<Object<'a>> {
        let name = self.spend_on_new_string(name.as_bytes())?;
        name.map_or(Ok(Object::Nil), |name| self.get(table, Object::Text(name)))
    }

    /// The keys and values of a table, in the order of `pairs`.
    pub(super) fn pairs(
        &self,
        table: Table<'a>,
    ) -> Checked<impl Iterator<Item = (Object<'a>, Object<'a>)> + Clone + use<'a>> {
        self.spend(table.slots())?;
        let used = (0..table.slots()).filter(move |&slot| !table.value(slot).is_nil());
        Ok(used.map(move |slot| (table.key(slot), table.value(slot))))
    }

    /// The item at this index of an array, counting from 1.
    pub(super) fn item(&self, table: Table<'a>, index: usize) -> Checked<Object<'a>> {
        self.get(table, Object::Number(index as f64))
    }
}

impl Failure {
    pub(super) fn message(text: &str) -> Self {
        Self::Message(text.to_owned())
    }

    pub(super) fn argument(number: usize, text: &str) -> Self {
        Self::Argument(number, text.to_owned())
    }

    pub(super) fn reply(text: &str) -> Self {
        Self::Reply(format!("ERR {text}"))
    }

    pub(super) fn out_of_memory(most: usize) -> Self {
        let why =
            if most < SCRIPT_MEMORY_BYTES_MAX { ", all that memory_bytes allows" } else { "" };
        aborted(format!("the script allocated more than {most} bytes of memory{why}")).into()
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Abort(Box::new(fault))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Syntax(message) => {
                Self::reply(&format!("Error compiling script (new function): {message}"))
            }
            Error::Memory(most) => Self::out_of_memory(most),
            Error::Other(text) => {
                let line = text.lines().next().unwrap_or_default();
                aborted(format!("the script failed: {line}")).into()
            }
        }
    }
}
