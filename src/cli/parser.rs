//! Parses arguments, with the habits that all commands share: `--host` and `--port` wherever there
//! is `--addr`, the words of a choice in either case, and no URL in place of a path.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::{NonEmptyStringValueParser, ValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error, FromArgMatches};
use peerage_core::config::Config;

use super::failure::Failure;
use super::host::s3;
use super::{search, short_help};
use crate::tools::output_file::refuse_url;
use crate::tools::redaction::{redact, redact_address};

/// The id of an argument that takes a path or a URL of object storage.
pub(super) const LOCATION: &str = "location";

/// Builds the tree of all commands. A command that needs the tree is given this, so that it does
/// not depend on all the others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grammar(pub(super) fn() -> Command);

impl Grammar {
    /// Every command with its arguments.
    pub(super) fn definition(self) -> Command {
        with_habits((self.0)())
    }

    /// Parses the arguments of the process.
    pub(super) fn parse<T: FromArgMatches>(self, mut args: Vec<OsString>) -> Result<T, Error> {
        let mut matches = self.matches_of(self.definition(), &args)?;
        if let Some(addr) = host_and_port(innermost(&matches).1)? {
            let end = args.iter().position(|arg| arg == "--").unwrap_or(args.len());
            args.insert(end, format!("--addr={addr}").into());
            matches = self.matches_of(self.definition(), &args)?;
        }
        refuse_urls(innermost(&matches).1)?;
        T::from_arg_matches_mut(&mut matches)
    }

    /// Parses the words that follow `peerage`, and ignores the environment.
    pub(super) fn matches(self, words: &[String]) -> Result<ArgMatches, Error> {
        fn without_variables(command: Command) -> Command {
            command.mut_args(|arg| arg.env(None)).mut_subcommands(without_variables)
        }
        let mut args = vec![OsString::from("peerage")];
        args.extend(words.iter().map(OsString::from));
        self.matches_of(without_variables(self.definition()), &args)
    }

    fn matches_of(self, command: Command, args: &[OsString]) -> Result<ArgMatches, Error> {
        let mut args = args.to_vec();
        search::protect_conditions(&mut args);
        command.try_get_matches_from(&args).map_err(|error| {
            let is_short = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                || error.kind() == ErrorKind::DisplayHelp && args.iter().any(|arg| arg == "-h");
            let short = || short_help::shorten(self.definition()).try_get_matches_from(&args).err();
            is_short
                .then(short)
                .flatten()
                .unwrap_or_else(|| redacted(self.with_port_tip(error, &args)))
        })
    }

    /// Points users of `redis-cli -p` to `--port`, if the command has that flag.
    fn with_port_tip(self, mut error: Error, args: &[OsString]) -> Error {
        let definition = self.definition();
        let command = args
            .iter()
            .fold(&definition, |outer, word| outer.find_subcommand(word).unwrap_or(outer));
        if error.get(ContextKind::InvalidArg).is_some_and(|arg| arg.to_string() == "-p")
            && command.get_arguments().any(|arg| arg.get_long() == Some("port"))
        {
            let tip = "to choose a port, use '--port PORT'".into();
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
        }
        error
    }
}

/// The error without any credential in the arguments that it quotes.
fn redacted(mut error: Error) -> Error {
    let context: Vec<_> = error.context().map(|(kind, value)| (kind, value.clone())).collect();
    for (kind, value) in context {
        if let ContextValue::String(text) = value {
            let is_value = kind == ContextKind::InvalidValue;
            let text = if is_value { redact_address(&text) } else { redact(&text) };
            error.insert(kind, ContextValue::String(text));
        } else if let ContextValue::StyledStrs(tips) = value {
            let tips = tips.iter().map(|tip| redact(&tip.to_string()).into()).collect();
            error.insert(kind, ContextValue::StyledStrs(tips));
        }
    }
    // The message of a value's parser may quote the value too, and cannot be replaced.
    let text = error.to_string();
    if error.use_stderr() && redact(&text) != text {
        return Error::raw(error.kind(), redact(text.trim_start_matches("error: ")));
    }
    error
}

/// The full name of the chosen command, such as `cluster wait`, and its arguments.
pub(super) fn innermost(mut matches: &ArgMatches) -> (String, &ArgMatches) {
    let mut names = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        names.push(name);
        matches = inner;
    }
    (names.join(" "), matches)
}

/// Whether an argument takes one of a few words. A parser that returns the word as it was typed
/// does not count, because its users compare that text.
pub(super) fn is_choice(arg: &Arg) -> bool {
    arg.get_action().takes_values()
        && !arg.get_possible_values().is_empty()
        && arg.get_value_parser().type_id() != ValueParser::string().type_id()
}

fn with_habits(mut command: Command) -> Command {
    let addr = command.get_arguments().find(|arg| arg.get_id() == "addr");
    if let Some(order) = addr.map(Arg::get_display_order) {
        let host = Arg::new("addr_host")
            .long("host")
            .value_name("HOST")
            .value_parser(NonEmptyStringValueParser::new())
            .help("Host of the node, in place of --addr [default: 127.0.0.1]");
        let port = Arg::new("addr_port")
            .long("port")
            .value_name("PORT")
            .value_parser(clap::value_parser!(u16).range(1..))
            .help("Client port of the node, in place of --addr [default: 6379]");
        command = command.args([host, port].map(|arg| arg.display_order(order)));
    }
    command
        .mut_args(|arg| if is_choice(&arg) { arg.ignore_case(true) } else { arg })
        .mut_subcommands(with_habits)
}

/// The address that `--host` and `--port` give. Like any flag, they override a variable.
fn host_and_port(options: &ArgMatches) -> Result<Option<String>, Error> {
    let host = options.try_get_one::<String>("addr_host").ok().flatten();
    let port = options.try_get_one::<u16>("addr_port").ok().flatten();
    if host.is_none() && port.is_none() {
        return Ok(None);
    }
    let host = host.map_or("127.0.0.1", |host| host.trim_matches(['[', ']']));
    let port = port.copied().unwrap_or(Config::default().port);
    let why = if options.value_source("addr") == Some(ValueSource::CommandLine) {
        "give either --addr HOST:PORT, or --host and --port\n"
    } else if host.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(Some(format!("[{host}]:{port}")));
    } else if host.contains([':', ',']) {
        "--host takes one host without a port; use --addr HOST:PORT\n"
    } else {
        return Ok(Some(format!("{host}:{port}")));
    };
    Err(Error::raw(ErrorKind::ArgumentConflict, why))
}

/// This is no value parser, because their errors quote the value, which may hold a password.
fn refuse_urls(options: &ArgMatches) -> Result<(), Error> {
    let checked = options.ids().try_for_each(|id| {
        let paths = options.try_get_many::<PathBuf>(id.as_str()).ok().flatten();
        for path in paths.into_iter().flatten() {
            if id != LOCATION {
                refuse_url(path)?;
            } else if !s3::is_url(path) {
                refuse_url(path).map_err(|why| {
                    Failure::Usage(format!("{why}, or use object storage as s3://BUCKET/NAME"))
                })?;
            }
        }
        Ok(())
    });
    checked.map_err(|why: Failure| Error::raw(ErrorKind::ValueValidation, format!("{why}\n")))
}
