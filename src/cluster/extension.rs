//! Feature levels, and the part of a layout that exists from level 2 on.
//!
//! A level-1 layout is encoded exactly as the first release encoded it, so its hash never changes.
//! A level-2 layout is the same bytes followed by the [`Extension`].

use serde::{Deserialize, Serialize};

/// The feature level of the first release: a fixed ring, and no [`Extension`].
pub const LEVEL_1: u32 = 1;
/// The feature level that adds the [`Extension`], and with it ring changes.
pub const LEVEL_2: u32 = 2;
/// The newest level that this version reads. New clusters start at it.
pub const LEVEL_MAX: u32 = LEVEL_2;

/// The fields of a layout that exist from feature level 2 on. A level-1 layout has the default.
///
/// The encoding is positional: once a level is released, its fields and their order are frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extension {}
