//! Small text files as editors save them: UTF-8 with or without a byte order mark, or UTF-16 with
//! one, and with or without a final newline.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The text of a file. Byte order marks are dropped at the start of every line, because `cat`
/// leaves them there when it joins files.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map(|(text, _)| text)
}

/// Adds a line in the file's encoding, and fsyncs it. A new file is readable only by its owner.
pub(crate) fn append_line(path: &Path, line: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    let (text, encoding) = decode(&fs::read(path)?)?;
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

pub(crate) fn decode(bytes: &[u8]) -> io::Result<(String, &'static Encoding)> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let why = format!("it is not valid {}; save it as UTF-8", encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok((text.replace("\n\u{feff}", "\n"), encoding))
}

#[cfg(test)]
mod tests {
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
            (b"\xef\xbb\xbf", "b\n"),
            (b"\xef\xbb\xbfa\n\xef\xbb\xbfa", "a\na\nb\n"),
            (b"\xff\xfea\0", "a\nb\n"),
            (b"\xfe\xff\0a\0\n", "a\nb\n"),
        ] {
            fs::write(&path, before).unwrap();
            append_line(&path, "b").unwrap();
            assert_eq!(read(&path).unwrap(), after, "{before:?}");
        }
        fs::write(&path, b"caf\xe9").unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("save it as UTF-8"));
    }
}
