//! Settings, secret and token files as people write them, reloading, and output for spreadsheets.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::common::{Node, binary, cli, folder, wait_for};
use crate::{expect_exit, has, run};

#[test]
fn config_shows_units_and_the_home_directory_resolved_as_a_file_that_reads_back() {
    let folder = folder();
    let (home, file) = (folder.path(), folder.path().join("node.toml"));
    let config = |action: &str, flags: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["config", action, "--config=~/node.toml"]).args(flags);
        command.env("HOME", home).env("PEERAGE_AUTH_MS", "2s").output().unwrap()
    };
    let text = "\u{feff}data_dir = \"~/data\"\r\nmemory_bytes = \"1GiB\"\r\nunread_ms = \"1min\"";
    fs::write(&file, text).unwrap();
    let shown = expect_exit(0, &config("show", &["--segment-bytes", "2MiB"]));
    has(&shown, &format!("data_dir = \"{}/data\"\n", home.display()));
    for line in [
        "memory_bytes = 1073741824",
        "unread_ms = 60000",
        "auth_ms = 2000",
        "segment_bytes = 2097152",
    ] {
        has(&shown, &format!("\n{line}\n"));
    }
    fs::write(&file, &shown).unwrap();
    assert_eq!(expect_exit(0, &config("check", &[])), format!("# the settings are valid\n{shown}"));
    assert!(!home.join("data").exists());
    has(
        &expect_exit(2, &config("check", &["--memory-bytes", "1MB"])),
        "memory-bytes must be at least",
    );
    has(&expect_exit(2, &config("check", &["--host", "10.0.0.1"])), "cluster secret");
    has(&expect_exit(2, &config("check", &["--tokens-file=~/none"])), "cannot read");
    fs::write(&file, "memory_bytes = \"lots\"").unwrap();
    has(
        &expect_exit(2, &config("show", &[])),
        "memory_bytes = \"lots\": expected a number of bytes",
    );
}

#[test]
fn files_from_windows_are_read_and_sighup_adds_and_revokes_tokens() {
    let folder = folder();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (tokens, secret, token_file) = (path("tokens"), path("secret"), path("token"));
    let create = |name: &str| {
        let output = cli(&["token", "create", name, "--tokens-file", &tokens]);
        expect_exit(0, &output);
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let save_on_windows =
        |path: &str, text: &str| fs::write(path, format!("\u{feff}{}", text.trim()));
    let first = create("first");
    save_on_windows(&tokens, &fs::read_to_string(&tokens).unwrap()).unwrap();
    save_on_windows(&secret, &expect_exit(0, &cli(&["secret"]))).unwrap();
    save_on_windows(&token_file, &first).unwrap();
    let mut node = Node::new("n1");
    node.options(&["--tokens-file", &tokens, "--cluster-secret-file", &secret]);
    node.start();
    let set = || run(&node, &["set", "k", "v", "--token-file", &token_file]);
    wait_for("the node", || set().status.success().then_some(()));
    let reload = |logged: &str| {
        node.signal("-HUP");
        wait_for(logged, || node.printed().contains(logged).then_some(()));
    };
    let log_in = |token: &str| {
        let mut client = node.json();
        assert_eq!(client.call(&json!({"cmd": "AUTH", "token": token}))["ok"], true);
        client
    };
    let (mut old, get) = (log_in(&first), json!({"cmd": "GET", "key": "k"}));

    let second = create("second");
    reload("tokens reloaded: 2");
    let mut new = log_in(&second);
    let both = fs::read_to_string(&tokens).unwrap();
    fs::write(&tokens, "nonsense").unwrap();
    reload("the old tokens stay valid");
    assert_eq!(old.call(&get)["value"], "v");

    fs::write(&tokens, both.lines().last().unwrap()).unwrap();
    reload("tokens reloaded: 1");
    assert!(old.try_call(&get).is_none_or(|reply| reply["ok"] == false));
    assert_eq!(new.call(&get)["value"], "v");
    has(&expect_exit(1, &set()), "the token is not valid");
}

#[test]
fn csv_is_exact_and_warns_of_a_formula_which_excel_gets_as_text() {
    let node = Node::cluster(1, &[]).remove(0);
    let scan = |format| run(&node, &["scan", "--values", "-o", format]);
    expect_exit(0, &run(&node, &["set", "k", "-5"]));
    assert_eq!(expect_exit(0, &scan("csv")), "key,value,encoding\nk,-5,\n");
    expect_exit(0, &run(&node, &["set", "k", "=1+1"]));
    let csv = scan("csv");
    assert_eq!(csv.stdout, b"key,value,encoding\nk,=1+1,\n");
    has(&expect_exit(0, &csv), "-o excel");
    assert_eq!(expect_exit(0, &scan("excel")), "\u{feff}key,value,encoding\r\nk,'=1+1,\r\n");
}
