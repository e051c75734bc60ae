//! A connection's unsent output: its own bytes, and published messages that it shares with others.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use bytes::{Buf as _, BytesMut};

use super::buffer::Buffer;

/// Shorter pieces are gathered into one write of this size.
const GATHERED_BYTES: usize = 64 * 1024;

/// The body of a published message. It counts once in its thread's client memory, until the last
/// subscriber has sent it.
#[derive(Debug)]
pub(super) struct Body {
    bytes: Box<[u8]>,
    kept: Rc<Cell<usize>>,
}

impl Body {
    /// Copies the bytes, because a slice would pin the whole buffer in which they arrived.
    pub(super) fn new(bytes: &[u8], kept: &Rc<Cell<usize>>) -> Rc<Self> {
        kept.update(|kept| kept + bytes.len());
        Rc::new(Self { bytes: bytes.into(), kept: Rc::clone(kept) })
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        self.kept.update(|kept| kept - self.bytes.len());
    }
}

#[derive(Debug, Default)]
pub(super) struct Output {
    own: Buffer,
    /// `None` while no body waits.
    shared: Option<Box<Bodies>>,
    is_abandoned: bool,
}

#[derive(Debug, Default)]
struct Bodies {
    /// Each with the number of own bytes between the previous body and itself.
    queue: VecDeque<(usize, Rc<Body>)>,
    /// The sum of those numbers.
    own_bytes: usize,
    unsent_bytes: usize,
    /// What has been sent of the first body.
    offset: usize,
}

impl Output {
    /// The connection's own bytes, for appending.
    pub(super) fn edit(&mut self) -> &mut BytesMut {
        self.own.edit()
    }

    /// Appends a body. Own bytes must follow it.
    pub(super) fn share(&mut self, body: &Rc<Body>) {
        let bodies = self.shared.get_or_insert_default();
        bodies.queue.push_back((self.own.len() - bodies.own_bytes, Rc::clone(body)));
        bodies.own_bytes = self.own.len();
        bodies.unsent_bytes += body.bytes.len();
    }

    pub(super) fn len(&self) -> usize {
        self.own.len() + self.shared_bytes()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    pub(super) fn shared_bytes(&self) -> usize {
        self.shared.as_ref().map_or(0, |bodies| bodies.unsent_bytes)
    }

    /// The memory held, without the bodies.
    pub(super) fn kept_bytes(&self) -> usize {
        let places = self.shared.as_ref().map_or(0, |bodies| bodies.queue.capacity());
        self.own.kept_bytes() + places * size_of::<(usize, Rc<Body>)>()
    }

    pub(super) fn trim(&mut self) {
        self.own.trim();
    }

    /// Frees everything. A message may be half sent, so later writes fail.
    pub(super) fn abandon(&mut self) {
        *self = Self { is_abandoned: true, ..Self::default() };
    }

    /// Offers the first bytes to `write`, and removes as many as it takes. After an error, the next
    /// offer begins with the same bytes, as TLS requires.
    pub(super) fn write_to(
        &mut self,
        write: impl FnOnce(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.is_abandoned {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let Some(bodies) = &mut self.shared else {
            return write(&self.own).inspect(|&written| self.own.edit().advance(written));
        };
        let written = match bodies.queue.front() {
            Some((0, body)) if body.bytes.len() - bodies.offset >= GATHERED_BYTES => {
                write(&body.bytes[bodies.offset..])?
            }
            Some(_) | None => write(&bodies.gather(&self.own))?,
        };
        self.own.edit().advance(written - bodies.advance(written));
        self.shared.take_if(|bodies| bodies.queue.is_empty());
        Ok(written)
    }
}

impl Bodies {
    /// A copy of the start of the output.
    fn gather(&self, mut own: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(GATHERED_BYTES.min(own.len() + self.unsent_bytes));
        let mut add = |piece: &[u8]| {
            out.extend_from_slice(&piece[..piece.len().min(GATHERED_BYTES - out.len())]);
            out.len() < GATHERED_BYTES
        };
        let mut offset = self.offset;
        for (before, body) in &self.queue {
            if !(add(&own[..*before]) && add(&body.bytes[offset..])) {
                break;
            }
            (own, offset) = (&own[*before..], 0);
        }
        add(own);
        out
    }

    /// Moves past `count` bytes of the output, and returns how many of them were in bodies.
    fn advance(&mut self, mut count: usize) -> usize {
        let unsent_before = self.unsent_bytes;
        while count > 0
            && let Some((before, body)) = self.queue.front_mut()
        {
            let own = count.min(*before);
            let shared = (count - own).min(body.bytes.len() - self.offset);
            *before -= own;
            self.own_bytes -= own;
            self.unsent_bytes -= shared;
            self.offset += shared;
            count -= own + shared;
            if *before == 0 && self.offset == body.bytes.len() {
                self.queue.pop_front();
                self.offset = 0;
            }
        }
        unsent_before - self.unsent_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_count_once_and_are_sent_in_their_places_however_much_a_write_takes() {
        let (kept, sizes) = (Rc::default(), [300, 3 * GATHERED_BYTES, 1, 5_000]);
        let mut outputs = [101, 4_096, usize::MAX].map(|step| (step, Output::default()));
        let mut expected = Vec::new();
        for size in sizes {
            let bytes: Vec<u8> = (0..251).cycle().take(size).collect();
            let body = Body::new(&bytes, &kept);
            for (_, output) in &mut outputs {
                output.edit().extend_from_slice(b"head");
                output.share(&body);
                output.edit().extend_from_slice(b"end");
            }
            expected.extend([b"head", &bytes[..], b"end"].concat());
        }
        for (step, output) in &mut outputs {
            assert_eq!(kept.get(), sizes.iter().sum::<usize>());
            let mut sent: Vec<u8> = Vec::new();
            while !output.is_empty() {
                assert_eq!(output.len(), expected.len() - sent.len());
                let write = |it: &[u8]| io::Write::write(&mut sent, &it[..it.len().min(*step)]);
                output.write_to(write).unwrap();
            }
            assert!(sent == expected, "the bytes differ");
        }
        assert_eq!(kept.get(), 0);
    }
}
