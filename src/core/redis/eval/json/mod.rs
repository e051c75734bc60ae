//! The commands on JSON documents.
//!
//! # JSON documents
//!
//! With a path that begins with `$`, a command returns a list with one result for each selected
//! value, and null for a value of another type. With a legacy path such as `.a[0]` it returns one
//! result or fails: a read uses the first selected value, and a write changes all and reports the
//! last. The default path is `.`.
//!
//! The differences from the JSON module of Redis 8 are:
//!
//! * Filters follow RFC 9535. They have no `=~` and no functions, and an integer in a path must be
//!   below 2^53.
//! * Integer arithmetic fails if its result does not fit 64 bits with a sign.
//! * A write changes a value once, even if its path selects it twice. `JSON.MERGE` fails if one
//!   selected value lies within another.
//! * `JSON.SET` has no `FPHA`, and no command has `FORMAT`. Errors are worded differently.

mod arrays;
mod get;
mod inspect;
mod scalars;
mod set;
mod target;

use crate::redis::commands::{Command, read, removal, subcommands, write};

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("json.arrappend", -4, arrays::append)
        .says("key path json [json ...]", "appends values to arrays, and returns their lengths"),
    read("json.arrindex", -4, arrays::index_of)
        .says("key path json [start [stop]]", "returns the first index of a value, or -1"),
    write("json.arrinsert", -5, arrays::insert)
        .says("key path index json [json ...]", "inserts values into arrays before an index"),
    read("json.arrlen", -2, inspect::array_length)
        .says("key [path]", "returns the lengths of arrays"),
    removal("json.arrpop", -2, arrays::pop)
        .says("key [path [index]]", "removes and returns an element, by default the last"),
    removal("json.arrtrim", 5, arrays::trim)
        .says("key path start stop", "keeps only an inclusive range of arrays"),
    removal("json.clear", -2, set::clear)
        .says("key [path]", "empties arrays and objects, and sets numbers to 0"),
    DEBUG,
    removal("json.del", -2, set::delete)
        .says("key [path]", "removes values, or the key for the root"),
    removal("json.forget", -2, set::delete).says("key [path]", "is another name for JSON.DEL"),
    read("json.get", -2, get::get).says(
        "key [INDENT text] [NEWLINE text] [SPACE text] [path ...]",
        "returns the JSON text of values; for several paths, an object with a member for each",
    ),
    write("json.merge", 4, set::merge)
        .says("key path json", "applies a JSON Merge Patch, in which null removes a member"),
    read("json.mget", -3, get::get_many)
        .keys(1, -2, 1)
        .says("key [key ...] path", "reads one path in several documents"),
    write("json.mset", -4, set::set_many)
        .keys(1, -1, 3)
        .says("key path json [key path json ...]", "stores values in several documents atomically"),
    write("json.numincrby", 4, scalars::add)
        .says("key path increment", "adds to numbers, and returns the results"),
    write("json.nummultby", 4, scalars::multiply)
        .says("key path factor", "multiplies numbers, and returns the results"),
    read("json.objkeys", -2, inspect::names)
        .says("key [path]", "returns the names in objects, in their order"),
    read("json.objlen", -2, inspect::object_length)
        .says("key [path]", "returns the numbers of members in objects"),
    read("json.resp", -2, inspect::as_resp).says("key [path]", "returns values as nested replies"),
    write("json.set", -4, set::set).says(
        "key path json [NX|XX]",
        "replaces values, adds a member or creates a document; keeps the TTL",
    ),
    write("json.strappend", -3, scalars::append)
        .says("key [path] json", "appends a JSON string to strings, and returns their lengths"),
    read("json.strlen", -2, inspect::string_length)
        .says("key [path]", "returns the lengths of strings in bytes"),
    write("json.toggle", 3, scalars::toggle)
        .says("key path", "negates booleans, and returns the results"),
    read("json.type", -2, inspect::type_name).says("key [path]", "returns the types of values"),
];

const DEBUG: Command = read("json.debug", -2, inspect::debug)
    .keys(2, 2, 1)
    .with(subcommands::JSON_DEBUG)
    .says("subcommand [argument ...]", "returns the sizes of values");
