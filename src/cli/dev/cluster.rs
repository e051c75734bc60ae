//! An in-process cluster whose nodes can be started, killed, partitioned and restarted by number.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use peerage_client as client;
use peerage_core::api::Mode;
use peerage_core::cluster::RollbackStatus;
use peerage_core::config::Config;
use peerage_core::hash::{DEFAULT_BUCKET, Key};
use peerage_core::limits::{REPLICAS_MAX, TIMEOUT_MS_MAX};
use peerage_server::{LinkControl, Node, NodeOptions, StartError};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::Dev;
use super::access::Access;
use super::settings::Common;
use super::sites::Sites;
use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::host::Sockets;
use crate::cli::scratch::{Directory, ports, spare_port};
use crate::cli::serve::mode_settings::{ModeWord, too_many_members};
use crate::cli::serve::{RedisMode, start_failure, status_line};

/// Offset from a node's client port to its default HTTP port.
const HTTP_PORT_OFFSET: u16 = 2_000;
/// Timeout for the nodes to become ready.
const READY_WITHIN: Duration = Duration::from_secs(20);
/// The same for a node without a majority, because nobody can type `heal` during the wait.
const MINORITY_READY_WITHIN: Duration = Duration::from_secs(3);
/// Interval between readiness probes.
const STEP: Duration = Duration::from_millis(100);
/// Key of the readiness probe; it is never written.
const PROBE_KEY: &str = "peerage:dev:probe";

/// The nodes, and the network between them.
pub(crate) struct Cluster {
    nodes: Vec<DevNode>,
    sites: Sites,
    /// The one-way delay between sites.
    latency: Duration,
    links: LinkControl,
    /// The names in each listed group of the current network partition, if any.
    cut: Option<Vec<Vec<String>>>,
    /// Descriptions of the one-way cuts.
    one_way: Vec<String>,
    /// The further settings that all nodes share.
    options: NodeOptions,
    access: Access,
    directory: Directory,
    /// Whether no node had a data directory before this run.
    is_new: bool,
    /// The client port of the first node; 0 = every node takes free ports.
    first_port: u16,
    /// The value of `--http-port`.
    first_http_port: Option<u16>,
    /// The value of `--mode`.
    mode: Option<Mode>,
    redis_mode: Option<RedisMode>,
}

/// A node's settings, and the node itself while it runs.
struct DevNode {
    config: Config,
    /// Chosen at its first start.
    http_port: Option<u16>,
    node: Option<Node>,
    /// Whether it takes the place of a dead member when it starts with an empty directory.
    replaces: bool,
    is_removed: bool,
    is_paused: bool,
}

impl DevNode {
    fn new(config: Config) -> Self {
        Self {
            config,
            http_port: None,
            node: None,
            replaces: false,
            is_removed: false,
            is_paused: false,
        }
    }

    fn running(&self) -> Option<&Node> {
        self.node.as_ref().filter(|_| !self.is_paused)
    }

    fn state(&self) -> &'static str {
        match &self.node {
            Some(_) if self.is_paused => "paused",
            Some(node) if node.failed().is_some() => "failed",
            Some(_) => "running",
            None if self.is_removed => "removed",
            None => "killed",
        }
    }
}

impl Cluster {
    /// Configures a cluster from the arguments without starting it.
    pub(crate) fn new(dev: &Dev) -> Result<Self, Failure> {
        let Common { config: common, options, mode, redis_mode } = dev.settings.load()?;
        let mode = dev.mode.map(ModeWord::mode).or(mode);
        let sites = dev.sites.clone().unwrap_or_default();
        let count = if sites.0.is_empty() { usize::from(dev.nodes) } else { sites.0.len() };
        if dev.latency.is_some() && sites.by_name().len() < 2 {
            let text = "--latency applies between sites; name two, as in --sites eu:3,us:3";
            return Err(Failure::Usage(String::from(text)));
        }
        if mode == Some(Mode::PrimarySecondary) && dev.sites.is_some() {
            let text = "sites exist only in masterless mode; omit --sites or --mode";
            return Err(Failure::Usage(String::from(text)));
        }
        if mode == Some(Mode::PrimarySecondary) && count > REPLICAS_MAX.into() {
            return Err(Failure::Usage(too_many_members()));
        }
        let access = Access::new(&common, &options)?;
        let ports = ports(dev.port, count)?;
        let directory = Directory::new(dev.data_dir.as_deref(), "dev")?;
        let nodes = (0..count)
            .map(|index| {
                let (port, cluster_port) = ports[index];
                let (_, seed) = ports[(index + 1) % count];
                let name = name(index + 1);
                let seeds = if count == 1 { Vec::new() } else { vec![format!("127.0.0.1:{seed}")] };
                let config = Config {
                    data_dir: directory.path().join(&name),
                    node_id: Some(name),
                    port,
                    cluster_port: Some(cluster_port),
                    seeds,
                    shards: dev.shards.or(common.shards).or(Some(1)),
                    allow_fault_injection: true,
                    ..common.clone()
                };
                DevNode::new(config)
            })
            .collect();
        Ok(Self {
            is_new: !directory.path().join(name(1)).exists(),
            nodes,
            sites,
            latency: dev.latency.unwrap_or_default(),
            links: LinkControl::default(),
            cut: None,
            one_way: Vec::new(),
            options,
            access,
            directory,
            first_port: dev.port,
            first_http_port: dev.http_port,
            mode,
            redis_mode: dev.redis_mode.or(redis_mode),
        })
    }

