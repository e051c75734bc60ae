//! XGROUP, which creates and deletes groups and consumers.

use super::stream::{Stream, open};
use super::{XGROUP, bad_option, ids, no_group};
use crate::api::collection::stream::{Group, Id, Metadata};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error};

/// The most words that Redis accepts in XGROUP CREATE and in XGROUP SETID.
const CREATE_WORDS_MAX: usize = 8;
const SETID_WORDS_MAX: usize = 7;

#[derive(Default)]
struct Options {
    makes_stream: bool,
    entries_read: Option<u64>,
}

pub(super) fn manage(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let subcommand = XGROUP.checked_subcommand(arguments)?;
    if subcommand == "help" {
        return Ok(XGROUP.help());
    }
    let options = Options::parse(arguments)?;
    open(keyspace, &arguments.key(2)?, |stream| {
        if !stream.exists() && !options.makes_stream {
            return Err(error(
                "The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
                 want to use the MKSTREAM option to create an empty stream automatically.",
            ));
        }
        match (subcommand, stream.group(arguments.bytes(3))?) {
            ("create", group) => create(stream, arguments, &options, group.is_some()),
            ("destroy", None) => Ok(Value::flag(false)),
            (_, None) => Err(no_group(arguments)),
            ("destroy", Some(group)) => {
                stream.remove_group(&group)?;
                Ok(Value::flag(true))
            }
            ("setid", Some(_)) if arguments.len() > SETID_WORDS_MAX => Err(bad_option(arguments)),
            ("setid", Some(Group { name, .. })) => {
                let last_delivered_id = position(stream, arguments, |text| ids::bound(text, 0))?;
                let entries_read = options.entries_read;
                stream.set_group(&Group { name, last_delivered_id, entries_read })?;
                Ok(Value::ok())
            }
            ("createconsumer", Some(group)) => {
                let is_new = stream.consumer(&group, arguments.at(4))?.is_none();
                if is_new {
                    stream.see_consumer(&group, arguments.bytes(4))?;
                }
                Ok(Value::flag(is_new))
            }
            (_, Some(group)) => Ok(Value::count(stream.remove_consumer(&group, arguments.at(4))?)),
        }
    })
}

fn create(
    stream: &mut Stream<'_, '_>,
    arguments: Arguments<'_>,
    options: &Options,
    is_taken: bool,
) -> Outcome {
    if arguments.len() > CREATE_WORDS_MAX {
        return Err(bad_option(arguments));
    }
    let last_delivered_id = position(stream, arguments, ids::exact)?;
    if is_taken {
        return Err(Refusal::Text(String::from("BUSYGROUP Consumer Group name already exists")));
    }
    if !stream.exists() {
        stream.set_metadata(Metadata::default())?;
    }
    let (name, entries_read) = (arguments.bytes(3), options.entries_read);
    stream.set_group(&Group { name, last_delivered_id, entries_read })?;
    Ok(Value::ok())
}

/// The id after which the group is to read.
fn position(
    stream: &mut Stream<'_, '_>,
    arguments: Arguments<'_>,
    parse: fn(&[u8]) -> Result<Id, Refusal>,
) -> Result<Id, Refusal> {
    if arguments.is(4, "$") { Ok(stream.metadata()?.last_id) } else { parse(arguments.at(4)) }
}

impl Options {
    fn parse(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        let (mut options, mut indexes) = (Self::default(), 5..arguments.len());
        while let Some(index) = indexes.next() {
            if arguments.is(1, "create") && arguments.is(index, "mkstream") {
                options.makes_stream = true;
            } else if arguments.is(index, "entriesread")
                && let Some(value) = indexes.next()
            {
                let count = arguments.integer(value)?;
                if count < -1 {
                    return Err(error("value for ENTRIESREAD must be positive or -1"));
                }
                options.entries_read = u64::try_from(count).ok();
            } else {
                return Err(bad_option(arguments));
            }
        }
        Ok(options)
    }
}
