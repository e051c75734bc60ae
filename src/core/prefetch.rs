//! Software prefetching into the CPU cache.
//!
//! A search must wait for each cache line before it knows the next. Interleaving many searches, one
//! step at a time, overlaps those cache misses. Prefetching never changes a result. Source: "group
//! prefetching" of Chen, Ailamaki, Gibbons and Mowry (2004).

use branches::prefetch_read_data;

/// The minimum number of searches for which prefetching pays off.
pub(crate) const FORESEEN_MIN: usize = 8;
/// The number of interleaved searches; few enough that prefetched lines stay cached until used.
pub(crate) const AT_ONCE: usize = 64;

/// The cache line size.
const LINE_BYTES: usize = 64;
/// The most bytes prefetched per object; the hardware prefetcher covers the rest.
const BYTES_MAX: usize = 384;

/// Prefetches the start of `thing` without waiting for it.
#[inline]
pub fn fetch<T: ?Sized>(thing: &T) {
    let start = std::ptr::from_ref(thing).cast::<u8>();
    let bytes = size_of_val(thing).min(BYTES_MAX);
    for line in 0..bytes.div_ceil(LINE_BYTES) {
        prefetch_read_data::<_, 0>(start.wrapping_add(line * LINE_BYTES));
    }
    // The object may not be aligned to a cache line, so fetch its last byte too.
    prefetch_read_data::<_, 0>(start.wrapping_add(bytes.saturating_sub(1)));
}
