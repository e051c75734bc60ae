//! CLI tests: settings and their precedence, unsupported commands, binary data, and a network
//! partition in a local cluster.

use std::fs;
use std::process::{Command, Output, Stdio};

use crate::harness::{Node, binary, cli, cli_with_input, folder, free_port, printed};

/// Runs a command that must exit with `code`, and returns its output.
fn expect_exit(code: i32, arguments: &[&str]) -> String {
    let output = cli(arguments);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", printed(&output));
    printed(&output)
}

/// The stdout of a command that must have succeeded.
fn written(output: &Output) -> &[u8] {
    assert!(output.status.success(), "{}", printed(output));
    &output.stdout
}

#[test]
fn flags_win_over_variables_which_win_over_the_file_which_wins_over_defaults() {
    let folder = folder();
    let file = folder.path().join("node.toml");
    fs::write(&file, "host = \"10.0.0.1\"\n").expect("a file can be written");
    // The refusal names the host, and comes before anything is started.
    let check = |flag: Option<&str>, variable: Option<&str>, expected: &str| {
        let mut command = Command::new(binary());
        command.arg("serve").arg("--config").arg(&file).args(flag.map(|h| format!("--host={h}")));
        command.env_remove("PEERAGE_HOST").envs(variable.map(|host| ("PEERAGE_HOST", host)));
        let output = command.stdin(Stdio::null()).output().expect("the binary can be started");
        assert_eq!(output.status.code(), Some(2), "{}", printed(&output));
        let named = format!("{expected} can be reached from other machines");
        assert!(printed(&output).contains(&named), "{expected}: {}", printed(&output));
    };
    check(None, None, "10.0.0.1");
    check(None, Some("10.0.0.2"), "10.0.0.2");
    check(Some("10.0.0.3"), Some("10.0.0.2"), "10.0.0.3");
    check(Some("10.0.0.3"), None, "10.0.0.3");
}

#[test]
fn a_misspelt_setting_is_refused_in_the_file_and_reported_as_a_variable() {
    let folder = folder();
    let file = folder.path().join("node.toml");
    fs::write(&file, "prot = 6379\n").expect("a file can be written");
    let file = file.to_str().expect("folders of tests are UTF-8");
    let text = expect_exit(2, &["serve", "--config", file]);
    assert!(text.contains("unknown field `prot`"), "{text}");
    let text = expect_exit(2, &["serve", "--config", "/nowhere/node.toml"]);
    assert!(text.contains("cannot read /nowhere/node.toml"), "{text}");
    let mut command = Command::new(binary());
    command.args(["serve", "--host", "10.0.0.1"]).env("PEERAGE_PROT", "6379");
    let text = printed(&command.output().expect("the binary can be started"));
    assert!(text.contains("ignoring unknown environment variable PEERAGE_PROT"), "{text}");
}

#[test]
fn unsupported_commands_are_refused_by_name_and_help_succeeds() {
    let text = expect_exit(2, &["audit"]);
    assert!(text.contains("`peerage audit` is not in this version"), "{text}");
    let text = expect_exit(2, &["serve", "--segment-bytes", "4294967296"]);
    assert!(text.contains("segment-bytes must be 1048576 to 1073741824"), "{text}");
    let text = expect_exit(0, &["help", "import"]);
    assert!(text.contains("zcat dump.jsonl.gz | peerage import -"), "{text}");
    assert!(expect_exit(0, &["--version"]).starts_with("peerage "));
    let nowhere = format!("127.0.0.1:{}", free_port());
    let text = expect_exit(1, &["set", "k", "v", "--addr", &nowhere]);
    assert!(text.contains("Nothing was applied.\n  Start a node with"), "{text}");
}

#[test]
fn keys_and_values_of_any_bytes_pass_through_commands_and_files() {
    let nodes = Node::cluster(3, &[]);
    let addrs: Vec<String> = nodes.iter().map(Node::addr).collect();
    let value: Vec<u8> = (0..=255).collect();
    // The key is the bytes FF 00.
    let set = ["set", "/wA=", "-", "--base64", "--addr", &addrs[0]];
    let error_text = cli_with_input(&set, &value);
    assert!(written(&error_text).starts_with(b"\\xff\\u{0} stored, durable on "));
    let get = ["get", "/wA=", "--base64", "--addr", &addrs[2]];
    assert_eq!(written(&cli(&get)), value);

    // Export and import preserve the bytes, even of text that looks like JSON.
    written(&cli(&["set", "json", "{\"not\": \"touched\" }", "--addr", &addrs[1]]));
    let export = ["export", "--addr", &addrs[1]];
    let before = written(&cli(&export)).to_vec();
    assert_eq!(String::from_utf8_lossy(&before).lines().count(), 2);
    written(&cli(&["del", "json", "--addr", &addrs[0]]));
    written(&cli(&["del", "/wA=", "--base64", "--addr", &addrs[0]]));
    assert_eq!(written(&cli(&export)), b"");
    let all = addrs.join(",");
    let import = ["import", "-", "--addr", &all, "-o", "jsonl"];
    let summary = cli_with_input(&import, &before);
    assert_eq!(written(&summary), b"{\"stored\":2,\"failed\":0,\"retried\":0,\"deleted\":0}\n");
    assert_eq!(written(&cli(&export)), before);

    // A bad line is reported with its number and does not stop the others.
    let input = [b"{\"key\":\"k\"}\n\n[]\n".as_slice(), &before].concat();
    let output = cli_with_input(&import[..4], &input);
    assert_eq!(output.status.code(), Some(1), "{}", printed(&output));
    assert!(printed(&output).contains("line 1: missing value"), "{}", printed(&output));
    assert!(printed(&output).contains("line 3: not a JSON object"), "{}", printed(&output));
}

#[test]
fn a_node_that_is_cut_off_refuses_while_the_others_go_on() {
    let script = "set k v\npartition 1 | 2,3\n@1 set k lost\n@2 set k kept\nheal\n@1 get k\n";
    let output = cli_with_input(&["dev", "--nodes", "3", "--port", "0"], script.as_bytes());
    assert!(output.status.success(), "{}", printed(&output));
    let text = printed(&output);
    assert!(text.contains("dev> @2 set k kept\nok\n"), "{text}");
    assert!(!text.contains("dev> @1 set k lost\nok\n"), "{text}");
    // The other write may have reached one disk; it then remains as a losing sibling.
    assert!(text.contains("dev> @1 get k\nkept"), "{text}");
}

#[test]
fn a_failed_export_keeps_the_earlier_file() {
    let folder = folder();
    let file = folder.path().join("all.jsonl");
    let earlier = b"{\"key\":\"day\",\"value\":\"yesterday\"}\n";
    fs::write(&file, earlier).expect("a file can be written");
    let path = file.to_str().expect("folders of tests are UTF-8");
    let nowhere = format!("127.0.0.1:{}", free_port());
    expect_exit(1, &["export", path, "--replace", "--addr", &nowhere]);
    let left: Vec<_> = fs::read_dir(folder.path()).expect("the folder is there").collect();
    assert_eq!((left.len(), fs::read(&file).expect("it is there")), (1, earlier.to_vec()));
    let nodes = Node::cluster(1, &[]);
    written(&cli(&["set", "k", "v", "--addr", &nodes[0].addr()]));
    expect_exit(0, &["export", path, "--replace", "--addr", &nodes[0].addr()]);
    assert_eq!(fs::read(&file).expect("it is there"), b"{\"key\":\"k\",\"value\":\"v\"}\n");
}
