//! `bulk`: writes an atomic batch.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use peerage_client::Call;
use peerage_core::hash::DEFAULT_BUCKET;
use peerage_core::limits;

use super::request_id::IdFlag;
use crate::cli::client::{ClientFlags, WriteFlags};
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::output::text::{self, counted};
use crate::cli::output::{Cell, Printer};
use crate::tools::import::input::Input;
use crate::tools::json_lines::{self, Line, Schema, Values};

/// Arguments of `bulk`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Each line of FILE is {\"key\":K,\"value\":V}, as for `import`; add \"ttl\":S to expire the value
after S seconds. Either all lines are written or none.

Examples:
  peerage bulk transfer.jsonl
  printf '{\"key\":\"{eve}a\",\"value\":7}\\n{\"key\":\"{eve}b\",\"value\":3}\\n' | peerage bulk -

A batch can have at most 10,000 keys and 16 MiB, with no duplicate keys. In a convergent bucket,
keys that share no replica are written in parts, and a failure can leave some unwritten; --isolated
refuses such a batch. Keys with the same {tag} in braces share a partition, which avoids this.
For more data, or if you do not need atomicity, use `peerage import`.
Exit codes: 1 nothing was applied, 3 outcome unknown.")]
pub(crate) struct Bulk {
    /// JSON lines to write; - reads stdin
    file: String,
    /// Store every value as JSON text, so strings keep their quotes
    #[arg(long)]
    json_values: bool,
    /// Refuse the batch unless it is isolated, so that no reader sees it partially applied
    #[arg(long)]
    isolated: bool,
    #[command(flatten)]
    id: IdFlag,
    #[command(flatten)]
    level: WriteFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Bulk {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let values = Values::from_flag(self.json_values);
        let host = host::system();
        let lines = read_batch(
            Input::open(&host, &self.file, None)?,
            values,
            self.client.bucket.as_ref(),
            host.clock.unix_ms(),
        )?;
        let client = ClientFlags { bucket: lines[0].bucket.clone(), ..self.client.clone() };
        let call = self.id.apply(self.level.apply(Call::bulk_set(&lines)))?;
        let call = if self.isolated { call.text("require", "isolated") } else { call };
        let answer = client.client()?.call(&call)?;
        let count = answer.number("count").unwrap_or_default();
        let mut out = io::stdout().lock();
        let Some(format) = self.client.output else {
            let how = match answer.raw("isolated") {
                Some(_) => "in parts: a reader may briefly have seen old and new values",
                None => "atomically",
            };
            return writeln!(out, "{} written {how}", counted(count, "key"))
                .map_err(Failure::output);
        };
        let mut printer = Printer::new(format, &["count"], out);
        let row = [Cell::Number(count)];
        printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
        Ok(())
    }
}

/// Reads the whole batch and checks its limits. Nothing is sent unless every line is valid.
fn read_batch(
    mut input: Input,
    values: Values,
    bucket: Option<&String>,
    now_ms: u64,
) -> Result<Vec<Line>, Failure> {
    let mut lines: Vec<Line> = Vec::new();
    let mut seen = BTreeSet::new();
    let mut bytes = 0;
    let mut number = 0;
    let unreadable = |why| Failure::Failed(format!("{why}. Nothing was applied."));
    while let Some(line) =
        json_lines::next_line(&mut input.text, b'\n', &mut number).map_err(unreadable)?
    {
        let wrong = |why| Failure::Failed(format!("line {number}: {why}. Nothing was applied."));
        let mut line =
            line.and_then(|text| Line::parse(&text, Schema::of(values))).map_err(wrong)?;
        input.meter.on_record(true);
        line.bucket = line.bucket.or(bucket.cloned()).filter(|name| name != DEFAULT_BUCKET);
        if line.kind.is_some() || lines.first().is_some_and(|first| first.bucket != line.bucket) {
            return Err(wrong(String::from("a batch holds strings of one bucket")));
        }
        if let Some(at_ms) = line.expires_at_ms {
            let left_ms = at_ms.checked_sub(now_ms).filter(|&it| it > 0);
            let left_ms = left_ms.ok_or_else(|| wrong(String::from("its TTL has run out")))?;
            line.ttl = Some(Duration::from_millis(left_ms));
        }
        let record = &line.record;
        bytes += record.key.len() + record.value.len();
        if !seen.insert(record.key.clone()) {
            let key = text::printable_cut(&record.key, 60);
            return Err(wrong(format!("duplicate key {key} in the batch")));
        }
        lines.push(line);
        if lines.len() > limits::BATCH_KEYS_MAX || bytes > limits::BATCH_BYTES_MAX {
            return Err(wrong(format!(
                "a batch can have at most {} keys and {} bytes; use `peerage import` for more",
                limits::BATCH_KEYS_MAX,
                limits::BATCH_BYTES_MAX
            )));
        }
    }
    if lines.is_empty() {
        return Err(Failure::Usage(String::from("the batch is empty; nothing was sent")));
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(lines: &str) -> Result<Vec<Line>, Failure> {
        let input = Input::of(Box::new(io::Cursor::new(lines.to_owned())), None).unwrap();
        read_batch(input, Values::Text, None, 1_000)
    }

    #[test]
    fn a_batch_with_one_bad_line_is_not_sent() {
        let failure = batch("{\"key\":\"a\",\"value\":1}\n\n{\"key\":\"b\"}\n").unwrap_err();
        assert_eq!(failure.to_string(), "line 3: missing value. Nothing was applied.");
        let failure =
            batch("{\"key\":\"a\",\"value\":1}\n{\"key\":\"a\",\"value\":2}\n").unwrap_err();
        assert!(failure.to_string().contains("line 2: duplicate key a in the batch"));
        assert_eq!(batch("").unwrap_err().code(), 2);
    }

    #[test]
    fn an_exported_expiry_becomes_a_ttl() {
        let line = |at_ms| format!(r#"{{"key":"a","value":1,"peerage_expires_at_ms":{at_ms}}}"#);
        assert_eq!(batch(&line(3_000)).unwrap()[0].ttl, Some(Duration::from_secs(2)));
        assert!(batch(&line(1_000)).unwrap_err().to_string().contains("has run out"));
    }

    #[test]
    fn a_duplicate_key_is_detected_in_any_encoding() {
        let same = r#"{"key":"a","value":"b"}
            {"key":"YQ==","value":"/w==","encoding":"base64"}"#;
        assert!(batch(same).is_err(), "YQ== is the key a once more");
        let different = r#"{"key":"a","value":"b"}
            {"key":"Yg==","value":"/w==","encoding":"base64"}"#;
        assert_eq!(batch(different).unwrap().len(), 2);
    }
}
