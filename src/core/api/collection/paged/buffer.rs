//! The bytes of a page, which are shared with its stored form until the page changes.

use std::ops::Deref;

use bytes::Bytes;

/// A part of up to this many bytes is copied out of its page, so that it does not keep that alive.
const COPIED_BYTES_MAX: usize = 256;
/// A larger page holds a large element, which must be readable without a copy.
pub(super) const SMALL_PAGE_BYTES_MAX: usize = 8 * 1024;
/// The room for insertions that the first change of a page reserves.
const SPARE_BYTES: usize = 256;

#[derive(Clone, Debug, Eq)]
pub(super) enum Buffer {
    Shared(Bytes),
    /// At most [`SMALL_PAGE_BYTES_MAX`] bytes.
    Owned(Vec<u8>),
}

impl Buffer {
    #[inline]
    pub(super) fn edit(&mut self, change: impl FnOnce(&mut Vec<u8>)) {
        if let Self::Shared(shared) = self {
            *self = Self::Owned(unshare(std::mem::take(shared)));
        }
        let Self::Owned(bytes) = self else { unreachable!("the bytes were just taken over") };
        change(bytes);
        if bytes.len() > SMALL_PAGE_BYTES_MAX {
            *self = Self::Shared(std::mem::take(bytes).into());
        }
    }

    /// Turns a slice of the buffer into a value that may outlive it.
    pub(super) fn extract(&self, part: &[u8]) -> Bytes {
        match self {
            _ if part.is_empty() => Bytes::new(),
            Self::Shared(shared) if part.len() > COPIED_BYTES_MAX => shared.slice_ref(part),
            Self::Shared(_) | Self::Owned(_) => Box::<[u8]>::from(part).into(),
        }
    }
}

fn unshare(shared: Bytes) -> Vec<u8> {
    if shared.len() > SMALL_PAGE_BYTES_MAX {
        return shared.into();
    }
    let mut bytes = Vec::with_capacity(shared.len() + SPARE_BYTES);
    bytes.extend_from_slice(&shared);
    bytes
}

impl Default for Buffer {
    fn default() -> Self {
        Self::Owned(Vec::new())
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Shared(bytes) => bytes,
            Self::Owned(bytes) => bytes,
        }
    }
}

impl PartialEq for Buffer {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}
