//! A JSON document as the JSON module of Redis saves it: the id of the module's type, the text as a
//! tagged string, and an end tag.

use std::io::{self, Read};

use super::reader::{Reader, corrupt};
use super::skip;
use super::writer::{put_number, put_string};

/// The name `ReJSON-RL` in the upper 54 bits of an id. The lower bits hold a version.
const TYPE: u64 = 0x45e2_5238_df91_2c00;
/// The version that is written. Version 2 has further items after the text.
const VERSION: u64 = 3;
const STRING_TAG: u64 = 5;
const END_TAG: u64 = 0;

/// Reads the value of a module. Returns its text if it is a document, or why it cannot be copied.
pub(super) fn read(reader: &mut Reader<impl Read>) -> io::Result<Result<Vec<u8>, String>> {
    let id = reader.number()?;
    let text = match id ^ TYPE {
        2 | VERSION if reader.number()? == STRING_TAG => Ok(reader.string()?),
        2 | VERSION => return Err(corrupt("a JSON document does not begin with its text")),
        version @ ..1024 => {
            Err(format!("version {version} of the type ReJSON-RL is not supported"))
        }
        _ => Err(format!("its type {} belongs to a Redis module", skip::type_name(id))),
    };
    skip::tagged_items(reader)?;
    Ok(text)
}

pub(super) fn put(out: &mut Vec<u8>, text: &[u8]) {
    put_number(out, TYPE | VERSION);
    put_number(out, STRING_TAG);
    put_string(out, text);
    put_number(out, END_TAG);
}
