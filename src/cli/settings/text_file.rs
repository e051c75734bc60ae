//! Small text files as people save them: UTF-8 with or without a byte order mark, or UTF-16, with
//! any line ends, and with or without a final one. A shell may have appended lines in its own
//! encoding.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use bytesize::ByteSize;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Largest file of settings or tokens; a thousand tokens take a tenth of it.
pub(crate) const BYTES_MAX: u64 = 1024 * 1024;
/// Largest file with a session or a cursor, which grow with the ring.
pub(crate) const STATE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The text of a file. Byte order marks are dropped at the start of every line, because `cat`
/// leaves them there when it joins files.
pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    let (text, _) = decode(&read_bytes(path, bytes_max)?)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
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

/// Adds a line in the file's encoding, and fsyncs it. A new file is readable only by its owner.
pub(crate) fn append_line(path: &Path, line: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    let (text, encoding) = decode(&read_bytes(path, BYTES_MAX)?)?;
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let start = if text.is_empty() || text.ends_with('\n') { "" } else { newline };
    let added = format!("{start}{line}{newline}");
    let bytes = if encoding == UTF_16LE {
        added.encode_utf16().flat_map(u16::to_le_bytes).collect()
    } else if encoding == UTF_16BE {
        added.encode_utf16().flat_map(u16::to_be_bytes).collect()
    } else {
        added.into_bytes()
    };
    file.write_all(&bytes)?;
    file.sync_all()
}

/// The text, and the encoding of its last line.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<(String, &'static Encoding)> {
    let appended = appended(bytes);
    let (text, encoding, is_malformed) =
        UTF_8.decode(appended.map_or(bytes, |(start, _)| &bytes[..start]));
    if is_malformed {
        let why = format!("it is not valid {}; save it as UTF-8", encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    let mut text = text.into_owned();
    if let Some((start, encoding)) = appended {
        // The change of encoding shows where the new line begins.
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text.push_str(&encoding.decode_without_bom_handling(&bytes[start..]).0);
    }
    Ok((text.replace("\n\u{feff}", "\n"), appended.map_or(encoding, |(_, last)| last)))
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
    fn a_line_is_appended_on_its_own_line_in_every_encoding() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        for (before, after) in [
            (&b""[..], "b\n"),
            (b"a", "a\nb\n"),
            (b"a\n", "a\nb\n"),
            (b"a\r\n", "a\r\nb\r\n"),
            (b"\xff\xfea\0cd\n", "a\ncd\nb\n"),
            (b"\xef\xbb\xbf", "b\n"),
            (b"\xef\xbb\xbfa\n\xef\xbb\xbfa", "a\na\nb\n"),
            (b"\xff\xfea\0", "a\nb\n"),
            (b"\xfe\xff\0a\0\n", "a\nb\n"),
        ] {
            fs::write(&path, before).unwrap();
            append_line(&path, "b").unwrap();
            assert_eq!(decode(&fs::read(&path).unwrap()).unwrap().0, after, "{before:?}");
        }
        fs::write(&path, b"caf\xe9").unwrap();
        assert!(read(&path, BYTES_MAX).unwrap_err().to_string().contains("save it as UTF-8"));
    }
}
