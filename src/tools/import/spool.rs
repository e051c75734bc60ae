//! Lets a pipe be read again from its start, so that it can be checked before anything is stored.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::rc::Rc;

use super::input::has_checksum;
use crate::tools::host::{File, Host};

/// Most bytes of a pipe that are kept in memory.
const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A reader of a pipe. Each [`Spool::again`] has a position of its own.
pub(super) struct Spool {
    shared: Rc<RefCell<Shared>>,
    position: usize,
}

struct Shared {
    host: Host,
    pipe: Box<dyn Read>,
    /// Bytes read from the pipe.
    length: usize,
    kept: Kept,
}

/// Where the bytes that were read are.
enum Kept {
    Memory(Vec<u8>),
    /// A long input with a checksum. The file has no name, so nothing is left behind.
    File(File),
    /// Any other long input.
    Nowhere,
}

impl Spool {
    pub(super) fn new(host: &Host, pipe: Box<dyn Read>) -> Self {
        let shared = Shared { host: host.clone(), pipe, length: 0, kept: Kept::Memory(Vec::new()) };
        Self { shared: Rc::new(RefCell::new(shared)), position: 0 }
    }

    /// A reader from the start, if that is still there. Earlier readers must no longer be used.
    pub(super) fn again(&self) -> Option<Self> {
        let is_kept = !matches!(self.shared.borrow().kept, Kept::Nowhere);
        is_kept.then(|| Self { shared: Rc::clone(&self.shared), position: 0 })
    }
}

impl Read for Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let shared = &mut *self.shared.borrow_mut();
        let is_behind = self.position < shared.length;
        let count = match &shared.kept {
            Kept::Memory(bytes) if is_behind => (&bytes[self.position..]).read(buffer)?,
            Kept::File(file) if is_behind => file.read_at(buffer, self.position as u64)?,
            Kept::Memory(_) | Kept::File(_) | Kept::Nowhere => {
                let count = shared.pipe.read(buffer)?;
                shared.keep(&buffer[..count]).map_err(|error| {
                    io::Error::other(format!("cannot keep a copy of the pipe in TMPDIR: {error}"))
                })?;
                count
            }
        };
        self.position += count;
        Ok(count)
    }
}

impl Shared {
    fn keep(&mut self, new: &[u8]) -> io::Result<()> {
        self.length += new.len();
        match &mut self.kept {
            Kept::Memory(bytes) if self.length <= MEMORY_BYTES_MAX => bytes.extend_from_slice(new),
            Kept::Memory(bytes) if has_checksum(bytes) => {
                let mut file = self.host.files.temporary(&self.host.files.temporary_folder())?;
                file.write_all(bytes)?;
                file.write_all(new)?;
                self.kept = Kept::File(file);
            }
            Kept::File(file) => file.write_all(new)?,
            Kept::Memory(_) | Kept::Nowhere => self.kept = Kept::Nowhere,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::tests::test_host;

    #[test]
    fn a_long_pipe_can_be_read_again_only_if_it_has_a_checksum() {
        for (start, is_kept) in [("REDIS0011", true), ("key,value", false)] {
            let bytes = [start.as_bytes(), &b"0123456".repeat(MEMORY_BYTES_MAX / 6)].concat();
            let mut spool = Spool::new(&test_host(), Box::new(io::Cursor::new(bytes.clone())));
            let most = bytes.len() as u64 - 10;
            io::copy(&mut spool.by_ref().take(most), &mut io::sink()).unwrap();
            let mut read = Vec::new();
            let again = spool.again().map(|mut it| it.read_to_end(&mut read).unwrap());
            assert_eq!((again.is_some(), read == bytes), (is_kept, is_kept));
        }
    }
}
