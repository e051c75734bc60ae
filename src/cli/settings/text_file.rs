//! Small text files as people save them: UTF-8 with or without a byte order mark, or UTF-16 with
//! one, with any line ends, and with or without a final one.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytesize::ByteSize;
use encoding_rs::UTF_8;

/// Largest file of settings or tokens; a thousand tokens take a tenth of it.
pub(crate) const BYTES_MAX: u64 = 1024 * 1024;
/// Largest file with a session or a cursor, which grow with the ring.
pub(crate) const STATE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The text of a file.
pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(path, bytes_max)?).map(|text| plain_lines(&text))
}

/// The same, but invalid bytes become U+FFFD, so that they spoil only their own lines.
pub(crate) fn read_lossy(path: &Path, bytes_max: u64) -> io::Result<String> {
    Ok(plain_lines(&UTF_8.decode(&read_bytes(path, bytes_max)?).0))
}

/// Unix line ends, and none of the byte order marks that `cat` leaves when it joins files.
fn plain_lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n")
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

/// UTF-8, unless a byte order mark says otherwise.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        let why = format!("it is not {} text throughout; save it as UTF-8", encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text.into_owned())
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
            (b"\xff\xfea\0\r\0\n\0", "a\n"),
            (b"\xef\xbb\xbfa\n\xef\xbb\xbfa", "a\na"),
            (b"\xfe\xff\0a\0\n", "a\n"),
        ] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(read(&path, BYTES_MAX).unwrap(), text, "{bytes:?}");
        }
        for bytes in [&b"\xff\xfea\0cd\n"[..], b"a\nb\0", b"caf\xe9"] {
            fs::write(&path, bytes).unwrap();
            assert!(read(&path, BYTES_MAX).unwrap_err().to_string().contains("save it as UTF-8"));
        }
        assert_eq!(read_lossy(&path, BYTES_MAX).unwrap(), "caf\u{fffd}");
    }
}
