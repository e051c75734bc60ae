//! The Redis commands that a limited token may send. A command that is not listed here, and that
//! names no keys, is refused.

use bytes::Bytes;

use super::admin::info::wants_section;
use crate::api::access::scope::{AccessScope, forbidden};
use crate::api::audience::Audience;
use crate::api::{Fault, Port};
use crate::redis::Arguments;
use crate::redis::commands::{Command, Control, Route};
use crate::redis::sentinel::is_sentinel_topic;
use crate::redis::tracking;

/// The commands that concern only the connection, or whose requests `wire/scope.rs` confines.
const CONTROLS: &[Control] = &[
    Control::Auth,
    Control::Dbsize,
    Control::Discard,
    Control::Exec,
    Control::Flushdb,
    Control::Ft,
    Control::Hello,
    Control::Info,
    Control::Keys,
    Control::KvBucket,
    Control::KvConflicts,
    Control::KvConsistency,
    Control::KvId,
    Control::KvSearch,
    Control::KvSession,
    Control::Multi,
    Control::NoRedirect,
    Control::Ping,
    Control::Publish,
    Control::Quit,
    Control::Randomkey,
    Control::Reset,
    Control::Role,
    Control::Scan,
    Control::Select,
    Control::Sentinel,
    Control::Subscribe,
    Control::Unsubscribe,
    Control::Unwatch,
    Control::Wait,
];

/// The same for the commands that have subcommands.
const SUBCOMMANDS: &[(Control, &str)] = &[
    (Control::Acl, "help whoami"),
    (
        Control::Client,
        "caching getname getredir help id info kill list no-evict no-touch reply setinfo setname \
         tracking trackinginfo unblock",
    ),
    (Control::Cluster, "countkeysinslot getkeysinslot help info keyslot myid nodes shards slots"),
    (Control::Command, "count docs getkeys help info list"),
    (Control::Config, "get help"),
    (Control::Module, "help list"),
    (Control::Pubsub, "help numsub shardnumsub"),
    (Control::Script, "exists help load"),
];

/// How the channels and patterns of keyspace notifications begin.
const KEY_CHANNELS: [&str; 5] =
    ["__keyspace@", "__keyevent@", "__keyspace*", "__keyevent*", "__key*"];

/// The sections of INFO that client libraries need. They say nothing about keys or commands.
const SECTIONS: [&str; 5] = ["Server", "Persistence", "Memory", "Replication", "Cluster"];

/// Fails unless the command is allowed, and the keys and channels that it names are in the scope.
/// It runs before the command changes the connection or is queued.
pub(super) fn check(
    command: &Command,
    arguments: Arguments<'_>,
    scope: &AccessScope,
    audience: Audience,
) -> Result<(), Fault> {
    let subcommand = command.subcommand(arguments.at(1)).map(|it| it.name);
    if !is_allowed(command, subcommand) {
        let name = [command.name, subcommand.unwrap_or_default()].join(" ");
        return Err(forbidden(&format!("run {}", name.trim_end().to_ascii_uppercase())));
    }
    // Anyone may subscribe to keyspace notifications, because each is delivered by its key.
    let is_for_keys = |name: &&[u8]| KEY_CHANNELS.iter().any(|it| name.starts_with(it.as_bytes()));
    let is_for_sentinel = |name: &[u8]| {
        is_sentinel_topic(name)
            || audience.port == Some(Port::Sentinel)
            || audience.is_sentinel() && name == b"*"
    };
    let names = (1..arguments.len()).map(|index| arguments.at(index));
    let mut names = names
        .filter(|name| !is_for_keys(name) && *name != tracking::CHANNEL && !is_for_sentinel(name));
    if command.name == "psubscribe" {
        names.try_for_each(|pattern| scope.check_pattern(pattern))
    } else if command.is(Control::Subscribe) {
        names.try_for_each(|channel| scope.check_channel(channel))
    } else if command.is(Control::Publish) {
        scope.check_channel(arguments.at(1))
    } else {
        command.key_indexes(arguments).try_for_each(|index| scope.check_key(&arguments.key(index)?))
    }
}

/// Those of the requested sections of INFO that a limited token gets.
pub(super) fn info_sections(asked: &[Bytes]) -> Vec<Bytes> {
    let allowed = SECTIONS.into_iter().filter(|title| wants_section(asked, title));
    // An empty list would mean the default sections.
    allowed.chain(["none"]).map(Bytes::from).collect()
}

/// An unknown subcommand goes on to its usual error.
fn is_allowed(command: &Command, subcommand: Option<&str>) -> bool {
    if command.keys.2 > 0 || command.has_movable_keys() {
        return true;
    }
    let Route::Control(control) = command.route else {
        return matches!(command.name, "echo" | "time");
    };
    let has = |names: &str| subcommand.is_none_or(|name| names.split(' ').any(|it| it == name));
    CONTROLS.contains(&control)
        || SUBCOMMANDS.iter().any(|(it, names)| *it == control && has(names))
}
