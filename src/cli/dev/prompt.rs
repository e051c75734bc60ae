//! The commands of the `dev` prompt.

use std::fmt::Write as _;
use std::sync::Mutex;
use std::time::Duration;

use peerage_client::Call;
use peerage_server::Node;
use peerage_sim::CATALOGUE;

use super::cluster::Cluster;
use super::command_line::CommandLine;
use super::sites::{Sites, latency, node_number};
use super::{arguments, ring};
use crate::cli::admin::status;
use crate::cli::failure::Failure;
use crate::cli::output::text;
use crate::cli::{process, search};

const HELP: &str = "\
Keys:
  get KEY..             read keys; `get KEY --siblings` shows all concurrent values
  set KEY VALUE         write a key; VALUE goes to the end of the line, or to the first option
  del KEY..             delete keys
  search QUERY          find values by their words
  explain KEY..         a key's replicas, what each holds, and why
  @N COMMAND            run a command through node N (default: the first that answers)
The options and other commands of peerage work too, such as ring, conflicts, verify and bucket.
`help set` lists options. `--context last_read` is the context of the key's last `get --siblings`:
  @1 set cart milk,bread --level available --context last_read

Nodes, written as 2 or n2:
  status                show each node's view of the cluster
  kill N, crash N       stop node N abruptly, like kill -9
  stop N                stop node N gracefully, like SIGTERM
  restart N, start N    restart node N with its existing data
  pause N               freeze node N, like SIGSTOP; its connections stay open
  resume N              let it go on
  join                  start one more node, which takes its share of the data
  remove N              move the data of node N, living or dead, to the others and remove it
  replace N             wipe the dead node N and rebuild it from the others
  partition 1,2 | 3,4   partition the network; unlisted nodes form another group
  cut 1 -> 2,3          cut the network in one direction; also `one_way 1 2`
  heal                  remove the network partition and all cuts
  latency TIME          set the one-way delay between sites, or without sites between nodes
  wait [SECONDS]        wait until every running node answers, or for a time
  quit                  stop the cluster
";

/// What `help` adds in a cluster with sites.
const SITES_HELP: &str = "\
A site's name stands for its nodes: `partition eu | us`, `@us get k`, `kill eu`, `restart eu`.
`join SITE` starts a node in that site, which may be a new one.
";

/// The result of a command.
#[derive(Debug, Default)]
pub(super) struct Reply {
    pub(super) text: String,
    /// What `get` has found for each key.
    pub(super) values: Vec<Option<String>>,
}

impl Reply {
    /// Adds what `get` has found: nothing, or the winner among so many siblings.
    pub(super) fn add_value(&mut self, value: Option<&[u8]>, siblings: u64) {
        self.values.push(value.map(|value| String::from_utf8_lossy(value).into_owned()));
        self.text.push_str(&value.map_or_else(|| String::from("(not found)"), text::printable));
        if siblings > 1 {
            write!(self.text, "   (one of {siblings} concurrent values)")
                .expect("a string takes any text");
        }
        self.text.push('\n');
    }
}

impl From<String> for Reply {
    fn from(text: String) -> Self {
        Self { text, values: Vec::new() }
    }
}

/// One line of the prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Command {
    Nothing,
    Help,
    Status,
    Kill(Vec<usize>),
    Stop(Vec<usize>),
    Restart(Vec<usize>),
    Join(Option<String>),
    JoinAs(usize),
    Remove(usize),
    Replace(usize),
    Partition(Vec<Vec<usize>>),
    Cut(Vec<usize>, Vec<usize>),
    Latency(Duration),
    Pause(Vec<usize>),
    Resume(Vec<usize>),
    Heal,
    Wait(Option<Duration>),
    Data { nodes: Vec<usize>, verb: Verb },
    Quit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Verb {
    Get(Vec<String>),
    Set(String, String),
    Del(Vec<String>),
    Search(String),
    Explain(Vec<String>),
}

/// Runs one line. Returns `None` if the user quits, and a usage error if it is not understood.
pub(super) fn execute(
    cluster: &Mutex<Cluster>,
    command_line: &mut CommandLine,
    line: &str,
) -> Result<Option<Reply>, Failure> {
    let mut cluster = cluster.lock().expect("no command panics");
    cluster.notice_removals();
    let (nodes, rest) = via(line, cluster.sites()).map_err(Failure::Usage)?;
    if let Some(arguments) = arguments::of(command_line.grammar, rest, !nodes.is_empty()) {
        let variables = cluster.addrs(&nodes).map(|addrs| cluster.access().variables(&addrs));
        // A signal can stop the cluster while the command runs.
        drop(cluster);
        return command_line.run(arguments, variables).map(Some);
    }
    let command = parse(line, cluster.sites()).map_err(Failure::Usage)?;
    (command != Command::Quit).then(|| perform(&mut cluster, command)).transpose()
}