    /// Starts every node.
    pub(crate) fn start(&mut self) -> Result<(), Failure> {
        (1..=self.nodes.len()).try_for_each(|number| self.restart(number))
    }

    /// Gives the default bucket of a new cluster a text index, and waits until it can be searched
    /// through every node. A cluster that existed before keeps its settings.
    pub(crate) fn enable_search_if_new(&self) -> Result<(), Failure> {
        let enable = client::Call::write("BUCKET_SET").text("bucket", DEFAULT_BUCKET);
        let enable = enable.text("search", "text");
        for node in self.running().filter(|_| self.is_new) {
            // Only the first call changes anything; the others return once their node knows.
            let timeout = Duration::from_millis(TIMEOUT_MS_MAX.into());
            Sockets::wrap(self.client_of(node).with_timeout(timeout))?
                .into_client()
                .call(&enable)?;
        }
        Ok(())
    }

    /// Starts the stopped node `number` (counted from 1).
    pub(crate) fn restart(&mut self, number: usize) -> Result<(), Failure> {
        self.set_latency(self.latency);
        let common = self.options.clone();
        let (links, mode, http_port) = (self.links.clone(), self.mode, self.http_port(number)?);
        let (redis_mode, tokens) = (self.redis_mode, self.access.tokens()?.map(Arc::new));
        let secrets = self.access.secret.iter().cloned().collect();
        let site = self.sites.of(number).map(String::from);
        let dev_node = self.dev_node(number)?;
        if dev_node.node.as_ref().is_some_and(|node| node.failed().is_none()) {
            return Err(Failure::Failed(format!("n{number} is already running; kill it first")));
        }
        // A failed node holds its directory lock until it is dropped.
        dev_node.node = None;
        dev_node.http_port = Some(http_port);
        let mut options =
            NodeOptions { links, secrets, tokens, http_port: dev_node.http_port, site, ..common };
        for port in options.sentinel_port.iter_mut().chain(&mut options.redis_cluster_port) {
            *port = u16::try_from(usize::from(*port) + number - 1).map_err(|_too_high| {
                Failure::Usage(format!("not enough ports above {port}; set a lower one"))
            })?;
        }
        (options.cluster.replace, options.cluster.bootstrap_delay_ms) = (dev_node.replaces, 0);
        options.cluster.mode = mode;
        options.cluster.redis_standalone = redis_mode == Some(RedisMode::Standalone);
        options.cluster.prefers_primary = number == 1 && mode == Some(Mode::PrimarySecondary);
        let node = Node::start(dev_node.config.clone(), options)
            .map_err(|error| with_number(number, &error))?;
        (dev_node.node, dev_node.is_removed) = (Some(node), false);
        Ok(())
    }

    /// Starts a new node whose seeds are the running ones, and returns its number.
    pub(super) fn add_node(&mut self, site: Option<String>) -> Result<usize, Failure> {
        let number = self.nodes.len() + 1;
        let (port, cluster_port) = ports(self.first_port, number)?[number - 1];
        self.nodes.push(DevNode::new(Config {
            data_dir: self.directory.path().join(name(number)),
            node_id: Some(name(number)),
            port,
            cluster_port: Some(cluster_port),
            seeds: self.seeds(),
            ..self.nodes[0].config.clone()
        }));
        self.sites.0.extend(site);
        let started = self.client(&[]).and_then(|_| self.restart(number));
        if started.is_err() {
            self.nodes.pop();
            self.sites.0.pop();
        }
        started.map(|()| number)
    }

