//! The templates of the differential test, by type. `commands` explains their notation.

pub(crate) mod bits;
pub(crate) mod lists;
pub(crate) mod sorted_sets;
pub(crate) mod streams;
