//! The prompt of `dev` with the options of the command line and the words of scenarios.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use crate::harness::{binary, cli_with_input, expect_exit, folder, has, printed, signal, wait_for};

struct Prompt {
    child: Child,
    replies: BufReader<ChildStdout>,
}

impl Prompt {
    fn start(folder: &Path, flags: &str) -> Self {
        let line = format!("dev --port 0 -o json --data-dir data --set partitions=8 {flags}");
        let mut command = peerage(folder, &line);
        // Variables that are meant for another cluster must not apply.
        command.env("PEERAGE_ADDR", "127.0.0.1:0").env("PEERAGE_BUCKET", "other");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut replies = BufReader::new(child.stdout.take().unwrap());
        replies.read_line(&mut String::new()).unwrap();
        Self { child, replies }
    }

    fn ask(&mut self, line: &str) -> Value {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
        let mut reply = String::new();
        self.replies.read_line(&mut reply).unwrap();
        serde_json::from_str(&reply).unwrap()
    }

    #[track_caller]
    fn run(&mut self, line: &str) -> String {
        let reply = self.ask(line);
        assert_eq!(reply["ok"], true, "{reply}");
        reply["output"].as_str().unwrap().to_owned()
    }

    fn await_values(&mut self, line: &str, values: &[&str]) {
        wait_for(line, || (self.ask(line)["values"] == json!(values)).then_some(()));
    }

    fn addr(&mut self) -> String {
        format!("127.0.0.1:{}", self.ask("")["nodes"][0]["port"])
    }
}

impl Drop for Prompt {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn peerage(folder: &Path, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).current_dir(folder);
    command
}

#[test]
fn a_split_ends_in_siblings_that_the_last_read_resolves() {
    let folder = folder();
    let mut dev = Prompt::start(folder.path(), "--nodes 3");
    dev.run(r#"partition [["n1"], ["n2", "n3"]]"#);
    dev.run("@n1 set cart milk --level available --timeout-ms 30s");
    dev.run("@n2 put cart bread --timeout-ms 30s");
    dev.await_values("@1 get cart --level one", &["milk"]);
    assert_eq!(dev.ask("@1 get cart --level quorum")["code"], "failed");
    has(&dev.ask("verify").to_string(), "and 2 more partitions");
    dev.run("heal");
    let resolve = "set cart bread and milk --context last_read --timeout-ms 30s";
    has(&dev.ask(resolve).to_string(), "`get cart --siblings` first");
    dev.await_values("get cart --siblings --level all", &["bread", "milk"]);
    dev.run("set cart tea --context=empty --timeout-ms 30s");
    dev.run(resolve);
    dev.await_values("get cart --siblings --level all", &["bread and milk", "tea"]);
    for line in ["crash \"n3\"", "start n3", "stop n3", "wait 1ms", "one_way n1 n2"] {
        dev.run(line);
    }
    has(&dev.run("status"), "one-way cut n1 -> n2");
    has(&dev.run("@2 status"), "n2 is a member");
}

#[test]
fn only_the_options_of_a_command_end_its_value() {
    let folder = folder();
    let mut dev = Prompt::start(folder.path(), "--nodes 1 --set durability=OS");
    for (typed, stored) in [
        ("'two  words'", "'two  words'"),
        ("grep -w tea --color", "grep -w tea --color"),
        ("--get", "--get"),
        ("-5", "-5"),
        ("tea -w 1", "tea"),
        ("'a --ttl 1' --level one", "a --ttl 1"),
        (r#"{"a": "it's"} --level=one"#, r#"{"a": "it's"}"#),
    ] {
        dev.run(&format!("set k {typed}"));
        dev.await_values("get k", &[stored]);
    }
    for line in ["set new v --level most", "set new v --levle one --ttl 9", "watch", "bulk -"] {
        assert_eq!(dev.ask(line)["code"], "not_understood", "{line}");
    }
    assert_eq!(dev.ask("get new --siblings")["values"], json!([null]));
    dev.run("set_if_match new 1");
    assert_eq!(dev.ask("set_if_absent new 5")["code"], "failed");
    assert_eq!(dev.run("peerage incr new"), "2");
    has(&dev.run("help set"), "--context");
    has(&dev.ask("rot n1").to_string(), "needs the simulator");

    // `redis-cli --rdb` asks for its file in this way.
    let mut stream = TcpStream::connect(dev.addr()).unwrap();
    stream.write_all(b"REPLCONF capa eof rdb-only 1\r\nSYNC\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let reply = lines.find(|line| line.starts_with(['$', '-'])).unwrap();
    assert!(reply.starts_with('$'), "{reply}");
}

#[test]
fn a_node_that_the_command_line_has_removed_can_join_again() {
    let folder = folder();
    let mut dev = Prompt::start(folder.path(), "--nodes 2 --set replicas=1");
    dev.run("cluster remove n2 --yes");
    wait_for("n2 to leave", || (dev.ask("")["nodes"][1]["state"] == "removed").then_some(()));
    dev.run("wait");
    has(&dev.run("join n2"), "n2 has joined");
}

#[test]
fn nodes_can_require_tokens_and_tls() {
    let folder = folder();
    let shell = |line: &str| peerage(folder.path(), line).output().unwrap();
    expect_exit(0, &shell("certs create n1 --dir ."));
    let token = shell("token create app --tokens-file tokens").stdout;
    fs::write(folder.path().join("token"), token).unwrap();
    let flags = "--nodes 2 --set tokens_file=tokens --set tls_cert_file=n1.crt \
                 --set tls_key_file=n1.key --set tls_ca_file=ca.crt";
    let mut dev = Prompt::start(folder.path(), flags);
    dev.run("set k tea --timeout-ms 30s");
    dev.await_values("get k", &["tea"]);
    let get = format!("get k --tls-ca-file ca.crt --timeout-ms 30s --addr {}", dev.addr());
    has(&expect_exit(1, &shell(&get)), "--token-file");
    let get = format!("{get} --token-file token");
    has(&expect_exit(0, &shell(&get)), "tea");
    fs::write(folder.path().join("tokens"), "").unwrap();
    signal(&dev.child, "-HUP");
    wait_for("the revocation", || (!shell(&get).status.success()).then_some(()));
    dev.await_values("get k", &["tea"]);
}

#[test]
fn the_prompt_explains_an_option_without_dashes_and_a_wait_in_the_minority() {
    let script = b"set k v EX 10\npartition 1 | 2,3\nwait\nquit\n";
    let text = printed(&cli_with_input(&["dev", "--port", "0", "--nodes", "3"], script));
    assert!(text.contains("set stores EX as part of the value; try --ttl SECONDS"), "{text}");
    assert!(text.contains("the network is partitioned; `heal` ends that"), "{text}");
}