    pub(super) fn access(&self) -> &Access {
        &self.access
    }

    pub(super) fn reload_tokens(&self) {
        self.access.reload_tokens(self.nodes.iter().filter_map(|dev_node| dev_node.node.as_ref()));
    }

    /// Starts node `number` as a new member. It must be the next one, or one that was removed.
    pub(super) fn add_named_node(&mut self, number: usize) -> Result<(), Failure> {
        if number == self.nodes.len() + 1 {
            let site = self.sites.to_join("").map_err(Failure::Usage)?;
            return self.add_node(site).map(drop);
        }
        if !self.dev_node(number)?.is_removed {
            return Err(Failure::Failed(format!("n{number} is a member already")));
        }
        if self.dev_node(number)?.config.data_dir.exists() {
            self.forget_node(number)?;
        }
        self.restart(number)
    }

    pub(super) fn sites(&self) -> &Sites {
        &self.sites
    }

    /// Those of a site's nodes that are running, or that are killed. A single node is returned in
    /// any state, so that the command can say what is wrong with it.
    pub(super) fn those(&self, numbers: &[usize], running: bool) -> Vec<usize> {
        let fits = |number: &usize| {
            let dev_node = number.checked_sub(1).and_then(|index| self.nodes.get(index));
            dev_node.is_some_and(|it| !it.is_removed && it.node.is_some() == running)
        };
        let found: Vec<usize> = numbers.iter().copied().filter(fits).collect();
        if found.is_empty() { numbers.iter().copied().take(1).collect() } else { found }
    }

    /// Whether a member is killed or paused, or the network is partitioned.
    pub(super) fn has_fault(&self) -> bool {
        self.is_cut()
            || self.nodes.iter().any(|it| it.is_paused || it.node.is_none() && !it.is_removed)
    }

    fn is_cut(&self) -> bool {
        self.cut.is_some() || !self.one_way.is_empty()
    }

    /// Whether the network partition leaves a node with at most half of the members.
    fn is_in_minority(&self, node: &str) -> bool {
        let group_of = |node: &str| {
            self.cut.iter().flatten().position(|group| group.iter().any(|listed| listed == node))
        };
        let members = (1..).zip(&self.nodes).filter(|(_, member)| !member.is_removed);
        let groups: Vec<_> = members.map(|(number, _)| group_of(&name(number))).collect();
        2 * groups.iter().filter(|&&group| group == group_of(node)).count() <= groups.len()
    }

    /// Deletes the directory of a dead node and starts a replacement.
    pub(super) fn replace_node(&mut self, number: usize) -> Result<(), Failure> {
        let dev_node = self.dev_node(number)?;
        if dev_node.node.is_some() || dev_node.is_removed {
            let text = format!("n{number} is no dead member; only a killed node can be replaced");
            return Err(Failure::Failed(text));
        }
        // The cluster cannot replace a member that it could not remove, and then the data stays.
        let removal = client::Call::read("CLUSTER_REMOVE").text("node", &name(number));
        self.client(&[])?.call(&removal.json("dry_run", "true"))?;
        self.wipe(number)?.replaces = true;
        self.restart(number)
    }

    /// Stops a node that has been removed and deletes its directory. A restart joins as a new node.
    pub(super) fn forget_node(&mut self, number: usize) -> Result<(), Failure> {
        let dev_node = self.wipe(number)?;
        (dev_node.replaces, dev_node.is_removed) = (false, true);
        Ok(())
    }

    /// Lets go of the nodes that have ended because `cluster remove` has removed them.
    pub(super) fn notice_removals(&mut self) {
        let has_left = |node: &mut Node| node.failed().is_some_and(|end| end.exit_code == 0);
        for dev_node in self.nodes.iter_mut().filter(|dev_node| !dev_node.is_paused) {
            dev_node.is_removed |= dev_node.node.take_if(has_left).is_some();
        }
    }

    /// Whether the node runs and knows that it owns partitions.
    pub(super) fn owns_data(&self, number: usize) -> bool {
        let view = self.nodes[number - 1].node.as_ref().map(Node::view);
        view.is_some_and(|view| view.layout.as_ref().is_some_and(|it| it.owned_by(view.me) > 0))
    }

