//! Votes records, in which the acceptors of several partitions share a header and a checksum.
//!
//! Each vote stands for a Write of its partition's acceptor key under the record's LSN, and a
//! compaction copies a live one as such a Write. So Votes records occur only in hot segments, and
//! never count as live.
//!
//! | part | meaning |
//! | --- | --- |
//! | u16 n | the number of votes, each of another partition |
//! | n times u64, u16 | the *voters*: the token of each acceptor key, and its partition |
//! | n times u16 m, m bytes | the state of each acceptor (`shard/consensus/log/stored.rs`) |
//!
//! The Commit repeats the first two parts, so recovery knows whose votes a lost record held.

use bytes::{BufMut, BytesMut};

use super::codec::{Reader, array_at};
use super::record::{HEADER_BYTES, Header, Kind, body_end, encode};
use crate::hash::{PartitionId, Token};
use crate::shard::{ACCEPTOR_BUCKET, StoredVote};

const COUNT_BYTES: usize = 2;
const VOTER_BYTES: usize = 10;

/// Appends an unsealed record. Returns its length, and that of the part which the Commit repeats.
pub(in crate::store) fn encode_votes<'a>(
    out: &mut BytesMut,
    votes: impl ExactSizeIterator<Item = StoredVote<'a>> + Clone,
) -> (usize, usize) {
    let short = |number: usize| u16::try_from(number).expect("a Votes record is short");
    let count = votes.len();
    let header = Header { bucket: ACCEPTOR_BUCKET, ..Header::new(Kind::Votes, PartitionId(0)) };
    let length = encode(out, header, |out| {
        out.put_u16_le(short(count));
        for vote in votes.clone() {
            out.extend_from_slice(&vote.token.0.to_le_bytes());
            out.extend_from_slice(&vote.partition.0.to_le_bytes());
        }
        for vote in votes {
            out.extend_from_slice(&short(vote.state.len()).to_le_bytes());
            out.extend_from_slice(vote.state);
        }
    });
    (length, COUNT_BYTES + count * VOTER_BYTES)
}

/// Decodes a verified record.
pub(in crate::store) fn decode_votes<'a>(
    header: &Header,
    record: &'a [u8],
) -> Option<Vec<StoredVote<'a>>> {
    let list = voter_list(record)?;
    let mut rest = record.get(HEADER_BYTES + list.len()..body_end(header))?;
    let mut votes = Vec::with_capacity(list.len() / VOTER_BYTES);
    for voter in list[COUNT_BYTES..].as_chunks::<VOTER_BYTES>().0 {
        let (length, after) = rest.split_first_chunk()?;
        let (state, after) = after.split_at_checked(u16::from_le_bytes(*length).into())?;
        let token = Token(u64::from_le_bytes(array_at(voter, 0)?));
        let partition = PartitionId(u16::from_le_bytes(array_at(voter, 8)?));
        votes.push(StoredVote { partition, token, state });
        rest = after;
    }
    rest.is_empty().then_some(votes)
}

/// The vote at a token in a verified record.
pub(in crate::store) fn find_vote<'a>(
    header: &Header,
    record: &'a [u8],
    token: Token,
) -> Option<StoredVote<'a>> {
    decode_votes(header, record)?.into_iter().find(|vote| vote.token == token)
}

/// The part of a record that its Commit repeats.
pub(super) fn voter_list(record: &[u8]) -> Option<&[u8]> {
    let count = usize::from(u16::from_le_bytes(array_at(record, HEADER_BYTES)?));
    record.get(HEADER_BYTES..HEADER_BYTES + COUNT_BYTES + count * VOTER_BYTES)
}

/// Reads that part from a Commit.
pub(super) fn read_voters(reader: &mut Reader<'_>) -> Option<Vec<(Token, PartitionId)>> {
    (0..reader.u16()?).map(|_| Some((Token(reader.u64()?), PartitionId(reader.u16()?)))).collect()
}
