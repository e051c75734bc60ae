//! The RDB format of Redis, which `DUMP`, `RESTORE`, the import and the export share. The importer
//! reads the records around the values of a file itself.
//!
//! | where | what |
//! | --- | --- |
//! | `reader`, `packed` | numbers, strings and the checksum; many elements in one string |
//! | `value`, `stream`, `template`, `skip` | reading a value in any encoding |
//! | `document` | reading and writing a JSON document |
//! | `text` | the JSON text that reading a collection yields |
//! | `writer/` | writing a value or a file, for Redis 7.0, or for 7.4 if fields have TTLs |
//! | `dump` | the payload of `DUMP`: a value, a version and a checksum |

mod document;
pub(crate) mod dump;
mod packed;
mod reader;
pub mod skip;
mod stream;
mod template;
mod text;
mod value;
pub(crate) mod writer;

pub use super::functions::{LIBRARIES_KEY, replaces_library};
pub use super::whole::{has_field_ttls, parse_fields};
pub use reader::{Reader, corrupt};
pub use stream::lost_of_stream;
pub use template::Templates;
pub use text::Text;
pub use value::Value;
pub use writer::{FileWriter, LibraryChanges, ValueWriter};

/// Begins what modules have attached to the next key.
pub const KEY_METADATA: u8 = 243;
/// Begins the source of a library of functions.
pub const FUNCTION: u8 = 245;
