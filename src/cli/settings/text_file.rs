//! Small text files as people save them: UTF-8 with or without a byte order mark, or UTF-16, with
//! any line ends, and with or without a final one. A shell may have appended lines in its own
//! encoding.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytesize::ByteSize;
use encoding_rs::{Encoding, UTF_8, UTF_16LE};

/// Largest file of settings or tokens; a thousand tokens take a tenth of it.
pub(crate) const BYTES_MAX: u64 = 1024 * 1024;
/// Largest file with a session or a cursor, which grow with the ring.
pub(crate) const STATE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The text of a file. Byte order marks are dropped at the start of every line, because `cat`
/// leaves them there when it joins files.
pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(path, bytes_max)?).map(|text| with_unix_line_ends(&text))
}

/// The same, but invalid bytes become U+FFFD, so that they spoil only their own lines.
pub(crate) fn read_lossy(path: &Path, bytes_max: u64) -> io::Result<String> {
    Ok(with_unix_line_ends(&decode_lossy(&read_bytes(path, bytes_max)?).0))
}

fn with_unix_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Counts the bytes as they come, because a pipe or a device has no size.
fn read_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let why = format!("it is larger than {:.0}; is it the right file?", ByteSize(bytes_max));
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    match decode_lossy(bytes) {
        (text, None) => Ok(text),
        (_, Some(encoding)) => {
            let why = format!("it is not valid {}; save it as UTF-8", encoding.name());
            Err(io::Error::new(io::ErrorKind::InvalidData, why))
        }
    }
}

/// The text, and its encoding if some bytes are invalid in that.
fn decode_lossy(bytes: &[u8]) -> (String, Option<&'static Encoding>) {
    let appended = appended(bytes);
    let (text, encoding, is_malformed) =
        UTF_8.decode(appended.map_or(bytes, |(start, _)| &bytes[..start]));
    let mut text = text.into_owned();
    if let Some((start, encoding)) = appended {
        // The change of encoding shows where the new line begins.
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text.push_str(&encoding.decode_without_bom_handling(&bytes[start..]).0);
    }
    (text.replace("\n\u{feff}", "\n"), is_malformed.then_some(encoding))
}

/// The start and the encoding of ASCII lines that `>>` has added to a file of another encoding.
/// A Unix shell adds UTF-8, and Windows PowerShell adds UTF-16.
fn appended(bytes: &[u8]) -> Option<(usize, &'static Encoding)> {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    if Encoding::for_bom(bytes).is_none_or(|(encoding, _)| encoding == UTF_8) {
        let start = bytes.iter().position(|byte| *byte == 0)?.checked_sub(1)?;
        let mut units = bytes[start..].chunks(2);
        return units
            .all(|unit| matches!(unit, [low, 0] if is_text(low)))
            .then_some((start, UTF_16LE));
    }
    let start = (bytes.iter().rposition(|byte| *byte == 0)? + 1).next_multiple_of(2);
    let tail = bytes.get(start..)?;
    // Two bytes may be one last character of UTF-16.
    (tail.len() != 2 && tail.ends_with(b"\n") && tail.iter().all(is_text)).then_some((start, UTF_8))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        for (bytes, text) in [
            (&b"a\r\nb\r"[..], "a\nb\n"),
            (b"\xff\xfea\0cd\n", "a\ncd\n"),
            (b"\xef\xbb\xbfa\n\xef\xbb\xbfa", "a\na"),
            (b"\xfe\xff\0a\0\n", "a\n"),
        ] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(read(&path, BYTES_MAX).unwrap(), text, "{bytes:?}");
        }
        fs::write(&path, b"caf\xe9").unwrap();
        assert!(read(&path, BYTES_MAX).unwrap_err().to_string().contains("save it as UTF-8"));
        assert_eq!(read_lossy(&path, BYTES_MAX).unwrap(), "caf\u{fffd}");
    }
}
