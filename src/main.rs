//! The `peerage` binary.

use std::alloc::{GlobalAlloc, Layout};
use std::process::ExitCode;

use libmimalloc_sys::{mi_malloc, mi_realloc};
use mimalloc::MiMalloc;

/// Keys and values are small, vary in size, and are often freed by another thread. The system
/// allocator spends a fifth of a busy node's time on that pattern.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// mimalloc, using its aligned functions only where the default alignment is not enough. They carve
/// many sizes out of larger blocks, at four times the instructions.
struct Allocator;

/// The default alignment of every allocation of at least this many bytes.
const ALIGNMENT: usize = 16;

/// Whether a plain allocation of `bytes` bytes satisfies the layout's alignment.
fn is_plain(layout: Layout, bytes: usize) -> bool {
    layout.align() <= ALIGNMENT && layout.align() <= bytes
}

// SAFETY: each call goes to mimalloc, with the promises of its caller; what one of its functions
// allocates any other may grow or free.
#[expect(unsafe_code, reason = "an allocator has no other interface")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_plain(layout, layout.size()) {
            // SAFETY: any size may be asked for.
            return unsafe { mi_malloc(layout.size()) }.cast();
        }
        // SAFETY: see above.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, piece: *mut u8, layout: Layout) {
        // SAFETY: see above.
        unsafe { MiMalloc.dealloc(piece, layout) }
    }

    unsafe fn realloc(&self, piece: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        if is_plain(layout, bytes) {
            // SAFETY: the caller got the piece from here.
            return unsafe { mi_realloc(piece.cast(), bytes) }.cast();
        }
        // SAFETY: see above.
        unsafe { MiMalloc.realloc(piece, layout, bytes) }
    }
}

fn main() -> ExitCode {
    peerage::cli::main()
}
