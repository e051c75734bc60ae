//! Reads keys and values from arguments, files and stdin.

use std::ffi::{OsStr, OsString};
use std::io::{Cursor, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use peerage_core::api::{Expiry, TTL_WORDS};
use peerage_core::limits;

use crate::cli::failure::Failure;
use crate::cli::output::text;

/// The bytes of an argument, decoded from base64 if requested.
pub(crate) fn bytes(argument: &OsStr, base64: bool) -> Result<Vec<u8>, Failure> {
    if !base64 {
        return Ok(argument.as_bytes().to_vec());
    }
    let text = argument.to_str().unwrap_or("\u{fffd}");
    text::from_base64(text)
        .map_err(|why| Failure::Usage(format!("{}: {why}", text::printable(argument.as_bytes()))))
}

/// Validates a TTL in seconds, in the protocol's format.
pub(crate) fn seconds(text: &str) -> Result<String, String> {
    match Expiry::after_seconds(text) {
        Some(_) => Ok(String::from(text)),
        None => Err(format!("it must be {TTL_WORDS}")),
    }
}

/// The value to write: from the argument, from stdin if the argument is `-`, or from a file.
pub(crate) fn value(
    argument: Option<&OsString>,
    file: Option<&PathBuf>,
    base64: bool,
) -> Result<Vec<u8>, Failure> {
    let (source, name) = source(argument, file, base64)?;
    read_bounded(source, &name)
}

/// Opens the value to write, and returns the name of its source too.
pub(crate) fn source(
    argument: Option<&OsString>,
    file: Option<&PathBuf>,
    base64: bool,
) -> Result<(Box<dyn Read>, String), Failure> {
    match (argument, file) {
        (Some(argument), None) if argument == "-" => {
            Ok((Box::new(std::io::stdin().lock()), String::from("stdin")))
        }
        (Some(argument), None) => {
            Ok((Box::new(Cursor::new(bytes(argument, base64)?)), String::from("the value")))
        }
        (None, Some(path)) => {
            let name = path.display().to_string();
            let file = std::fs::File::open(path)
                .map_err(|error| Failure::Usage(format!("cannot open {name}: {error}")))?;
            Ok((Box::new(file), name))
        }
        (None, None) | (Some(_), Some(_)) => Err(Failure::Usage(String::from(
            "missing value: give a value, - for stdin, or --value-file",
        ))),
    }
}

/// Reads all of `source`, but never buffers more than the largest value that any node accepts.
fn read_bounded(source: impl Read, name: &str) -> Result<Vec<u8>, Failure> {
    let max = limits::VALUE_BYTES_CEILING;
    let bound = u64::try_from(max).expect("the bound fits 64 bits") + 1;
    let mut bytes = Vec::new();
    source
        .take(bound)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::Failed(format!("cannot read {name}: {error}")))?;
    if bytes.len() > max {
        return Err(Failure::Usage(format!(
            "{name} is larger than the maximum value size of {max} bytes"
        )));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_taken_byte_by_byte_or_decoded() {
        let raw = OsStr::from_bytes(b"\xff/w==");
        assert_eq!(bytes(raw, false).unwrap(), b"\xff/w==");
        assert_eq!(bytes(OsStr::new("/w=="), true).unwrap(), b"\xff");
        assert_eq!(bytes(raw, true).unwrap_err().code(), 2);
    }

    #[test]
    fn a_ttl_is_a_number_of_seconds() {
        assert_eq!(seconds("1.5"), Ok(String::from("1.5")));
        assert!(seconds("1.5s").unwrap_err().contains("seconds"));
        assert!(seconds("0").is_err());
    }

    #[test]
    fn a_value_has_one_source_and_a_bound() {
        assert_eq!(value(None, None, false).unwrap_err().code(), 2);
        let endless = std::io::repeat(7);
        assert_eq!(read_bounded(endless, "it").unwrap_err().code(), 2);
        assert_eq!(read_bounded(&b"abc"[..], "it").unwrap(), b"abc");
    }
}