    pub(super) fn client_addr(&self, number: usize) -> String {
        let config = &self.nodes[number - 1].config;
        format!("{}:{}", config.host, config.port)
    }

    fn wipe(&mut self, number: usize) -> Result<&mut DevNode, Failure> {
        self.resume(number)?;
        self.dev_node(number)?.node = None;
        let seeds = self.seeds();
        let dev_node = self.dev_node(number)?;
        dev_node.config.seeds = seeds;
        let path = &dev_node.config.data_dir;
        std::fs::remove_dir_all(path)
            .map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))?;
        Ok(dev_node)
    }

    fn http_port(&mut self, number: usize) -> Result<u16, Failure> {
        let DevNode { config: Config { port, .. }, http_port, .. } = *self.dev_node(number)?;
        let wanted = match (http_port, self.first_http_port) {
            (Some(chosen), _) => return Ok(chosen),
            (None, Some(first @ 1..)) => {
                return u16::try_from(usize::from(first) + number - 1).map_err(|_too_high| {
                    Failure::Usage(String::from("not enough ports; use a lower --http-port"))
                });
            }
            (None, None) if self.first_port != 0 => port.checked_add(HTTP_PORT_OFFSET),
            (None, Some(0) | None) => None,
        };
        let of = |dev_node: &DevNode| {
            [Some(dev_node.config.port), dev_node.config.cluster_port, dev_node.http_port]
        };
        spare_port(wanted, &self.nodes.iter().flat_map(of).flatten().collect::<Vec<_>>())
    }

    fn seeds(&self) -> Vec<String> {
        self.running().map(|node| node.cluster_addr().to_string()).collect()
    }

    /// Takes out the running node `number`, so that the caller can kill it or shut it down.
    pub(super) fn take(&mut self, number: usize) -> Result<Node, Failure> {
        self.resume(number)?;
        let node = self.dev_node(number)?.node.take();
        node.ok_or_else(|| Failure::Failed(format!("n{number} is not running")))
    }

    /// Partitions the network into these groups of nodes.
    pub(crate) fn partition(&mut self, groups: &[Vec<usize>]) -> Result<(), Failure> {
        self.check_exist(&groups.concat())?;
        let names: Vec<Vec<String>> = groups.iter().map(|group| names(group)).collect();
        self.links.partition(&names);
        self.cut = Some(names);
        Ok(())
    }

    /// Holds back what the first nodes send to the others.
    pub(super) fn cut_one_way(&mut self, from: &[usize], to: &[usize]) -> Result<(), Failure> {
        self.check_exist(&[from, to].concat())?;
        let (from, to) = (names(from), names(to));
        for sender in &from {
            for receiver in &to {
                self.links.cut_one_way(sender, receiver);
            }
        }
        self.one_way.push(format!("{} -> {}", from.join(","), to.join(",")));
        Ok(())
    }

    /// Sets the one-way delay between sites, or between all nodes if there are no sites.
    pub(super) fn set_latency(&mut self, delay: Duration) {
        let mut groups: Vec<_> = self.sites.by_name().values().map(|it| names(it)).collect();
        if groups.is_empty() {
            groups = (1..=self.nodes.len()).map(|number| vec![name(number)]).collect();
        }
        self.latency = delay;
        self.links.set_latency(&groups, delay);
    }

    pub(super) fn pause(&mut self, number: usize) -> Result<(), Failure> {
        let dev_node = self.dev_node(number)?;
        if dev_node.node.is_none() {
            return Err(Failure::Failed(format!("n{number} is not running")));
        }
        dev_node.is_paused = true;
        let shards = dev_node.config.shards.unwrap_or(1);
        self.links.pause(&name(number), shards);
        Ok(())
    }

    pub(super) fn resume(&mut self, number: usize) -> Result<(), Failure> {
        self.dev_node(number)?.is_paused = false;
        self.links.resume(&name(number));
        Ok(())
    }

    /// A paused node could not end.
    fn resume_all(&self) {
        (1..=self.nodes.len()).for_each(|number| self.links.resume(&name(number)));
    }

    pub(super) fn check_exist(&mut self, numbers: &[usize]) -> Result<(), Failure> {
        numbers.iter().try_for_each(|&number| self.dev_node(number).map(drop))
    }

    /// Heals the network partition and the one-way cuts.
    pub(crate) fn heal(&mut self) {
        self.links.heal();
        self.cut = None;
        self.one_way.clear();
    }

    /// A client that fails over across these nodes, or across all if there are none.
    pub(crate) fn client(&mut self, numbers: &[usize]) -> Result<Client, Failure> {
        let addrs = self.addrs(numbers)?;
        Sockets::wrap(self.access.client(&addrs)).map(Sockets::into_client)
    }

    fn client_of(&self, node: &Node) -> client::Client {
        self.access.client(&[node.client_addr().to_string()])
    }

    /// The client addresses of these nodes, or of all running ones if there are none.
    pub(super) fn addrs(&mut self, numbers: &[usize]) -> Result<Vec<String>, Failure> {
        let mut addrs = Vec::new();
        for number in self.those(numbers, true) {
            let Some(node) = &self.dev_node(number)?.node else {
                return Err(Failure::Failed(format!("n{number} is not running; restart it")));
            };
            addrs.push(node.client_addr().to_string());
        }
        if numbers.is_empty() {
            addrs.extend(self.running().map(|node| node.client_addr().to_string()));
        }
        if addrs.is_empty() {
            return Err(Failure::Failed(String::from(
                "no node is running; start one with `restart 1`",
            )));
        }
        Ok(addrs)
    }

    /// Waits until node `number`, or every running node, serves a read and, unless the network is
    /// partitioned, reaches the other running nodes.
    pub(crate) fn wait_until_ready(
        &self,
        runtime: &Runtime,
        number: Option<usize>,
    ) -> Result<(), Failure> {
        let wanted = number.map(name);
        let is_wanted = |node: &&Node| wanted.as_ref().is_none_or(|name| node.name() == name);
        let mut waiting: Vec<&Node> = self.running().filter(is_wanted).collect();
        // Nodes notice a healed link only after a short delay.
        let is_running = |name: &str| self.running().any(|node| node.name() == name);
        let reaches_all = |node: &Node| {
            let view = node.view();
            let mut members = view.members.values();
            self.is_cut() || members.all(|other| other.reachable || !is_running(&other.name))
        };
        let (patience, advice) = if waiting.iter().any(|node| self.is_in_minority(node.name())) {
            (MINORITY_READY_WITHIN, "\nthe network is partitioned; `heal` ends that")
        } else {
            (READY_WITHIN, "")
        };
        let all_answer = async {
            loop {
                if let Some(failure) = waiting.iter().find_map(|node| node.failed()) {
                    return Err(Failure::Failed(failure.text));
                }
                let Some(node) = waiting.first() else { return Ok(()) };
                if reaches_all(node)
                    && (self.lacks_probe_majority(node)
                        || self.client_of(node).get(PROBE_KEY).await.is_ok())
                {
                    waiting.remove(0);
                    continue;
                }
                let mut views = node.views();
                // Probe again when the cluster view changes, or after `STEP` at the latest.
                let _ = tokio::time::timeout(STEP, views.changed()).await;
            }
        };
        let in_time = async { tokio::time::timeout(patience, all_answer).await };
        runtime.block_on(in_time).unwrap_or_else(|_elapsed| {
            let reasons: Vec<String> = waiting
                .iter()
                .map(|node| format!("{}: {}", node.name(), status_line(&node.view())))
                .collect();
            let reasons = reasons.join("\n  ");
            Err(Failure::Failed(format!("running, but not answering yet:\n  {reasons}{advice}")))
        })
    }

    /// Whether a node has started, but too few replicas of the probe run to answer it.
    fn lacks_probe_majority(&self, node: &Node) -> bool {
        let view = node.view();
        let Some(layout) = view.layout.as_deref() else { return false };
        let replicas = layout.replica_set(Key::plain(PROBE_KEY).token.partition(layout.partitions));
        let running = self.running().filter(|it| replicas.contains(&it.view().me));
        view.recall != RollbackStatus::Asking && 2 * running.count() <= replicas.len()
    }

    /// The banner printed once the cluster is ready.
    pub(crate) fn banner(&self) -> String {
        let mut text = format!("a cluster of {} is ready:\n", self.nodes.len());
        for (node, number) in self.running().zip(1..) {
            let (clients, nodes) = (node.client_addr(), node.cluster_addr());
            let console = node.http_url().unwrap_or_default();
            writeln!(
                text,
                "  {}  clients {clients}  nodes {nodes}  console {console}",
                self.label(number)
            )
            .expect("a string takes any text");
        }
        if let Some(warning) = self.running().find_map(|it| self.redis_mode?.warning(&it.view())) {
            writeln!(text, "warning: {warning}").expect("a string takes any text");
        }
        if !self.latency.is_zero() {
            writeln!(text, "messages between sites take {} ms", self.latency.as_millis())
                .expect("a string takes any text");
        }
        let port = self.nodes[0].config.port;
        let path = self.directory.path().display();
        let removed = if self.directory.is_scratch() { ", removed on exit" } else { "" };
        writeln!(text, "data in {path}{removed}\ntry: redis-cli -p {port} set k v      or: help")
            .expect("a string takes any text");
        text
    }

    /// One line per node with its own view of its state, then any network partition.
    pub(crate) fn status(&self) -> String {
        let mut text = String::new();
        for (dev_node, number) in self.nodes.iter().zip(1..) {
            let name = self.label(number);
            let state = dev_node.running().map_or_else(|| dev_node.state().to_owned(), node_status);
            writeln!(text, "{name}  {}:{}  {state}", dev_node.config.host, dev_node.config.port)
                .expect("a string takes any text");
        }
        if let Some(groups) = &self.cut {
            let cut = groups.iter().map(|group| group.join(",")).collect::<Vec<_>>().join(" | ");
            writeln!(text, "network partition between {cut}").expect("a string takes any text");
        }
        text.extend(self.one_way.iter().map(|cut| format!("one-way cut {cut}\n")));
        text
    }

    /// The nodes, for programs.
    pub(super) fn describe(&self) -> Value {
        let describe = |(dev_node, number): (&DevNode, usize)| {
            json!({
                "name": name(number),
                "site": self.sites.of(number),
                "host": dev_node.config.host,
                "port": dev_node.config.port,
                "http_port": dev_node.http_port,
                "state": dev_node.state(),
            })
        };
        self.nodes.iter().zip(1..).map(describe).collect()
    }

    /// Shuts all nodes down gracefully, in parallel because each may wait for the others.
    pub(crate) fn shutdown(&mut self) {
        self.resume_all();
        std::thread::scope(|scope| {
            for node in self.nodes.iter_mut().filter_map(|dev_node| dev_node.node.take()) {
                scope.spawn(|| node.shutdown());
            }
        });
        self.directory.remove();
    }

    /// A node's name, and its site if it has one.
    fn label(&self, number: usize) -> String {
        self.sites.of(number).map_or_else(|| name(number), |site| format!("n{number}  site {site}"))
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter_map(DevNode::running)
    }

    fn dev_node(&mut self, number: usize) -> Result<&mut DevNode, Failure> {
        let count = self.nodes.len();
        number.checked_sub(1).and_then(|index| self.nodes.get_mut(index)).ok_or_else(|| {
            Failure::Usage(format!("there is no node {number}; the nodes are 1 to {count}"))
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // On every exit path, drop the nodes before removing their temporary directory.
        self.resume_all();
        self.nodes.clear();
        self.directory.remove();
    }
}

pub(super) fn name(number: usize) -> String {
    format!("n{number}")
}

fn names(numbers: &[usize]) -> Vec<String> {
    numbers.iter().copied().map(name).collect()
}

fn with_number(number: usize, error: &StartError) -> Failure {
    let failure = start_failure(error);
    let hint = "; choose other ports with --port, or free ones with --port 0";
    let hint = if matches!(error, StartError::Listen { .. }) { hint } else { "" };
    Failure::Failed(format!("n{number}: {failure}{hint}"))
}

fn node_status(node: &Node) -> String {
    if let Some(failure) = node.failed() {
        return format!("failed: {}", failure.text);
    }
    let view = node.view();
    let mut lost: Vec<&str> = view
        .members
        .values()
        .filter(|member| !member.reachable)
        .map(|member| member.name.as_str())
        .collect();
    lost.sort_unstable();
    let reaches = if lost.is_empty() {
        String::from("reaches all nodes")
    } else {
        format!("cannot reach {}", lost.join(", "))
    };
    let role = match view.layout.as_ref().map(|layout| layout.mode()) {
        Some(Mode::PrimarySecondary) if node.is_primary() => "primary; ",
        Some(Mode::PrimarySecondary) => "secondary; ",
        Some(_) | None => "",
    };
    let line = status_line(&view);
    match line.strip_prefix("ready: ").zip(node.obstacle()) {
        Some((member, obstacle)) => format!("{role}not ready: {obstacle}; {member}; {reaches}"),
        None => format!("{role}{line}; {reaches}"),
    }
}
