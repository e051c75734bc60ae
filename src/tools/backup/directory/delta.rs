//! The difference between two versions of a page.
//!
//! It is a sequence of steps. Each has some new bytes with their length, and then the offset and
//! the length of old bytes to copy. All numbers are varints.

use peerage_core::encoding::put_varint;

use crate::tools::backup::keys::{put_bytes, take_bytes, take_number};

/// The bytes by which a moved run is found.
const WINDOW_BYTES: usize = 16;
/// A shorter run takes no more room than the step that would copy it.
const RUN_BYTES_MIN: usize = 6;

pub(super) fn between(old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut offsets = vec![0; 4 * old.len() + 1];
    let size = offsets.len();
    for (offset, window) in old.array_windows().enumerate().rev() {
        offsets[place_of(window, size)] = offset;
    }
    // The ends of the last run that was copied, in both versions.
    let (mut old_end, mut new_end) = (0, 0);
    let (mut delta, mut at) = (Vec::new(), 0);
    while at < new.len() && !old.is_empty() {
        let rest = &new[at..];
        let run = |from: usize| {
            (old.iter().skip(from).zip(rest).take_while(|(old, new)| old == new).count(), from)
        };
        let moved = rest.first_chunk().map_or(0, |window| offsets[place_of(window, size)]);
        let (length, from) = run(moved)
            .max(run(old_end + at - new_end))
            .max(run(old.len().saturating_sub(rest.len())));
        if length < RUN_BYTES_MIN {
            at += 1;
        } else {
            put_step(&mut delta, &new[new_end..at], from, length);
            at += length;
            (old_end, new_end) = (from + length, at);
        }
    }
    if new_end < new.len() {
        put_step(&mut delta, &new[new_end..], 0, 0);
    }
    delta
}

/// `None` if the difference is malformed, or gives more than `bytes_max` bytes.
pub(super) fn apply(old: &[u8], mut delta: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let mut new = Vec::new();
    while !delta.is_empty() && new.len() <= bytes_max {
        new.extend_from_slice(take_bytes(&mut delta)?);
        let from = usize::try_from(take_number(&mut delta)?).ok()?;
        let length = usize::try_from(take_number(&mut delta)?).ok()?;
        new.extend_from_slice(old.get(from..)?.get(..length)?);
    }
    (new.len() <= bytes_max).then_some(new)
}

fn put_step(delta: &mut Vec<u8>, added: &[u8], from: usize, length: usize) {
    put_bytes(delta, added);
    put_varint(delta, from as u64);
    put_varint(delta, length as u64);
}

/// A multiplicative hash below `size`.
fn place_of(window: &[u8; WINDOW_BYTES], size: usize) -> usize {
    let hash = u128::from_le_bytes(*window).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    usize::try_from(hash >> 96).expect("it has 32 bits") % size
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_gives_the_new_page_and_is_about_as_long_as_the_change() {
        let old: Vec<u8> = (0..150).flat_map(|it| format!("member:{it:07}").into_bytes()).collect();
        for (at, removed) in (0..2_000).step_by(37).zip([0, 1, 14, 90].into_iter().cycle()) {
            let new = [&old[..at], &b"something new"[..], &old[at + removed..]].concat();
            let delta = between(&old, &new);
            assert!(delta.len() < 40, "{at}: {}", delta.len());
            assert_eq!(apply(&old, &delta, new.len()).unwrap(), new);
            assert_eq!(apply(&old, &delta, new.len() - 1), None);
            assert_eq!(apply(&[], &delta, new.len()), None);
            assert_eq!(apply(&[], &between(&[], &new), new.len()).unwrap(), new);
        }
    }
}
