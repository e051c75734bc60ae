//! Asks the memory for what is about to be read.
//!
//! A search waits for each cache line before it knows the next one. So many searches go side by
//! side, a step at a time, and what each needs for its next step is on its way meanwhile. It
//! changes no result. Source: "group prefetching" of Chen, Ailamaki, Gibbons and Mowry (2004).

use branches::prefetch_read_data;

/// Searches from which on it pays to look ahead.
pub(crate) const FORESEEN_MIN: usize = 8;
/// Searches that go side by side: what they fetch is still there when it is needed.
pub(crate) const AT_ONCE: usize = 64;

/// Bytes that come at once.
const LINE_BYTES: usize = 64;
/// Bytes of one thing that are asked for: the processor sees by itself that more of it follow.
const BYTES_MAX: usize = 384;

/// Has the beginning of something fetched, and does not wait for it.
#[inline]
pub(crate) fn fetch<T: ?Sized>(thing: &T) {
    let start = std::ptr::from_ref(thing).cast::<u8>();
    let bytes = size_of_val(thing).min(BYTES_MAX);
    for line in 0..bytes.div_ceil(LINE_BYTES) {
        prefetch_read_data::<_, 0>(start.wrapping_add(line * LINE_BYTES));
    }
    // It need not begin where a line does.
    prefetch_read_data::<_, 0>(start.wrapping_add(bytes.saturating_sub(1)));
}