fn perform(cluster: &mut Cluster, command: Command) -> Result<Reply, Failure> {
    let text = match command {
        Command::Nothing | Command::Quit => Ok(String::new()),
        Command::Help if cluster.sites().0.is_empty() => Ok(String::from(HELP)),
        Command::Help => Ok([HELP, SITES_HELP].concat()),
        Command::Status => Ok(cluster.status()),
        Command::Kill(numbers) => {
            each_running(cluster, &numbers, "was killed", |cluster, number| {
                cluster.take(number).map(Node::kill)
            })
        }
        Command::Stop(numbers) => {
            each_running(cluster, &numbers, "has stopped", |cluster, number| {
                cluster.take(number).map(Node::shutdown)
            })
        }
        Command::Restart(numbers) => {
            let (numbers, runtime) = (cluster.those(&numbers, false), process::runtime()?);
            numbers.iter().try_for_each(|&number| cluster.restart(number))?;
            let wait = |number| {
                cluster.wait_until_ready(&runtime, Some(number))?;
                Ok(format!("n{number} is running again\n"))
            };
            numbers.into_iter().map(wait).collect()
        }
        Command::Join(site) => {
            cluster.add_node(site).and_then(|number| ring::await_join(cluster, number))
        }
        Command::JoinAs(number) => {
            cluster.add_named_node(number).and_then(|()| ring::await_join(cluster, number))
        }
        Command::Remove(number) => ring::remove(cluster, number),
        Command::Replace(number) => ring::replace(cluster, number),
        Command::Partition(groups) => {
            cluster.partition(&groups)?;
            Ok(String::from("the network is partitioned\n"))
        }
        Command::Cut(from, to) => {
            cluster.cut_one_way(&from, &to).map(|()| String::from("that direction is cut\n"))
        }
        Command::Latency(delay) => {
            cluster.set_latency(delay);
            Ok(format!("messages take {} ms\n", delay.as_millis()))
        }
        Command::Pause(numbers) => each_running(cluster, &numbers, "is paused", Cluster::pause),
        Command::Resume(numbers) => each_running(cluster, &numbers, "goes on", Cluster::resume),
        Command::Heal => {
            cluster.heal();
            // Wait until the nodes notice, or the next command could still see the partition.
            cluster.wait_until_ready(&process::runtime()?, None)?;
            Ok(String::from("the network is healed\n"))
        }
        Command::Wait(None) => {
            cluster.wait_until_ready(&process::runtime()?, None)?;
            Ok(String::from("every running node answers\n"))
        }
        Command::Wait(Some(time)) => {
            process::pause(&process::runtime()?, time);
            Ok(String::new())
        }
        Command::Data { nodes, verb } => return access(cluster, &nodes, verb),
    };
    text.map(Reply::from)
}

/// Acts on each of these nodes that runs, and reports it as `done`.
fn each_running(
    cluster: &mut Cluster,
    numbers: &[usize],
    done: &str,
    act: fn(&mut Cluster, usize) -> Result<(), Failure>,
) -> Result<String, Failure> {
    let numbers = cluster.those(numbers, true).into_iter();
    numbers.map(|number| act(cluster, number).map(|()| format!("n{number} {done}\n"))).collect()
}

fn access(cluster: &mut Cluster, nodes: &[usize], verb: Verb) -> Result<Reply, Failure> {
    let mut client = cluster.client(nodes)?;
    let mut reply = Reply::default();
    match verb {
        Verb::Set(key, value) => {
            client.call(&Call::set(key.as_bytes(), value.as_bytes()))?;
            reply.text.push_str("ok\n");
        }
        Verb::Get(keys) => {
            for key in keys {
                let answer = client.call(&Call::get(key.as_bytes()))?;
                let value = answer.bytes("value").map_err(Failure::unreadable)?;
                reply.add_value(value.as_deref(), answer.number("siblings").unwrap_or(1));
            }
        }
        Verb::Del(keys) => {
            for key in keys {
                let answer = client.call(&Call::delete(key.as_bytes()))?;
                let there = answer.claim("deleted");
                reply.text.push_str(if there { "deleted\n" } else { "(did not exist)\n" });
            }
        }
        Verb::Search(query) => {
            let answer = client.call(&Call::read("SEARCH").text("query", &query))?;
            reply.text = search::listing(&answer.hits().map_err(Failure::unreadable)?);
        }
        Verb::Explain(keys) => {
            for key in keys {
                reply.text.push_str(&status::explained(&mut client, key.as_bytes())?);
            }
        }
    }
    Ok(reply)
}

