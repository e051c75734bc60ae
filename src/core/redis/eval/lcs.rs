//! LCS: the longest common subsequence of two strings.

use bytes::Bytes;

use super::{Keyspace, Outcome};
use crate::redis::commands::{Command, read};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

pub(in crate::redis) const COMMANDS: &[Command] = &[read("lcs", -3, lcs).keys(1, 2, 1).says(
    "key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]",
    "returns the longest common subsequence of two strings",
)];

fn lcs(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let mut string = |index| -> Result<Bytes, Refusal> {
        let found = keyspace.string(&arguments.key(index)?).ok();
        Ok(found
            .ok_or_else(|| error("The specified keys must contain string values"))?
            .unwrap_or_default())
    };
    let (left, right) = (string(1)?, string(2)?);
    let (mut wants_length, mut wants_ranges, mut has_lengths) = (false, false, false);
    let (mut shortest, mut indexes) = (0, 3..arguments.len());
    while let Some(index) = indexes.next() {
        match &arguments.at(index).to_ascii_lowercase()[..] {
            b"len" => wants_length = true,
            b"idx" => wants_ranges = true,
            b"withmatchlen" => has_lengths = true,
            b"minmatchlen" => {
                let number = arguments.integer(indexes.next().ok_or_else(syntax_error)?)?;
                shortest = usize::try_from(number).unwrap_or(0);
            }
            _ => return Err(syntax_error()),
        }
    }
    if wants_length && wants_ranges {
        return Err(error("If you want both the length and indexes, please just use IDX."));
    }
    keyspace.meter().spend((left.len() as u64 + 1) * (right.len() as u64 + 1))?;
    let pairs = common_positions(&left, &right);
    if wants_length {
        return Ok(Value::count(pairs.len()));
    }
    if !wants_ranges {
        return Ok(Value::Bulk(pairs.iter().rev().map(|pair| left[pair[0]]).collect()));
    }
    let ranges = |run: &[[usize; 2]]| {
        let range =
            |last: usize| Value::Array([last + 1 - run.len(), last].map(Value::count).into());
        let length = has_lengths.then(|| Value::count(run.len()));
        Value::Array(run[0].map(range).into_iter().chain(length).collect())
    };
    let runs = pairs.chunk_by(|later, earlier| *later == earlier.map(|it| it + 1));
    let matches = runs.filter(|run| run.len() >= shortest).map(ranges).collect();
    Ok(Value::Map(vec![
        (Value::Bulk("matches".into()), Value::Array(matches)),
        (Value::Bulk("len".into()), Value::count(pairs.len())),
    ]))
}

/// Where the bytes of the subsequence lie in both strings, from the last to the first.
fn common_positions(left: &[u8], right: &[u8]) -> Vec<[usize; 2]> {
    let mut lengths = vec![0_u32; right.len()];
    let mut skips_left = Vec::with_capacity(left.len() * right.len());
    for byte in left {
        let (mut diagonal, mut previous) = (0, 0);
        for (other, above) in right.iter().zip(&mut lengths) {
            skips_left.push(*above > previous);
            previous = if byte == other { diagonal + 1 } else { previous.max(*above) };
            diagonal = std::mem::replace(above, previous);
        }
    }
    let (mut row, mut column, mut pairs) = (left.len(), right.len(), Vec::new());
    while row > 0 && column > 0 {
        if left[row - 1] == right[column - 1] {
            (row, column) = (row - 1, column - 1);
            pairs.push([row, column]);
        } else if skips_left[(row - 1) * right.len() + column - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    pairs
}
