//! Unpacks gzip as the program `gzip` does: several members, and any zeros after them.

use std::io::{self, BufRead, Read};

use flate2::bufread::GzDecoder;

pub(in crate::tools::import) const MAGIC: &[u8] = b"\x1f\x8b";

/// The unpacked bytes. Each member's checksum is verified at its end.
pub(in crate::tools::import) struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Gzip<R> {
    pub(in crate::tools::import) fn new(packed: R) -> Self {
        Self(Some(GzDecoder::new(packed)))
    }
}

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let count = member.read(buffer).map_err(explain)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let has_more = skip_zeros(member.get_mut())?;
            self.0 = self.0.take().filter(|_| has_more).map(|it| GzDecoder::new(it.into_inner()));
        }
        Ok(0)
    }
}

/// Skips the padding of tapes and block devices. Returns whether anything follows.
fn skip_zeros(packed: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let bytes = packed.fill_buf()?;
        match bytes.iter().take_while(|&&byte| byte == 0).count() {
            0 => return Ok(!bytes.is_empty()),
            zeros => packed.consume(zeros),
        }
    }
}

fn explain(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        io::Error::other("the gzip stream is truncated")
    } else if error.kind() == io::ErrorKind::InvalidInput {
        io::Error::other(format!("the gzip file is damaged ({error})"))
    } else {
        error
    }
}
