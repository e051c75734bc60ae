//! Builds a listpack: its size and its number of elements, the elements, and an end mark.

use super::put_length;

/// The bytes around the elements.
const FRAME_BYTES: usize = 7;
/// The sizes from which Redis 7 takes one more byte for the length behind an element.
const LENGTH_STEPS: [usize; 4] = [1 << 7, (1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

/// Redis 8.8 and Valkey 9.1 take that byte one size later. No encoding of an element of exactly
/// such a size suits both them and Redis 7, and the version of a file does not tell which it has.
#[derive(Debug, Default)]
pub(super) struct Dialect {
    pub(super) is_newer: bool,
    /// Whether there was such an element.
    pub(super) matters: bool,
}

pub(super) struct Listpack<'a> {
    dialect: &'a mut Dialect,
    elements: Vec<u8>,
    /// The maximum stands for any higher number.
    count: u16,
}

impl<'a> Listpack<'a> {
    pub(super) fn new(dialect: &'a mut Dialect) -> Self {
        Self { dialect, elements: Vec::new(), count: 0 }
    }

    /// Adds a number. Redis reads those from 2^63 on as negative.
    pub(super) fn number(&mut self, number: u64) {
        let bytes = number.to_le_bytes();
        match number {
            0..0x80 => self.push(&bytes[..1], &[]),
            0x80..0x8000 => self.push(&[0xf1], &bytes[..2]),
            _ => self.push(&[0xf4], &bytes),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        let length = size(string.len());
        match string.len() {
            0..0x40 => self.push(&[0x80 | length[0]], string),
            0x40..0x1000 => self.push(&[0xe0 | length[1], length[0]], string),
            _ => self.push(&[0xf0, length[0], length[1], length[2], length[3]], string),
        }
    }

    /// Appends the listpack as an RDB string.
    pub(super) fn put(self, out: &mut Vec<u8>) {
        let bytes = FRAME_BYTES + self.elements.len();
        put_length(out, bytes);
        out.extend(size(bytes));
        out.extend(self.count.to_le_bytes());
        out.extend(self.elements);
        out.push(0xff);
    }

    fn push(&mut self, head: &[u8], body: &[u8]) {
        self.elements.extend_from_slice(head);
        self.elements.extend_from_slice(body);
        let length = head.len() + body.len();
        let differs = LENGTH_STEPS[1..].contains(&length);
        self.dialect.matters |= differs;
        let steps = LENGTH_STEPS.partition_point(|&step| step <= length);
        let highest = steps - usize::from(differs && self.dialect.is_newer);
        for place in (0..=highest).rev() {
            let digit = size(length >> (7 * place))[0] & 0x7f;
            self.elements.push(if place == highest { digit } else { 0x80 | digit });
        }
        self.count = self.count.saturating_add(1);
    }
}

fn size(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("a listpack holds a few values of bounded size").to_le_bytes()
}
