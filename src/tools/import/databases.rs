//! Which databases of Redis are copied, and the writes that their keys become.

use peerage_core::api::collection::Kind;
use peerage_core::hash::DEFAULT_BUCKET;

use super::rdb::Value;
use crate::tools::json_lines::{Line, Record};
use crate::tools::text::{counted, printable_cut};

/// The user's choice. By default every database goes to the database with the same number.
#[derive(Clone, Debug, Default)]
pub(super) struct Databases {
    /// The one database to copy.
    pub(super) only: Option<u64>,
    /// The bucket that takes that database, or else database 0.
    pub(super) bucket: Option<String>,
}

/// A key of Redis.
#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) database: u64,
    pub(super) name: Vec<u8>,
}

impl Databases {
    /// The one database that is copied, unless all are.
    pub(super) fn single(&self) -> Option<u64> {
        self.only.or(self.bucket.as_ref().map(|_| 0))
    }

    pub(super) fn includes(&self, database: u64) -> bool {
        self.single().is_none_or(|single| single == database)
    }

    /// Whether a database is not copied, although the user has not chosen another.
    pub(super) fn leaves_out(&self, database: u64) -> bool {
        self.only.is_none() && !self.includes(database)
    }

    /// The report of such a database.
    pub(super) fn left_out(database: u64, keys: u64) -> String {
        format!(
            "database {database} with {}: --bucket takes one database; omit it, or choose one \
             with --database",
            counted(keys, "key")
        )
    }

    /// The bucket that takes a database.
    pub(super) fn bucket(&self, database: u64) -> String {
        match (&self.bucket, database) {
            (Some(bucket), _) => bucket.clone(),
            (None, 0) => String::from(DEFAULT_BUCKET),
            (None, _) => format!("db{database}"),
        }
    }

    /// The write of a value, followed by the report of whatever is left out.
    pub(super) fn lines(
        &self,
        key: &Key,
        value: Result<Value, String>,
    ) -> impl Iterator<Item = Result<Line, String>> + use<> {
        let mut loss = None;
        let line = value.and_then(|value| {
            let mut line = self.empty_line(key)?;
            line.kind = (value.kind != Kind::String).then(|| value.kind.name());
            (line.record.value, loss) = (value.bytes, value.loss);
            Ok(line)
        });
        let about = |why: String| about(&key.name, Some(&self.bucket(key.database)), &why);
        [Some(line.map_err(about)), loss.map(about).map(Err)].into_iter().flatten()
    }

    /// The deletion of a key, unless no node could have stored it.
    pub(super) fn deletion(&self, key: &Key) -> Option<Line> {
        self.empty_line(key).ok().map(|line| Line { is_deletion: true, ..line })
    }

    fn empty_line(&self, key: &Key) -> Result<Line, String> {
        let line = Line::checked(Record { key: key.name.clone(), value: Vec::new() }, None, None)?;
        let is_default = self.bucket.is_none() && key.database == 0;
        Ok(Line { bucket: (!is_default).then(|| self.bucket(key.database)), ..line })
    }
}

/// The reason why a key cannot be copied, with its name and its bucket.
pub(super) fn about(key: &[u8], bucket: Option<&str>, why: &str) -> String {
    format!("{}: {why}", located(key, bucket))
}

/// The name of a key, with its bucket unless that is the default.
pub(super) fn located(key: &[u8], bucket: Option<&str>) -> String {
    let place = bucket.filter(|&name| name != DEFAULT_BUCKET).map(|name| format!(" in {name}"));
    format!("{}{}", printable_cut(key, 200), place.unwrap_or_default())
}
