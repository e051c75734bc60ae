//! The help of `-h`, which fits one screen. `--help` and the manual pages leave nothing out.

use clap::{Arg, Command};

/// The groups of `peerage -h`: a task, the commands that are described, and those that are named.
const GROUPS: [(&str, &str, &str); 5] = [
    ("Run nodes", "dev serve", "init config secret token certs model completions man"),
    ("Read and write", "get set del scan search", "mget bulk incr append watch outcome conflicts"),
    ("Move data", "import export backup", "salvage"),
    ("Operate a cluster", "status cluster bucket", "top ring explain verify policy index"),
    ("Try failures", "sim", "bench"),
];

/// The options that are shown for the commands that have many.
const MAIN_OPTIONS: [(&str, &str); 15] = [
    ("serve", NODE),
    ("config check", NODE),
    ("config show", NODE),
    ("dev", "nodes sites latency port data-dir mode keep set"),
    ("set", "value-file context ttl if-absent if-match level addr bucket"),
    ("search", "mode limit filter sort count-by all addr bucket"),
    ("import", "from follow verify replace key-column value-column records addr bucket"),
    ("export", "rdb prefix match level addr bucket output"),
    ("backup restore", "at key prefix into delete-extra dry-run yes addr bucket"),
    ("bucket create", BUCKET),
    ("bucket set", BUCKET),
    ("bench throughput", "addr nodes sizes operations clients pipeline value-bytes seconds"),
    ("sim run", "traffic mode seed seeds from jobs output html"),
    ("sim replay", "traffic mode seed expect-hash events"),
    ("sim shrink", "traffic mode seed seeds from runs to"),
];
const NODE: &str = "seed data-dir host port node-id replicas config peers primary http-port";
const BUCKET: &str = "level allow-mult linearizable single-partition convergent evict search";

/// The options that are left out for every other command that connects to a node.
const RARE_OPTIONS: &str = "host timeout-ms token-file tls-ca-file session-file base64 request-id";

/// Groups the commands by task, and hides all but the main options.
pub(super) fn shorten(root: Command) -> Command {
    let groups = GROUPS.map(|(task, described, named)| {
        let line = |name| {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            format!("  {name:8} {}\n", about.expect("the command exists, and is described"))
        };
        let lines: Vec<String> = described.split(' ').map(line).collect();
        format!("{task}:\n{}  also: {}\n", lines.concat(), named.replace(' ', ", "))
    });
    let footer = "Start with `peerage dev`. `peerage --help` has examples.";
    let help = format!("{{about}}\n\nUsage: {{usage}}\n\n{}\n{footer}\n", groups.concat());
    root.help_template(help).mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        shorten_command(command, &name)
    })
}

fn shorten_command(command: Command, name: &str) -> Command {
    let main = MAIN_OPTIONS.iter().find(|(known, _)| *known == name).map(|(_, main)| *main);
    let is_shown = |arg: &Arg| {
        let flag = arg.get_long().unwrap_or_default();
        let is_main = main.map_or(!lists(RARE_OPTIONS, flag), |main| lists(main, flag));
        is_main || arg.is_positional() || arg.is_required_set()
    };
    let more = if command.get_arguments().all(is_shown) { "details" } else { "more options" };
    command
        .after_help(format!("See `peerage {name} --help` for {more}."))
        .mut_args(|arg| {
            let is_hidden = !is_shown(&arg);
            // A switch needs no list of `true` and `false`.
            let is_switch = arg.is_require_equals_set();
            arg.hide_short_help(is_hidden)
                .hide_possible_values(is_switch)
                .env(None)
                .help_heading(None)
        })
        .mut_subcommands(|inner| {
            let name = format!("{name} {}", inner.get_name());
            shorten_command(inner, &name)
        })
}

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}
