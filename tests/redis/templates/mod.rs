//! The templates of the differential test, by type. `commands` explains their notation.

pub(crate) mod lists;