/// The nodes that a leading `@N` names, and the rest of the line.
fn via<'a>(line: &'a str, sites: &Sites) -> Result<(Vec<usize>, &'a str), String> {
    let Some(rest) = line.trim().strip_prefix('@') else { return Ok((Vec::new(), line.trim())) };
    let (word, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    Ok((sites.nodes(word)?, rest.trim_start()))
}

fn parse(line: &str, sites: &Sites) -> Result<Command, String> {
    let (nodes, line) = via(line, sites)?;
    let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let rest = rest.trim();
    let words = || rest.split_whitespace().map(String::from).collect::<Vec<_>>();
    let some_words = || match words() {
        words if words.is_empty() => Err(format!("{name} needs a key")),
        words => Ok(words),
    };
    let data = |verb| Ok(Command::Data { nodes: nodes.clone(), verb });
    let command = match (name.to_ascii_lowercase().as_str(), rest) {
        ("", _) => Ok(Command::Nothing),
        (comment, _) if comment.starts_with('#') => Ok(Command::Nothing),
        ("help" | "?", _) => Ok(Command::Help),
        ("status", "") => Ok(Command::Status),
        ("heal", "") => Ok(Command::Heal),
        ("quit" | "exit", "") => Ok(Command::Quit),
        ("wait", "") => Ok(Command::Wait(None)),
        ("wait", seconds) => wait_time(seconds),
        ("kill" | "crash" | "stop" | "pause" | "cut" | "one_way" | "partition", _)
            if rest.contains(" for ") && sites.nodes("for").is_err() =>
        {
            Err(String::from("here a fault takes no `for`; end it with start, resume or heal"))
        }
        ("kill" | "crash", word) => sites.nodes(word).map(Command::Kill),
        ("stop", word) => sites.nodes(word).map(Command::Stop),
        ("restart" | "start", word) => sites.nodes(word).map(Command::Restart),
        ("pause", word) => sites.nodes(word).map(Command::Pause),
        ("resume", word) => sites.nodes(word).map(Command::Resume),
        ("one_way", _) if words().len() == 2 && !rest.contains("->") => {
            one_way(&words().join("->"), sites)
        }
        ("cut" | "one_way", words) => one_way(words, sites),
        ("latency", time) => latency(time).map(Command::Latency),
        ("join", word) => node_number(word)
            .map(Command::JoinAs)
            .or_else(|_no_node| sites.to_join(word).map(Command::Join)),
        ("remove", number) => node_number(number).map(Command::Remove),
        ("replace", number) => node_number(number).map(Command::Replace),
        ("partition", groups) => partition(groups, sites),
        ("get", _) => data(Verb::Get(some_words()?)),
        ("del" | "delete", _) => data(Verb::Del(some_words()?)),
        ("search", query) => data(Verb::Search(query.into())),
        ("explain", _) => data(Verb::Explain(some_words()?)),
        ("set" | "put", rest) => match rest.split_once(char::is_whitespace) {
            Some((key, value)) => data(Verb::Set(key.into(), value.trim_start().into())),
            None => Err(String::from("set needs a key and a value")),
        },
        (step, _) if step != "heal" && CATALOGUE.iter().any(|fault| fault.name == step) => {
            Err(format!("{step} needs the simulator; write it as a step for `peerage sim run`"))
        }
        ("count", _) => Err(String::from("the prompt has no count; use scan, or redis-cli dbsize")),
        ("expire", _) => Err(String::from("the prompt has no expire; use set --ttl, or redis-cli")),
        _ => Err(format!("unknown command {line:?}; type help for a list")),
    }?;
    if !nodes.is_empty() && !matches!(command, Command::Data { .. }) {
        return Err(String::from("@N must be followed by a request, such as get or set"));
    }
    Ok(command)
}

/// Parses a number of seconds, or a time with a unit.
fn wait_time(time: &str) -> Result<Command, String> {
    let seconds = time.parse().ok().map(Duration::from_secs);
    match seconds.or_else(|| humantime::parse_duration(time.trim_matches('"')).ok()) {
        Some(time) if time <= Duration::from_hours(1) => Ok(Command::Wait(Some(time))),
        Some(_) | None => Err(String::from("wait takes a number of seconds up to 3600")),
    }
}

fn partition(groups: &str, sites: &Sites) -> Result<Command, String> {
    let mut seen = Vec::new();
    let mut parsed = Vec::new();
    // A scenario writes `[["n1"], ["n2", "n3"]]`.
    let groups = groups.replace("],", "|");
    if groups.trim_end_matches([']', ' ']).contains(']') {
        return Err(String::from("expected a comma right after each group's bracket"));
    }
    for list in groups.replace(['[', ']'], " ").split('|') {
        let numbers = group(list, sites)?;
        if numbers.is_empty() {
            return Err(String::from("expected groups of nodes, such as: partition 1,2 | 3,4,5"));
        }
        for number in &numbers {
            if seen.contains(number) {
                return Err(format!("node {number} is in two groups"));
            }
            seen.push(*number);
        }
        parsed.push(numbers);
    }
    Ok(Command::Partition(parsed))
}

fn one_way(words: &str, sites: &Sites) -> Result<Command, String> {
    let (from, to) = words.split_once("->").ok_or("expected a direction, such as: cut 1 -> 2,3")?;
    let (from, to) = (group(from, sites)?, group(to, sites)?);
    if from.is_empty() || to.is_empty() || from.iter().any(|number| to.contains(number)) {
        return Err(String::from("cut needs different nodes on the two sides of ->"));
    }
    Ok(Command::Cut(from, to))
}

/// The nodes that a list of nodes and sites names.
fn group(list: &str, sites: &Sites) -> Result<Vec<usize>, String> {
    let separator = |character: char| character == ',' || character.is_whitespace();
    let words = list.split(separator).filter(|word| !word.is_empty());
    Ok(words.map(|word| sites.nodes(word)).collect::<Result<Vec<_>, _>>()?.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, String> {
        super::parse(line, &Sites::default())
    }

    fn check_data(line: &str, node: Option<usize>, verb: Verb) {
        let nodes = node.into_iter().collect();
        assert_eq!(parse(line), Ok(Command::Data { nodes, verb }), "{line}");
    }

    #[test]
    fn sites_can_be_named_in_place_of_nodes() {
        let sites = Sites::parse("eu:2,us:2").unwrap();
        let parse = |line| super::parse(line, &sites);
        let cut = Command::Partition(vec![vec![1, 2], vec![3, 4]]);
        assert_eq!(parse("partition eu | us"), Ok(cut));
        assert_eq!(parse("partition eu, 3"), Ok(Command::Partition(vec![vec![1, 2, 3]])));
        assert_eq!(parse("kill us"), Ok(Command::Kill(vec![3, 4])));
        assert_eq!(parse("join ap"), Ok(Command::Join(Some(String::from("ap")))));
        assert_eq!(parse("partition eu | 2").unwrap_err(), "node 2 is in two groups");
        assert_eq!(parse("join").unwrap_err(), "join needs a site: a new one, or eu, us");
    }

    #[test]
    fn commands_are_read_as_people_write_them() {
        assert_eq!(parse("  kill 2 "), Ok(Command::Kill(vec![2])));
        assert_eq!(parse("RESTART n3"), Ok(Command::Restart(vec![3])));
        assert_eq!(parse("heal"), Ok(Command::Heal));
        assert_eq!(parse("exit"), Ok(Command::Quit));
        assert_eq!(parse(""), Ok(Command::Nothing));
        assert_eq!(parse("# a word to the reader"), Ok(Command::Nothing));
        assert_eq!(parse("wait"), Ok(Command::Wait(None)));
        assert_eq!(parse("wait 2"), Ok(Command::Wait(Some(Duration::from_secs(2)))));
        let cut = Command::Partition(vec![vec![1, 2], vec![3, 4, 5]]);
        assert_eq!(parse("partition 1,2 | 3,4,5"), Ok(cut.clone()));
        assert_eq!(parse("partition 1 2|n3, 4 5"), Ok(cut));
    }

    #[test]
    fn data_commands_use_any_node_or_the_named_one() {
        check_data("get a b", None, Verb::Get(vec!["a".into(), "b".into()]));
        let set = Verb::Set("k".into(), "two  words".into());
        check_data("@3 set k  two  words", Some(3), set);
        check_data("@2 del k", Some(2), Verb::Del(vec!["k".into()]));
        check_data("explain k", None, Verb::Explain(vec!["k".into()]));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_cause() {
        let check = |line: &str, expected: &str| {
            assert_eq!(parse(line).unwrap_err(), expected, "{line}");
        };
        check("kil 2", "unknown command \"kil 2\"; type help for a list");
        check("kill", "missing node number");
        check("kill two", "\"two\" is not a node number");
        check("kill 2,3", "\"2,3\" is a list; repeat the command for each node number");
        check("cut 1 2", "expected a direction, such as: cut 1 -> 2,3");
        check("cut 1 -> 1,2", "cut needs different nodes on the two sides of ->");
        check("get", "get needs a key");
        check("set k", "set needs a key and a value");
        check("@2 kill 3", "@N must be followed by a request, such as get or set");
        check("wait long", "wait takes a number of seconds up to 3600");
        check("partition 1,2 | 2,3", "node 2 is in two groups");
        check("partition", "expected groups of nodes, such as: partition 1,2 | 3,4,5");
        check("partition 1 |", "expected groups of nodes, such as: partition 1,2 | 3,4,5");
    }
}
