//! The cursor of a search: the position of the last match of a page, in hexadecimal.
//!
//! Its bytes are a checksum, the token, a tag and the score or value. The checksum also covers the
//! search, so a damaged cursor and one of another search are refused. It is no secret: a position
//! only skips matches that the client may read anyway.

use std::cmp::Reverse;

use bytes::Bytes;

use super::selection::{Place, Position};
use crate::api::search::Score;
use crate::hash::{Fingerprint, Token};

/// `search` identifies the bucket, the query and the order.
pub(crate) fn encode(search: u64, (place, token): &Position) -> String {
    let (tag, rest) = match place {
        Place::Score(Reverse(score)) => (0, score.to_be_bytes().to_vec()),
        Place::Ascending(value) => (1, value.to_vec()),
        Place::Descending(Reverse(value)) => (2, value.to_vec()),
        Place::Last => (3, Vec::new()),
    };
    let body = [&token.0.to_be_bytes()[..], &[tag], &rest].concat();
    hex::encode([&checksum(search, &body)[..], &body].concat())
}

pub(crate) fn decode(search: u64, text: &str) -> Option<Position> {
    let bytes = hex::decode(text).ok()?;
    let (_, body) = bytes.split_first_chunk().filter(|(sum, it)| **sum == checksum(search, it))?;
    let (token, rest) = body.split_first_chunk()?;
    let place = match rest.split_first()? {
        (0, score) => Place::Score(Reverse(Score::from_be_bytes(score.try_into().ok()?))),
        (1, value) => Place::Ascending(Bytes::copy_from_slice(value)),
        (2, value) => Place::Descending(Reverse(Bytes::copy_from_slice(value))),
        (3, []) => Place::Last,
        _ => return None,
    };
    Some((place, Token(u64::from_be_bytes(*token))))
}

fn checksum(search: u64, body: &[u8]) -> [u8; 8] {
    let mut sum = Fingerprint::default();
    sum.add(&search.to_be_bytes());
    sum.add(body);
    sum.finish().to_be_bytes()
}
