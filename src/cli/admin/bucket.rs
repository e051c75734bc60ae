//! `bucket`: manages buckets, which are key namespaces with their own read and write policy.

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand, ValueEnum};
use peerage_client::{Answer, Call};
use peerage_core::api::search::{Embedder, IndexKind, Language};
use peerage_core::api::{Concurrent, Subcode};
use peerage_core::limits;

use super::bucket_fields::warn_of_absent;
use super::bucket_removal::Removal;
use super::conversion::{self, Consent};
use crate::cli::client::{ClientFlags, Level};
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};
use crate::cli::settings::units;
use crate::tools::pages::mistaken_database;

/// Arguments of `bucket`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A bucket is a namespace: the same key name in two buckets is two separate keys. The `default` bucket
always exists and is used when --bucket is not given. With authentication enabled, create, set and
remove require an admin token.

Examples:
  peerage bucket create carts --view siblings --level quorum
  peerage set anna 'milk' --bucket carts
  peerage bucket set carts --level strict        change its consistency level
  peerage bucket set carts --value-bytes-max 0   use the nodes' value size limit again
  peerage bucket set notes --search text --language english
  peerage bucket create accounts --linearizable  no siblings and no stale reads
  peerage bucket set db1 --single-partition      database 1 acts as one Redis server
  peerage bucket set db2 --convergent            counters, sets and hashes that merge
  peerage bucket create pages --evict            a cache that drops its coldest keys
  peerage bucket remove pages --delete-keys
  peerage bucket list

Both create and set are idempotent.")]
pub(crate) struct BucketCommand {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Create a bucket
    Create(Change),
    /// Change a bucket's policy; settings that are not given keep their value
    Set {
        #[command(flatten)]
        change: Change,
        /// Print the plan of a conversion and change nothing
        #[arg(long, requires = "single_partition")]
        dry_run: bool,
        /// Do not ask before a conversion; a script needs this only if siblings would be dropped
        #[arg(long, short)]
        yes: bool,
    },
    /// Give up the conversion of a bucket, which keeps its keys and its old policy
    Cancel {
        /// The bucket's name
        name: String,
        #[command(flatten)]
        client: ClientFlags,
    },
    /// Remove a bucket; every node must be up
    Remove(Removal),
    /// List the buckets with their policies
    List {
        #[command(flatten)]
        client: ClientFlags,
    },
}

#[derive(Args, Debug)]
struct Change {
    /// Name: up to 64 letters, digits, dots, underscores and hyphens
    name: String,
    #[command(flatten)]
    policy: PolicyFlags,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Args, Debug)]
struct PolicyFlags {
    /// Consistency level of requests that specify none [default: strict]
    #[arg(long, value_name = "LEVEL")]
    level: Option<Level>,
    /// Read quorum R, overriding the level; 0 removes the override
    #[arg(short, value_name = "N")]
    r: Option<u8>,
    /// Write quorum W, overriding the level; 0 removes the override
    #[arg(short, value_name = "N")]
    w: Option<u8>,
    /// How unresolved concurrent values (siblings) are kept [default: winner]
    #[arg(long)]
    view: Option<View>,
    /// Let a write without a context add a sibling instead of overwriting, as in Riak; implies
    /// --view siblings [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    allow_mult: Option<bool>,
    /// Maximum value size; 0 uses the nodes' limit
    #[arg(long, value_name = "BYTES", value_parser = units::bytes::<u32>)]
    value_bytes_max: Option<u32>,
    /// Order every read and write of a key by consensus, as conditional writes are [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    linearizable: Option<bool>,
    /// Keep all keys in one partition, which makes transactions and scripts on them cheaper; a
    /// bucket with keys is paused and converted, and every node must be up [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    single_partition: Option<bool>,
    /// Let counters, sets and hashes accept writes on every side of a network partition, and merge;
    /// can be changed only while the bucket is empty and every node is up [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    convergent: Option<bool>,
    /// Drop the coldest keys when memory or disk space runs short, instead of refusing writes; can
    /// be turned off only while every node is up [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    evict: Option<bool>,
    /// The search index: by words, or by words and meaning [default: off]
    #[arg(long, value_name = "KIND", value_parser = IndexKind::ALL.map(IndexKind::name))]
    search: Option<String>,
    /// The language by which search stems words, or none [default: english]
    #[arg(long, hide_possible_values = true)]
    #[arg(value_parser = Language::all().map(Language::name).collect::<Vec<_>>())]
    language: Option<String>,
    /// How values are embedded for search by meaning; word is faster and less accurate [default:
    /// sentence]
    #[arg(long, value_parser = Embedder::ALL.map(Embedder::name))]
    embedder: Option<String>,
    /// The fields of JSON values and hashes whose words are searched, separated by commas; '' means
    /// all [default: all]
    #[arg(long, value_name = "FIELDS")]
    search_fields: Option<String>,
    /// The fields that are embedded, in this order; '' means those that are searched
    #[arg(long, value_name = "FIELDS")]
    embed_fields: Option<String>,
    /// Index only the keys with these prefixes, separated by commas; '' means all [default: all]
    #[arg(long, value_name = "PREFIXES")]
    search_prefixes: Option<String>,
}

