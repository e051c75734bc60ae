//! The memory of a Lua state, which can be saved and restored as a whole.
//!
//! Blocks are cut from an arena at a fixed address, one after the other. So a copy of its used part
//! is a copy of the state, with valid pointers. Blocks that do not fit come from the global
//! allocator, and a state that has any cannot be saved.
//!
//! The arena is saved once a script is compiled, and restored for each run. A run is then as
//! isolated and repeatable as in a new Lua state, with no list of things to reset.

#![allow(unsafe_code, reason = "it is the allocator of the interpreter")]

use std::alloc::{self, Layout};
use std::mem::MaybeUninit;
use std::ptr;

/// Room for the libraries and a compiled script of about 100 kB.
const ARENA_BYTES: usize = 1024 * 1024;
/// Lua's objects hold nothing wider than a pointer or a double.
const ALIGNMENT: usize = 8;

pub(super) struct Heap {
    arena: *mut u8,
    /// The used part of the arena. Freed blocks in it are not reused.
    filled: usize,
    overflow: Vec<*mut Header>,
    /// The bytes of all live blocks.
    pub(super) used: usize,
    /// Growth beyond this many used bytes is refused.
    pub(super) limit: usize,
}

/// What precedes a block outside the arena.
#[repr(C, align(8))]
struct Header {
    /// Its place in [`Heap::overflow`].
    index: u32,
    bytes: u32,
}

/// A saved state.
pub(in crate::redis::script) struct Image {
    arena: *mut u8,
    contents: Box<[MaybeUninit<u8>]>,
    used: usize,
}

impl Image {
    pub(in crate::redis::script) fn bytes(&self) -> usize {
        self.contents.len()
    }
}

impl Heap {
    pub(super) fn new() -> Self {
        let arena = allocate(ARENA_BYTES);
        Self { arena, filled: 0, overflow: Vec::new(), used: 0, limit: usize::MAX }
    }

    pub(super) fn save(&self) -> Option<Image> {
        // SAFETY: that much of the arena is allocated, and the type allows uninitialised bytes.
        let contents = unsafe { std::slice::from_raw_parts(self.arena.cast(), self.filled) };
        let image = || Image { arena: self.arena, contents: contents.into(), used: self.used };
        self.overflow.is_empty().then(image)
    }

    pub(super) fn restore(&mut self, image: &Image) {
        assert_eq!(image.arena, self.arena, "an image has pointers into its own arena");
        self.clear();
        (self.filled, self.used) = (image.bytes(), image.used);
        // SAFETY: the image is a copy of the start of an arena.
        unsafe { self.arena.copy_from_nonoverlapping(image.contents.as_ptr().cast(), self.filled) };
    }

    /// Frees every block.
    pub(super) fn clear(&mut self) {
        for header in std::mem::take(&mut self.overflow) {
            // SAFETY: the list holds each live block once.
            unsafe { free(header) };
        }
        (self.filled, self.used, self.limit) = (0, 0, usize::MAX);
    }

    /// Lua's one function for allocating, resizing and freeing. Returns null above the limit.
    ///
    /// # Safety
    ///
    /// `block` must be a live block of `old` bytes of this heap, or null with 0 bytes.
    pub(super) unsafe fn resize(&mut self, block: *mut u8, old: usize, new: usize) -> *mut u8 {
        let used = (self.used - old).saturating_add(new);
        if new > old && used > self.limit {
            return ptr::null_mut();
        }
        self.used = used;
        let is_in_arena = block.addr().wrapping_sub(self.arena.addr()) < ARENA_BYTES;
        if is_in_arena && (1..=old).contains(&new) {
            return block;
        }
        let moved = if new == 0 { ptr::null_mut() } else { self.take(new) };
        unsafe {
            moved.copy_from_nonoverlapping(block, old.min(new));
            if !is_in_arena && !block.is_null() {
                self.release(header_of(block));
            }
        }
        moved
    }

    fn take(&mut self, bytes: usize) -> *mut u8 {
        if bytes <= ARENA_BYTES - self.filled {
            let block = self.arena.wrapping_add(self.filled);
            self.filled += bytes.next_multiple_of(ALIGNMENT);
            return block;
        }
        let narrow = |number| u32::try_from(number).expect("a script's memory is limited");
        let header = Header { index: narrow(self.overflow.len()), bytes: narrow(bytes) };
        let block = allocate(size_of::<Header>() + bytes).wrapping_add(size_of::<Header>());
        // SAFETY: the allocation starts with room for it.
        unsafe { header_of(block).write(header) };
        self.overflow.push(header_of(block));
        block
    }

    /// # Safety
    ///
    /// The header must be in [`Heap::overflow`].
    unsafe fn release(&mut self, header: *mut Header) {
        unsafe {
            let index = (*header).index;
            self.overflow.swap_remove(index as usize);
            if let Some(&moved) = self.overflow.get(index as usize) {
                (*moved).index = index;
            }
            free(header);
        }
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        self.clear();
        // SAFETY: `new` allocated it with this layout.
        unsafe { alloc::dealloc(self.arena, layout(ARENA_BYTES)) };
    }
}

#[expect(clippy::cast_ptr_alignment, reason = "every block is aligned like a header")]
fn header_of(block: *mut u8) -> *mut Header {
    block.cast::<Header>().wrapping_sub(1)
}

fn layout(bytes: usize) -> Layout {
    Layout::from_size_align(bytes, ALIGNMENT).expect("a script's memory is limited")
}

fn allocate(bytes: usize) -> *mut u8 {
    // SAFETY: no caller asks for 0 bytes.
    let block = unsafe { alloc::alloc(layout(bytes)) };
    if block.is_null() { alloc::handle_alloc_error(layout(bytes)) } else { block }
}

/// # Safety
///
/// The header must be that of a live block outside the arena.
unsafe fn free(header: *mut Header) {
    unsafe { alloc::dealloc(header.cast(), layout(size_of::<Header>() + (*header).bytes as usize)) }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn blocks_keep_their_bytes_inside_and_outside_the_arena() {
        let (mut heap, mut random) = (Heap::new(), Xoshiro256PlusPlus::seed_from_u64(1));
        let mut blocks = [(ptr::null_mut(), 0); 40];
        for _ in 0..3_000 {
            let index = random.random_range(0..blocks.len());
            let ((block, old), new) = (blocks[index], random.random_range(0..20) * 251);
            let block = unsafe { heap.resize(block, old, new) };
            assert!((0..old.min(new)).all(|at| unsafe { *block.add(at) } == index as u8));
            unsafe { block.write_bytes(index as u8, new) };
            blocks[index] = (block, new);
            assert_eq!(heap.used, blocks.iter().map(|it| it.1).sum::<usize>());
        }
        assert!(heap.save().is_none());
        heap.limit = heap.used;
        assert!(unsafe { heap.resize(ptr::null_mut(), 0, 1) }.is_null());
    }
}
