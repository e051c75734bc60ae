//! The cost of reading, writing, measuring and traversing tables. Each function follows the path
//! that the interpreter is about to take. Source: `ltable.c` and `lvm.c` of Lua 5.1.5.

use super::FREE_LINKS;
use crate::redis::script::guard::{Checked, Guard};
use crate::redis::script::vm::{Object, Table};

/// The most tables that Lua follows through `__index` or `__newindex`.
const METATABLE_CHAIN_MAX: usize = 100;
/// The array part has at most 2 to the power of this many slots.
const ARRAY_BITS: usize = 26;

impl<'a> Guard<'a> {
    /// The value of a key, without metamethods.
    pub(in crate::redis::script) fn get(
        &self,
        table: Table<'a>,
        key: Object<'a>,
    ) -> Checked<Object<'a>> {
        let (slot, links) = table.find(key);
        self.spend_on_chain(links)?;
        Ok(slot.map_or(Object::Nil, |slot| table.value(slot)))
    }

    /// Pays for setting a key without metamethods, and returns its present value.
    pub(in crate::redis::script) fn spend_on_store(
        &self,
        table: Table<'a>,
        key: Object<'a>,
    ) -> Checked<Object<'a>> {
        let (slot, links) = table.find(key);
        self.spend_on_chain(links)?;
        if let Some(slot) = slot {
            return Ok(table.value(slot));
        }
        // The key may displace one of another chain, which is then searched for its predecessor.
        self.spend(1 + self.costs.hidden_lookup())?;
        if !table.has_room_for(key) {
            self.spend_on_rehash(table, key)?;
        }
        Ok(Object::Nil)
    }

    /// Pays for `object[key]`, and returns the result unless a function computes it.
    pub(super) fn spend_on_index(
        &self,
        object: Object<'a>,
        key: Object<'a>,
    ) -> Checked<Object<'a>> {
        self.spend(1)?;
        self.follow(object, self.costs.index, |table| self.get(table, key))
    }

    /// Pays for `object[key] = value`.
    pub(super) fn spend_on_assignment(&self, object: Object<'a>, key: Object<'a>) -> Checked {
        self.spend(1)?;
        self.follow(object, self.costs.new_index, |table| self.spend_on_store(table, key)).map(drop)
    }

    /// Visits a table and those that the metamethod `event` leads to, until one has a value.
    fn follow(
        &self,
        mut object: Object<'a>,
        event: Object<'a>,
        visit: impl Fn(Table<'a>) -> Checked<Object<'a>>,
    ) -> Checked<Object<'a>> {
        for _ in 0..METATABLE_CHAIN_MAX {
            let metatable = if let Object::Table(table) = object {
                let value = visit(table)?;
                match table.metatable() {
                    Some(metatable) if value.is_nil() => metatable,
                    _ => return Ok(value),
                }
            } else if let (Object::Text(_), Object::Table(metatable)) =
                (object, self.costs.string_metatable)
            {
                metatable
            } else {
                break;
            };
            self.spend(2)?;
            object = self.get(metatable, event)?;
        }
        Ok(Object::Nil)
    }

    /// A rehash counts all slots, and reinserts the keys that do not go into the array part.
    /// Keys that were spread out can all collide at the new size.
    fn spend_on_rehash(&self, table: Table<'a>, new: Object<'a>) -> Checked {
        self.spend(4 + table.array_size() / 2 + 2 * table.nodes())?;
        if table.slots() <= 2 * FREE_LINKS {
            return Ok(());
        }
        let used = (0..table.slots()).filter(|&slot| !table.value(slot).is_nil());
        let keys = used.map(|slot| table.key(slot)).chain([new]);
        let (mut total, mut by_bits) = (0_usize, [0_usize; ARRAY_BITS + 1]);
        for key in keys.clone() {
            total += 1;
            if let Some(index) = key.index().filter(|&index| index <= 1 << ARRAY_BITS) {
                by_bits[index.next_power_of_two().ilog2() as usize] += 1;
            }
        }
        // The array part becomes the largest power of two that is more than half full.
        let (mut below, mut array_size, mut in_array) = (0, 0, 0);
        for (bits, count) in by_bits.into_iter().enumerate() {
            below += count;
            if count > 0 && below > (1 << bits) / 2 {
                (array_size, in_array) = (1 << bits, below);
            }
        }
        if total - in_array <= FREE_LINKS {
            return Ok(());
        }
        let mut chains = vec![0_u32; (total - in_array).next_power_of_two()];
        for key in keys.filter(|key| key.index().is_none_or(|index| index > array_size)) {
            let node = key.main_node(chains.len());
            chains[node] += 1;
            self.spend_on_chain(chains[node] as usize)?;
        }
        Ok(())
    }

    /// The result of `#table`. Lua doubles an index until its item is nil, and then bisects.
    pub(super) fn length(&self, table: Table<'a>) -> Checked<usize> {
        let size = table.array_size();
        if size > 0 && table.value(size - 1).is_nil() {
            self.spend(size.ilog2() as usize / 4)?;
            return bisect(0, size, |index| Ok(!table.value(index - 1).is_nil()));
        }
        let has = |index| Ok(!self.spend(1).and_then(|()| self.item(table, index))?.is_nil());
        let (mut low, mut high) = (size, size + 1);
        while has(high)? {
            (low, high) = (high, 2 * high);
            if high > i32::MAX as usize {
                let mut length = 0;
                while has(length + 1)? {
                    length += 1;
                }
                return Ok(length);
            }
        }
        bisect(low, high, has)
    }

    /// `next` passes over the empty slots after its key, and an emptied table does not shrink.
    pub(super) fn spend_on_next(&self, table: Table<'a>, key: Object<'a>) -> Checked {
        let (slot, links) = table.find(key);
        self.spend_on_chain(links)?;
        let rest = slot.map_or(0, |slot| slot + 1)..table.slots();
        let empty = rest.take_while(|&slot| table.value(slot).is_nil()).count();
        self.spend(empty.saturating_sub(4 * FREE_LINKS) / 4)
    }

    /// Pays for moving each item from `first` to `last` by one place.
    pub(super) fn spend_on_shift(&self, table: Table<'a>, first: i64, last: i64) -> Checked {
        self.spend((last - first).max(0) as usize / 2)?;
        let after_array = first.max(table.array_size() as i64 + 1);
        for index in (first..=last.min(0)).chain(after_array..=last) {
            let (slot, links) = table.find(Object::Number(index as f64));
            self.spend(2)?;
            self.spend_on_chain(links)?;
            // Each hole that gets filled may cause a rehash.
            if slot.is_none() && index < last {
                self.spend(2 * table.slots())?;
            }
        }
        Ok(())
    }
}

/// An index from `low` on that has an item while the next has none; `high` has none.
fn bisect(mut low: usize, mut high: usize, has: impl Fn(usize) -> Checked<bool>) -> Checked<usize> {
    while high - low > 1 {
        let middle = low.midpoint(high);
        if has(middle)? { low = middle } else { high = middle }
    }
    Ok(low)
}