/// Values of `--view`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum View {
    /// Show the newest value, and keep its siblings until it is replaced or expires
    Winner,
    /// Keep all siblings until a write supersedes them; refuse a write that would exceed 64
    Siblings,
}

impl BucketCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match &self.what {
            What::Create(change) => {
                if let Some(warning) = mistaken_database(&change.name) {
                    eprintln!("warning: {warning}");
                }
                change.run("BUCKET_CREATE")
            }
            What::Set { change, dry_run, yes } => {
                let consent = Consent::of(*dry_run, *yes);
                let is_script = consent == Consent::Ask && !io::stdin().is_terminal();
                change.set(if is_script { Consent::Implied } else { consent })
            }
            What::Cancel { name, client } => conversion::cancel(client, name),
            What::Remove(removal) => removal.run(),
            What::List { client } => list(client),
        }
    }
}

impl Change {
    /// Converts the bucket only after the cluster has named its keys as the obstacle.
    fn set(&self, consent: Consent) -> Result<(), Failure> {
        let Some(to_single) = self.policy.single_partition else { return self.run("BUCKET_SET") };
        let convert = || {
            conversion::convert(&self.client, std::slice::from_ref(&self.name), to_single, consent)
        };
        if consent == Consent::DryRun {
            return convert();
        }
        match self.run("BUCKET_SET") {
            Err(Failure::Failed(why))
                if Subcode::BucketNeedsConversion.is_in(&why)
                    || Subcode::BucketConverting.is_in(&why) =>
            {
                convert().and_then(|()| self.run("BUCKET_SET"))
            }
            result => result,
        }
    }

    fn run(&self, command: &str) -> Result<(), Failure> {
        let mut client =
            self.client.outside_buckets().client_with_timeout(limits::CHANGE_TIMEOUT_MS)?;
        let answer =
            client.call(&self.policy.apply(Call::write(command)).text("bucket", &self.name))?;
        let lists = self.policy.search_fields.iter().chain(&self.policy.embed_fields);
        warn_of_absent(&self.client.in_bucket(&self.name), lists);
        if self.policy.search_prefixes.as_ref().is_some_and(|it| it.contains('*')) {
            peerage_server::logging::warning(
                "a * in a prefix is an ordinary character, not a pattern",
            );
        }
        print_change(&self.client, &self.name, &answer)
    }
}

/// Prints the layout that has a change, if a format was asked for.
pub(super) fn print_change(
    flags: &ClientFlags,
    name: &str,
    answer: &Answer,
) -> Result<(), Failure> {
    if let Some(format) = flags.output {
        let mut printer = Printer::new(format, &["bucket", "epoch"], io::stdout().lock());
        let epoch = answer.number("epoch").map_or(Cell::Nothing, Cell::Number);
        let row = [Cell::Text(name.to_owned()), epoch];
        printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
    }
    Ok(())
}

