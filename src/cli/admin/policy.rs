//! `policy`: merge rules, which resolve siblings on plain reads.

use std::io;

use clap::{Args, Subcommand, ValueEnum};
use peerage_client::Call;
use peerage_core::api::Merge;
use peerage_core::hash::DEFAULT_BUCKET;
use peerage_core::limits;

use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Printer};

/// Arguments of `policy`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Concurrent writes to a key leave several values (siblings), and a plain read returns the newest. If
the key has a prefix with a merge rule, the read returns the merged value instead, and the reader's
next write replaces all the siblings. The siblings are kept until then, so a rule can be changed or
removed at any time. If a value does not have the type that the rule expects, the read returns the
newest value. With authentication enabled, set requires an admin token.

Examples:
  peerage policy set cart/ union             [\"milk\"] and [\"tea\"] are read as [\"milk\",\"tea\"]
  peerage policy set profile/ json-merge --bucket users
  peerage policy set cart/ none              return the newest value again
  peerage policy list")]
pub(crate) struct PolicyCommand {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Set the merge rule for a key prefix
    Set {
        /// Key prefix; the longest matching prefix wins
        prefix: String,
        /// How a plain read merges siblings
        rule: Rule,
        #[command(flatten)]
        client: ClientFlags,
    },
    /// List the merge rules of all buckets
    List {
        #[command(flatten)]
        client: ClientFlags,
    },
}

/// Command-line names of the merge rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Rule {
    /// JSON arrays: set union, with the elements of the oldest value first
    Union,
    /// JSON objects: union of the fields; the newest value wins a conflicting field
    JsonMerge,
    /// Numbers: the largest
    Max,
    /// Numbers: the smallest
    Min,
    /// The newest value, as without a rule
    None,
}

impl PolicyCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match &self.what {
            What::Set { prefix, rule, client } => set(prefix, *rule, client),
            What::List { client } => list(client),
        }
    }
}

fn set(prefix: &str, rule: Rule, flags: &ClientFlags) -> Result<(), Failure> {
    let rule = match rule {
        Rule::Union => Merge::Union.name(),
        Rule::JsonMerge => Merge::Json.name(),
        Rule::Max => Merge::Max.name(),
        Rule::Min => Merge::Min.name(),
        Rule::None => "none",
    };
    let bucket = flags.bucket.as_deref().unwrap_or(DEFAULT_BUCKET);
    let call = Call::write("BUCKET_SET").text("bucket", bucket);
    let call = call.text("prefix", prefix).text("merge", rule);
    flags.outside_buckets().client_with_timeout(limits::CHANGE_TIMEOUT_MS)?.call(&call).map(drop)
}

fn list(flags: &ClientFlags) -> Result<(), Failure> {
    let answer = flags.outside_buckets().client()?.call(&Call::read("BUCKETS"))?;
    let columns = &["bucket", "prefix", "rule"];
    let mut printer = Printer::new(flags.format(), columns, io::stdout().lock());
    for bucket in answer.objects("buckets").unwrap_or_default() {
        for rule in bucket.objects("rules").unwrap_or_default() {
            let text = |name| Cell::Text(rule.text(name).unwrap_or_default());
            let name = Cell::Text(bucket.text("name").unwrap_or_default());
            printer.row(&[name, text("prefix"), text("merge")]).map_err(Failure::output)?;
        }
    }
    printer.end().map(drop).map_err(Failure::output)
}
