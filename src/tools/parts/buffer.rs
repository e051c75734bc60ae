//! Holds pieces of output back until it is certain that they belong together.

use std::io::{self, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};

use crate::tools::failure::Failure;
use crate::tools::host::{File, Host};

/// The bytes in memory at which they move to a temporary file.
const MEMORY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Byte strings in their order, each with a label.
pub(crate) struct Buffer<L> {
    host: Host,
    folder: PathBuf,
    /// The older bytes. The file has no name, so it goes when the process ends.
    file: Option<File>,
    newest: Vec<u8>,
    pieces: Vec<(L, usize)>,
}

impl<L> Buffer<L> {
    /// A buffer that uses the default folder for temporary files.
    pub(crate) fn new(host: &Host) -> Self {
        Self::in_folder(host, host.files.temporary_folder())
    }

    /// A buffer whose file, if it needs one, lies in `folder`.
    pub(crate) fn in_folder(host: &Host, folder: PathBuf) -> Self {
        Self { host: host.clone(), folder, file: None, newest: Vec::new(), pieces: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.pieces.len()
    }

    pub(crate) fn push(&mut self, label: L, bytes: &[u8]) -> Result<(), Failure> {
        self.pieces.push((label, bytes.len()));
        self.newest.extend_from_slice(bytes);
        if self.newest.len() > MEMORY_BYTES_MAX {
            self.spill().map_err(|error| self.failure(&error))?;
        }
        Ok(())
    }

    /// Passes on every piece, and leaves the buffer empty.
    pub(crate) fn drain(
        &mut self,
        mut emit: impl FnMut(L, Vec<u8>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut bytes: Box<dyn Read> = Box::new(io::Cursor::new(std::mem::take(&mut self.newest)));
        if let Some(mut file) = self.file.take() {
            file.rewind().map_err(|error| self.failure(&error))?;
            bytes = Box::new(BufReader::new(file).chain(bytes));
        }
        for (label, length) in std::mem::take(&mut self.pieces) {
            let mut piece = vec![0; length];
            bytes.read_exact(&mut piece).map_err(|error| self.failure(&error))?;
            emit(label, piece)?;
        }
        Ok(())
    }

    fn spill(&mut self) -> io::Result<()> {
        let newest = std::mem::take(&mut self.newest);
        if let Some(file) = &mut self.file {
            return file.write_all(&newest);
        }
        self.file.insert(self.host.files.temporary(&self.folder)?).write_all(&newest)
    }

    fn failure(&self, error: &io::Error) -> Failure {
        cannot_keep(&self.host, &self.folder, error)
    }
}

/// The failure of a temporary file.
pub(crate) fn cannot_keep(host: &Host, folder: &Path, error: &io::Error) -> Failure {
    let is_default = folder == host.files.temporary_folder();
    let advice = if is_default { "; set TMPDIR to a directory with room" } else { "" };
    let folder = folder.display();
    Failure::Failed(format!("cannot keep a temporary file in {folder}: {error}{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::tests::test_host;

    #[test]
    fn pieces_return_in_order_from_the_file_and_from_memory() {
        let pieces: Vec<_> = (0..5_u8).map(|it| (it, vec![it; MEMORY_BYTES_MAX / 2])).collect();
        let (mut buffer, mut found) = (Buffer::new(&test_host()), Vec::new());
        for (label, bytes) in &pieces {
            buffer.push(*label, bytes).unwrap();
        }
        assert!(buffer.file.is_some() && !buffer.newest.is_empty());
        let keep = |label, bytes| {
            found.push((label, bytes));
            Ok(())
        };
        buffer.drain(keep).unwrap();
        assert!(found == pieces && buffer.len() == 0);
    }
}