impl PolicyFlags {
    fn apply(&self, call: Call) -> Call {
        let view = self.view.map(|view| match view {
            View::Winner => Concurrent::Winner,
            View::Siblings => Concurrent::Siblings,
        });
        let numbers = [
            ("r", self.r.map(u64::from)),
            ("w", self.w.map(u64::from)),
            ("value_bytes_max", self.value_bytes_max.map(u64::from)),
        ];
        let call = self.level.iter().fold(call, |call, level| call.level(level.on_the_wire()));
        let call = view.iter().fold(call, |call, view| call.text("view", view.name()));
        let words = [
            ("search", &self.search),
            ("language", &self.language),
            ("embedder", &self.embedder),
            ("search_fields", &self.search_fields),
            ("embed_fields", &self.embed_fields),
            ("search_prefixes", &self.search_prefixes),
        ];
        let words = words.into_iter().filter_map(|(name, word)| Some((name, word.as_ref()?)));
        let call = words.fold(call, |call, (name, word)| call.text(name, word));
        let switches = [
            ("linearizable", self.linearizable),
            ("single_partition", self.single_partition),
            ("convergent", self.convergent),
            ("evict", self.evict),
            ("allow_mult", self.allow_mult),
        ];
        let switches = switches.into_iter().filter_map(|(name, is_on)| Some((name, is_on?)));
        let call = switches.fold(call, |call, (name, is_on)| call.json(name, &is_on.to_string()));
        numbers.iter().fold(call, |call, (name, number)| match number {
            Some(number) => call.number(name, *number),
            None => call,
        })
    }
}

fn list(flags: &ClientFlags) -> Result<(), Failure> {
    let answer = flags.outside_buckets().client()?.call(&Call::read("BUCKETS"))?;
    let format = flags.format();
    let columns = &[
        "name",
        "level",
        "r",
        "w",
        "view",
        "value_bytes_max",
        "search",
        "language",
        "embedder",
        "linearizable",
        "single_partition",
        "convergent",
        "evict",
        "search_fields",
        "embed_fields",
        "allow_mult",
        "search_prefixes",
    ];
    let mut printer = Printer::new(format, columns, io::stdout().lock());
    let buckets = answer.objects("buckets");
    let buckets =
        buckets.ok_or_else(|| Failure::unreadable("the reply lists no buckets".into()))?;
    for bucket in buckets {
        let text = |name: &str| Cell::Text(bucket.text(name).unwrap_or_default());
        // Tables show "-" for a setting inherited from the level or the nodes.
        let nothing = if format == Format::Table { Cell::Text("-".into()) } else { Cell::Nothing };
        let number = |name: &str| bucket.number(name).map_or(nothing.clone(), Cell::Number);
        let names = |name: &str| {
            let list = bucket.raw(name).and_then(|raw| serde_json::from_str(raw.get()).ok());
            let list = list.filter(|list: &Vec<String>| !list.is_empty());
            list.map_or(nothing.clone(), |list| Cell::Text(list.join(",")))
        };
        let row = [
            text("name"),
            text("level"),
            number("r"),
            number("w"),
            text("view"),
            number("value_bytes_max"),
            text("search"),
            text("language"),
            text("embedder"),
            Cell::Bool(bucket.claim("linearizable")),
            Cell::Bool(bucket.claim("single_partition")),
            Cell::Bool(bucket.claim("convergent")),
            Cell::Bool(bucket.claim("evict")),
            names("search_fields"),
            names("embed_fields"),
            Cell::Bool(bucket.claim("allow_mult")),
            names("search_prefixes"),
        ];
        printer.row(&row).map_err(Failure::output)?;
    }
    printer.end().map(drop).map_err(Failure::output)
}
